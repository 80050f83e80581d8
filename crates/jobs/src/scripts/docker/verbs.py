"""Docker for the roles 'container' and 'compose'. Their scripts and units call it as

    wolfpack-jobs docker VERB GROUP compose DIRECTORY FILE PROJECT
    wolfpack-jobs docker VERB GROUP container VOLUME [OPTION...] -- IMAGE [COMMAND...]

Units outlive a release, so these forms must stay.
"""

import sys

from compose import Compose
from container import Container
from engine import Fault, daemon_state


def main(verb: str, group: str, role: str, *words: str) -> None:
    # A call would wait for Docker's start, and that for this unit's stop. The cluster stops the slice.
    if verb == "stop" and daemon_state() != "active":
        return
    app = Compose(group, *words) if role == "compose" else Container(group, *words)
    verbs = app.inspect, app.link, app.unlink, app.configure, app.leave, app.hand_over, app.run, app.stop
    {known.__name__: known for known in verbs}[verb]()


try:
    main(*sys.argv[1:])
except (Fault, OSError, ValueError) as fault:
    sys.exit(str(fault))
