"""Follows a group's containers by Docker's events.

It applies their restart policies as Docker would. Docker itself must not, because it would also restart
a container that the guard has killed.
"""

import json
import os
import re
import select
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from engine import ENVIRONMENT, Fault, call, daemon_state

# Docker's pause before a restart doubles, until the container has run for a while.
PAUSE_MIN_S = 0.1
PAUSE_MAX_S = 60
STAYS_UP_S = 10
# Docker would go on. These take about two minutes, and then the cluster acts.
CRASHES_MAX = 10
# For a person's 'compose up', and a migration after it. The guard cannot hold those containers.
COMPOSE_MAX_S = 60
# The cluster's monitor knows this beginning of a status.
STOPPED = "stopped on request: "


def notify(message: str) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.sendto(message.encode(), re.sub("^@", "\0", os.environ["NOTIFY_SOCKET"]))


def awaits_compose(since: float, *commands: bytes) -> bool:
    """Whether one of these commands of Compose is running, and has not been waited for too long."""
    if time.monotonic() > since + COMPOSE_MAX_S:
        return False
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = file.read_bytes().split(b"\0")
        except OSError:
            continue
        if set(commands).intersection(words) and any(word.endswith(b"compose") for word in words):
            return True
    return False


@dataclass
class Watched:
    name: str
    service: str
    policy: str
    stop_signal: str
    is_running: bool = True
    is_stopped: bool = False
    started: float = 0
    short_runs: int = 0
    restarts: int = 0
    due: float | None = None

    def note(self, action: str, attributes: Any, now: float) -> None:
        if action == "start":
            self.is_running, self.is_stopped, self.started, self.due = True, False, now, None
        elif action == "kill":
            # Another signal only has it reload.
            number = getattr(signal, f"SIG{self.stop_signal.removeprefix('SIG')}", self.stop_signal)
            self.is_stopped |= attributes.get("signal") in (str(int(number)), "9")
        elif action == "destroy":
            self.is_stopped |= self.due is not None
            self.due = None
        elif action == "die":
            self.is_running = False
            if not self.is_stopped:
                self.plan_restart(int(attributes["exitCode"]), now)

    def plan_restart(self, status: int, now: float) -> None:
        policy, _, limit = self.policy.partition(":")
        if status == 0 and policy not in ("always", "unless-stopped", "any"):
            return
        self.short_runs = self.short_runs + 1 if now - self.started < STAYS_UP_S else 0
        self.restarts += 1
        has_given_up = policy in ("no", "none") or 0 < int(limit or 0) < self.restarts
        if has_given_up or (status != 0 and self.short_runs > CRASHES_MAX):
            subprocess.run(["docker", "logs", "--tail=20", self.name], env=ENVIRONMENT, check=False)
            raise Fault(f"container {self.name} has ended with status {status}")
        print(f"container {self.name} has ended with status {status}, and starts again", flush=True)
        self.due = now + min(PAUSE_MIN_S * 2 ** min(self.short_runs, CRASHES_MAX), PAUSE_MAX_S)


def watch(since: float, own: dict[str, Watched], is_by_hand: Callable[[Any], bool]) -> bool:
    """Returns when the containers must be made again. True: a person has started others in their place."""
    actions = [f"--filter=event={action}" for action in ("start", "kill", "die", "destroy")]
    command = ["docker", "events", f"--since={since:.6f}", "--format={{json .}}", *actions]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, bufsize=0) as events:
        try:
            is_replaced = follow(events.stdout, own, is_by_hand)
        finally:
            events.kill()
    if not is_replaced:
        await_daemon()
    return is_replaced


def follow(events: Any, own: dict[str, Watched], is_by_hand: Callable[[Any], bool]) -> bool:
    """It asks Docker nothing, because a question would start a daemon that a person is stopping."""
    replaced_at = None
    running_by_hand: set[str] = set()
    while True:
        stopped = " ".join(container.name for container in own.values() if container.is_stopped)
        notify(f"READY=1\nSTATUS={STOPPED + stopped if stopped else 'running'}")
        dues = [container.due for container in own.values() if container.due is not None]
        if not (stopped or dues or replaced_at or any(c.is_running for c in own.values())):
            raise Fault("all containers have ended")
        dues += [time.monotonic() + 1] if replaced_at else []
        timeout = max(PAUSE_MIN_S, min(dues) - time.monotonic()) if dues else None
        if select.select([events], [], [], timeout)[0]:
            line = events.readline()
            if not line:
                return False
            event = json.loads(line)
            attributes = event["Actor"]["Attributes"]
            if container := own.get(event["Actor"]["ID"]):
                container.note(event["Action"], attributes, time.monotonic())
            elif event["Action"] == "start" and is_by_hand(attributes):
                replaced_at = replaced_at or time.monotonic()
                running_by_hand.add(event["Actor"]["ID"])
            elif event["Action"] == "die":
                running_by_hand.discard(event["Actor"]["ID"])
            continue
        if replaced_at and not awaits_compose(replaced_at, b"up", b"exec", b"run"):
            if running_by_hand:
                return True
            # That was a job, such as a profile's migration.
            replaced_at = None
        for identity, container in own.items():
            if container.due is None or container.due > time.monotonic():
                continue
            # 'down' does not stop a container that awaits its restart, and cannot remove a running one.
            if awaits_compose(container.due, b"down"):
                break
            if daemon_state() != "active":
                return False
            container.due, container.is_running = None, True
            call("docker", "start", identity)


def await_daemon() -> None:
    notify(f"STATUS={STOPPED}Docker")
    while True:
        time.sleep(0.5)
        state = daemon_state()
        if state == "failed":
            raise Fault("Docker has failed: see 'journalctl -u docker'")
        if state == "active":
            return
