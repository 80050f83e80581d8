"""The role 'compose': the containers of a project.

As with plain Compose, an edit of its files changes nothing until a person applies it. The group's disk
has the configuration that was applied last.
"""

import json
import os
import re
import shlex
import shutil
from contextlib import suppress
from functools import cached_property
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

from application import RECORD, Application, Service, listed
from engine import (
    COMPOSE_LABEL,
    GROUP_LABEL,
    Fault,
    call,
    containers,
    describe,
    has_files,
    keep_files,
    label,
    load,
    names_of,
    save,
)
from volumes import NETWORK_FILE_SYSTEMS, Mount, data_of

COMPOSE_FILES = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]


def parse_yaml(text: str | bytes) -> Any:
    """For version 1 of Compose, which prints no JSON. Only that version depends on this module."""
    return __import__("yaml").safe_load(text)


def boot() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii")


class Compose(Application):
    def __init__(self, group: str, directory: str, file: str, project: str) -> None:
        super().__init__(group, directory)
        self.file, self.given_project, self.project = file, project, project
        self.override = Path(f"/run/compose-{group}/override.json")
        self.applied = self.store / f"{RECORD}applied"
        # Names the boot in which the unit was last stopped on request.
        self.stopped = self.store / f"{RECORD}stopped"
        self.text = ""
        self.model: Any = {}
        self.directory = directory
        self.profiles: list[str] = []
        # Those of a person's 'compose up'.
        self.added_profiles: list[str] = []
        # The options that start the applied configuration in place of the files.
        self.replay: list[str] = []
        self.is_adopting = False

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

    @property
    def files(self) -> list[Path]:
        """Compose does not look for any by itself once it is given the override."""
        named = self.file or self.variable("COMPOSE_FILE")
        if named and self.file not in COMPOSE_FILES:
            return [self.home / name for name in named.split(":")]
        for file in (self.home / name for name in ([named] if named else COMPOSE_FILES)):
            if file.exists():
                overrides = [self.home / name.replace(".", ".override.") for name in COMPOSE_FILES]
                overrides.sort(key=lambda other: not other.name.startswith(file.stem))
                return [file, *[other for other in overrides if other.exists()][:1]]
        raise Fault(f"{self.home} has no {named or 'compose file'}: add --set file=")

    def command(self) -> list[str]:
        options = self.replay or [f"--file={file}" for file in self.files]
        options = options + [f"--profile={profile}" for profile in self.profiles]
        options += [f"--project-name={self.project}"] if self.project else []
        return self.program + options

    def compose(self, *words: str) -> str:
        os.chdir(self.home)
        return call(*self.command(), *words)

    def configuration(self, *options: str) -> tuple[str, Any]:
        """As Compose prints it, and parsed."""
        if self.program == ["docker-compose"]:
            text = self.compose(*options, "config")
            return text, parse_yaml(text.replace("$$", "$"))
        text = self.compose(*options, "config", "--format=json")
        return text, json.loads(text.replace("$$", "$"))

    def profiles_of(self, some: Any) -> list[str]:
        """The further profiles that these containers need."""
        every = [f"--profile={profile}" for profile in self.compose("config", "--profiles").split()]
        services = self.configuration(*every)[1]["services"] if every else {}
        names = {self.service_of(c) for c in some if label(c, f"{COMPOSE_LABEL}oneoff") != "True"}
        lists: list[list[str]] = [given.get("profiles", []) for name, given in services.items() if name in names]
        needed: list[str] = []
        for profiles in sorted(lists, key=len):
            if profiles and set(profiles).isdisjoint(self.profiles + needed):
                needed.append(profiles[0])
        return needed

    def read(self) -> None:
        if not self.replay:
            if outside := [file for file in self.files if not self.moves(str(file))]:
                raise Fault(f"{outside[0]} would not move: put it below {self.home}")
            self.directory = str(self.files[0].parent)
            self.profiles = self.given_profiles() + self.added_profiles
        is_old = self.program == ["docker-compose"]
        self.text, self.model = self.configuration()
        usual = self.project or self.variable("COMPOSE_PROJECT_NAME") or Path(self.directory).name
        self.project = self.model.get("name") or re.sub("[^-_a-z0-9]", "", usual.lower())
        for name, given in self.model["services"].items():
            if is_old and given.get("profiles") and set(self.profiles).isdisjoint(given["profiles"]):
                continue
            self.read_service(name, given.get("image") or f"{self.project}{'_' if is_old else '-'}{name}")
        for key, given in self.model.get("networks", {}).items():
            if given and given.get("external"):
                self.networks.append(given.get("name", key))
        for other in self.project_containers():
            if self.service_of(other) is None:
                raise Fault(f"another directory has a project {self.project}: add --set project=")

    def given_profiles(self) -> list[str]:
        return listed("profiles") + list(filter(None, self.variable("COMPOSE_PROFILES").split(",")))

    def project_containers(self) -> Any:
        return containers(f"--filter=label={COMPOSE_LABEL}project={self.project}")

    def choose(self, is_by_hand: bool) -> None:
        """The files are applied by 'compose up', and by a stop and start on one node."""
        applied = load(self.applied)
        is_restart = load(self.stopped) == boot()
        self.stopped.unlink(missing_ok=True)
        self.replay, self.is_adopting = [], is_by_hand
        self.added_profiles = applied.get("added_profiles", [])
        if is_by_hand:
            self.profiles = self.given_profiles()
            # A job that has finished must not run again at each start.
            running = [c for c in self.project_containers() if c["State"]["Running"]]
            self.added_profiles = self.profiles_of(running)
        if is_by_hand or is_restart or not applied:
            self.read()
            if is_by_hand:
                self.record_applied()
            return
        with suppress(Fault, ValueError):
            self.read()
            if self.text == applied["text"]:
                return
        print("the compose file was edited and not applied, so the former one starts", flush=True)
        copy = self.override.with_name("applied.yaml")
        copy.write_text(applied["text"])
        no_variables = copy.with_name("empty.env")
        no_variables.touch()
        self.project, self.directory, self.profiles = applied["project"], applied["directory"], applied["profiles"]
        self.replay = [f"--file={copy}", f"--project-directory={self.directory}", f"--env-file={no_variables}"]
        self.services, self.volumes, self.networks = {}, {}, []
        self.read()

    def is_by_hand(self, attributes: Any) -> bool:
        is_own = attributes.get(f"{COMPOSE_LABEL}project") == self.project
        return bool(is_own and attributes.get(f"{COMPOSE_LABEL}oneoff") != "True")

    def volume_labels(self, key: str) -> list[str]:
        return [f"{COMPOSE_LABEL}project={self.project}", f"{COMPOSE_LABEL}volume={key}"]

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
        elif given.get("external"):
            if not mount.read_only:
                self.volumes[key] = given.get("name") or key
        elif not options and given.get("driver", "local") == "local":
            self.volumes[key] = given.get("name") or f"{self.project}_{key}"
        elif not (mount.read_only or options.get("type") in ("tmpfs", *NETWORK_FILE_SYSTEMS)):
            raise Fault(
                f"volume {key} has a driver or options, and would not move: "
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
        for key, given in self.model.get("volumes", {}).items():
            if given and given.get("external") and key not in self.volumes:
                print(f"external {given.get('name', key)}=volume")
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
        if self.services and (needed := self.profiles_of(containers())):
            raise Fault(f"its containers have profiles: add --set profiles={','.join(listed('profiles') + needed)}")
        super().refuse_former_containers()

    def as_written(self, service: str, mount: str) -> str:
        """Version 1 overrides '/path/' only by '/path/', although it prints that as '/path'."""
        for file in self.files if self.program == ["docker-compose"] and not self.replay else []:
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
        volumes: dict[str, Any] = {key: dict(zip(("name", "driver_opts"), self.volume(key))) for key in self.volumes}
        for key, volume in volumes.items():
            if (self.model.get("volumes", {}).get(key) or {}).get("external"):
                volumes[key] = {"name": volume["name"], "external": True}
        self.override.write_text(json.dumps({"services": services, "volumes": volumes}).replace("$", "$$"))
        # What 'compose up' has made by hand would pass its volumes on to its successor.
        if by_hand := names_of(self.project_containers()):
            print(f"replacing {', '.join(by_hand)}, which the cluster has not started", flush=True)
            call("docker", "stop", *by_hand)
            # A container of 'run --rm' goes with its stop.
            for name in [] if self.is_adopting else names_of(describe("container", *by_hand)):
                keep_files(name)
            call("docker", "rm", "--force", *by_hand)
        up = f"--file={self.override}", "up"
        if withheld := self.withheld.intersection(self.services):
            self.compose(*up, "--no-deps", "--no-start", *withheld)
            self.compose(*up, "--no-deps", "--detach", *(self.services.keys() - withheld))
        else:
            self.compose(*up, "--detach")
        self.record_applied()

    def create_plain(self) -> None:
        # One by one, because version 1 would wait until a dependency is healthy or has finished.
        for name in TopologicalSorter({name: self.needs(name) for name in self.services}).static_order():
            self.compose("up", "--no-start", "--no-recreate", "--no-deps", name)

    def needs(self, service: str) -> set[str]:
        given = self.model["services"][service]
        shared = [given.get(space, "") for space in ("network_mode", "pid", "ipc")]
        words = [*given.get("depends_on", []), *given.get("links", []), *given.get("volumes_from", [])]
        words += [word for word in shared if word.startswith("service:")]
        return {word.removeprefix("service:").split(":")[0] for word in words} & self.services.keys()

    def start_plain(self) -> None:
        self.compose("up", "--detach", "--no-recreate")
        print(f"Docker runs the project {self.project} of {self.home}, also after a boot.")
        if all(service.restart in ("always", "unless-stopped", "any") for service in self.services.values()):
            return
        self.replay = []
        words = " ".join(json.dumps(word, ensure_ascii=False).replace("$", "$$") for word in self.command())
        unit = Path(f"/etc/systemd/system/compose-{self.group}.service")
        text = (
            "[Unit]\nWants=docker.service\nAfter=docker.service\n"
            f"[Service]\nType=oneshot\nWorkingDirectory={self.home}\nExecStart={words} up --detach --no-recreate\n"
            "[Install]\nWantedBy=multi-user.target\n"
        )
        unit.write_text(text.replace("%", "%%"))
        call("systemctl", "enable", "--quiet", unit.name)
        print(f"The unit {unit.name} does that for the services without 'restart'.")

    def record_applied(self) -> None:
        applied = "text", "project", "directory", "profiles", "added_profiles"
        save(self.applied, {name: getattr(self, name) for name in applied})

    def stop(self) -> None:
        # Compose knows the order, but its file may have been edited meanwhile.
        try:
            if os.environ.get("SERVICE_RESULT") == "success":
                save(self.stopped, boot())
            if self.override.exists():
                self.profiles = load(self.applied).get("profiles", [])
                self.compose(f"--file={self.override}", "down")
        finally:
            self.remove()
