"""The names under which the agents of signed-in people act, such as `claude-code@ana@3f9a1c2e`.

Votes, trust, locks and the review all go by an agent's name. Two people's agents must therefore never share one, and
no caller may choose such a name. The id keeps people apart whose names are alike, or were reassigned. The holder of
an API key gets such a name only for some votes (trust/ops/votes/voters.py).
"""

import re

from cortex.base import limits
from cortex.errors import Forbidden
from cortex.memory.gate.audience import HOLDER_ID_CHARS
from cortex.ops.permissions import Permissions
from cortex.sessions.activity.client_names import is_client_agent

_HOLDER_NAME_CHARS_MAX = 20
_QUALIFIED = re.compile(rf"[^@]+@[^@]+@([0-9a-f]{{{HOLDER_ID_CHARS}}})", re.IGNORECASE)
_NOT_PLAIN = re.compile(r"[^A-Za-z0-9._-]+")


def qualify_agent(grant: Permissions, name: str) -> str:
    """Return the name under which the caller's agent acts. Raises Forbidden for a name of someone else's agent."""
    if grant.key is None or grant.agent is not None:
        return name
    suffix = _build_suffix(grant)
    if _QUALIFIED.fullmatch(name):
        if suffix and name.endswith(suffix):
            return name
        raise Forbidden(f"cannot act as agent {name}: that name belongs to someone who signs in", "use another name")
    return add_suffix(name, suffix) if suffix else name


def add_suffix(name: str, suffix: str) -> str:
    if is_client_agent(name):
        name = name.partition("@")[0]  # a person's AI tool is one voter on all their machines
    return name.replace("@", ".")[: limits.AGENT_CHARS_MAX - len(suffix)] + suffix


def is_agent_of(person_id: str, name: str) -> bool:
    match = _QUALIFIED.fullmatch(name)
    return match is not None and person_id.startswith(match[1])


def find_holder_name(name: str) -> str | None:
    """Return the person's part of an agent's name, or None if the agent did not sign in."""
    return name.split("@")[1] if _QUALIFIED.fullmatch(name) else None


def _build_suffix(grant: Permissions) -> str:
    if grant.sign_in is None:
        return ""
    # An API key's id begins with its time of creation.
    holder_id = grant.person_id or str(grant.sign_in.parent_key)[-HOLDER_ID_CHARS:]
    return format_suffix(str(grant.key_name), holder_id)


def format_suffix(holder_name: str, holder_id: str) -> str:
    name = _NOT_PLAIN.sub("-", holder_name.partition("@")[0]).strip("-") or "person"
    return f"@{name[:_HOLDER_NAME_CHARS_MAX]}@{holder_id[:HOLDER_ID_CHARS]}"
