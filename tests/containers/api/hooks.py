"""For schemathesis: notes the status of each answer, and lets it send TOML."""

from typing import Any

import schemathesis


def after_call(_context: Any, case: Any, response: Any) -> None:
    with open("answers", "a", encoding="utf-8") as answers:
        print(response.status_code, case.operation.label, file=answers)


schemathesis.hook(after_call)
schemathesis.serializer.alias("application/toml", "text/plain")
