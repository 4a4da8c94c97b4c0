"""Watches the facts in a session's tool results, so that a client without hooks is told when they change."""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from cortex.app import App
from cortex.base import limits
from cortex.base.ids import to_hex
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.mcp.client_folder import bind_project
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.reader import Reader
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.ops.sources import open_sources
from cortex.memory.prompts.corrections import NEW_TEXTS_MAX, format_notice
from cortex.memory.prompts.hook_query import CORRECTIONS_MAX, Correction
from cortex.memory.prompts.unchanged import UnchangedFacts, confirm_unchanged, renew_stamp
from cortex.ops.context import Context
from cortex.sessions.activity.events import FactRef, make_fact_ref
from cortex.settings import Settings

# A session asks each server at most once in this time. An older response may quote a text that was forgotten since.
SERVER_CHECK_SECONDS = 5

logger = logging.getLogger("cortex.mcp.calls")


class FactWatch:
    """The revisions that one session has received, and the corrections that it has yet to be told."""

    def __init__(self, settings: Settings, app: App) -> None:
        self._settings = settings
        self._app = app
        self._received: dict[str, FactRef] = {}
        self._own: set[FactRef] = set()
        # Each correction, and the time until which its new text may be quoted, by the revision that it corrects.
        self._due: dict[FactRef, tuple[Correction, float]] = {}
        # The latest changes that were told. An agent often looks up the old revision afterwards.
        self._told: deque[tuple[str | None, ...]] = deque(maxlen=limits.HOOK_RECEIVED_MAX)
        self._checked_versions: tuple[int | None, int | None] | None = None
        # The result of the last local check, by its reader and number of databases.
        self._unchanged: dict[tuple[Reader, int], UnchangedFacts] = {}
        self._ask_at = 0.0
        self._requests: dict[str, asyncio.Task[bool]] = {}

    def observe(self, shown: Sequence[FactRef], changed: Sequence[FactRef], removed: Sequence[str]) -> None:
        """Note a call's facts. An earlier revision stays until the session is told, unless the call changed it."""
        for name in removed:
            self._received = {key: ref for key, ref in self._received.items() if not to_hex(key).endswith(to_hex(name))}
        for ref in changed:
            self._received.pop(ref.id, None)
        for ref in (*shown, *changed):
            if ref.project:
                self._received[ref.id] = self._received.pop(ref.id, ref)
        while len(self._received) > limits.HOOK_RECEIVED_MAX:
            del self._received[next(iter(self._received))]
        if changed:
            self._own = self._own.union(changed).intersection(self._received.values())

    def ask_servers(self, ctx: Context) -> None:
        """Start the requests that are due. They run next to a tool call, which never waits for them."""
        if time.monotonic() < self._ask_at:
            return
        self._ask_at = time.monotonic() + SERVER_CHECK_SECONDS
        servers = set()
        with suppress(CortexError):  # tool calls report a damaged list of connections
            servers = {self._find_server(ctx, project) for project in self._list_projects()}
        for url in servers:
            if url is not None and (url not in self._requests or self._requests[url].done()):
                self._requests[url] = asyncio.create_task(self._check(ctx, url))

    async def take_notice(self, ctx: Context) -> tuple[str, list[Fact]]:
        """Check the local databases if they have changed. Return the notice and the facts that it quotes."""
        if self._settings.url is None:
            versions = ctx.database.version(), ctx.private.version()
            if (versions != self._checked_versions or versions[0] is None) and await self._check(ctx, None):
                self._checked_versions = versions
        if not self._due:
            return "", []
        told = []
        texts_max = NEW_TEXTS_MAX
        own = {(ref.id, ref.recorded_at) for ref in self._own}
        for ref in list(self._due)[:CORRECTIONS_MAX]:
            correction, quotable_until = self._due.pop(ref)
            if self._received.get(ref.id) != ref:  # the session has changed it meanwhile
                continue
            del self._received[ref.id]
            if (new := correction.new) is not None:
                self.observe([make_fact_ref(new, asked=ref.project)], [], [])
            change = ref.id, ref.recorded_at, correction.reason, new.id if new else None
            if change not in self._told and (new is None or (new.id, new.recorded_at) not in own):
                self._told.append(change)
                told.append(correction)
            if time.monotonic() > quotable_until:
                texts_max = 0
        return format_notice(told, texts_max)

    def close(self) -> None:
        for request in self._requests.values():
            request.cancel()

    def _list_projects(self) -> set[str]:
        return {ref.project for ref in self._received.values()}

    def _find_server(self, ctx: Context, project: str) -> str | None:
        return bind_project(self._settings, project, is_owner=ctx.caller.grant.is_owner).url

    async def _check(self, ctx: Context, url: str | None) -> bool:
        """Collect the corrections of one server, or of this machine. Return whether these are all. Never raises."""
        quotable_until = time.monotonic() + SERVER_CHECK_SECONDS
        try:
            projects = {project for project in self._list_projects() if self._find_server(ctx, project) == url}
            if not projects:
                return True
            asked = {ref.id: ref for ref in self._received.values() if ref.project in projects}
            # The project only routes the request. In a user's project, everyone's proposals could be quoted.
            project = min(projects, key=lambda name: (is_user_project(name), name != ctx.caller.project))
            received = {ref.id: ref.recorded_at for ref in asked.values()}
            if url is None and await self._are_unchanged(ctx, project, received):
                return True
            found = await self._app.call(SelectHookFacts(prompt="", project=project, received=received), context=ctx)
            corrections = found.corrections
            self._due |= {asked[correction.id]: (correction, quotable_until) for correction in corrections}
        except CortexError:  # the next check asks again, and tool calls report a lasting fault
            return False
        except Exception:  # the tool call has succeeded, and may have stored a fact
            logger.exception("cannot check the session's facts for changes")
            return False
        return len(corrections) <= CORRECTIONS_MAX

    async def _are_unchanged(self, ctx: Context, project: str, received: dict[str, str]) -> bool:
        """Check local facts at a low cost. After most commits, one read serves all sessions with the same projects."""
        sources = await open_sources(ctx)
        reader = ctx.describe_reader("told", project)
        key = reader, len(sources.contexts)
        before = self._unchanged.get(key, UnchangedFacts({}, []))
        if received.items() <= before.facts.keys():
            pairs = zip(sources.contexts, before.stamps, strict=True)
            renewed = [each.database.try_read_cached(renew_stamp, stamp) for each, stamp in pairs]
            stamps = [stamp for stamp in renewed if stamp is not None and ctx.now() < stamp.until]
            if len(stamps) == len(renewed):
                self._unchanged = {key: UnchangedFacts(before.facts, stamps)}
                return True
        confirm = partial(confirm_unchanged, received=received, before=before, clock=ctx.now)
        filters = Filters(reader=reader, projects=None)

        def confirm_now(tx: Tx) -> UnchangedFacts | None:
            with tx:  # Filters that are not adapted withhold more, which at worst causes a complete check.
                confirmed = confirm([FactSource(tx, filters)], compute_effective_now(tx, ctx.now()))
            return confirmed  # noqa: RET504 - mypy assumes that `with` may swallow an exception

        if sources.is_single:  # On a busy server, waiting for a reader would cost more than these lookups by id.
            unchanged = ctx.database.try_read_now(confirm_now)
        else:
            unchanged = await sources.read(filters, confirm)
        if unchanged is not None:
            self._unchanged = {key: unchanged}
        return unchanged is not None
