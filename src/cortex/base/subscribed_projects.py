"""The names of the projects that are read-only copies of another server's project.

The name alone says so, because a device or a cluster member gets the copy's facts without the subscription.
"""

PREFIX = "subscribed:"


def is_subscribed_project(name: str) -> bool:
    return name.startswith(PREFIX)
