#!/usr/bin/python
"""Makes an application highly available."""

DOCUMENTATION = r"""
module: role
short_description: Make an application highly available
description:
  - Runs C(wolfpack role create) unless the group exists; the data of this node moves in.
  - If the group differs from the options, the module fails and names the difference, unless O(change) is set.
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
    description: As C(wolfpack role show) lists them; V(PART.NAME) is one of a part.
    type: dict
  parts:
    description:
      - Further roles, services and timers of the group. Missing ones are added, and others stay.
      - With V(absent), only these are removed.
    type: list
    elements: str
  ignore:
    description: Neighbours that stay outside the group, as a refusal names them.
    type: list
    elements: str
  change:
    description: Apply another address, other nodes or parameters, which may restart the application.
    type: bool
    default: false
  to:
    description: With V(absent), the node that becomes a plain server with the newest data.
    type: str
  keep_address:
    description: Leave the group's address on that node.
    type: bool
    default: false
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
import re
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
    "parts": {"type": "list", "elements": "str"},
    "ignore": {"type": "list", "elements": "str"},
    "change": {"type": "bool", "default": False},
    "to": {"type": "str"},
    "keep_address": {"type": "bool", "default": False},
}


def spelt(value: str) -> str:
    """One spelling for equal values."""
    try:
        return str(ipaddress.ip_interface(value.strip()))
    except ValueError:
        return value.strip()


def part_name(word: str) -> str:
    """As the cluster names a role or unit within its group."""
    return re.sub("[^a-z0-9]", "-", re.sub(r"\.(service|timer)$", "", word).lower())


def differences(node: Node, made: dict[str, Any]) -> list[str]:
    """Parameters are only named, because their values may be secret."""
    p, found = node.params, []
    resources = {r["name"]: r["properties"] for r in node.ask("resource", "status")["resources"]}
    for option, resource in (("address", "address"), ("network", "address"), ("disk", "data")):
        has = resources.get(f"{made['values']['name']}-{resource}", {}).get(option)
        if p[option] and has and spelt(p[option].partition(",")[0]) != spelt(has):
            found.append(f"{option} is {has}, not {p[option]}")
    if p["nodes"] and set(p["nodes"]) != set(made["nodes"]):
        found.append(f"it was made for the nodes {', '.join(made['nodes'])}")
    values = {"": made["values"]} | {part["name"]: part["values"] for part in made.get("parts", [])}
    for name, _, value in (pair.partition("=") for pair in pairs(p["parameters"], "=")):
        part, _, key = name.rpartition(".")
        is_coming = part not in values and part in map(part_name, p["parts"] or [])
        names_guest = name == "domain" and value.strip() == made["values"].get("guest")
        if not is_coming and not names_guest and values.get(part, {}).get(key, "").strip() != value.strip():
            found.append(f"it was made with another value of '{name}'")
    return found


def update(node: Node, made: dict[str, Any], parts: list[str]) -> None:
    """Adds the missing parts, and applies the differences if that is allowed."""
    p, unlike = node.params, differences(node, made)
    if unlike and (not p["change"] or any(d.startswith("disk") for d in unlike)):
        advice = "Correct the playbook, or set 'change'; the disk cannot be changed"
        node.fail(f"group '{p['group']}' differs: {'; '.join(unlike)}. {advice}")
    missing = [word for word in p["parts"] or [] if part_name(word) not in parts]
    if unlike or missing:
        same = {name: p[name] for name in ("address", "network", "existing_data", "nodes", "ignore")}
        options = flags(**same, **{"with": missing}, set=pairs(p["parameters"], "="))
        node.change(f"change group {p['group']}", "role", "set", p["group"], "--yes", *options)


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
    made: dict[str, Any] = next((made for made in listed.get("made", []) if made["group"] == group), {})
    parts = [part["name"] for part in made.get("parts", [])]
    if p["state"] == "absent":
        removal = ["role", "remove", group, "--yes", *flags(to=p["to"], keep_address=p["keep_address"])]
        for part in (part for part in map(part_name, p["parts"] or []) if part in parts):
            node.change(f"remove part {part} of group {group}", *removal, *flags(part=part))
        if found and p["parts"] is None:
            node.change(f"remove group {group}", *removal)
    elif not found:
        same = {name: p[name] for name in ("address", "network", "disk", "format", "existing_data", "nodes", "ignore")}
        options = flags(**same, **{"with": p["parts"]}, set=pairs(p["parameters"], "="))
        node.change(creation, "role", "create", p["role"], group, *options)
    elif found != p["role"]:
        node.fail(f"group '{group}' was made from role '{found}', not from '{p['role']}'")
    elif made:
        update(node, made, parts)
    node.exit()


if __name__ == "__main__":
    main()
