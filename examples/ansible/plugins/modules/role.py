#!/usr/bin/python
"""Makes an application highly available."""

DOCUMENTATION = r"""
module: role
short_description: Make an application highly available
description:
  - Runs C(wolfpack role create) unless the group exists; the data of this node moves in.
  - The options are only used then. M(wolfpack.cluster.config) changes an existing group.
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


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS, required_if=[("state", "present", ["role"])])
    p, group = node.params, node.params["group"]
    creation = f"create group {group} from role {p['role']}"
    node.need_cluster(creation)
    roles = node.ask("role", "list")["roles"]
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
    node.exit()


if __name__ == "__main__":
    main()
