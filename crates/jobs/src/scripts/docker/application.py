"""What the roles 'container' and 'compose' have in common.

Containers are created at each start: in the slice that the guard holds, without a restart policy, and
with their volumes on the group's disk.
"""

import hashlib
import json
import os
import re
import shlex
import subprocess
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from engine import (
    ENVIRONMENT,
    GROUP_LABEL,
    Fault,
    call,
    check_daemon,
    containers,
    describe,
    digest,
    has_files,
    label,
    names_of,
    provide_networks,
)
from volumes import Mount, data_of, give_back, is_on_nas, link, refuse_shared, unlink_all
from watcher import Watched, watch

# What is mounted from these places is the node's own, and no data.
OF_THE_NODE = ["/dev", "/proc", "/sys", "/run", "/etc/localtime", "/etc/timezone", "/usr/lib/modules"]
SOCKET = Path("/run/docker.sock")
# Begins the names of the cluster's own files among the volumes.
RECORD = ".wolfpack-"


def listed(parameter: str) -> list[str]:
    """A script has the parameter itself, and a unit has it as a word of a command."""
    text = os.environ.get(parameter) or os.environ.get(f"WOLFPACK_{parameter.upper()}", "").replace("$$", "$")
    return [item.strip() for item in text.split(",") if item.strip()]


def with_local(paths: str) -> str:
    return f"--set local={shlex.quote(','.join([*listed('local'), paths]))}"


def is_within(path: str | Path, tops: list[str]) -> bool:
    return any(Path(path).resolve().is_relative_to(Path(top).resolve()) for top in tops)


def anonymous_key(service: str, target: str) -> str:
    return service + re.sub("[^a-zA-Z0-9/-]", lambda c: f"_{ord(c[0]):x}", target).replace("/", ".")


@dataclass
class Service:
    image: str
    mounts: list[Mount]
    restart: str


class Application(ABC):
    """A volume's key is the name of its directory on the disk."""

    def __init__(self, group: str, home: str) -> None:
        self.group = group
        self.home = Path(home).resolve()
        self.store = Path("/srv/docker-volumes", group)
        self.filter = f"--filter=label={GROUP_LABEL}={group}"
        self.services: dict[str, Service] = {}
        # By key, the name that each volume has without the cluster. Anonymous ones have none.
        self.volumes: dict[str, str] = {}
        # The networks that it expects to exist.
        self.networks: list[str] = []
        # The services that a person has left stopped while starting others, as for a restore.
        self.withheld: set[str] = set()

    @abstractmethod
    def read(self) -> None:
        """Finds the services and the named volumes."""

    @abstractmethod
    def service_of(self, container: Any) -> str | None:
        """None: the container belongs to another application."""

    @abstractmethod
    def start(self, parent: str, anonymous: dict[str, list[str]]) -> None:
        """Starts the containers in this slice, with these further volumes for each service."""

    @abstractmethod
    def create_plain(self) -> None:
        """Creates the containers with Docker's own volumes, unless they exist."""

    @abstractmethod
    def start_plain(self) -> None:
        """Starts those, now and at each boot."""

    def choose(self, _is_by_hand: bool) -> None:
        """Reads what is to start. The argument: a person has just started that."""
        self.read()

    def is_by_hand(self, _attributes: Any) -> bool:
        """Whether the container of this event is a person's replacement for one of the cluster's."""
        return False

    def volume_labels(self, _key: str) -> list[str]:
        return []

    def fetch(self, service: str) -> None:
        call("docker", "pull", "--quiet", self.services[service].image)

    def settings(self, _container: Any) -> list[str]:
        """The parameters that nothing shows any more once this container is removed."""
        return ["engine=docker"]

    def moves(self, path: str) -> bool:
        return is_within(path, [str(self.home), str(self.store)])

    def may_write(self, source: str) -> bool:
        """Whether the next owner finds the same data there, or the user has said that it need not."""
        carried = json.loads(os.environ.get("WOLFPACK_SURVEY") or "{}").get("carried", [])
        if self.moves(source) or is_within(source, carried + listed("local") + OF_THE_NODE):
            return True
        path = Path(source)
        existing = next(place for place in (path, *path.parents) if place.exists())
        is_on_disk = self.store.is_mount() and existing.stat().st_dev == self.store.stat().st_dev
        return is_on_disk or is_on_nas(path)

    def volume(self, key: str) -> tuple[str, dict[str, str]]:
        """Its name and options. Unlike a bind mount, it gets the image's files and owner at first."""
        device = str(self.store / key)
        name = f"wolfpack_{self.group}_{key}_{hashlib.sha256(device.encode()).hexdigest()[:8]}"
        return name, {"type": "none", "o": "bind", "device": device}

    def refuse_staying(self) -> None:
        mounts = [mount for service in self.services.values() for mount in service.mounts]
        staying = {m.source for m in mounts if m.kind == "bind" and not (m.read_only or self.may_write(m.source))}
        if staying:
            paths = ",".join(sorted(staying))
            raise Fault(
                f"{paths} would not move, and is on no NAS: mount that, take it along by --with directory "
                f"--set directory.data={shlex.quote(paths)}, or let each node have its own by {with_local(paths)}"
            )

    def place_volumes(self) -> dict[str, list[str]]:
        """Gives keys to anonymous volumes, and returns their mounts."""
        anonymous: dict[str, list[str]] = {name: [] for name in self.services}
        for name, service in self.services.items():
            declared = describe("image", service.image)[0]["Config"].get("Volumes") or {}
            targets = {mount.target for mount in service.mounts}
            service.mounts += [m for m in map(Mount.parse, declared) if m.target not in targets]
            for mount in service.mounts:
                if mount.kind == "volume" and not mount.source:
                    mount.source = anonymous_key(name, mount.target)
                    self.volumes[mount.source] = ""
                    anonymous[name].append(f"{mount.source}:{mount.target}")
        return anonymous

    def refuse_former_containers(self) -> None:
        """Docker might start them at boot, and only they know their anonymous volumes."""
        former, copies, remarks = [], [], ""
        for container in containers():
            name, mounts = self.service_of(container), container["Mounts"]
            shares = any(
                m["Name"] in self.volumes.values() if m["Type"] == "volume" else self.moves(m["Source"])
                for m in mounts
                if m["Source"]
            )
            if label(container, GROUP_LABEL) == self.group or (name is None and not shares):
                continue
            if label(container, GROUP_LABEL):
                raise Fault(f"group {label(container, GROUP_LABEL)} has the same project or data")
            former.append(container)
            service = self.services.get(name or "")
            wanted = {mount.target: mount for mount in service.mounts} if service else {}
            for old in mounts:
                source, new = old["Source"], wanted.get(old["Destination"])
                moves_in = old.get("Name", "/") in self.volumes.values() or self.moves(source)
                if moves_in or (old["Type"] == "bind" and self.may_write(source)):
                    continue
                if not (old["RW"] and has_files(source)):
                    continue
                # The source of a bind mount is absolute, and replaces the store.
                place = self.store / new.source if new and new.source else None
                if place and self.moves(str(place)) and not has_files(place):
                    copies += [["mkdir", "-p", str(place)], ["cp", "-aT", source, str(place)]]
                else:
                    remarks += f" The data in {source} stays there, unused."
        if former:
            steps = [["docker", "stop", *names_of(former)], *copies, ["docker", "rm", *names_of(former)]]
            settings = " ".join(f"--set {shlex.quote(s)}" for s in self.settings(former[0]))
            raise Fault(
                f"Docker has containers of this application outside the cluster.{remarks} "
                f"Remove them, which keeps only their volumes, and give 'role create' {settings}. "
                f"Type: {' && '.join(map(shlex.join, steps))}"
            )

    def inspect(self) -> None:
        """Prints what the first node has, and compares the others with that."""
        question = ["timeout", "20", "docker", "version"]
        if subprocess.run(question, env=ENVIRONMENT, capture_output=True, check=False).returncode == 124:
            raise Fault("Docker does not answer within 20 s: see 'journalctl -u docker'")
        check_daemon()
        if os.environ.get("WOLFPACK_MOVES_IN"):
            self.inspect_original()
            # Last, because its remedy stops the application.
            self.refuse_former_containers()
            return
        if os.environ["WOLFPACK_FIRST"]:
            for container in containers(self.filter):
                print(f"image {container['Config']['Image']}={digest(container['Image'])}")
                self.print_nas([m["Source"] for m in container["Mounts"] if m["Type"] == "bind"])
        self.refuse_former_containers()
        lacking = []
        for kind, name, value in re.findall(r"(\w+) (.*)=(.*)", os.environ["WOLFPACK_FOUND"]):
            if kind == "image" and digest(name) != value:
                lacking.append(name)
            if (kind, value) == ("external", "volume") and not describe("volume", name):
                raise Fault(f"the external volume {name} is missing: create it as on the first node")
            if kind == "nas" and not is_on_nas(Path(name)):
                raise Fault(f"{name} is not on a NAS here: mount it as on the first node")
            if kind == "volume" and not value and data_of(name):
                raise Fault(
                    f"volume {name} has data, and has none on the first node: "
                    f"choose this node with --from, or run 'docker volume rm {name}'"
                )
        if lacking:
            raise Fault(
                "images are missing or differ: pull them, or run on the node with the data "
                f"'docker save {' '.join(lacking)} | ssh {os.environ['WOLFPACK_NODE']} docker load'"
            )

    def print_nas(self, sources: list[str]) -> None:
        for source in sources:
            if not self.moves(source) and is_on_nas(Path(source)):
                print(f"nas {source}=yes")

    def refuse_socket(self, sources: list[str]) -> None:
        """':ro' restricts nothing there."""
        for source in sources:
            if Path(source).resolve() in (SOCKET, SOCKET.parent) and not is_within(source, listed("local")):
                raise Fault(
                    "containers that are started through Docker's socket neither stop nor move with the "
                    "group, and their data stays behind. If the application starts none, or you accept "
                    f"that, confirm it by {with_local(source)}"
                )

    def inspect_original(self) -> None:
        self.read()
        images = {service.image: digest(service.image) for service in self.services.values()}
        if missing := [image for image, found in images.items() if not found]:
            raise Fault(f"images are missing: pull or build {', '.join(missing)} on every node")
        sources = [m.source for service in self.services.values() for m in service.mounts if m.kind == "bind"]
        self.refuse_socket(sources)
        self.refuse_staying()
        self.place_volumes()
        self.print_nas(sources)
        for image, found in images.items():
            print(f"image {image}={found}")
        data = {name: data_of(name) for name in self.volumes.values() if name}
        for name, directory in data.items():
            print(f"volume {name}={directory}")
        for key, name in self.volumes.items():
            if name:
                refuse_shared(name, self.store / key)
                print(f"place {name}={','.join([key, *self.volume_labels(key)]).replace('=', ':')}")
            if data.get(name) and has_files(self.store / key):
                raise Fault(f"both volume {name} and {self.store / key} have data: remove one")
        room = os.environ.get("WOLFPACK_MIRROR_BYTES")
        if room and any(data.values()):
            size = int(call("du", "-scB1", *filter(None, data.values())).split()[-2])
            if size > int(room) * 0.9:
                raise Fault(f"the mirror is too small for {size >> 20} MiB in volumes")

    def configure(self) -> None:
        """Copies the named volumes to the disk, which is the working directory."""
        # If the disk is taken away, writes through this descriptor fail and do not go to the root disk.
        copy = os.open(f".{self.store}", os.O_RDONLY)
        os.chmod(copy, 0o700)
        self.read()
        self.refuse_former_containers()
        os.chdir(copy)
        for key, name in self.volumes.items():
            if data := data_of(name):
                call("rsync", "-aHAXS", "--numeric-ids", f"{data}/", f"./{key}/")

    def link(self) -> None:
        """On an idle node, keeps the names of the volumes from reaching outdated data."""
        for name, place in re.findall(r"^place (.*)=(.*)", os.environ["WOLFPACK_FOUND"], re.MULTILINE):
            key, *labels = place.replace(":", "=").split(",")
            link(name, self.store / key, labels)

    def unlink(self) -> None:
        unlink_all(check_daemon(), self.store)

    def give_back_named(self) -> None:
        self.unlink()
        for key, name in self.volumes.items():
            if not name:
                continue
            if has_files(self.store / key):
                call("docker", "volume", "create", *(f"--label={label}" for label in self.volume_labels(key)), name)
            for volume in describe("volume", name):
                give_back(self.store / key, volume["Mountpoint"])

    def drop_records(self) -> None:
        for record in self.store.glob(f"{RECORD}*"):
            record.unlink()

    def leave(self) -> None:
        """Undoes a move-in after which the containers have written."""
        if not has_files(self.store):
            return
        self.read()
        self.give_back_named()
        self.drop_records()
        if has_files(self.store):
            print(f"The anonymous volumes are in {self.store}.")

    def hand_over(self) -> None:
        """Runs the application as plain Docker would, with the newest data. It can be repeated."""
        # The group's end is no restart, which would apply edited files.
        (self.store / f"{RECORD}stopped").unlink(missing_ok=True)
        self.choose(False)
        self.remove()
        self.give_back_named()
        provide_networks(self.networks, self.store / f"{RECORD}networks")
        self.create_plain()
        for container in containers():
            if service := self.service_of(container):
                for mount in (m for m in container["Mounts"] if m["Type"] == "volume"):
                    if mount["Name"] not in self.volumes.values():
                        give_back(self.store / anonymous_key(service, mount["Destination"]), mount["Source"])
        call("sync", "-f", str(check_daemon()))
        call("systemctl", "enable", "--quiet", "docker.service")
        self.start_plain()
        self.drop_records()

    def run(self) -> None:
        """The main process of the unit."""
        is_by_hand = False
        while True:
            since = self.bring_up(is_by_hand)
            own = {container["Id"]: self.watched(container) for container in containers(self.filter)}
            is_by_hand = watch(since, own, self.is_by_hand)
            stopped = {container.service for container in own.values() if container.is_stopped and is_by_hand}
            started = {self.service_of(container) for container in containers() if container["Id"] not in own}
            self.withheld = {service for service in stopped if service not in started}

    def watched(self, container: Any) -> Watched:
        service = self.service_of(container) or ""
        return Watched(
            name=container["Name"].lstrip("/"),
            service=service,
            policy=self.services[service].restart,
            stop_signal=container["Config"].get("StopSignal") or "TERM",
            is_running=service not in self.withheld,
            is_stopped=service in self.withheld,
        )

    def bring_up(self, is_by_hand: bool) -> float:
        """Returns the time before the first container's start."""
        root = check_daemon()
        self.services, self.volumes, self.networks = {}, {}, []
        self.choose(is_by_hand)
        self.remove()
        for name, service in self.services.items():
            if not digest(service.image):
                self.fetch(name)
        self.refuse_staying()
        anonymous = self.place_volumes()
        for key, name in self.volumes.items():
            place = self.store / key
            if not place.exists() and (data := data_of(name)):
                raise Fault(f"volume {name} is not on the disk: run 'cp -aT {data} {place}'")
            place.mkdir(exist_ok=True)
            if name:
                link(name, place, self.volume_labels(key))
        for name, options in map(self.volume, self.volumes):
            if not (root / "volumes" / name).exists():
                call("docker", "volume", "create", *(f"--opt={k}={v}" for k, v in options.items()), name)
                # Docker does not flush a volume's options, and no longer starts if a power cut empties them.
                call("sync", "-f", str(root / "volumes"))
        provide_networks(self.networks, self.store / f"{RECORD}networks")
        since = time.time()
        self.start(os.environ["WOLFPACK_SLICE"], anonymous)
        # Docker has filled new volumes from their images, and would not complete half a copy.
        # Nor has it flushed all its records of the containers.
        call("sync", "-f", str(self.store), str(root))
        return since

    def remove(self) -> None:
        if own := call("docker", "ps", "-aq", self.filter).split():
            call("docker", "stop", *own)
            call("docker", "rm", "--force", *own)

    def stop(self) -> None:
        self.remove()
