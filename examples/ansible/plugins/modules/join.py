#!/usr/bin/python
"""Adds this machine to a cluster, or takes it out."""

DOCUMENTATION = r"""
module: join
short_description: Add this machine to a cluster, or take it out
description:
  - A machine that belongs to a cluster stays as it is. The task fails if its service does not answer.
options:
  state:
    description: With C(absent), the node's groups move away, and it becomes a plain machine.
    type: str
    choices: [present, absent]
    default: present
  token:
    description: What C(wolfpack node token) printed on a member; needed to join.
    type: str
  node:
    description: Name of this node; by default its host name.
    type: str
  networks:
    description: C(NAME=INTERFACE) for each network that is in no other node's subnet.
    type: list
    elements: str
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.join:
    token: "{{ (made.stdout | from_json).token }}"
"""

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags, is_member

OPTIONS = {
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "token": {"type": "str", "no_log": True},
    "node": {"type": "str"},
    "networks": {"type": "list", "elements": "str"},
}


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS, required_if=[("state", "present", ["token"])])
    if node.params["state"] == "absent":
        if is_member():
            node.change("leave the cluster", "node", "leave", "--yes")
    elif not is_member():
        options = flags(name=node.params["node"], network=node.params["networks"])
        node.change("join the cluster", "node", "join", "-", *options, secret=node.params["token"])
    else:
        # A removed node, or a join that has failed, leaves a configuration too.
        status = node.ask("status")
        if not status["name"] or any(n["name"] == status["node"] and n["state"] == "evicted" for n in status["nodes"]):
            node.fail("this machine is configured as a node, but is in no cluster; see 'wolfpack status'")
    node.exit()


if __name__ == "__main__":
    main()
