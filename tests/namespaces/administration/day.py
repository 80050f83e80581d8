"""A day's work with the client that openapi-python-client makes. Arguments: a token and two nodes."""

import importlib
import ssl
import sys
import time
import typing
from typing import Any, Callable

from generated import AuthenticatedClient


def connect(token: str, host: str) -> Any:
    trust = ssl.create_default_context(cafile="api.pem")
    return AuthenticatedClient(f"https://{host}:3344", token=token, verify_ssl=trust, timeout=90)


A, B = (connect(sys.argv[1], host) for host in sys.argv[2:])


def call(name: str, *path: Any, status: int = 200, client: Any = A, **more: Any) -> Any:
    """Calls a generated function, with its body as the generated model."""
    function = importlib.import_module(f"generated.api.{name}").sync_detailed
    if "body" in more:
        hint = typing.get_type_hints(function)["body"]
        more["body"] = (typing.get_args(hint) or [hint])[0].from_dict(more["body"])
    answer = function(*path, client=client, **more)
    assert answer.status_code == status and answer.parsed is not None, (name, answer)
    return answer


def until(ask: Callable[[], Any], good: Callable[[Any], bool]) -> Any:
    end = time.monotonic() + 90
    while not good(found := ask().parsed):
        assert time.monotonic() < end, found
        time.sleep(0.1)
    return found


def job(name: str, *path: str, **more: Any) -> None:
    number = call(name, *path, status=202, **more).parsed.number
    ended = until(lambda: call("jobs.get_job", number, client=B), lambda job: job.state in ("done", "failed"))
    assert ended.state == "done", ended


call("status.get_health", client=connect("none", sys.argv[2]))
call("groups.create_group", body={"name": "web", "preferred": ["a"]}, status=201)
call("groups.create_group", body={"name": "web"}, status=409)
app = {"name": "app", "group": "web", "type": "generic-application", "properties": {"command": "/bin/sleep 9999"}}
call("resources.create_resource", body=app, status=201)
assert call("groups.online_group", "web", wait=60).parsed.state == "done"
call("groups.delete_group", "web", status=409)

tag = call("groups.get_group", "web").headers["ETag"]
call("groups.update_group", "web", body={"priority": 3000}, if_match=tag)
call("groups.update_group", "web", body={"priority": 1000}, if_match=tag, status=412)
config = call("config.get_config_json").parsed.to_dict()
config["group"]["batch"] = {}
assert len(call("config.apply_config_json", body=config).parsed.changes) == 1
assert call("config.apply_config_json", body=config).parsed.changes == []

assert call("status.forecast", node="a").parsed.quorum_holds
drain = call("nodes.pause_node", "a", body={"drain": True}, wait=60).parsed
assert call("operations.get_operation", drain.id, client=B).parsed.state == "done"
call("nodes.resume_node", "a")
for _ in range(2):
    assert call("groups.move_group", "web", body={"to": "a"}, wait=60).parsed.state == "done"
assert "web" in call("status.explain", group="web").parsed.what

made = call("access.create_token", body={"name": "wall", "right": "viewer"}, status=201).parsed
viewer = connect(made.token, sys.argv[2])
call("groups.offline_group", "web", client=viewer, status=403)
call("access.delete_token", "wall")

call("notifications.create_receiver", body={"name": "pager", "channel": {"run": {"command": "/bin/cat"}}})
call("notifications.test_receiver", "pager")
until(
    lambda: call("notifications.get_receiver_test", "pager"),
    lambda test: not any(result.pending or result.trouble for result in test.results),
)

role = {"role": "sleeper", "group": "shop", "address": "10.77.0.51/24", "parameters": {"greeting": "awake"}}
job("roles.create_role", body=role)
job("jobs.update_nodes", body={"command": "true", "reboot": "never"})
job("roles.delete_role", "shop")

copies = [{"node": node, "volume": "vg0"} for node in "ab"]
call("mirrors.create_mirror", body={"disk": "data", "bytes": 1 << 30, "on": copies})
for kind in ("mirrors", "nodes", "groups", "resources", "roles", "jobs", "events"):
    assert getattr(call(f"{kind}.list_{kind}").parsed, kind), kind
for read in ("status.get_overview", "status.list_problems", "events.list_incidents", "cluster.get_quorum"):
    call(read)
call("mirrors.delete_mirror", "data")

call("groups.offline_group", "web", wait=60)
call("resources.delete_resource", "app")
call("groups.delete_group", "web")
call("groups.get_group", "web", status=404)
