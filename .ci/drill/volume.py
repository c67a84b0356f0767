"""A cloud volume: ext4 on a loop device, over a file that qemu's storage daemon serves with a limited write bandwidth."""

import contextlib
import json
import os
import pathlib
import shutil
import socket
import subprocess

from harness.disk import run
from harness.ports import HOST, free_port
from harness.process import Process
from harness.recorded_disk import SECTOR, sparse
from harness.report import DEADLINE, until

# The device queues 768 KiB, which at 12 MB/s takes as long as 32 requests of 256 KiB on a volume of 125 MB/s.
QUEUE = {"nr_requests": "6", "max_sectors_kb": "128"}


class Volume(Process):
    def __init__(self, home: pathlib.Path, size: int) -> None:
        super().__init__("the volume", home / "volume.log")
        self.image, self.served, self.mountpoint = home / "image", home / "served", home / "mnt"
        self.size, self.monitor = size, free_port()
        self.queue_defaults: dict[pathlib.Path, str] = {}
        self.served.touch()
        self.mountpoint.mkdir()

    def command(self) -> list[str]:
        return ["qemu-storage-daemon", "--object", "throttle-group,id=limit",
                "--chardev", f"socket,id=monitor,host={HOST},port={self.monitor},server=on,wait=off", "--monitor", "chardev=monitor",
                "--blockdev", f"driver=file,node-name=image,cache.no-flush=on,filename={self.image}",
                "--blockdev", "driver=throttle,node-name=limited,throttle-group=limit,file=image",
                "--export", f"type=fuse,id=volume,node-name=limited,mountpoint={self.served},writable=on"]

    def create(self) -> None:
        """Mounts an empty file system, without a limit yet."""
        sparse(self.image, self.size)
        run("mkfs.ext4", "-q", "-F", "-m", "0", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0", str(self.image))
        self.start()
        until(DEADLINE, lambda: f"the volume is served: {self.log_tail()}", lambda: self.served.stat().st_size == self.size)
        run("mount", "-o", "loop", str(self.served), str(self.mountpoint))
        for name, value in QUEUE.items():
            setting = self.device() / "queue" / name
            self.queue_defaults[setting] = setting.read_text()
            setting.write_text(value)

    def device(self) -> pathlib.Path:
        assert self.mountpoint.is_mount(), f"{self.mountpoint} is not mounted"
        number = self.mountpoint.stat().st_dev
        return pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}")

    def limit(self, bytes_per_second: int, writes_per_second: int = 0) -> None:
        """0 means no limit."""
        limits = {"path": "limit", "property": "limits", "value": {"bps-write": bytes_per_second, "iops-write": writes_per_second}}
        with socket.create_connection((HOST, self.monitor), DEADLINE) as connection, connection.makefile() as responses:
            responses.readline()  # the greeting
            for request in {"execute": "qmp_capabilities"}, {"execute": "qom-set", "arguments": limits}:
                connection.sendall(json.dumps(request).encode())
                response = json.loads(responses.readline())
                assert "return" in response, f"qemu refuses {request}: {response}"

    def written_bytes(self) -> int:
        return int((self.device() / "stat").read_text().split()[6]) * SECTOR

    def fullness(self) -> float:
        usage = shutil.disk_usage(self.mountpoint)
        return 1 - usage.free / usage.total

    def destroy(self) -> None:
        with contextlib.suppress(OSError):  # the daemon may not be running
            self.limit(0)
        while self.queue_defaults:  # the loop device outlives the volume
            setting, value = self.queue_defaults.popitem()
            setting.write_text(value)
        subprocess.run(["umount", "--lazy", self.mountpoint], capture_output=True, check=False)
        self.stop()
        self.image.unlink(missing_ok=True)
