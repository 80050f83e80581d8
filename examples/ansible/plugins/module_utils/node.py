"""Runs the command line of the node that a module runs on."""

import json
import os
from typing import Any, Optional

from ansible.module_utils.basic import AnsibleModule

CONFIGURATION = "/etc/wolfpack/wolfpack.toml"


def is_member() -> bool:
    """Whether this machine belongs to a cluster, even if its service is stopped."""
    return os.path.exists(CONFIGURATION)


def flags(**given: Any) -> list[str]:
    """Options of a command. A list repeats its option; None and False leave it out."""
    words = []
    for name, values in given.items():
        flag = "--" + name.replace("_", "-")
        for value in values if isinstance(values, list) else [values]:
            if value is not None and value is not False:
                words.append(flag if value is True else f"{flag}={value}")
    return words


def pairs(given: Optional[dict[str, Any]], between: str) -> list[str]:
    """Such as `a:vg0` for each entry. YAML reads `yes` as a boolean, which Python spells `True`."""
    return [f"{k}{between}{json.dumps(v) if isinstance(v, bool) else v}" for k, v in (given or {}).items()]


class Node:
    """Collects what a module changes; in check mode it changes nothing."""

    def __init__(self, options: dict[str, Any], **rules: Any) -> None:
        self.module = AnsibleModule(argument_spec=options, supports_check_mode=True, **rules)
        self.params = self.module.params
        self.changes: list[str] = []

    def ask(self, *words: str, secret: Optional[str] = None) -> Any:
        """The last reply of a command. A failure ends the module."""
        program = self.module.get_bin_path("wolfpack", required=True)
        code, out, err = self.module.run_command(
            [program, "--json", *words], data=secret, expand_user_and_vars=False
        )
        replies = [json.loads(line) for line in out.split("\n") if line]
        last = replies[-1] if replies else {}
        if code != 0:
            self.fail("; ".join(filter(None, [last.get("what", err), last.get("advice")])))
        return last

    def change(self, what: str, *words: str, secret: Optional[str] = None) -> Any:
        """As `ask`; None in check mode."""
        reply = None if self.module.check_mode else self.ask(*words, secret=secret)
        self.changes.append(what)
        return reply

    def need_cluster(self, what: str) -> None:
        """Ends check mode on a machine that earlier tasks would have made a node."""
        if self.module.check_mode and not is_member():
            if self.params.get("state") != "absent":
                self.changes.append(what)
            self.exit()

    def file(self, text: str) -> str:
        """The path of a private file that is deleted when the module ends."""
        path = os.path.join(self.module.tmpdir, "text.toml")
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        return path

    def fail(self, why: str) -> None:
        """Ends the module."""
        self.module.fail_json(msg=why, changed=bool(self.changes), changes=self.changes)

    def exit(self, **results: Any) -> None:
        """Ends the module."""
        diff = {"prepared": "".join(line + "\n" for line in self.changes)}
        self.module.exit_json(changed=bool(self.changes), changes=self.changes, diff=diff, **results)
