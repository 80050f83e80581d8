"""The role 'container': one container, with the options of 'docker run'."""

import os
import re
import shlex
from typing import Any

from application import Application, Service
from engine import GROUP_LABEL, Fault, call, describe, label
from volumes import Mount


class Container(Application):
    def __init__(self, group: str, volume: str, *words: str) -> None:
        super().__init__(group, f"/srv/containers/{group}")
        end = words.index("--")
        # A script has the options as one text; in a unit, systemd has split them.
        given = shlex.split(os.environ.get("options", "")) or words[:end]
        self.given = ["--volume", f"{self.home}:{volume}", *given]
        self.image, *self.command = words[end + 1 :]
        self.options: list[str] = []
        # The named volumes, as NAME:TARGET.
        self.named: list[str] = []

    def read(self) -> None:
        service = self.services["container"] = Service(self.image, [], "no")
        self.options, self.named = [], []
        networks = re.findall(r"(?:^|\0)--net(?:work)?[=\0]([\w.-]+)(?=\0|$)", "\0".join(self.given))
        self.networks = [name for name in networks if name != "default"]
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
                    self.named.append(value)

    def on_disk(self, mount: str) -> str:
        key, rest = mount.split(":", 1)
        return f"--volume={self.volume(key)[0]}:{rest}"

    def service_of(self, container: Any) -> str | None:
        is_own = self.group in (container["Name"].lstrip("/"), label(container, GROUP_LABEL))
        return "container" if is_own else None

    def own_options(self) -> list[str]:
        has_network = any(word.startswith(("--net", "--publish", "-p", "-P")) for word in self.options)
        return [f"--name={self.group}"] + ([] if has_network else ["--network=host"])

    def create_plain(self) -> None:
        if describe("container", self.group):
            return
        service = self.services["container"]
        unnamed = [mount.target for mount in service.mounts if mount.kind == "volume" and not mount.source]
        # The cluster has restarted it under any policy.
        policy = "always" if service.restart == "always" else "unless-stopped"
        options = [*self.own_options(), f"--restart={policy}", *(f"--volume={v}" for v in self.named + unnamed)]
        call("docker", "create", *options, *self.options, self.image, *self.command)

    def start_plain(self) -> None:
        call("docker", "start", self.group)
        print(f"Docker runs the container {self.group}, also after a boot.")

    def start(self, parent: str, anonymous: dict[str, list[str]]) -> None:
        options = [*self.own_options(), *map(self.on_disk, self.named + anonymous["container"])]
        options += [*self.options, f"--cgroup-parent={parent}", f"--label={GROUP_LABEL}={self.group}"]
        made = call("docker", "create", *options, self.image, *self.command).strip()
        # Docker takes a stray word for the image, and all that follows for its command.
        if describe("container", made)[0]["HostConfig"]["CgroupParent"] != parent:
            call("docker", "rm", made)
            raise Fault("'options' has a word that is no option, or one that lacks its value")
        call("docker", "start", made)
