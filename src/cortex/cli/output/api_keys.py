"""API keys on the command line."""

from collections.abc import Iterator

from cortex.cli.terminal import Screen, one_line
from cortex.ops.node.api_keys import ApiKey, ApiKeys, NewApiKey


def created(key: NewApiKey, screen: Screen) -> Iterator[str]:
    """The key on a line of its own, so that it can be copied."""
    yield key.secret
    yield f"  {_line(key)}"
    yield "  Shown this once: whoever calls a node sends it as `Authorization: Bearer …`."
    yield from _confirmations(key)


def listed(found: ApiKeys, screen: Screen) -> Iterator[str]:
    """A line for each key."""
    for key in found.keys:
        yield _line(key)
    if not found.keys:
        yield "There are no keys; `cortex key create --name N` makes one."


def revoked(key: ApiKey, screen: Screen) -> Iterator[str]:
    """The key that is refused from now on."""
    yield _line(key)
    yield from _confirmations(key)


def _confirmations(key: ApiKey) -> Iterator[str]:
    if done := [node for node, confirmed in key.confirmed.items() if confirmed]:
        yield f"  In force on {one_line(', '.join(done))}."
    if waiting := [node for node, confirmed in key.confirmed.items() if not confirmed]:
        yield f"  Not yet on {one_line(', '.join(waiting))}: a member learns of it once it reaches a majority."


def _line(key: ApiKey) -> str:
    told = [one_line(key.name), ", ".join(key.scopes)]
    told.append("all projects" if key.projects is None else f"projects {one_line(', '.join(key.projects))}")
    if key.agent is not None:
        told.append(f"as {key.agent}")
    if key.per_minute is not None:
        told.append(f"{key.per_minute} a minute")
    if key.expires_at is not None:
        told.append(f"{'expired' if key.expired else 'expires'} {key.expires_at[:19]}Z")
    if key.revoked_at is not None:
        told.append(f"revoked {key.revoked_at}")
    elif key.last_used_at is not None:
        told.append(f"last used {key.last_used_at}")
    told.append(key.id)  # which the node's log names
    return "  ".join(told)
