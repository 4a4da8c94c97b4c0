"""A cache of encoded responses for identical requests.

The query cache (runtime/answer_cache.py) requires decoding the request. Until the next commit from any process, neither
the API key nor the result can have changed, so comparing the request's bytes is enough. After a commit, a search's
response is reused only if the key and the query cache's result are confirmed. Other responses are dropped.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass

from msgspec import Struct
from starlette.types import Scope

from cortex.base import limits, metrics, times
from cortex.base.system.files import locate_restore_plan
from cortex.documents.following.idle import IdleCheck
from cortex.memory.projects.project_location import may_follow_files
from cortex.memory.runtime.answer_cache import CacheHit
from cortex.ops.context import Context
from cortex.server.request_info import AGENT, HOOK, PROJECT, SUBFOLDER, RequestInfo
from cortex.server.rest.responses import EncodedResponse
from cortex.server.rest.routes import HttpRoute
from cortex.sessions.activity.events import SentReply
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess

# The size limits for the whole cache and for one entry, including the requests.
REPLIES_BYTES_MAX = 8 << 20
REPLY_BYTES_MAX = 1 << 20

# The request headers that a response, or its entry in the record of sent facts, depends on.
_VARY_HEADERS = frozenset({
    b"authorization", b"if-none-match", b"content-type", b"content-encoding", AGENT.encode(), PROJECT.encode(),
    SUBFOLDER.encode(), HOOK.encode(), b"user-agent",
})  # fmt: skip

# Method, path, query, headers and body.
Question = tuple[str, bytes, bytes, tuple[tuple[bytes, bytes], ...], bytes]


@dataclass(slots=True)
class _CacheEntry:
    reply: EncodedResponse
    until: str
    lacking: str | None
    route: str
    key: str | None
    count: Callable[[], None]
    size: int
    # The database version at which the response was last known to be current.
    version: int | None
    hit: CacheHit
    is_key_unchanged: Callable[[], bool] | None
    sent: SentReply | None


@dataclass(slots=True)
class _State:
    """The conditions for reusing a response. They hold for one loop iteration, whose requests all arrived before it."""

    iteration: object
    version: int
    now: str
    lacking: str | None


class ResponseCache:
    """A cache of recent responses. Use it on one event loop."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._version: int | None = None
        self._entries: dict[Question, _CacheEntry] = {}
        # The paths that have a cached POST response. For other paths, a lookup need not wait for the body.
        self._posted: set[bytes] = set()
        self._bytes = 0
        self._restore_plan = os.fsencode(locate_restore_plan(context.settings.db))
        self._following = IdleCheck(context.settings)
        self._state: _State | None = None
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
        state = self._state
        if state is None or state.iteration is not self._context.database.get_iteration():
            state = self._state = self._read_state()
        if state is None or (state.version != entry.version and not self._confirm(entry, state.now)):
            return None
        entry.version = state.version
        if entry.until <= state.now or entry.lacking != state.lacking:
            return None
        info.route, info.key = entry.route, entry.key
        entry.count()
        self._context.answers.count_hit()
        if entry.sent is not None and self._context.sent is not None:
            self._context.sent.add(entry.sent, state.now)
        return entry.reply

    def _read_state(self) -> _State | None:
        """Return None if no cached response may be used now."""
        context = self._context
        # Check the files first, because the import of a followed file would be a commit.
        version = context.database.version() if self._check_files() else None
        if version is None:
            return None
        lacking = context.semantic_index.embedder.explain_unavailable()
        return _State(context.database.get_iteration(), version, context.clock(), lacking)

    def _check_files(self) -> bool:
        """Check that no followed file has changed, and that the database is not being replaced. Neither is a commit."""
        if may_follow_files(self._context.settings) and not self._following.is_idle():
            return False
        if self._context.database.is_replaced() or os.access(self._restore_plan, os.F_OK):
            self._clear()
            return False
        return True

    def _confirm(self, entry: _CacheEntry, now: str) -> bool:
        """Check whether a response is still current after a commit."""
        if entry.is_key_unchanged is None or not entry.is_key_unchanged():
            return False
        if self._context.semantic_index.may_link_before_read():
            return False
        until = self._context.answers.confirm(entry.hit, now)
        if until is None:
            return False
        entry.until = min(entry.until, until)
        return True

    def put(
        self,
        scope: Scope,
        body: bytes,
        admitted: ApiKeyAccess,
        route: HttpRoute,
        answer: Struct,
        reply: EncodedResponse,
        is_key_unchanged: Callable[[], bool] | None = None,
        sent: SentReply | None = None,
    ) -> None:
        """Cache a response whose result is in the query cache, unless the API key is rate-limited.

        Only a response with `is_key_unchanged` can outlive a commit.
        """
        if admitted.grant.key is None:
            return  # The owner's responses also depend on the private database and on the repository.
        hit = self._context.answers.get_hit(answer)
        if hit is None or admitted.per_minute is not None:
            return
        question = _build_cache_key(scope, body)
        # Most new queries are never repeated, so a new result only replaces an outdated response.
        if hit.is_new and (is_key_unchanged is None or question not in self._entries):
            return
        # The result may predate the current version. A response without a version is confirmed before its first use.
        version = None
        if is_key_unchanged is None:
            version = self._context.database.version()
            if version != self._version:
                self._version = version
                return  # start caching with the next response
        # Count the request too, as it may be larger than the response.
        _, path, query, headers, _ = question
        size = len(reply.body) + len(path) + len(query) + len(body) + sum(len(value) for _, value in headers)
        if size > REPLY_BYTES_MAX:
            return
        if outdated := self._entries.pop(question, None):
            self._bytes -= outdated.size
        if self._bytes + size > REPLIES_BYTES_MAX:
            self._clear()
        if scope["method"] == "POST":
            self._posted.add(path)
        self._bytes += size
        # Expire the entry periodically, so that the API key is checked again and its last use is recorded.
        until = min(hit.result.until, times.add_seconds(self._context.now(), seconds=limits.KEY_USED_SECONDS))
        until = min(until, admitted.grant.expires_at or times.LAST)
        series = metrics.OPERATIONS.labels(route.operation.name, "rest", "ok")
        lacking = self._context.semantic_index.embedder.explain_unavailable()
        key = admitted.grant.key
        self._entries[question] = _CacheEntry(
            reply, until, lacking, route.path, key, series.inc, size, version, hit, is_key_unchanged, sent
        )

    def _clear(self) -> None:
        self._entries.clear()
        self._posted.clear()
        self._bytes = 0


def _build_cache_key(scope: Scope, body: bytes) -> Question:
    deciding = [pair for pair in scope["headers"] if pair[0] in _VARY_HEADERS]
    return scope["method"], scope["raw_path"], scope["query_string"], tuple(deciding), body
