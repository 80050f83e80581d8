#!/usr/bin/env python3
"""A client of the cluster service on this node (docs/socket.md). Copy it, or import it.

Run as a program, it prints the state and the owner of each group.
"""

import json
import os
import socket
import sys
from typing import Any, Iterator, Optional

Reply = dict[str, Any]


class Refused(Exception):
    """A request has failed, as `reply` says. With the reason "in-doubt" it may have been carried out."""

    def __init__(self, reply: Reply) -> None:
        super().__init__("; ".join(one["what"] for one in reply.get("mistakes", [reply])))
        self.reply = reply


def follow(verb: str, *, timeout: Optional[float] = None, **fields: Any) -> Iterator[Reply]:
    """Sends a request that has many replies, such as `events`, and yields them."""
    with socket.socket(socket.AF_UNIX) as service:
        service.settimeout(timeout)
        service.connect(os.environ.get("WOLFPACK_SOCKET", "/run/wolfpack/api.sock"))
        service.sendall(json.dumps({"verb": verb, **fields}).encode() + b"\n")
        with service.makefile("rb") as lines:
            for line in lines:
                reply = json.loads(line)
                if reply["reply"] in ("error", "mistakes"):
                    raise Refused(reply)
                if reply["reply"] == "end":
                    return
                yield reply
    raise ConnectionError("the cluster service closed the connection")


def ask(verb: str, *, timeout: float = 15, **fields: Any) -> Reply:
    """Sends a request, and returns its reply."""
    return next(follow(verb, timeout=timeout, **fields))


def load(name: str) -> Optional[str]:
    """A text in the key of this resource (`cluster_socket=true`); None if it was never stored."""
    try:
        return str(ask("tree-get", key=os.environ["WOLFPACK_KEY"], name=name)["value"]["sz"])
    except Refused as error:
        if error.reply["kind"] == "unknown":
            return None
        raise


def store(name: str, text: str) -> None:
    """Stores a text in that key. It is durable on all members when this returns."""
    op = {"set-value": {"key": os.environ["WOLFPACK_KEY"], "name": name, "value": {"sz": text}}}
    ask("tree-apply", transaction={"ops": [op]})


if __name__ == "__main__":
    try:
        for group in ask("group-status")["groups"]:
            print(group["name"], group["state"], group["owner"])
    except (OSError, Refused) as error:
        sys.exit(f"cannot ask the cluster service: {error}")
