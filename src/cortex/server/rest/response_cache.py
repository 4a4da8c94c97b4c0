"""Answers as they were sent, for a caller who asks the same again while nothing at all was committed to the file.

What an operation keeps (runtime/answer_cache.py) survives commits that do not concern it, and costs looking at the
request. Here any commit, of any process, ends everything, so that a question costs no more than comparing its bytes:
neither its key nor its answer can have changed.
"""

from collections.abc import Callable
from dataclasses import dataclass

from msgspec import Struct
from starlette.types import Scope

from cortex.base import limits, metrics, times
from cortex.ops.context import Context
from cortex.ops.node.api_key_cache import ApiKeyAccess
from cortex.server.headers import AGENT, PROJECT
from cortex.server.request_info import RequestInfo
from cortex.server.rest.responses import EncodedResponse
from cortex.server.rest.routes import HttpRoute

# Answers that are kept as they were sent, with their questions: all together, and one.
REPLIES_BYTES_MAX = 8 << 20
REPLY_BYTES_MAX = 1 << 20

# The headers that an answer depends on.
_DECIDING = frozenset({
    b"authorization", b"if-none-match", b"content-type", b"content-encoding", AGENT.encode(), PROJECT.encode()
})  # fmt: skip

# Method, path, query, headers and body.
Question = tuple[str, bytes, bytes, tuple[tuple[bytes, bytes], ...], bytes]


@dataclass(frozen=True, slots=True)
class _Sent:
    reply: EncodedResponse
    until: str
    lacking: str | None
    route: str
    key: str | None
    count: Callable[[], None]


class ResponseCache:
    """The last answers that were sent. To be used on one event loop."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._version: int | None = None
        self._held: dict[Question, _Sent] = {}
        # Where questions with a body were sent to: for others it need not be there yet.
        self._posted: set[bytes] = set()
        self._bytes = 0
        context.answers.followers.append(self._clear)

    def __len__(self) -> int:
        return len(self._held)

    def has_body(self, scope: Scope) -> bool:
        """Whether the body has to be there before `get` is asked."""
        return scope["method"] == "POST" and scope["raw_path"] in self._posted

    def get(self, scope: Scope, body: bytes, seen: RequestInfo) -> EncodedResponse | None:
        """The answer to a GET or a POST, if it is what looking again would give; else None."""
        if not self._held:
            return None
        known = self._held.get(_question(scope, body))
        if known is None:
            return None
        if self._context.database.version() != self._version:
            self._clear()
            return None
        if (
            known.until <= self._context.now()
            or known.lacking != self._context.semantic_index.embedder.unavailable_reason()
        ):
            return None
        seen.route, seen.key = known.route, known.key
        known.count()
        self._context.answers.repeat()
        return known.reply

    def put(
        self,
        scope: Scope,
        body: bytes,
        admitted: ApiKeyAccess,
        route: HttpRoute,
        answer: Struct,
        reply: EncodedResponse,
    ) -> None:
        """Keep an answer that was kept before it was sent. Not for a key whose requests are counted."""
        until, version = self._context.answers.valid_until(answer), self._context.database.version()
        if until is None or version is None or admitted.per_minute is not None:
            return
        if version != self._version:
            # The answer was looked up before `version` was: it counts from the next time on.
            self._clear()
            self._version = version
            return
        question = _question(scope, body)
        # Questions count too: they may be longer than their answers.
        _, path, query, headers, _ = question
        size = len(reply.body) + len(path) + len(query) + len(body) + sum(len(value) for _, value in headers)
        if size > REPLY_BYTES_MAX:
            return
        if self._bytes + size > REPLIES_BYTES_MAX:
            self._clear()
        if scope["method"] == "POST":
            self._posted.add(path)
        self._bytes += size
        # Now and then the key is looked at again, which writes down that it is in use.
        until = min(until, times.later(self._context.now(), seconds=limits.KEY_USED_SECONDS))
        until = min(until, admitted.grant.expires_at or times.LAST)
        series = metrics.OPERATIONS.labels(route.operation.name, "rest", "ok")
        lacking = self._context.semantic_index.embedder.unavailable_reason()
        self._held[question] = _Sent(reply, until, lacking, route.path, admitted.grant.key, series.inc)

    def _clear(self) -> None:
        self._held.clear()
        self._posted.clear()
        self._bytes = 0


def _question(scope: Scope, body: bytes) -> Question:
    deciding = tuple(pair for pair in scope["headers"] if pair[0] in _DECIDING)
    return scope["method"], scope["raw_path"], scope["query_string"], deciding, body
