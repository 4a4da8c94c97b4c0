"""The causes of a provider's failures.

Providers agree on neither statuses nor codes, so this module also reads their messages. No error quotes one, because it
may repeat the request or the API key, and errors are logged and stored.
"""

import json
import math
import re
from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from cortex.errors import Unavailable

Cause = Literal[
    "bad_key",
    "no_permission",
    "no_credit",
    "rate_limit",
    "outage",
    "unreachable",
    "dropped",
    "timeout",
    "unknown_model",
    "wrong_url",
    "redirect",
    "content_refused",
    "too_large",
    "unsupported_parameter",
    "bad_response",
    "unknown",
]
# The texts in the request are at fault, so a part of them may be accepted.
REFUSALS = frozenset({"content_refused", "too_large"})

_FAULTS: dict[Cause, str] = {
    "bad_key": "rejected the credentials",
    "no_permission": "denied permission for this account, model or region",
    "no_credit": "reports that the account has no credit left",
    "rate_limit": "has reached a rate limit or usage limit",
    "outage": "is overloaded or has an outage",
    "unreachable": "cannot be reached",
    "dropped": "dropped the connection",
    "timeout": "did not reply in time",
    "unknown_model": "does not know the requested model",
    "wrong_url": "has no such API at this URL",
    "redirect": "redirects",
    "content_refused": "refused the content of the request",
    "too_large": "refused the request as too long",
    "unsupported_parameter": "does not support a parameter of the request",
    "bad_response": "returned an unusable response",
    "unknown": "rejected the request for an unknown reason",
}
_HINTS: dict[Cause, str] = {
    "no_permission": "check the account's access with the provider",
    "no_credit": "add credit, or raise the spending limit",
    "rate_limit": "try again later",
    "outage": "try again later",
    "dropped": "try again later",
    "unreachable": "check that the server is running, and check its URL, its certificate and any proxy",
    "redirect": "use the new URL: the API key is never sent through a redirect",
    "content_refused": "relax the provider's content filter, or use another model",
}
_BY_STATUS: dict[int, Cause] = {
    401: "bad_key",
    402: "no_credit",
    403: "no_permission",
    404: "wrong_url",
    405: "wrong_url",
    407: "no_permission",
    408: "outage",
    413: "too_large",
    429: "rate_limit",
    501: "wrong_url",
}
# Each row has a cause, its wording, and the statuses other than 400 and 422 that it comes with. The first match counts.
_WORDINGS: tuple[tuple[Cause, str, tuple[int, ...]], ...] = (
    # Gemini's and Groq's rate limits mention "quota" and "billing" too.
    (
        "no_credit",
        (
            r"insufficient.(quota|balance|credit|funds)|credit balance|(out of|no|more|any) credits"
            r"|credits are depleted|billing.(error|hard.limit|not.active)|spend(ing)? limit|budget.exceeded"
            r"|key limit exceeded|arrearage"
        ),
        (403, 429),
    ),
    ("bad_key", r"(invalid|incorrect|missing|valid).api.key|api.key.(is )?(not valid|invalid|expired)", (403,)),
    ("no_permission", r"location is not supported|(organization|account) (has been|is) (disabled|suspended)", ()),
    (
        "content_refused",
        (
            r"content.(filter|policy|management policy|exists risk)|usage polic|invalid_prompt|(was|been) flagged"
            r"|prohibited.content|data.?inspection.?failed|inappropriate content"
        ),
        (403, 451),
    ),
    ("content_refused", r"unsupported value: NaN", (500,)),  # Ollama cannot embed some texts
    # A request that exceeds the allowance for a whole minute never succeeds.
    ("too_large", r"request.too.large", (429,)),
    ("rate_limit", r"(rate|usage).limit|too many requests|throttl", (403,)),
    # llama.cpp and Ollama report some of these with status 500.
    (
        "too_large",
        (
            r"context.(length|size|window)|(prompt|input|text|string|array|batch|list)s?.(is )?too.(long|large)"
            r"|batch.size|too.many.(tokens|inputs|texts)|token count.{0,30}exceeds|maximum (prompt|model|input) length"
            r"|tokens.per.(request|submitted batch)|(at most|less than|maximum of|more than) \d+ "
            r"(tokens|items|inputs|texts|requests)"
        ),
        (500,),
    ),
    (
        "unknown_model",
        (
            r"(model|deployment).{0,120}(not.?found|not exist|decommissioned)"
            r"|(invalid|unknown|no such|not a valid).model|no endpoints found|^model: "
        ),
        (404,),
    ),
    (
        "unsupported_parameter",
        (
            r"(response|encoding)_format|json.(mode|object|validate_failed)|extra.(forbidden|inputs)"
            r"|(unsupported|unknown|unrecognized).(request )?(param|argument|field|name)"
        ),
        (500,),
    ),
    ("outage", r"overloaded|server_error|high demand|at capacity", ()),
)
# Other fields, such as `input` and `failed_generation`, repeat the request or the reply.
_ERROR_FIELDS = ("error", "errors", "detail", "message", "msg", "code", "type", "param", "loc", "metadata", "raw")
_ERROR_CHARS = 4_000
_RETRY_MS = 5_000


class ProviderError(Unavailable):
    """A failed request. `pause_seconds` is the pause that the provider asked for, and `http_status` its status."""

    cause: Cause = "unknown"
    http_status: int | None = None
    pause_seconds: float | None = None

    @property
    def is_refusal(self) -> bool:
        return self.cause in REFUSALS

    @property
    def may_be_billed(self) -> bool:
        """Whether a model may have read the request. Providers do not bill one that gets an error status."""
        return not self.http_status and (self.is_refusal or self.cause in {"dropped", "timeout", "bad_response"})


class ProviderLabel(NamedTuple):
    """A provider's name in errors, and the caller's hints. The hint for `unknown` serves causes that have none."""

    name: str
    hints: Mapping[Cause, str]

    def make_error(
        self, cause: Cause, detail: str = "", pause_seconds: float | None = None, *, status: int | None = None
    ) -> ProviderError:
        message = f"{self.name} {_FAULTS[cause]}"
        if detail:
            message += f" ({detail})"
        if pause_seconds:
            message += f", and asks for a pause of {math.ceil(pause_seconds)} s"
        error = ProviderError(message, self.hints.get(cause) or _HINTS.get(cause) or self.hints.get("unknown", ""))
        error.cause = cause
        error.http_status = status
        error.pause_seconds = pause_seconds
        if cause in {"rate_limit", "outage", "unreachable", "dropped", "timeout"}:
            error.retry_after_ms = math.ceil(1000 * (pause_seconds or 0)) or _RETRY_MS
        return error


def identify_cause(status: int | None, body: str) -> Cause:
    """Return the cause of a failure, from its HTTP status if that is known, and from its body or message."""
    status = status or 400
    try:
        text = "\n".join(_list_error_texts(json.loads(body)))
    except ValueError, RecursionError:
        text = "" if body.lstrip().startswith("<") else body  # a proxy's page says nothing about the request
    for cause, wording, statuses in _WORDINGS:
        if status in {400, 422, *statuses} and re.search(wording, text[:_ERROR_CHARS], re.IGNORECASE | re.MULTILINE):
            return cause
    if 300 <= status < 400:
        return "redirect"
    return _BY_STATUS.get(status, "outage" if status >= 500 else "unknown")


def _list_error_texts(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        value = [value.get(name) for name in _ERROR_FIELDS]
    if isinstance(value, list):
        for item in value:
            yield from _list_error_texts(item)
    elif isinstance(value, str):
        yield value
