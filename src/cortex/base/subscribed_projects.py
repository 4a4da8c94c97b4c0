"""The names of the projects that are read-only copies of another server's project.

The name alone says so, because a device or a cluster member gets the copy's facts without the subscription.
"""

from cortex.errors import Forbidden

PREFIX = "subscribed:"
# The only author in a copy. No agent can have this name.
ACTOR = "server:subscription"


def is_subscribed_project(name: str) -> bool:
    return name.startswith(PREFIX)


def refuse_subscribed(name: str, action: str = "change") -> None:
    if is_subscribed_project(name):
        raise Forbidden(
            f"cannot {action} {name!r}: it is a read-only copy of another server's project",
            "ask its publisher for the change, or store a fact in your own project;"
            " `cortex project unsubscribe` erases the copy",
        )
