#!/usr/bin/python
"""Creates a cluster with this machine as its first node."""

DOCUMENTATION = r"""
module: cluster
short_description: Create a cluster with this machine as its first node
description:
  - On a member it checks the name, and changes neither witness, networks nor settings.
options:
  state:
    description: With C(absent), each role becomes a plain server where it runs, and the cluster is dissolved.
    type: str
    choices: [present, absent]
    default: present
  name:
    description: Name of the cluster.
    type: str
    required: true
  node:
    description: Name of this node; by default its host name.
    type: str
  witness:
    description: A disk, a share, or the line of C(wolfpack-witness invite).
    type: str
  majority:
    description: The cluster will have three or more nodes, and no witness.
    type: bool
    default: false
  networks:
    description: Interfaces, each optionally after C(NAME=); by default all suitable ones.
    type: list
    elements: str
  settings:
    description: More settings for all nodes, in TOML.
    type: str
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.cluster:
    name: shop
    witness: /dev/disk/by-id/wwn-0x6001405a
"""

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags, is_member

OPTIONS = {
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "name": {"type": "str", "required": True},
    "node": {"type": "str"},
    "witness": {"type": "str", "no_log": True},
    "majority": {"type": "bool", "default": False},
    "networks": {"type": "list", "elements": "str"},
    "settings": {"type": "str", "no_log": True},
}


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS)
    p = node.params
    if p["state"] == "present" and not is_member():
        options = flags(
            node=p["node"],
            network=p["networks"],
            witness="-" if p["witness"] else None,
            settings=node.file(p["settings"]) if p["settings"] else None,
        )
        node.change(f"create cluster {p['name']}", "cluster", "create", p["name"], *options, secret=p["witness"])
    if is_member():
        status = node.ask("status")
        if status["name"] != p["name"]:
            node.fail(f"this machine belongs to cluster '{status['name']}', not to '{p['name']}'")
        if p["state"] == "absent":
            node.change(f"dissolve cluster {p['name']}", "cluster", "dissolve", "--yes")
        elif p["majority"] and status["quorum"]["kind"] == "local":
            node.change("use a majority of nodes as quorum", "quorum", "set", "--type=majority")
    node.exit()


if __name__ == "__main__":
    main()
