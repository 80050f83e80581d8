"""Calls to Docker, and what its answers mean."""

import hashlib
import json
import os
import subprocess
import time
from pathlib import Path
from typing import Any

GROUP_LABEL = "wolfpack.group"
COMPOSE_LABEL = "com.docker.compose."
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


def daemon_state() -> str:
    return call("systemctl", "show", "-P", "ActiveState", "docker").strip()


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


def load(file: Path) -> Any:
    return json.loads(file.read_text()) if file.exists() else {}


def save(file: Path, content: Any) -> None:
    if load(file) != content:
        with open(f"{file}.new", "w", encoding="utf-8") as new:
            json.dump(content, new)
            new.flush()
            os.fsync(new.fileno())
        os.replace(new.name, file)


def provide_networks(names: list[str], record: Path) -> None:
    """Creates the missing ones as the last owner had them. Their labels let another project adopt them."""
    known = load(record)
    for name in names:
        if name in call("docker", "network", "ls", "--format={{.Name}}").split():
            found = describe("network", name)[0]
            options = [f"--driver={found['Driver']}"]
            options += [f"--opt={key}={value}" for key, value in (found["Options"] or {}).items()]
            options += [f"--label={key}={value}" for key, value in (found["Labels"] or {}).items()]
            flags = {"Internal": "--internal", "Attachable": "--attachable", "EnableIPv6": "--ipv6"}
            options += [flag for key, flag in flags.items() if found[key]]
            ranges = {"Subnet": "--subnet", "Gateway": "--gateway", "IPRange": "--ip-range"}
            pools = found["IPAM"]["Config"] or []
            addresses = [f"{ranges[key]}={pool[key]}" for pool in pools for key in ranges if pool.get(key)]
            known[name] = [options, addresses]
            continue
        options, addresses = known.get(name, [[], []])
        print(f"creating the network {name}", flush=True)
        try:
            call("docker", "network", "create", *options, *addresses, name)
        except Fault:
            # Docker may have given that subnet to another network of this node.
            call("docker", "network", "create", *options, name)
    save(record, known)
