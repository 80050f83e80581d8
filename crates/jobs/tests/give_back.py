"""Loses the power at each step of giving a volume back, and repeats it. No file may be lost or half copied."""

import errno
import shutil
import subprocess
import tempfile
from itertools import count
from pathlib import Path
from unittest.mock import patch

import volumes

RENAME = Path.rename


def play(root: Path, last_step: int, is_far: bool) -> bool:
    """Returns whether the power was lost. `is_far`: the volume is on another file system."""
    source = root / "store/site"
    data = root / "volume/_data"
    for file in source / "1", source / "2", data / "old":
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    steps = count()

    def rename(old: Path, new: Path) -> Path:
        if is_far and old.parent != new.parent:
            raise OSError(errno.EXDEV, "another file system")
        return RENAME(old, new)

    def call(*command: str) -> None:
        if next(steps) != last_step:
            subprocess.run(command, check=True)
            return
        if command[0] == "cp":
            shutil.copytree(command[-2], command[-1], ignore=shutil.ignore_patterns("2"))
        if command[0] == "rm":
            Path(command[-1], "1").unlink(missing_ok=True)
        raise KeyboardInterrupt

    was_cut = False
    with patch.object(Path, "rename", rename), patch.object(volumes, "call", call):
        try:
            volumes.give_back(source, str(data))
        except KeyboardInterrupt:
            was_cut = True
            volumes.give_back(source, str(data))
    found = sorted(str(file.relative_to(root)) for file in root.rglob("*") if file.is_file())
    assert found == ["volume/_data.~1~/old", "volume/_data/1", "volume/_data/2"], (last_step, found)
    return was_cut


for far in False, True:
    for step in count():
        with tempfile.TemporaryDirectory() as directory:
            if not play(Path(directory), step, far):
                break
