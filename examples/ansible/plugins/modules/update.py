#!/usr/bin/python
"""Updates other nodes, one after the other."""

DOCUMENTATION = r"""
module: update
short_description: Update other nodes, one after the other
description:
  - Runs C(wolfpack node update), and always reports a change.
  - The role's tasks C(update) run it for the nodes that have new packages.
options:
  nodes:
    description: The nodes, in this order. This node cannot be among them, because its reboot would end the task.
    type: list
    elements: str
    required: true
  command:
    description: A shell command for each drained node, instead of C(apt-get upgrade).
    type: str
  reboot:
    description: When a node reboots.
    type: str
    choices: [if-needed, always, never]
    default: if-needed
  stay:
    description: Do not move the groups back.
    type: bool
    default: false
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.update:
    nodes: [b]
  delegate_to: a
  run_once: true
"""

RETURN = r"""
lines:
  description: The steps, and how long each group was away.
  type: list
  returned: when nodes were updated
"""

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags

OPTIONS = {
    "nodes": {"type": "list", "elements": "str", "required": True},
    "command": {"type": "str", "no_log": True},
    "reboot": {"type": "str", "choices": ["if-needed", "always", "never"], "default": "if-needed"},
    "stay": {"type": "bool", "default": False},
}


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS)
    p = node.params
    what = "update " + ", ".join(p["nodes"])
    node.need_cluster(what)
    if not p["nodes"]:
        node.exit()
    if (this := node.ask("status")["node"]) in p["nodes"]:
        node.fail(f"node '{this}' cannot follow its own update; delegate this task to another node")
    options = flags(command=p["command"], reboot=p["reboot"], stay=p["stay"])
    job = node.change(what, "node", "update", *p["nodes"], *options)
    node.exit(lines=job["lines"] if job else [])


if __name__ == "__main__":
    main()
