"""`hold_kazoo_lock.py NODE_NAME SERVERS PATH` acquires kazoo's lock, prints "held", and releases it at the end of its input."""

import sys

from kazoo.client import KazooClient
from kazoo.recipe.lock import Lock

if __name__ == "__main__":
    Lock._NODE_NAME, hosts, path = sys.argv[1:]
    client = KazooClient(hosts, timeout=30)
    client.start(timeout=120)
    with Lock(client, path, extra_lock_patterns=["-lock-"]):
        print("held", flush=True)
        sys.stdin.read()
    client.stop()
