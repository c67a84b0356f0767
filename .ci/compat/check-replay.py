#!/usr/bin/env python3
"""Checks that the metadata log of every recorded data directory still replays to the same state.

check-replay.py LOGD             compares with replayed.json
check-replay.py LOGD --record    adds the recordings that replayed.json lacks, and changes no other

Brokers replay their log at each start, and must all reach the same state whatever their build. To see what differs, compare
the output of `logd dump-metadata --data-dir DIR` of two builds.

One line a recording; exit status 0, or 1 if anything differs.
"""

import argparse
import hashlib
import json
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
STORED = HERE / "replayed.json"
METADATA_LOG = f"/logs/{1:032}-0"
TIMEOUT_SECONDS = 120

# For each data directory of a recording, the digest of each part of its metadata.
Digests = dict[str, dict[str, str]]


def without_defaults(value: object) -> object:
    """Drops the fields that are null, false, 0 or empty, so that a later build may add such a field."""
    if isinstance(value, dict):
        fields = {name: without_defaults(field) for name, field in value.items()}
        return {name: field for name, field in fields.items() if field}
    if isinstance(value, list):
        return [without_defaults(item) for item in value]
    return value


def digest_parts(state: dict[str, object]) -> dict[str, str]:
    parts = {name: without_defaults(part) for name, part in state.items()}
    return {name: hashlib.sha256(json.dumps(part, sort_keys=True).encode()).hexdigest()[:16] for name, part in parts.items() if part}


def replay(logd: Path, recording: Path) -> Digests:
    digests = {}
    with tempfile.TemporaryDirectory() as scratch:
        with tarfile.open(recording) as archive:
            needed = (member for member in archive if "/logs/" not in member.name or METADATA_LOG in member.name)
            archive.extractall(scratch, needed, filter="data")
        for membership in sorted(Path(scratch).rglob("cluster.json")):
            command = [str(logd), "dump-metadata", "--data-dir", str(membership.parent)]
            state = subprocess.run(command, stdout=subprocess.PIPE, check=True, env={}, timeout=TIMEOUT_SECONDS).stdout
            digests[str(membership.parent.relative_to(scratch))] = digest_parts(json.loads(state))
    return digests


def differences(expected: Digests, found: Digests) -> list[str]:
    def flat(digests: Digests) -> set[tuple[str, str]]:
        return {(f"{part} in {directory}", digest) for directory, parts in digests.items() for part, digest in parts.items()}

    return sorted({place for place, _ in flat(expected) ^ flat(found)})


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("logd", type=Path)
    parser.add_argument("--record", action="store_true")
    arguments = parser.parse_args()
    stored: dict[str, Digests] = json.loads(STORED.read_text())
    recordings = {path.name for path in HERE.glob("data-*.tar.xz")}
    failures = 0
    for name in sorted(recordings | stored.keys()):
        found = replay(arguments.logd.resolve(), HERE / name) if name in recordings else None
        if found and arguments.record:
            stored.setdefault(name, found)
        if not found:
            problem = "the recording is missing, or has no data directory"
        elif name not in stored:
            problem = f"{STORED.name} lacks it; run this with --record and the build that made the recording"
        else:
            problem = ", ".join(f"{place} differs" for place in differences(stored[name], found))
        print(f"FAIL {name}: {problem}" if problem else f"ok   {name}")
        failures += bool(problem)
    if arguments.record:
        STORED.write_text(json.dumps(stored, indent=1, sort_keys=True) + "\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
