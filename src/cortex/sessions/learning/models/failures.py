"""The errors that all models share.

A run's record stores these messages, and `forget` does not erase it. They therefore never quote a client or a server,
whose output may repeat the prompt, the reply or an API key.
"""

import re

from cortex.base.providers.retries import Cause, ProviderLabel, RetryPolicy, identify_cause
from cortex.errors import TimedOut, TooLarge
from cortex.sessions.learning.model import UnusableReply

OUTPUT_BYTES_MAX = 8 << 20
# Most rate limits end within a minute.
RETRIES = RetryPolicy(attempts=4, first_pause_seconds=2, pause_seconds_max=65)

_HTTP_STATUS = re.compile(r"\b(?:status|error code|status.code):? ([45]\d\d)\b", re.IGNORECASE)
_DECLINED = re.compile(r"[^{]{0,60}\bI(.m| am)? (can.?t|cannot|won.t|unable to) (help|assist|comply)[^{]*")


def identify_reported_cause(message: str) -> Cause:
    """Return the cause of a failure that a client reports only as text."""
    status = _HTTP_STATUS.search(message)
    return identify_cause(int(status[1]) if status else None, message)


def make_timeout_error(name: str, seconds: float) -> TimedOut:
    return TimedOut(f"{name} did not reply within {seconds} s", "try again, or raise learn.timeout_seconds")


def make_cut_off_error(name: str) -> UnusableReply:
    hint = "send less with --max-tokens, or raise the model's output limit or context length"
    return UnusableReply(f"the reply from {name} was cut off", hint)


def make_output_error(name: str) -> TooLarge:
    return TooLarge(f"{name} returned more than {OUTPUT_BYTES_MAX >> 20} MiB", "choose another model with --via")


def require_text(name: str, reply: object) -> str:
    if not isinstance(reply, str) or not reply.strip():
        raise UnusableReply(f"{name} returned no text", "try again, or use another model")
    if _DECLINED.fullmatch(reply):
        raise ProviderLabel(name, {}).make_error("content_refused")
    return reply
