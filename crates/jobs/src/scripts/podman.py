#!/usr/bin/python3 -I
"""podman for the roles 'container' and 'compose', whose units call it in podman's place.

It passes all on to podman, but gives a new container directories in $WOLFPACK_VOLUMES, on the group's
disk, for its volumes. Those of podman stay on their node, and an anonymous one ends with its container.

The roles' scripts also call it as

    podman wolfpack-check HOME OPTIONS    refuses the options of a container whose data would stay behind
    podman wolfpack-keep FILTER           keeps the volumes of these containers for the group's first start

Units outlive a release, so these forms must stay.
"""

import json
import os
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

STORE = Path(os.environ["WOLFPACK_VOLUMES"])
COMPOSE_LABEL = "com.docker.compose."
# Of a container that never runs. It keeps podman from deleting volumes, and says whose they were.
KEEPS, SERVICE = "wolfpack.keeps", "wolfpack.service"
OF_THE_NODE = ["/dev", "/proc", "/sys", "/run", "/etc/localtime", "/etc/timezone", "/usr/lib/modules"]
NETWORK_FILE_SYSTEMS = ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "fuse.glusterfs", "fuse.sshfs"]


class Fault(Exception):
    """One line for the user."""


def call(*command: str) -> str:
    # Only the container may report to systemd.
    environment = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Fault(f"{command[0]} fails: {' '.join(done.stderr.split())[-500:]}")
    return done.stdout


def describe(kind: str, *names: str) -> Any:
    return json.loads(call("podman", kind, "inspect", *names)) if names else []


def containers(*filters: str) -> Any:
    """The newest first."""
    found = call("podman", "ps", "-aq", "--sort=created", *(f"--filter={one}" for one in filters))
    return describe("container", *reversed(found.split()))


def has_files(directory: str | Path) -> bool:
    return os.path.isdir(directory) and bool(os.listdir(directory))


def service_of(labels: dict[str, str]) -> str:
    number = labels.get(f"{COMPOSE_LABEL}container-number", "1")
    return labels.get(f"{COMPOSE_LABEL}service", "container") + ("" if number == "1" else f"-{number}")


@dataclass
class Mount:
    kind: str
    source: str
    target: str
    modes: list[str]

    @staticmethod
    def parse(option: str, value: str) -> "Mount | None":
        if option == "--volumes-from":
            raise Fault("the volumes of --volumes-from would not move")
        if option == "--tmpfs":
            return Mount("tmpfs", "", os.path.normpath(value.split(":")[0]), [])
        if option in ("-v", "--volume"):
            source, target, modes, *_ = [*value.split(":"), ""] if ":" in value else ["", value, ""]
            kind = "bind" if source.startswith(("/", ".")) else "volume"
            return Mount(kind, source, os.path.normpath(target), modes.split(","))
        if option != "--mount":
            return None
        given = dict(field.partition("=")[::2] for field in value.split(","))

        def take(*names: str) -> str:
            return "".join(given.pop(name, "") for name in names)

        mount = Mount(take("type"), take("source", "src"), os.path.normpath(take("target", "dst", "destination")), [])
        for name, mode in {"ro": "ro", "readonly": "ro", "U": "U", "chown": "U"}.items():
            mount.modes += [mode] if given.pop(name, "false") != "false" else []
        if mount.kind == "volume" and given:
            raise Fault(f"the volume at {mount.target} cannot move with its option {min(given)}")
        return mount

    def local_data(self) -> str | None:
        """The directory that podman has for a volume, or an empty text. None: it need not move."""
        if self.source not in call("podman", "volume", "ls", "-q").split():
            return ""
        volume = describe("volume", self.source)[0]
        options = volume.get("Options") or {}
        if options.get("type") in ("tmpfs", *NETWORK_FILE_SYSTEMS):
            return None
        if volume["Driver"] != "local" or "device" in options:
            raise Fault(f"volume {self.source} has a driver or a device, and would not move")
        return str(volume["Mountpoint"])


def split(words: list[str]) -> tuple[list[tuple[str, str | None]], list[str]]:
    """The options of 'podman run' with their values, and the image with its command."""
    usage = re.findall(r"^ +(?:(-\w), )?(--[\w-]+)  ", call("podman", "run", "--help"), re.MULTILINE)
    switches = {name for names in usage for name in names}
    options: list[tuple[str, str | None]] = []
    rest = list(words)
    while rest and rest[0].startswith("-"):
        word = rest.pop(0)
        name = word.partition("=")[0] if word.startswith("--") else word[:2]
        attached = word[len(name) :]
        if name not in switches:
            options.append((name, attached.removeprefix("=") if attached or not rest else rest.pop(0)))
        elif attached.startswith("=") or not attached:
            options.append((word, None))
        else:
            options.append((name, None))
            rest.insert(0, f"-{attached}")
    return options, rest


def copy(source: str, place: Path) -> None:
    """Only a whole copy gets the volume's name."""
    part = place.with_name(f".{place.name}.part")
    call("rm", "-rf", str(part))
    call("cp", "-aT", source, str(part))
    call("sync", "-f", str(part))
    part.rename(place)


def within(root: str, path: str) -> str:
    """Follows the links of a path as a process with that root directory would."""
    here, top = os.open(".", os.O_PATH), os.open("/", os.O_PATH)
    os.chroot(root)
    try:
        return root + os.path.realpath(path)
    finally:
        os.fchdir(top)
        os.chroot(".")
        os.fchdir(here)


def fill(place: Path, mount: Mount, service: str, image: str, local: str) -> None:
    """A new directory gets the data that the container had so far, or else the image's files and owner."""
    keepers = containers(f"label={KEEPS}={STORE}", f"label={SERVICE}={service}")
    kept = [old["Source"] for keeper in keepers for old in keeper["Mounts"] if old["Destination"] == mount.target]
    for source in [local, *kept]:
        if has_files(source):
            # The unit replaces a container of the group's name, which may still write.
            call("podman", "stop", "--ignore", STORE.name)
            print(f"copying {source} to {place}", file=sys.stderr, flush=True)
            return copy(source, place)
    root = call("podman", "image", "mount", image).strip()
    try:
        if os.path.isdir(source := within(root, mount.target)):
            return copy(source, place)
    finally:
        call("podman", "image", "unmount", image)
    # For whichever user the container has. No other one can enter the store.
    place.mkdir()
    return place.chmod(0o777)


def relocate(words: list[str]) -> list[str]:
    """The arguments of 'podman run' or 'create', with each volume on the group's disk."""
    options, (image, *command) = split(words)
    given = dict(options)
    try:
        found = describe("image", image)
    except Fault:
        if given.get("--pull") == "never":
            raise
        call("podman", "pull", "--quiet", image)
        found = describe("image", image)
    declared: dict[str, Any] = found[0]["Config"].get("Volumes") or {}
    labels = dict((value or "").partition("=")[::2] for name, value in options if name in ("-l", "--label"))
    service, project = service_of(labels), labels.get(f"{COMPOSE_LABEL}project")
    parsed = [Mount.parse(name, value or "") for name, value in options]
    if given.get("--image-volume") not in ("tmpfs", "ignore"):
        targets = {mount.target for mount in parsed if mount}
        for target in sorted({os.path.normpath(path) for path in declared} - targets):
            options.append(("--volume", target))
            parsed.append(Mount("volume", "", target, []))
    STORE.chmod(0o700)
    done: list[str] = []
    for (name, value), mount in zip(options, parsed):
        if mount and mount.kind == "volume":
            path = re.sub("[^a-zA-Z0-9/-]", lambda c: f"_{ord(c[0]):x}", mount.target)
            place = STORE / (mount.source or service + path.replace("/", "."))
            # Something else writes to an external volume that the project only reads.
            is_external = project and "ro" in mount.modes and not mount.source.startswith(f"{project}_")
            if not (place.exists() or is_external) and (local := mount.local_data()) is not None:
                fill(place, mount, service, image, local)
            if place.exists():
                modes = ",".join(mode for mode in mount.modes if mode not in ("", "copy", "nocopy"))
                name, value = "--volume", f"{place}:{mount.target}:{modes or 'rw'}"
        done += [name] if value is None else [name, value]
    return [*done, image, *command]


def surveyed(what: str) -> list[str]:
    return list(json.loads(os.environ.get("WOLFPACK_SURVEY") or "{}").get(what, []))


def may_write(source: Path, home: str) -> bool:
    """Whether the next owner finds the same data there, or the user has said that it need not."""
    carried = surveyed("carried")
    local = [path.strip() for path in os.environ["local"].split(",") if path.strip()]
    if any(source.resolve().is_relative_to(Path(top).resolve()) for top in [home, *carried, *local, *OF_THE_NODE]):
        return True
    existing = next(place for place in (source, *source.parents) if place.exists())
    return call("findmnt", "-no", "FSTYPE", "-T", str(existing)).split()[-1] in NETWORK_FILE_SYSTEMS


def check_former(home: str) -> None:
    """Refuses to start empty beside a container that has the application's data."""
    named, target = containers(f"name=^{STORE.name}$"), os.path.normpath(os.environ["volume"])
    for mount in (mount for container in named for mount in container["Mounts"]):
        if mount["Destination"] == target and has_files(mount["Source"]) and not has_files(home):
            steps = [["podman", "stop", STORE.name], ["mkdir", "-p", home], ["cp", "-aT", mount["Source"], home]]
            raise Fault(f"the group's {target} is {home}, and would be empty. Type: {' && '.join(map(shlex.join, steps))}")
    if named or has_files(home) or has_files(STORE):
        return
    for container in containers(f"ancestor={os.environ['image']}"):
        name = container["Name"]
        is_of_a_group = KEEPS in (container["Config"]["Labels"] or {}) or os.path.isdir(f"/srv/containers/{name}")
        has_data = any(mount["RW"] and has_files(mount["Source"]) for mount in container["Mounts"])
        if has_data and not is_of_a_group and name not in surveyed("ignored"):
            raise Fault(
                f"container {name} has this image, and data that the group would lack: "
                f"run 'podman rename {name} {STORE.name}', or add --ignore {name}"
            )


def check(home: str, options: str) -> None:
    check_former(home)
    for mount in filter(None, (Mount.parse(name, value or "") for name, value in split(shlex.split(options))[0])):
        if mount.kind == "bind" and {"ro", "O"}.isdisjoint(mount.modes) and not may_write(Path(mount.source), home):
            path = shlex.quote(mount.source)
            raise Fault(
                f"{mount.source} would not move, and is on no NAS: mount that, take it along by --with directory "
                f"--set directory.data={path}, or let each node have its own by --set local={path}"
            )
        if mount.kind == "volume" and has_files(mount.local_data() or ""):
            if has_files(STORE / mount.source):
                raise Fault(f"both volume {mount.source} and {STORE / mount.source} have data: remove one")
            for user in containers(f"volume={mount.source}", "status=running"):
                if user["Name"] != STORE.name:
                    raise Fault(f"container {user['Name']} uses volume {mount.source}: stop it")


def keep(which: str) -> None:
    for container in containers(which):
        volumes = [mount for mount in container["Mounts"] if mount["Type"] == "volume"]
        if has_files(STORE) and any(has_files(mount["Source"]) for mount in volumes):
            raise Fault(f"both container {container['Name']} and {STORE} have volumes with data: remove one")
        if volumes:
            options = [f"--volume={mount['Name']}:{mount['Destination']}" for mount in volumes]
            options += [f"--label={KEEPS}={STORE}", f"--label={SERVICE}={service_of(container['Config']['Labels'] or {})}"]
            name = f"wolfpack-kept-{container['Name']}-{container['Id'][:8]}"
            call("podman", "create", "--replace", "--pull=never", f"--name={name}", *options, container["Image"], "true")


def main(words: list[str]) -> None:
    match words:
        case ["wolfpack-check", home, options]:
            check(home, options)
        case ["wolfpack-keep", which]:
            keep(which)
        case [("run" | "create") as verb, *rest]:
            os.execvp("podman", ["podman", verb, *relocate(rest)])
        case _:
            os.execvp("podman", ["podman", *words])


try:
    main(sys.argv[1:])
except (Fault, OSError, ValueError) as fault:
    sys.exit(str(fault))
