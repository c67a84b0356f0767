"""Linux namespaces for a driver and everything that it starts.

Enter them before any thread is started, because a namespace belongs to a thread. They need root.
"""

import ctypes
import os
import subprocess

CLONE_NEWNET, CLONE_NEWNS = 0x40000000, 0x20000


def _unshare(flag: int, *setup: str) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    assert libc.unshare(flag) == 0, f"unshare: {os.strerror(ctypes.get_errno())} (needs root)"
    subprocess.run(setup, check=True)


def enter_private_network() -> None:
    """Leaves only a loopback interface, on which every port is free. Download what is needed before."""
    _unshare(CLONE_NEWNET, "ip", "link", "set", "lo", "up")


def enter_private_mounts() -> None:
    """Hides this process's mounts. Otherwise any new mount namespace on the machine keeps a disk mounted through its power cut."""
    _unshare(CLONE_NEWNS, "mount", "--make-rprivate", "/")
