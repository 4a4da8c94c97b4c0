"""A cache of encoded responses for identical requests, valid until the next commit to the database.

The query cache (runtime/answer_cache.py) survives unrelated commits, but requires decoding the request. This cache is
cleared by any commit from any process. On a hit, neither the API key nor the result can have changed, so comparing the
request's bytes is enough.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass

from msgspec import Struct
from starlette.types import Scope

from cortex.base import limits, metrics, times
from cortex.base.system.files import locate_restore_plan
from cortex.ingest.following.idle import IdleCheck
from cortex.memory.project_location import may_follow_files
from cortex.ops.context import Context
from cortex.ops.node.api_key_cache import ApiKeyAccess
from cortex.server.headers import AGENT, PROJECT
from cortex.server.request_info import RequestInfo
from cortex.server.rest.responses import EncodedResponse
from cortex.server.rest.routes import HttpRoute

# The size limits for the whole cache and for one entry, including the requests.
REPLIES_BYTES_MAX = 8 << 20
REPLY_BYTES_MAX = 1 << 20

# The request headers that a response depends on.
_VARY_HEADERS = frozenset({
    b"authorization", b"if-none-match", b"content-type", b"content-encoding", AGENT.encode(), PROJECT.encode()
})  # fmt: skip

# Method, path, query, headers and body.
Question = tuple[str, bytes, bytes, tuple[tuple[bytes, bytes], ...], bytes]


@dataclass(frozen=True, slots=True)
class _CacheEntry:
    reply: EncodedResponse
    until: str
    lacking: str | None
    route: str
    key: str | None
    count: Callable[[], None]


class ResponseCache:
    """A cache of recent responses. Use it on one event loop."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._version: int | None = None
        self._entries: dict[Question, _CacheEntry] = {}
        # The paths that have a cached POST response. For other paths, a lookup need not wait for the body.
        self._posted: set[bytes] = set()
        self._bytes = 0
        self._restore_plan = locate_restore_plan(context.settings.db)
        self._following = IdleCheck(context.settings)
        context.answers.followers.append(self._clear)

    def __len__(self) -> int:
        return len(self._entries)

    def needs_body(self, scope: Scope) -> bool:
        return scope["method"] == "POST" and scope["raw_path"] in self._posted

    def get(self, scope: Scope, body: bytes, info: RequestInfo) -> EncodedResponse | None:
        if not self._entries:
            return None
        entry = self._entries.get(_build_cache_key(scope, body))
        if entry is None:
            return None
        # A followed file changes without a commit. Check it first, because its import would be a commit.
        if may_follow_files(self._context.settings) and not self._following.is_idle():
            return None
        database = self._context.database
        if database.version() != self._version or database.is_replaced() or os.access(self._restore_plan, os.F_OK):
            self._clear()
            return None
        if (
            entry.until <= self._context.now()
            or entry.lacking != self._context.semantic_index.embedder.explain_unavailable()
        ):
            return None
        info.route, info.key = entry.route, entry.key
        entry.count()
        self._context.answers.count_hit()
        return entry.reply

    def put(
        self,
        scope: Scope,
        body: bytes,
        admitted: ApiKeyAccess,
        route: HttpRoute,
        answer: Struct,
        reply: EncodedResponse,
    ) -> None:
        """Cache a response whose result is in the query cache, unless the API key is rate-limited."""
        if admitted.grant.key is None:
            return  # The owner's responses also depend on the private database and on the repository.
        until, version = self._context.answers.get_expiry(answer), self._context.database.version()
        if until is None or version is None or admitted.per_minute is not None:
            return
        if version != self._version:
            # The result may predate this `version`, so start caching with the next response.
            self._clear()
            self._version = version
            return
        question = _build_cache_key(scope, body)
        # Count the request too, as it may be larger than the response.
        _, path, query, headers, _ = question
        size = len(reply.body) + len(path) + len(query) + len(body) + sum(len(value) for _, value in headers)
        if size > REPLY_BYTES_MAX:
            return
        if self._bytes + size > REPLIES_BYTES_MAX:
            self._clear()
        if scope["method"] == "POST":
            self._posted.add(path)
        self._bytes += size
        # Expire the entry periodically, so that the API key is checked again and its last use is recorded.
        until = min(until, times.add_seconds(self._context.now(), seconds=limits.KEY_USED_SECONDS))
        until = min(until, admitted.grant.expires_at or times.LAST)
        series = metrics.OPERATIONS.labels(route.operation.name, "rest", "ok")
        lacking = self._context.semantic_index.embedder.explain_unavailable()
        self._entries[question] = _CacheEntry(reply, until, lacking, route.path, admitted.grant.key, series.inc)

    def _clear(self) -> None:
        self._entries.clear()
        self._posted.clear()
        self._bytes = 0


def _build_cache_key(scope: Scope, body: bytes) -> Question:
    deciding = tuple(pair for pair in scope["headers"] if pair[0] in _VARY_HEADERS)
    return scope["method"], scope["raw_path"], scope["query_string"], deciding, body
