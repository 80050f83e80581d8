#!/usr/bin/python
"""Keeps a group online or offline."""

DOCUMENTATION = r"""
module: group
short_description: Keep a group online or offline
description:
  - Waits until the state is reached, and fails with the reason if it is not.
options:
  name:
    description: Name of the group.
    type: str
    required: true
  state:
    description: The wanted state.
    type: str
    choices: [online, offline]
    default: online
  node:
    description: Move it there. Without this, it stays where a failover has put it.
    type: str
  wait:
    description: Seconds that a step may take.
    type: int
    default: 300
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.group:
    name: shop
    state: online
  run_once: true
"""

from typing import Any

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags

OPTIONS = {
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["online", "offline"], "default": "online"},
    "node": {"type": "str"},
    "wait": {"type": "int", "default": 300},
}


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS)
    name, state, to = (node.params[option] for option in ("name", "state", "node"))
    wait, what = flags(wait=node.params["wait"]), f"set group {name} {state}"
    node.need_cluster(what)
    # In check mode, an earlier task may only have promised the group.
    found: dict[str, Any] = next((g for g in node.ask("group", "status")["groups"] if g["name"] == name), {})
    if found.get("unknown"):
        node.fail(f"the state of group '{name}' is unknown: {found['unknown']}")
    reached = found.get("as_wanted") if state == "online" else found.get("state") == "offline"
    steps = []
    if to and found.get("owner") != to:
        steps.append([f"move group {name} to {to}", "group", "move", name, *flags(to=to)])
    if found.get("wanted") != state or not reached:
        steps.append([what, "group", state, name])
    # The group moves while it is offline, so that it does not start twice.
    for step in steps if state == "online" else steps[::-1]:
        node.change(*step, *wait)
    node.exit()


if __name__ == "__main__":
    main()
