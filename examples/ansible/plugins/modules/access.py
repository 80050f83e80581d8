#!/usr/bin/python
"""Keeps a token of the Cluster API."""

DOCUMENTATION = r"""
module: access
short_description: Keep a token of the Cluster API
description:
  - A token is created if there is none of this name.
  - It is replaced in the last third of its life, if it has another right or life, or if O(dest) is missing.
  - It is written to a file that only root can read, and never returned.
options:
  name:
    description: Who uses it.
    type: str
    required: true
  state:
    description: V(absent) revokes it.
    type: str
    choices: [present, absent]
    default: present
  right:
    description: What it allows.
    type: str
    choices: [viewer, operator, administrator]
    default: viewer
  days:
    description: How long a new token is valid; by default 90 days.
    type: int
  dest:
    description: The file on this node that gets a new token.
    type: path
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.access:
    name: prometheus
    dest: /root/prometheus.token
  run_once: true
"""

import os
import tempfile
import time
from typing import Any

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags

DAY_MS = 86_400_000
OPTIONS = {
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "right": {"type": "str", "choices": ["viewer", "operator", "administrator"], "default": "viewer"},
    "days": {"type": "int"},
    "dest": {"type": "path"},
}


def serves(token: dict[str, Any], p: dict[str, Any]) -> bool:
    """Whether the token is as wanted, and will outlast the time to the next run."""
    life_ms = token["ends_ms"] - token["made_ms"]
    return (
        token["right"] == p["right"]
        and p["days"] in (None, round(life_ms / DAY_MS))
        and token["ends_ms"] - time.time() * 1000 > life_ms / 3
        and os.path.isfile(p["dest"])
        and os.path.getsize(p["dest"]) > 0
    )


def check_place(node: Node) -> None:
    """Refuses before the former token is revoked."""
    path = node.params["dest"]
    if os.path.isdir(path) or not os.access(os.path.dirname(path), os.W_OK):
        node.fail(f"cannot write {path}; 'dest' must be the whole path of a file in an existing directory")


def save(node: Node, token: str) -> None:
    """A token that cannot be saved is revoked, or the next run would take it for delivered."""
    path = node.params["dest"]
    try:
        with tempfile.NamedTemporaryFile("w", dir=os.path.dirname(path), delete=False) as file:
            file.write(token + "\n")
        os.replace(file.name, path)
    except OSError as error:
        node.ask("access", "revoke", node.params["name"])
        node.fail(f"cannot write {path}: {error.strerror}")


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS, required_if=[("state", "present", ["dest"])])
    p, name = node.params, node.params["name"]
    node.need_cluster(f"create token {name}")
    found = next((token for token in node.ask("access", "list")["tokens"] if token["name"] == name), None)
    wanted = p["state"] == "present"
    if wanted and found and found["valid"] and serves(found, p):
        node.exit()
    if wanted and not node.module.check_mode:
        check_place(node)
    if found:
        node.change(f"revoke token {name}", "access", "revoke", name)
    options = flags(right=p["right"], days=p["days"])
    if wanted and (made := node.change(f"create token {name}", "access", "create", name, *options)):
        save(node, made["token"])
    node.exit()


if __name__ == "__main__":
    main()
