#!/usr/bin/python
"""Keeps a mirrored disk."""

DOCUMENTATION = r"""
module: mirror
short_description: Keep a mirrored disk
description:
  - Creates it, or enlarges it with its file system. It never shrinks, moves or removes one.
options:
  name:
    description: Name of the disk.
    type: str
    required: true
  size:
    description: Such as V(100G); by default all of two devices.
    type: str
  copies:
    description: The volume of each of two nodes, which is a volume group, a thin pool, a device or a new file.
    type: dict
    required: true
  filesystem:
    description: What a new disk gets; by default ext4.
    type: str
    choices: [ext4, xfs, none]
  network:
    description: The network for the data of a new disk; by default an internal one.
    type: str
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.mirror:
    name: data
    size: 100G
    copies: { a: vg0, b: vg0 }
  run_once: true
"""

import re

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags, pairs

OPTIONS = {
    "name": {"type": "str", "required": True},
    "size": {"type": "str"},
    "copies": {"type": "dict", "required": True},
    "filesystem": {"type": "str", "choices": ["ext4", "xfs", "none"]},
    "network": {"type": "str"},
}


def is_on(path: str, volume: str) -> bool:
    """A copy in a volume group or thin pool is shown by the path of its logical volume."""
    return path == volume or path.startswith(f"/dev/{volume.split('/')[0]}/")


def size(node: Node) -> float:
    """In bytes."""
    parts = re.fullmatch(r"(\d+(?:\.\d+)?) *([KMGT]?)I?B?", node.params["size"].strip().upper())
    if not parts:
        node.fail(f"'{node.params['size']}' is no size; expected one such as 100G")
    assert parts
    return float(parts[1]) * (1 << 10 * " KMGT".index(parts[2]))


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS)
    p, name = node.params, node.params["name"]
    node.need_cluster(f"create mirror {name}")
    found = next((m for m in node.ask("disk", "list")["mirrors"] if m["name"] == name), None)
    if not found:
        copies = pairs(p["copies"], ":")
        options = flags(size=p["size"], on=copies, filesystem=p["filesystem"], network=p["network"])
        node.change(f"create mirror {name}", "disk", "mirror", name, *options)
    elif moved := [c for c in found["copies"] if not is_on(c["volume"], str(p["copies"].get(c["node"])))]:
        place = f"{moved[0]['node']}:{moved[0]['volume']}"
        node.fail(f"mirror '{name}' has a copy on {place}; 'wolfpack disk replace' moves it")
    elif p["size"] and size(node) > found["bytes"]:
        node.change(f"enlarge mirror {name} to {p['size']}", "disk", "grow", name, *flags(size=p["size"]))
    node.exit()


if __name__ == "__main__":
    main()
