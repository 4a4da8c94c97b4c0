"""The HTTP client for the APIs of models and embedders."""

import re
import threading
import time
from collections.abc import Mapping
from functools import partial

import msgspec
from msgspec import Struct

from cortex.base.providers.retries import Cause, ProviderError, ProviderLabel, RetryPolicy, identify_cause
from cortex.base.system import http_post
from cortex.base.system.http_post import HttpFailure, HttpReply
from cortex.errors import Invalid

# The longest pause that a provider can ask for.
PROVIDER_PAUSE_SECONDS_MAX = 3_600

# Gemini names its pause only in the body.
_RETRY_DELAY = re.compile(r'"retryDelay":\s*"(\d+(?:\.\d+)?)s"')


class _Envelope(Struct):
    """A gateway such as OpenRouter sends status 200 early, and reports a later failure in the body."""

    error: dict[str, object] | str | None = None


class ProviderClient:
    """Posts JSON to a URL that has passed `urls.parse_host`. Threads may share a client.

    The fields in `optional` are added to every request, until the provider rejects a parameter.
    """

    def __init__(
        self,
        url: str,
        key: str | None,
        label: ProviderLabel,
        *,
        max_bytes: int,
        retries: RetryPolicy,
        optional: Mapping[str, object] | None = None,
    ) -> None:
        self._url = url
        self._label = label
        self._max_bytes = max_bytes
        self._retries = retries
        self._optional = optional or {}
        self._not_before = 0.0  # on the monotonic clock
        self._pause_cause: Cause = "rate_limit"
        self._headers: dict[str, str] = {}
        if key is not None:
            if not re.fullmatch(r"[!-~]+", key):  # otherwise http.client's error would show the key
                message = f"the API key for {label.name} contains invalid characters"
                raise Invalid(message, "use only visible ASCII characters")
            self._headers["Authorization"] = f"Bearer {key}"

    @property
    def retry_after_seconds(self) -> float:
        """The time left in the pause that the provider asked for. No request is sent until it is over."""
        return max(0.0, self._not_before - time.monotonic())

    def post(self, request: Mapping[str, object], seconds: float, cancelled: threading.Event | None = None) -> bytes:
        """Return the body of a successful response, or raise a ProviderError.

        `seconds` covers all attempts and pauses. A long request passes `cancelled`, which ends it as a timeout does.
        """
        deadline = time.monotonic() + seconds
        stop = cancelled or threading.Event()
        pause: float | None = self.retry_after_seconds
        if pause and pause > min(self._retries.pause_seconds_max, seconds):
            raise self._label.make_error(self._pause_cause, pause_seconds=pause)
        attempt = 0
        while not stop.wait(pause):
            optional = self._optional
            try:
                return self._send({**request, **optional}, deadline, cancelled)
            except ProviderError as error:
                if optional and error.cause == "unsupported_parameter":
                    self._optional = {}
                    pause = 0
                    continue
                attempt += 1
                pause = self._retries.choose_pause(error, attempt)
                if pause is None or time.monotonic() + pause >= deadline:
                    raise
        raise self._label.make_error("timeout")

    def _send(self, request: Mapping[str, object], deadline: float, cancelled: threading.Event | None) -> bytes:
        if cancelled is None:
            post = partial(http_post.post, kind=http_post.JSON)
        else:
            from cortex.base.providers import long_requests  # slow to import

            post = partial(long_requests.post_json, cancelled=cancelled)
        body = msgspec.json.encode(request)
        seconds = max(0.0, deadline - time.monotonic())
        response = post(self._url, body, headers=self._headers, max_bytes=self._max_bytes, seconds=seconds)
        match response:
            case HttpFailure(kind="large"):
                raise self._label.make_error("bad_response", f"more than {self._max_bytes >> 20} MiB")
            case HttpFailure(kind="slow"):
                raise self._label.make_error("timeout")
            case HttpFailure(was_dropped=True):
                raise self._label.make_error("dropped")
            case HttpFailure():
                raise self._label.make_error("unreachable", response.why)
        if status := _find_failure_status(response):
            raise self._record_failure(status, response)
        return response.body

    def _record_failure(self, status: int, response: HttpReply) -> ProviderError:
        body = response.body.decode(errors="replace")
        cause = identify_cause(status, body)
        detail = f"HTTP status {response.status}"
        # An error in the body of a successful response may still be billed.
        error_status = None if 200 <= response.status < 300 else response.status
        pause = response.retry_after_seconds
        if pause is None and (delay := _RETRY_DELAY.search(body)):
            pause = float(delay[1])
        if pause is None or cause not in {"rate_limit", "outage"}:
            return self._label.make_error(cause, detail, status=error_status)
        pause = min(pause, PROVIDER_PAUSE_SECONDS_MAX)
        self._not_before = max(self._not_before, time.monotonic() + pause)
        self._pause_cause = cause
        return self._label.make_error(cause, detail, pause, status=error_status)


def _find_failure_status(response: HttpReply) -> int | None:
    if not 200 <= response.status < 300:
        return response.status
    try:
        error = msgspec.json.decode(response.body, type=_Envelope).error
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None  # the caller knows which form it expects
    match error:
        case {"code": int(status)} if 400 <= status < 600:
            return status
    return 400 if error else None
