#!/usr/bin/python
"""Keeps the groups and resources of a Wolfpack cluster as a text declares them."""

DOCUMENTATION = r"""
module: config
short_description: Keep groups and resources of a Wolfpack cluster as declared
description:
  - Compares a text, as C(wolfpack config export) writes it, with the cluster and makes it so, all of it or nothing.
  - What the text does not name stays, unless O(delete) is set.
options:
  url:
    description: Address of the Cluster API on any node, such as V(https://a.example.com:3344). Not needed on a node.
    type: str
  token:
    description: Token of an administrator (C(wolfpack access create)), for O(url).
    type: str
  ca_path:
    description: File with the certificate of the cluster (C(wolfpack api certificate)).
    type: path
  text:
    description: Groups and resources in TOML.
    type: str
    required: true
  delete:
    description: Delete groups and resources that the text does not name; they must be offline.
    type: bool
    default: false
  force:
    description: Take back what others have changed since the text was exported.
    type: bool
    default: false
  timeout:
    description: Seconds to wait for an answer.
    type: int
    default: 60
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
"""

EXAMPLES = r"""
- name: The web server and its address
  wolfpack.cluster.config:
    url: https://a.example.com:3344
    ca_path: wolfpack.pem
    token: "{{ wolfpack_token }}"
    text: |
      [group.web]
      preferred = ["a", "b"]
      [resource.web-address]
      group = "web"
      type = "ip-address"
      address = "10.0.0.40/24"
      network = "public"
"""

RETURN = r"""
changes:
  description: What was changed, or would be in check mode, one line each.
  type: list
  elements: str
  returned: success
"""

import json
from typing import Any
from urllib.parse import urlencode

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.urls import fetch_url
from ansible_collections.wolfpack.cluster.plugins.module_utils.node import Node, flags


def put(module: AnsibleModule, dry_run: bool) -> Any:
    """Sends the text; the answer, or the end of the module."""
    params = module.params
    asked = {"dry_run": dry_run, "delete": params["delete"], "force": params["force"]}
    query = urlencode({name: str(value).lower() for name, value in asked.items()})
    headers = {"Authorization": "Bearer " + params["token"], "Content-Type": "application/toml"}
    response, info = fetch_url(
        module,
        params["url"].rstrip("/") + "/v1/config?" + query,
        data=params["text"].encode(),
        headers=headers,
        method="PUT",
        timeout=params["timeout"],
        ca_path=params["ca_path"],
    )
    if info["status"] == 200:
        return json.loads(response.read())
    body = info.get("body") or b"{}"
    try:
        problem = json.loads(body)
    except ValueError:
        problem = {}
    wrong = ["line %s: %s" % (one["index"], one["what"]) for one in problem.get("mistakes", [])]
    said = [problem.get("detail") or info["msg"], *wrong, problem.get("advice", "")]
    module.fail_json(msg="\n".join(line for line in said if line), status=info["status"])


def main() -> None:
    """Runs the module."""
    node = Node(
        {
            "url": {"type": "str"},
            "token": {"type": "str", "no_log": True},
            "ca_path": {"type": "path"},
            # Properties may have passwords, and Ansible writes arguments to the system log.
            "text": {"type": "str", "required": True, "no_log": True},
            "delete": {"type": "bool", "default": False},
            "force": {"type": "bool", "default": False},
            "timeout": {"type": "int", "default": 60},
        },
        required_together=[("url", "token")],
    )
    p, dry_run = node.params, node.module.check_mode
    if p["url"]:
        answer = put(node.module, dry_run)
    else:
        node.need_cluster("apply the text")
        options = flags(dry_run=dry_run, delete=p["delete"], force=p["force"], timeout=p["timeout"])
        answer = node.ask("config", "apply", node.file(p["text"]), *options)
    node.changes = answer["changes"]
    node.exit()


if __name__ == "__main__":
    main()
