"""Why a provider's request failed, when to repeat it, and how to split a refused one. The caller sends it."""

import json
import math
import re
from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping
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


# The causes of a provider's failures. Providers agree on neither statuses nor codes, so this code also reads their
# messages. No error quotes one, because it may repeat the request or the API key, and errors are logged and stored.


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


class RetryPolicy(NamedTuple):
    """The limits on retries. Unless the provider names a pause, each is twice as long as the one before."""

    attempts: int
    first_pause_seconds: float
    pause_seconds_max: float
    repeats_drops: bool = True

    def choose_pause(self, error: ProviderError, attempt: int) -> float | None:
        """Return the seconds to wait after a failed attempt, counted from 1, or None to give up."""
        is_temporary = error.cause in {"rate_limit", "outage"} or (self.repeats_drops and error.cause == "dropped")
        if attempt >= self.attempts or not is_temporary:
            return None
        if error.pause_seconds is None:
            return min(self.first_pause_seconds * 2.0 ** (attempt - 1), self.pause_seconds_max)
        return error.pause_seconds if error.pause_seconds <= self.pause_seconds_max else None


NO_RETRIES = RetryPolicy(attempts=1, first_pause_seconds=0, pause_seconds_max=0)


class BatchSplitter[T: Hashable]:
    """Yields items in batches and in order, and yields a refused batch again in halves.

    `limits` has the largest batch that each item of a refused batch may join. A caller that stores it can continue the
    search later. `size_max` falls when a batch is too large, so that later batches are not refused too.
    """

    def __init__(self, items: Iterable[T], size_max: int, limits: dict[T, int] | None = None) -> None:
        self.size_max = size_max
        self._initial_size = size_max
        self._limits = {} if limits is None else limits
        self._pending = deque(items)
        self._batch: list[T] = []

    def __iter__(self) -> Iterator[list[T]]:
        while self._pending:
            self._batch = []
            size = self.size_max
            while self._pending:
                size = min(size, self._limits.get(self._pending[0], size))
                if self._batch and len(self._batch) >= size:
                    break
                self._batch.append(self._pending.popleft())
            yield self._batch

    def split(self, error: ProviderError) -> bool:
        """Queue the halves of the last batch. Raise `error` unless it is a refusal of content or size.

        Return False for a single item. The caller sets it aside, but only if the provider then accepts a test request.
        """
        if not error.is_refusal:
            raise error
        return self.halve(is_too_large=error.cause == "too_large")

    def halve(self, *, is_too_large: bool = False) -> bool:
        """Queue the halves of the last batch. Return False for a single item."""
        if len(self._batch) == 1:
            self.size_max = self._initial_size  # the item was at fault, and not the number of items
            return False
        half = (len(self._batch) + 1) // 2
        self._limits.update(dict.fromkeys(self._batch, half))
        if is_too_large:
            self.size_max = half
        self.repeat()
        return True

    def repeat(self) -> None:
        """Queue the last batch again."""
        self._pending.extendleft(reversed(self._batch))
