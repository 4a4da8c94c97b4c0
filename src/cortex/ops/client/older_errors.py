"""Recognizes the errors of older servers, which send no reason code.

Older clients match the same phrases, so the server's messages must keep them.
"""

import re

from cortex.errors import CortexError, Invalid, Reason

_REASONS: dict[Reason, str] = {
    "forgotten": r"fact \S+ was forgotten",
    "unknown_fact": r"no such fact",
    "unsupported_operation": r"there is no [A-Z]+ /",
}


def infer_reason(message: str) -> Reason | None:
    return next((reason for reason, pattern in _REASONS.items() if re.match(pattern, message)), None)


def find_bound_agent(error: CortexError) -> str | None:
    """Return the agent that an API key is bound to, from its refusal of another name."""
    match = re.search(r"this API key is bound to the agent '([\w.@-]+)'", error.message)
    return match[1] if match else None


def rejects_any_field(error: CortexError) -> bool:
    return isinstance(error, Invalid) and " has no field '" in error.message


def rejects_name(error: Invalid, name: str) -> bool:
    """Check whether a server rejected a valid request because it does not know this field or value."""
    return name in error.message


def rejects_format(error: Invalid) -> bool:
    return "unknown format" in error.message
