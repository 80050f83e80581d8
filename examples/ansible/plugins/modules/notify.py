#!/usr/bin/python
"""Keeps a receiver of notifications."""

DOCUMENTATION = r"""
module: notify
short_description: Keep a receiver of notifications
description:
  - Runs C(wolfpack notify add). A receiver with other settings gets these, and keeps its waiting messages.
options:
  name:
    description: Name of the receiver.
    type: str
    required: true
  state:
    description: V(absent) removes it.
    type: str
    choices: [present, absent]
    default: present
  webhook:
    description: The URL of a chat, ntfy, PagerDuty or your own server.
    type: str
  format:
    description: As C(wolfpack notify add --help) lists them; by default it is guessed from the URL.
    type: str
  topic:
    description: For ntfy, unless the URL has it.
    type: str
  routing_key:
    description: The integration key of PagerDuty.
    type: str
  headers:
    description: Further headers for the webhook.
    type: dict
  mail:
    description: Addresses that get mail.
    type: list
    elements: str
  smtp:
    description: The URL of the mail server; by default C(smtp://localhost).
    type: str
  from:
    description: The sender of mail.
    type: str
  run:
    description: A program that is on every node.
    type: str
  min_severity:
    description: Less severe messages are not sent.
    type: str
    choices: [info, warning, error]
attributes:
  check_mode:
    support: full
"""

EXAMPLES = r"""
- wolfpack.cluster.notify:
    name: chat
    webhook: "{{ vault_chat_url }}"
  run_once: true
"""

from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags, pairs

CHANNELS = ("webhook", "mail", "run")
# In the order in which the command reads them from standard input. Headers follow.
SECRETS = ("webhook", "topic", "smtp", "routing_key")
OPTIONS = {
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "format": {"type": "str"},
    "headers": {"type": "dict", "no_log": True},
    "mail": {"type": "list", "elements": "str"},
    "from": {"type": "str"},
    "run": {"type": "str", "no_log": True},
    "min_severity": {"type": "str", "choices": ["info", "warning", "error"]},
    **{name: {"type": "str", "no_log": True} for name in SECRETS},
}


def keep(node: Node) -> None:
    """Secrets stay out of the list of processes."""
    p = node.params
    secrets = [name for name in SECRETS if p[name]]
    headers = sorted(pairs(p["headers"], ": "))
    lines = [line.strip() for line in [p[name] for name in secrets] + headers]
    if any("\n" in line for line in lines):
        node.fail("a URL, topic, key or header has several lines")
    plain = {name: p[name] for name in ("format", "mail", "from", "run", "min_severity")}
    options = flags(**plain, **dict.fromkeys(secrets, "-"), header=["-"] * len(headers), dry_run=node.module.check_mode)
    if node.ask("notify", "add", p["name"], "--replace", *options, secret="\n".join(lines))["changed"]:
        node.changes.append(f"set receiver {p['name']}")


def main() -> None:
    """Runs the module."""
    node = Node(OPTIONS, required_if=[("state", "present", CHANNELS, True)], mutually_exclusive=[CHANNELS])
    name = node.params["name"]
    node.need_cluster(f"set receiver {name}")
    if node.params["state"] == "present":
        keep(node)
    elif any(receiver["name"] == name for receiver in node.ask("notify", "list")["receivers"]):
        node.change(f"remove receiver {name}", "notify", "remove", name)
    node.exit()


if __name__ == "__main__":
    main()
