"""Docker for the roles 'container' and 'compose'. Their scripts and units call it as

    wolfpack-jobs docker VERB GROUP compose DIRECTORY FILE PROJECT
    wolfpack-jobs docker VERB GROUP container VOLUME [OPTION...] -- IMAGE [COMMAND...]

Units outlive a release, so these forms must stay. Containers are made anew at each start: in the
slice that the guard holds, without a restart policy, and with their volumes on the group's disk.
"""

import hashlib
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

GROUP_LABEL = "wolfpack.group"
COMPOSE_LABEL = "com.docker.compose."
COMPOSE_FILES = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]
RESTARTS_MAX = 5
RESTARTS_PERIOD_S = 600
# The same for scripts and units, because compose files read it. No context may name another daemon.
ENVIRONMENT = {
    "DOCKER_HOST": "unix:///run/docker.sock",
    "HOME": "/root",
    "LC_ALL": "C.UTF-8",
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
}


class Fault(Exception):
    """One line for the user."""


def call(*command: str) -> str:
    environment = ENVIRONMENT | {"PWD": os.getcwd()}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Fault(f"{command[0]} fails: {' '.join(done.stderr.split())[-500:]}")
    return done.stdout


def describe(kind: str, *names: str) -> Any:
    """Leaves out what does not exist."""
    if not names:
        return []
    command = ["docker", kind, "inspect", "--", *names]
    done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    if done.returncode and "no such" not in done.stderr.lower():
        raise Fault(f"docker fails: {' '.join(done.stderr.split())}")
    return json.loads(done.stdout)


def containers(*filters: str) -> Any:
    return describe("container", *call("docker", "ps", "-aq", *filters).split())


def names_of(some: Any) -> list[str]:
    return [container["Name"].lstrip("/") for container in some]


def label(container: Any, name: str) -> str:
    return str((container["Config"]["Labels"] or {}).get(name, ""))


def has_files(directory: str | Path) -> bool:
    return os.path.isdir(directory) and bool(os.listdir(directory))


def data_of(volume: str) -> str:
    """The directory of a volume of this node, unless that is missing or empty."""
    for found in describe("volume", volume) if volume else []:
        if found["Driver"] != "local" or found["Options"]:
            raise Fault(f"volume {volume} has a driver or options, so it cannot move in")
        if has_files(found["Mountpoint"]):
            return str(found["Mountpoint"])
    return ""


def digest(image: str) -> str:
    """Not its ID, which depends on the kind of Docker's image store."""
    for found in describe("image", image):
        content = json.dumps([found["RootFS"].get("Layers"), found.get("Created")])
        return hashlib.sha256(content.encode()).hexdigest()
    return ""


def keep_files(container: str) -> None:
    """Saves what a container has written outside its volumes, which would go with the container."""
    if call("docker", "diff", container):
        image = f"wolfpack-kept:{container[:100]}-{time.strftime('%Y%m%d-%H%M%S')}"
        call("docker", "commit", container, image)
        print(f"the files of container {container} are kept in the image {image}", flush=True)


def parse_yaml(text: str | bytes) -> Any:
    """For version 1 of Compose, which prints no JSON. Only that version depends on this module."""
    return __import__("yaml").safe_load(text)


def check_daemon() -> Path:
    """Returns the directory of its data."""
    info = json.loads(call("docker", "info", "--format={{json .}}"))
    if info.get("ServerErrors"):
        raise Fault("Docker does not answer: run 'systemctl start docker'")
    if "name=rootless" in (info["SecurityOptions"] or []):
        raise Fault("Docker is rootless, so the cluster could not hold its containers")
    if (info["CgroupDriver"], info["CgroupVersion"]) != ("systemd", "2"):
        raise Fault(
            "Docker needs control groups of version 2 and the cgroup driver systemd: "
            "see native.cgroupdriver in /etc/docker/daemon.json"
        )
    return Path(info["DockerRootDir"])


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


@dataclass
class Service:
    image: str
    mounts: list[Mount]
    restart: str


class Application(ABC):
    """What both roles have in common. A volume's key is the name of its directory on the disk."""

    def __init__(self, group: str, home: str) -> None:
        self.group = group
        self.home = Path(home).resolve()
        self.store = Path("/srv/docker-volumes", group)
        self.filter = f"--filter=label={GROUP_LABEL}={group}"
        self.services: dict[str, Service] = {}
        # By key, the name that each volume has without the cluster. Anonymous ones have none.
        self.volumes: dict[str, str] = {}

    @abstractmethod
    def read(self) -> None:
        """Finds the services and the named volumes."""

    @abstractmethod
    def service_of(self, container: Any) -> str | None:
        """None: the container belongs to another application."""

    @abstractmethod
    def start(self, parent: str, anonymous: dict[str, list[str]]) -> None:
        """Starts the containers in this slice, with these further volumes for each service."""

    def fetch(self, service: str) -> None:
        call("docker", "pull", "--quiet", self.services[service].image)

    def settings(self, _container: Any) -> list[str]:
        """The parameters that nothing shows any more once this container is removed."""
        return ["engine=docker"]

    def moves(self, path: str) -> bool:
        return any(Path(path).resolve().is_relative_to(top) for top in (self.home, self.store))

    def volume(self, key: str) -> tuple[str, dict[str, str]]:
        """Its name and options. Unlike a bind mount, it gets the image's files and owner at first."""
        device = str(self.store / key)
        name = f"wolfpack_{self.group}_{key}_{hashlib.sha256(device.encode()).hexdigest()[:8]}"
        return name, {"type": "none", "o": "bind", "device": device}

    def place_volumes(self) -> dict[str, list[str]]:
        """Refuses what would not move. Gives keys to anonymous volumes, and returns their mounts."""
        anonymous: dict[str, list[str]] = {name: [] for name in self.services}
        for name, service in self.services.items():
            declared = describe("image", service.image)[0]["Config"].get("Volumes") or {}
            targets = {mount.target for mount in service.mounts}
            service.mounts += [m for m in map(Mount.parse, declared) if m.target not in targets]
            for mount in service.mounts:
                if mount.kind == "bind" and not (mount.read_only or self.moves(mount.source)):
                    raise Fault(
                        f"{mount.source} of {name} would not move: "
                        f"put it below {self.home}, or mount it with ':ro'"
                    )
                if mount.kind == "volume" and not mount.source:
                    path = re.sub("[^a-zA-Z0-9/-]", lambda c: f"_{ord(c[0]):x}", mount.target)
                    mount.source = name + path.replace("/", ".")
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
                if moves_in or not (old["RW"] and has_files(source)):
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
            return
        if os.environ["WOLFPACK_FIRST"]:
            for container in containers(self.filter):
                print(f"image {container['Config']['Image']}={digest(container['Image'])}")
        self.refuse_former_containers()
        lacking = []
        for kind, name, value in re.findall(r"(\w+) (.*)=(.*)", os.environ["WOLFPACK_FOUND"]):
            if kind == "image" and digest(name) != value:
                lacking.append(name)
            if kind == "external" and name not in call("docker", value, "ls", "--format={{.Name}}").split():
                raise Fault(f"the external {value} {name} is missing: create it as on the first node")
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

    def inspect_original(self) -> None:
        self.read()
        images = {service.image: digest(service.image) for service in self.services.values()}
        if missing := [image for image, found in images.items() if not found]:
            raise Fault(f"images are missing: pull or build {', '.join(missing)} on every node")
        self.place_volumes()
        self.refuse_former_containers()
        for image, found in images.items():
            print(f"image {image}={found}")
        data = {name: data_of(name) for name in self.volumes.values() if name}
        for name, directory in data.items():
            print(f"volume {name}={directory}")
        for key, name in self.volumes.items():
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

    def leave(self) -> None:
        """Gives Docker's own named volumes the newest data, and keeps their old data beside it."""
        if not has_files(self.store):
            return
        self.read()
        for key, name in self.volumes.items():
            if name and has_files(self.store / key):
                call("docker", "volume", "create", name)
                place = describe("volume", name)[0]["Mountpoint"]
                call("mv", "-T", "--backup=numbered", str(self.store / key), place)
        if has_files(self.store):
            print(f"The anonymous volumes are in {self.store}.")

    def run(self) -> None:
        """The main process of the unit."""
        root = check_daemon()
        self.read()
        self.remove()
        for name, service in self.services.items():
            if not digest(service.image):
                self.fetch(name)
        anonymous = self.place_volumes()
        for key, name in self.volumes.items():
            place = self.store / key
            if not place.exists() and (data := data_of(name)):
                raise Fault(f"volume {name} is not on the disk: run 'cp -aT {data} {place}'")
            place.mkdir(exist_ok=True)
        for name, options in map(self.volume, self.volumes):
            if not (root / "volumes" / name).exists():
                call("docker", "volume", "create", *(f"--opt={k}={v}" for k, v in options.items()), name)
                # Docker does not flush a volume's options, and no longer starts if a power cut empties them.
                call("sync", "-f", str(root / "volumes"))
        since = f"--since={int(time.time())}"
        self.start(os.environ["WOLFPACK_SLICE"], anonymous)
        # Docker has filled new volumes from their images, and would not complete half a copy.
        # Nor has it flushed all its records of the containers.
        call("sync", "-f", str(self.store), str(root))
        self.watch(since)

    def watch(self, since: str) -> None:
        restarts: dict[str, list[float]] = {c["Id"]: [] for c in containers(self.filter)}
        ends = ["--filter=event=die", "--filter=event=destroy", "--format={{.Action}}"]
        command = ["docker", "events", since, self.filter, *ends]
        # systemd ends it with the unit.
        events = subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.sendto(b"READY=1", re.sub("^@", "\0", os.environ["NOTIFY_SOCKET"]))
        while True:
            found = describe("container", *restarts)
            if len(found) < len(restarts):
                raise Fault("a container was removed")
            alive = [c for c in found if c["State"]["Running"] or self.revive(c, restarts[c["Id"]])]
            if not alive:
                raise Fault("all containers have ended")
            if not (events.stdout and events.stdout.readline()):
                raise Fault("Docker has stopped")

    def revive(self, container: Any, restarts: list[float]) -> bool:
        """Applies the restart policy, on which a service may rely until its database is up."""
        policy = self.services[self.service_of(container) or ""].restart
        name, status = container["Name"].lstrip("/"), container["State"]["ExitCode"]
        if status == 0 and policy not in ("always", "unless-stopped", "any"):
            return False
        restarts[:] = [at for at in restarts if at > time.monotonic() - RESTARTS_PERIOD_S]
        if policy in ("no", "none") or len(restarts) >= RESTARTS_MAX:
            subprocess.run(["docker", "logs", "--tail=20", name], env=ENVIRONMENT, check=False)
            raise Fault(f"container {name} has ended with status {status}")
        print(f"container {name} has ended with status {status}, and starts again", flush=True)
        time.sleep(2 ** len(restarts))
        restarts.append(time.monotonic())
        call("docker", "start", container["Id"])
        return True

    def remove(self) -> None:
        if own := call("docker", "ps", "-aq", self.filter).split():
            call("docker", "stop", *own)
            call("docker", "rm", "--force", *own)

    def stop(self) -> None:
        self.remove()


class Container(Application):
    def __init__(self, group: str, volume: str, *words: str) -> None:
        super().__init__(group, f"/srv/containers/{group}")
        end = words.index("--")
        # A script has the options as one text; in a unit, systemd has split them.
        given = shlex.split(os.environ.get("options", "")) or words[:end]
        self.given = ["--volume", f"{self.home}:{volume}", *given]
        self.image, *self.command = words[end + 1 :]
        self.options: list[str] = []

    def read(self) -> None:
        service = self.services["container"] = Service(self.image, [], "no")
        words = iter(self.given)
        for word in words:
            known = re.fullmatch("(--volume|--mount|--tmpfs|--restart)(?:=(.*))?|-v=?(.*)", word)
            if word.startswith(("--volumes-from", "--volume-driver")):
                raise Fault(f"the volumes of {word} would not move")
            if not known:
                self.options += [] if word in ("-d", "--detach", "--rm") else [word]
                continue
            option, value = known[1] or "--volume", known[2] or known[3] or next(words, "")
            if option == "--mount":
                raise Fault("use --volume or --tmpfs in place of --mount")
            if option == "--restart":
                service.restart = value
            elif option == "--tmpfs":
                service.mounts.append(Mount("tmpfs", "", value.split(":")[0]))
                self.options += [option, value]
            else:
                service.mounts.append(mount := Mount.parse(value))
                if mount.kind == "bind":
                    self.options += [option, value]
                elif mount.source:
                    self.volumes[mount.source] = mount.source
                    self.options.append(self.on_disk(value))

    def on_disk(self, mount: str) -> str:
        key, rest = mount.split(":", 1)
        return f"--volume={self.volume(key)[0]}:{rest}"

    def service_of(self, container: Any) -> str | None:
        is_own = self.group in (container["Name"].lstrip("/"), label(container, GROUP_LABEL))
        return "container" if is_own else None

    def start(self, parent: str, anonymous: dict[str, list[str]]) -> None:
        options = [f"--name={self.group}", *map(self.on_disk, anonymous["container"])]
        if not any(word.startswith(("--net", "--publish", "-p", "-P")) for word in self.options):
            options.append("--network=host")
        options += [*self.options, f"--cgroup-parent={parent}", f"--label={GROUP_LABEL}={self.group}"]
        made = call("docker", "create", *options, self.image, *self.command).strip()
        # Docker takes a stray word for the image, and all that follows for its command.
        if describe("container", made)[0]["HostConfig"]["CgroupParent"] != parent:
            call("docker", "rm", made)
            raise Fault("'options' has a word that is no option, or one that lacks its value")
        call("docker", "start", made)


class Compose(Application):
    def __init__(self, group: str, directory: str, file: str, project: str) -> None:
        super().__init__(group, directory)
        self.file, self.given_project, self.project = file, project, project
        self.override = Path(f"/run/compose-{group}/override.json")
        self.model: Any = {}

    @cached_property
    def program(self) -> list[str]:
        try:
            call("docker", "compose", "version")
        except Fault:
            if not shutil.which("docker-compose"):
                raise
            return ["docker-compose"]
        return ["docker", "compose"]

    def variable(self, name: str) -> str:
        file = self.home / ".env"
        text = file.read_text("utf-8-sig", "replace") if file.is_file() else ""
        values = re.findall(rf"^\s*(?:export +)?{name} *=(.*)", text, re.MULTILINE)
        return " ".join(shlex.split(values[-1], comments=True)) if values else ""

    @cached_property
    def files(self) -> list[Path]:
        """Compose does not look for any by itself once it is given the override."""
        listed = self.file or self.variable("COMPOSE_FILE")
        if listed and self.file not in COMPOSE_FILES:
            return [self.home / name for name in listed.split(":")]
        for file in (self.home / name for name in ([listed] if listed else COMPOSE_FILES)):
            if file.exists():
                overrides = [self.home / name.replace(".", ".override.") for name in COMPOSE_FILES]
                overrides.sort(key=lambda other: not other.name.startswith(file.stem))
                return [file, *[other for other in overrides if other.exists()][:1]]
        raise Fault(f"{self.home} has no {listed or 'compose file'}: add --set file=")

    def compose(self, *words: str) -> str:
        options = [f"--file={file}" for file in self.files]
        options += [f"--project-name={self.project}"] if self.project else []
        os.chdir(self.home)
        return call(*self.program, *options, *words)

    def read(self) -> None:
        if outside := [file for file in self.files if not self.moves(str(file))]:
            raise Fault(f"{outside[0]} would not move: put it below {self.home}")
        is_old = self.program == ["docker-compose"]
        if is_old:
            self.model = parse_yaml(self.compose("config").replace("$$", "$"))
        else:
            self.model = json.loads(self.compose("config", "--format=json").replace("$$", "$"))
        usual = self.project or self.variable("COMPOSE_PROJECT_NAME") or self.files[0].parent.name
        self.project = self.model.get("name") or re.sub("[^-_a-z0-9]", "", usual.lower())
        profiles = set(self.variable("COMPOSE_PROFILES").split(","))
        for name, given in self.model["services"].items():
            if is_old and given.get("profiles") and profiles.isdisjoint(given["profiles"]):
                continue
            self.read_service(name, given.get("image") or f"{self.project}{'_' if is_old else '-'}{name}")
        for other in containers(f"--filter=label={COMPOSE_LABEL}project={self.project}"):
            if self.service_of(other) is None:
                raise Fault(f"another directory has a project {self.project}: add --set project=")

    def read_service(self, name: str, image: str) -> None:
        given = self.model["services"][name]
        mounts = [Mount.parse(mount) for mount in given.get("volumes", [])]
        for mount in mounts:
            if mount.kind == "volume" and mount.source:
                self.read_volume(mount)
        tmpfs = given.get("tmpfs", [])
        for target in [tmpfs] if isinstance(tmpfs, str) else tmpfs:
            mounts.append(Mount("tmpfs", "", target.split(":")[0]))
        policy = given.get("deploy", {}).get("restart_policy")
        restart = policy.get("condition", "any") if policy else given.get("restart") or "no"
        self.services[name] = Service(image, mounts, restart)

    def read_volume(self, mount: Mount) -> None:
        key = mount.source
        given = self.model["volumes"][key] or {}
        options = given.get("driver_opts", {})
        if "bind" in options.get("o", ""):
            mount.kind, mount.source = "bind", options["device"]
        elif not (given.get("external") or options or given.get("driver", "local") != "local"):
            self.volumes[key] = given.get("name") or f"{self.project}_{key}"
        elif not (mount.read_only or options.get("type") == "tmpfs"):
            raise Fault(
                f"volume {key} is external or has a driver, and would not move: "
                f"declare it with only 'name: {given.get('name', key)}', or mount it with ':ro'"
            )

    def place_volumes(self) -> dict[str, list[str]]:
        anonymous = super().place_volumes()
        for name, mounts in anonymous.items():
            given = self.model["services"][name]
            count = given.get("scale") or given.get("deploy", {}).get("replicas", 1)
            lenders = given.get("volumes_from", [])
            if any(lender.startswith("container:") for lender in lenders):
                raise Fault(f"service {name} has the volumes of a container that would not move")
            if mounts and (int(count) > 1 or lenders):
                target = mounts[0].split(":")[1]
                raise Fault(f"service {name} has replicas or volumes_from: name its volume {target}")
        return anonymous

    def inspect_original(self) -> None:
        super().inspect_original()
        for kind in "network", "volume":
            for key, given in self.model.get(f"{kind}s", {}).items():
                if given and given.get("external"):
                    print(f"external {given.get('name', key)}={kind}")
        # After 'down', only its volumes show that the project ran under another name.
        if self.given_project or any(map(data_of, self.volumes.values())):
            return
        unused = call("docker", "volume", "ls", "-q", "--filter=dangling=true").split()
        for volume in describe("volume", *unused):
            labels = volume["Labels"] or {}
            if labels.get(f"{COMPOSE_LABEL}volume") in self.volumes and has_files(volume["Mountpoint"]):
                raise Fault(
                    f"volume {volume['Name']} may have this application's data: take it with --set "
                    f"project={labels[f'{COMPOSE_LABEL}project']}, or not with --set project={self.project}"
                )

    def service_of(self, container: Any) -> str | None:
        directory = label(container, f"{COMPOSE_LABEL}project.working_dir")
        return label(container, f"{COMPOSE_LABEL}service") if directory and self.moves(directory) else None

    def settings(self, container: Any) -> list[str]:
        settings = super().settings(container)
        if self.services and self.service_of(container):
            files = label(container, f"{COMPOSE_LABEL}project.config_files").split(",")
            if [self.home / file for file in files] != self.files:
                settings.append(f"file={':'.join(files)}")
        return settings

    def refuse_former_containers(self) -> None:
        if self.services and not self.given_project:
            projects = {label(c, f"{COMPOSE_LABEL}project") for c in containers() if self.service_of(c)}
            if projects and self.project not in projects:
                raise Fault(f"its containers have another project: add --set project={min(projects)}")
        super().refuse_former_containers()

    def as_written(self, service: str, mount: str) -> str:
        """Version 1 overrides '/path/' only by '/path/', although it prints that as '/path'."""
        for file in self.files if self.program == ["docker-compose"] else []:
            given = parse_yaml(file.read_bytes()).get("services", {}).get(service, {})
            if f"{Mount.parse(mount).target}/" in given.get("volumes", []):
                return f"{mount}/"
        return mount

    def fetch(self, service: str) -> None:
        self.compose("build" if "build" in self.model["services"][service] else "pull", service)

    def start(self, parent: str, anonymous: dict[str, list[str]]) -> None:
        services: dict[str, Any] = {}
        # Also those of other profiles, which may start as dependencies.
        for name, given in self.model["services"].items():
            services[name] = {
                "restart": "no",
                "cgroup_parent": parent,
                "labels": {GROUP_LABEL: self.group},
                "volumes": [self.as_written(name, mount) for mount in anonymous.get(name, [])],
            }
            if "restart_policy" in given.get("deploy", {}):
                services[name]["deploy"] = {"restart_policy": {"condition": "none", "max_attempts": 0}}
        volumes = {key: dict(zip(("name", "driver_opts"), self.volume(key))) for key in self.volumes}
        self.override.write_text(json.dumps({"services": services, "volumes": volumes}).replace("$", "$$"))
        # What 'compose up' has made by hand would pass its volumes on to its successor.
        if by_hand := names_of(containers(f"--filter=label={COMPOSE_LABEL}project={self.project}")):
            print(f"replacing {', '.join(by_hand)}, which the cluster has not started", flush=True)
            call("docker", "stop", *by_hand)
            # A container of 'run --rm' goes with its stop.
            for name in names_of(describe("container", *by_hand)):
                keep_files(name)
            call("docker", "rm", "--force", *by_hand)
        self.compose(f"--file={self.override}", "up", "--detach")

    def stop(self) -> None:
        # Compose knows the order, but its file may have been edited meanwhile.
        try:
            if self.override.exists():
                self.compose(f"--file={self.override}", "down")
        finally:
            self.remove()


def main(verb: str, group: str, role: str, *words: str) -> None:
    # A call would wait for Docker's start, and that for this unit's stop. The cluster stops the slice.
    if verb == "stop" and call("systemctl", "show", "-P", "ActiveState", "docker") != "active\n":
        return
    app = Compose(group, *words) if role == "compose" else Container(group, *words)
    verbs = app.inspect, app.configure, app.leave, app.run, app.stop
    {known.__name__: known for known in verbs}[verb]()


try:
    main(*sys.argv[1:])
except (Fault, OSError, ValueError) as fault:
    sys.exit(str(fault))
