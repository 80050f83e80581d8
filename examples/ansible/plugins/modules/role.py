#!/usr/bin/python
"""Makes an application highly available."""

DOCUMENTATION = r"""
module: role
short_description: Make an application highly available
description:
  - Runs C(wolfpack role create) unless the group exists; the data of this node moves in.
  - If the group differs from the options, the module fails and names the difference.
  - M(wolfpack.cluster.config) changes an existing group.
options:
  group:
    description: Name of the group.
    type: str
    required: true
  state:
    description: V(absent) stops the application and deletes the group; its data stays.
    type: str
    choices: [present, absent]
    default: present
  role:
    description: As C(wolfpack role list) names it.
    type: str
  address:
    description: A free address for its clients, with prefix.
    type: str
  network:
    description: The network of that address; by default the one whose subnet has it.
    type: str
  disk:
    description: The disk or mirror for its data.
    type: str
  format:
    description: Make a file system on that disk if it is blank.
    type: bool
    default: false
  existing_data:
    description: What to do if the disk has data of this role.
    type: str
    choices: [keep, replace]
  nodes:
    description: The possible owners, unless the disk is a mirror; by default all nodes.
    type: list
    elements: str
  parameters:
    description: As C(wolfpack role show) lists them.
    type: dict
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.role:
    group: shop
    role: postgresql
    address: 10.0.0.50/24
    disk: data
  run_once: true
"""

import ipaddress
from typing import Any

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags, pairs

OPTIONS = {
    "group": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "role": {"type": "str"},
    "address": {"type": "str"},
    "network": {"type": "str"},
    "disk": {"type": "str"},
    "format": {"type": "bool", "default": False},
    "existing_data": {"type": "str", "choices": ["keep", "replace"]},
    "nodes": {"type": "list", "elements": "str"},
    "parameters": {"type": "dict", "no_log": True},
}


def spelt(value: str) -> str:
    """One spelling for equal values."""
    try:
        return str(ipaddress.ip_interface(value.strip()))
    except ValueError:
        return value.strip()


def differences(node: Node, made: dict[str, Any]) -> list[str]:
    """Parameters are only named, because their values may be secret."""
    p, found = node.params, []
    resources = {r["name"]: r["properties"] for r in node.ask("resource", "status")["resources"]}
    for option, resource in (("address", "address"), ("network", "address"), ("disk", "data")):
        has = resources.get(f"{made['values']['name']}-{resource}", {}).get(option)
        if p[option] and has and spelt(p[option]) != spelt(has):
            found.append(f"{option} is {has}, not {p[option]}")
    if p["nodes"] and set(p["nodes"]) != set(made["nodes"]):
        found.append(f"it was made for the nodes {', '.join(made['nodes'])}")
    for name, _, value in (pair.partition("=") for pair in pairs(p["parameters"], "=")):
        if made["values"].get(name, "").strip() != value.strip():
            found.append(f"it was made with another value of '{name}'")
    return found


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS, required_if=[("state", "present", ["role"])])
    p, group = node.params, node.params["group"]
    creation = f"create group {group} from role {p['role']}"
    node.need_cluster(creation)
    listed = node.ask("role", "list")
    roles = listed["roles"]
    if any(role["groups"] is None for role in roles):
        node.fail("the cluster service does not answer; see 'wolfpack status' on this node")
    found = next((role["name"] for role in roles if group in role["groups"]), None)
    if p["state"] == "absent":
        if found:
            node.change(f"remove group {group}", "role", "remove", group, "--yes")
    elif not found:
        same = {name: p[name] for name in ("address", "network", "disk", "format", "existing_data", "nodes")}
        node.change(creation, "role", "create", p["role"], group, *flags(**same, set=pairs(p["parameters"], "=")))
    elif found != p["role"]:
        node.fail(f"group '{group}' was made from role '{found}', not from '{p['role']}'")
    elif unlike := [d for made in listed.get("made", []) if made["group"] == group for d in differences(node, made)]:
        advice = "Correct the playbook, or change the group with the module 'config'"
        node.fail(f"group '{group}' differs: {'; '.join(unlike)}. {advice}")
    node.exit()


if __name__ == "__main__":
    main()
