"""Stands between wolfpack-jobs and the service, and turns a physical-disk into a script.

systemd listens, and passes the socket as descriptor 3.
"""

import json
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

SCRIPT = "/usr/local/sbin/role-disk"
VARIABLES = {"mount_point": "POINT", "mount_options": "OPTIONS", "bind_mounts": "BINDS"}
disks: dict[str, dict[str, str]] = {}


def environment(resource: str) -> str:
    return ";".join(f"{VARIABLES[k]}={v}" for k, v in disks[resource].items() if k in VARIABLES)


def change(request: dict[str, Any]) -> None:
    for part in request.get("changes", []):
        change(part)
    resource = request.get("resource", "")
    if request.get("kind") == "physical-disk":
        disks[resource] = request["properties"]
        request["kind"] = "generic-script"
        request["properties"] = {"script": SCRIPT, "environment": environment(resource)}
    elif resource in disks and VARIABLES.keys() & request.get("set", {}):
        disks[resource] |= request["set"]
        request["set"] = {"environment": environment(resource)}


def rewrite(line: bytes) -> bytes:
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
