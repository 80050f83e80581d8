#!/usr/bin/python
"""Keeps the Cluster API on or off."""

DOCUMENTATION = r"""
module: api
short_description: Keep the Cluster API on or off
description:
  - It also has the certificates cover nodes that have joined. Options that are not given stay as they are.
options:
  state:
    description: V(absent) switches it off.
    type: str
    choices: [present, absent]
    default: present
  port:
    description: TCP port.
    type: int
  names:
    description: DNS names that clients use, beside those of the nodes.
    type: list
    elements: str
  listen:
    description: Networks or addresses, or V(all).
    type: list
    elements: str
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.api:
    names: [cluster.example.com]
  run_once: true
"""

RETURN = r"""
certificate:
  description: What clients must trust, in PEM.
  type: str
  returned: when the API is on
"""

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags

OPTIONS = {
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "port": {"type": "int"},
    "names": {"type": "list", "elements": "str"},
    "listen": {"type": "list", "elements": "str"},
}


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS)
    p = node.params
    node.need_cluster("enable the API")
    now = node.ask("api", "status")
    now["listen"] = now["listen"] or ["all"]
    if p["state"] == "absent":
        if now["enabled"]:
            node.change("disable the API", "api", "disable")
        node.exit()
    differs = any(p[option] and p[option] != now[option] for option in ("port", "names", "listen"))
    if not now["enabled"] or differs or node.ask("status")["api"].get("uncovered"):
        options = flags(port=p["port"], name=p["names"], listen=p["listen"])
        now = node.change("enable the API", "api", "enable", *options) or now
    node.exit(certificate=node.ask("api", "certificate")["certificate"] if now["sha256"] else None)


if __name__ == "__main__":
    main()
