"""Text output of API keys."""

from collections.abc import Iterator

from cortex.cli.terminal import Screen, one_line
from cortex.trust.ops.people.api_keys import ApiKey, ApiKeys, NewApiKey


def render_new_key(key: NewApiKey, screen: Screen) -> Iterator[str]:
    """Put the secret on its own line, so that it is easy to copy."""
    yield key.secret
    yield f"  {_format_key(key)}"
    yield "  This key is shown only once. Clients send it as `Authorization: Bearer …`."
    yield from format_confirmations(key.confirmed)
    yield from (f"  warning: {warning}" for warning in key.warnings)


def render_keys(result: ApiKeys, screen: Screen) -> Iterator[str]:
    for key in result.keys:
        yield _format_key(key)
    if not result.keys:
        yield "No API keys. To create one, run `cortex key create --name NAME`."


def render_changed_key(key: ApiKey, screen: Screen) -> Iterator[str]:
    yield _format_key(key)
    yield from format_confirmations(key.confirmed)


def format_confirmations(members: dict[str, bool]) -> Iterator[str]:
    if done := [node for node, confirmed in members.items() if confirmed]:
        yield f"  Applied on {one_line(', '.join(done))}."
    if waiting := [node for node, confirmed in members.items() if not confirmed]:
        yield f"  Pending on {one_line(', '.join(waiting))} until the member can reach a majority of the cluster."


def _format_key(key: ApiKey) -> str:
    parts = [one_line(key.name), ", ".join(key.scopes)]
    parts.append("all projects" if key.projects is None else f"projects {one_line(', '.join(key.projects))}")
    if key.read_projects:
        parts.append(f"read-only {one_line(', '.join(key.read_projects))}")
    if key.agent is not None:
        parts.append(f"as {key.agent}")
    if key.per_minute is not None:
        parts.append(f"{key.per_minute} per minute")
    if key.expires_at is not None:
        parts.append(f"{'expired' if key.expired else 'expires'} {key.expires_at[:19]}Z")
    if key.revoked_at is not None:
        parts.append(f"revoked {key.revoked_at}")
    elif key.last_used_at is not None:
        parts.append(f"last used {key.last_used_at}")
    parts.append(key.id)  # the server's log identifies keys by this id
    return "  ".join(parts)
