"""Mounts, and the volumes that Docker has under the application's own names.

The directory of such a volume is a link to the group's disk. So the name reaches the current data on the
owner, and fails on an idle node. Docker refuses to delete data behind a link.
"""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from engine import Fault, call, describe, has_files

ASIDE = "_data.before-wolfpack"
NETWORK_FILE_SYSTEMS = ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "fuse.glusterfs", "fuse.sshfs"]


@dataclass
class Mount:
    kind: str
    source: str
    target: str
    read_only: bool = False

    @staticmethod
    def parse(given: Any) -> "Mount":
        """Takes SOURCE:TARGET:MODE, or the long form of a compose file."""
        if isinstance(given, dict):
            target = os.path.normpath(given["target"])
            return Mount(given["type"], given.get("source", ""), target, bool(given.get("read_only")))
        source, target, mode, *_ = [*given.split(":"), ""] if ":" in given else ["", given, ""]
        kind = "bind" if source.startswith(("/", ".")) else "volume"
        return Mount(kind, source, os.path.normpath(target), "ro" in mode.split(","))


def is_on_nas(path: Path) -> bool:
    existing = next(place for place in (path, *path.parents) if place.exists())
    # The slash triggers an automount, which is then the last line.
    os.stat(f"{existing}/." if existing.is_dir() else existing)
    return call("findmnt", "-no", "FSTYPE", "-T", str(existing)).split()[-1] in NETWORK_FILE_SYSTEMS


def directory_of(volume: str) -> Path | None:
    for found in describe("volume", volume) if volume else []:
        if found["Driver"] != "local" or found["Options"]:
            raise Fault(f"volume {volume} has a driver or options, so it cannot move in")
        return Path(found["Mountpoint"])
    return None


def data_of(volume: str) -> str:
    """The directory of a volume, if that has data of this node."""
    data = directory_of(volume)
    return str(data) if data and not data.is_symlink() and has_files(data) else ""


def refuse_shared(volume: str, place: Path) -> None:
    data = directory_of(volume)
    if data and data.is_symlink() and data.readlink() != place and data.exists():
        raise Fault(f"volume {volume} belongs to another role, which has it in {data.readlink()}")


def link(volume: str, place: Path, labels: list[str]) -> None:
    """The node's own data stays beside the link."""
    data = directory_of(volume)
    if not data:
        call("docker", "volume", "create", *(f"--label={label}" for label in labels), volume)
        return link(volume, place, labels)
    if data.is_symlink():
        if data.readlink() == place:
            return None
        data.unlink()
    elif has_files(data):
        call("mv", "-T", "--backup=numbered", str(data), str(data.with_name(ASIDE)))
    elif data.exists():
        data.rmdir()
    return data.symlink_to(place)


def unlink_all(root: Path, store: Path) -> None:
    """Gives the volumes that lead into the store their own data back."""
    for data in (volume / "_data" for volume in (root / "volumes").iterdir()):
        if data.is_symlink() and data.readlink().parent == store:
            data.unlink()
            if data.with_name(ASIDE).exists():
                data.with_name(ASIDE).rename(data)
            data.mkdir(exist_ok=True)


def give_back(source: Path, directory: str) -> None:
    """Makes a directory the data of a volume, whose old data stays beside it.

    This can be repeated after a power cut: the copy counts as whole only once the source has lost its name.
    """
    copy = Path(f"{directory}.from-wolfpack")
    copied = source.with_name(f".copied-{source.name}")
    if has_files(source):
        call("rm", "-rf", str(copy), str(copied))
        try:
            source.rename(copy)
        except OSError:
            call("cp", "-aT", str(source), str(copy))
            call("sync", "-f", str(copy))
            source.rename(copied)
        call("sync", "-f", str(source.parent))
    if copy.exists():
        call("mv", "-T", "--backup=numbered", str(copy), directory)
    call("rm", "-rf", str(copied))
