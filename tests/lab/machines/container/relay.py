"""Stands between wolfpack-jobs and the service, and turns a physical-disk into a script.

systemd listens, and passes the socket as descriptor 3. If /run/pause has a number, the record
that so many steps have ended waits until that file is deleted.
"""

import json
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

SCRIPT = "/usr/local/sbin/role-disk"
VARIABLES = {"disk": "DISK", "mount_point": "POINT", "mount_options": "OPTIONS", "bind_mounts": "BINDS"}
PAUSE = Path("/run/pause")


def present(resource: str) -> dict[str, str]:
    said = subprocess.run(["wolfpack", "--json", "resource", "status", resource], capture_output=True, check=False)
    found = [r["properties"]["environment"] for r in json.loads(said.stdout or "{}").get("resources", [])]
    return dict(pair.split("=", 1) for text in found for pair in text.split(";"))


def environment(known: dict[str, str], properties: dict[str, str]) -> str:
    known |= {VARIABLES[k]: v for k, v in properties.items() if k in VARIABLES}
    return ";".join(f"{k}={v}" for k, v in known.items())


def change(request: dict[str, Any]) -> None:
    for part in request.get("changes", []):
        change(part)
    if request.get("kind") == "physical-disk":
        request["kind"] = "generic-script"
        variables = environment({}, request["properties"])
        request["properties"] = {"script": SCRIPT, "environment": variables, "runs_outside": "false"}
    elif VARIABLES.keys() & request.get("set", {}):
        request["set"] = {"environment": environment(present(request["resource"]), request["set"])}


def pause(line: bytes) -> None:
    with suppress(FileNotFoundError):
        while b'\\"ended\\":%s,' % PAUSE.read_bytes().strip() in line:
            Path("/run/paused").touch()
            time.sleep(0.05)


def rewrite(line: bytes) -> bytes:
    pause(line)
    request = json.loads(line)
    if not request["verb"].startswith(("resource", "config")):
        return line
    change(request)
    return json.dumps(request).encode() + b"\n"


def pump(source: socket.socket, sink: socket.socket, edit: Callable[[bytes], bytes]) -> None:
    with suppress(OSError):
        for line in source.makefile("rb"):
            sink.sendall(edit(line))
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


listener = socket.socket(fileno=3)
while True:
    client, service = listener.accept()[0], socket.socket(socket.AF_UNIX)
    if service.connect_ex("/run/wolfpack/api.sock"):
        client.close()
        continue
    for ends in (client, service, rewrite), (service, client, bytes):
        threading.Thread(target=pump, args=ends, daemon=True).start()
