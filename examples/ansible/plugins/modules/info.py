#!/usr/bin/python
"""Reads the state of this machine and its cluster."""

DOCUMENTATION = r"""
module: info
short_description: Read the state of this machine and its cluster
description:
  - It also works before the package is installed.
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.info:
  register: found
"""

RETURN = r"""
installed:
  description: Those of the two packages that this machine has.
  type: list
  returned: always
member:
  description: Whether this machine belongs to a cluster.
  type: bool
  returned: always
cluster:
  description: Name of the cluster.
  type: str
  returned: on a member
node:
  description: Name of this node.
  type: str
  returned: on a member
nodes:
  description: As in C(wolfpack status --json).
  type: list
  returned: on a member
groups:
  description: As in C(wolfpack status --json).
  type: list
  returned: on a member
problems:
  description: As in C(wolfpack status --json).
  type: list
  returned: on a member
"""

from typing import Any

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, is_member


def state(node: Node) -> dict[str, Any]:
    """Leaves out the resources, whose properties may have passwords."""
    status = node.ask("status")
    return {"cluster": status["name"], **{part: status[part] for part in ("node", "nodes", "groups", "problems")}}


def main() -> None:
    """Runs the module."""
    node = Node({})
    node.exit(
        installed=[name for name in ("wolfpack", "wolfpack-witness") if node.module.get_bin_path(name)],
        member=is_member(),
        **(state(node) if is_member() else {}),
    )


if __name__ == "__main__":
    main()
