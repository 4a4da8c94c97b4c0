"""The application factory, which turns settings into an open `App` that runs requests."""

import logging
import os
import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import machine
from cortex.base.system.invocation import get_current_folder, locate_folder
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.dispatch.invoke import invoke, invoke_request, require_operation
from cortex.errors import CortexError
from cortex.ledger.node_key import NodeKey
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.background.semantic_index import SemanticIndex
from cortex.memory.projects import private_record
from cortex.memory.projects.project_location import ProjectLocation, RenameWatcher, locate_project, may_follow_files
from cortex.memory.runtime.alerts import Alerts
from cortex.memory.runtime.answer_cache import AnswerCache
from cortex.memory.runtime.resource_guard import ResourceGuard
from cortex.memory.state_records import IS_PRIVATE
from cortex.ops.context import Caller, ConnectedRouter, Context, PrivateHandle
from cortex.ops.journal import ClusterOrder, LocalJournal
from cortex.ops.operation import Request
from cortex.settings import Settings, get_default_project
from cortex.sync.sync_handle import Syncing
from cortex.trust.votes.keys.keyring import Keyring

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Embedder
    from cortex.sync.ops.cluster.membership import MembershipCommands


# Without a handler, Python would print log records to standard error, mixed with the command's own messages.
logging.getLogger("cortex").addHandler(logging.NullHandler())

_INVALID_NAME_CHARS = re.compile(r"[^A-Za-z0-9._@-]+")


class App:
    """An open Cortex instance. Create it with `open_app`, run requests with `call`, and end it with `close`."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.renames: RenameWatcher | None = None

    @property
    def settings(self) -> Settings:
        """The user's settings."""
        return self.context.settings

    def current_context(self) -> Context:
        """Return the application's context, with the project's new name if its folder was renamed."""
        caller = self.context.caller
        if self.renames is not None and (project := self.renames.follow(caller.project)) != caller.project:
            self.context = replace(self.context, caller=replace(caller, project=project))
        return self.context

    async def call[R: Struct](self, request: Request[R], *, context: Context | None = None) -> R:
        """Run the operation for `request`. `context`, if given, replaces the application's own."""
        Database.expire_versions()
        return cast("R", await invoke(context or self.current_context(), require_operation(request), request))

    def reopen_after_fork(self, embedder: Embedder | None) -> App:
        """Open the same database for the same caller in a forked child, which shares the parent's loaded model."""
        context = self.context
        if embedder is None:
            embedder = context.semantic_index.embedder.local_model
        database = _open_database(context.settings, create=False)
        app = create_app(
            database,
            context.settings,
            context.caller,
            progress=context.progress,
            embedder=embedder,
            route_connected=context.route_connected,
        )
        app.renames = self.renames
        return app

    def close(self) -> None:
        self.context.sync.close()
        self.context.private.close()
        for end in self.context.ending:
            end()
        try:
            self.context.semantic_index.close()
        finally:
            self.context.database.close()
        # Alerts are closed last because they may wait for a webhook, and the database should not stay open meanwhile.
        self.context.alerts.close()


def open_app(
    settings: Settings,
    *,
    face: str,
    cwd: Path | None = None,
    project: str | None = None,
    create: bool = True,
    progress: Progress = ignore_progress,
    embedder: Embedder | None = None,
    route_connected: ConnectedRouter | None = None,
) -> App:
    """Open the configured database for a caller in the folder `cwd`, creating it if needed.

    `project` is that folder's project, if the caller has located it. `embedder` overrides the configured embedder.
    To run the owner's requests, call `client.opening.open_routed_app`, which passes `route_connected`.
    """
    is_new = create and not os.access(settings.db, os.F_OK)
    if is_new:
        project = None  # Locating it again records the folder, which needs the database.
    if is_new and may_follow_files(settings):
        from cortex.documents.watchlist import sources  # a database is rarely created

        sources.expire_imports(settings)
    database = _open_database(settings, create=create)
    project = settings.project or project or _locate_project(database, settings, cwd or get_current_folder())
    folder = None if face == "node" else cwd or locate_folder()
    caller = Caller(actor=get_default_actor(settings), face=face, project=project, alone=face == "cli", folder=folder)
    app = create_app(database, settings, caller, progress=progress, embedder=embedder, route_connected=route_connected)
    if settings.project is None:
        app.renames = RenameWatcher(settings, cwd or get_current_folder())
    return app


def _locate_project(database: Database, settings: Settings, folder: Path) -> str:
    """Return the project of a folder. Prefer the open connection, because a new one would parse the schema again."""

    def locate(tx: Tx) -> ProjectLocation:
        tx.execute("BEGIN")
        try:
            return locate_project(settings, folder, tx)
        finally:
            tx.execute("ROLLBACK")

    with suppress(CortexError):  # The caller's first request reports a damaged database.
        if location := database.try_read_now(locate):
            return location.name
    return locate_project(settings, folder).name


def _open_database(settings: Settings, *, create: bool, is_small: bool = False) -> Database:
    database = Database.open(
        settings.db,
        create=create,
        readers=settings.readers,
        batch_ops=settings.batch_size,
        busy_timeout_ms=settings.busy_timeout_ms,
        pages_kib=limits.SMALL_PAGES_KIB if is_small or settings.edge_mode == "on" else limits.PAGES_KIB,
    )
    if settings.is_private_file and database.writable and not database.try_read_now(IS_PRIVATE.exists):
        private_record.mark_private(settings.db, settings.busy_timeout_ms)
    return database


def open_private_app(settings: Settings, *, face: str, cwd: Path | None = None) -> App:
    project = get_default_project(settings, cwd)
    private_record.prepare_opening(settings)
    app = open_app(structs.replace(settings.for_private_file(), project=project), face=face, cwd=cwd)
    _record_private_file(settings, app, may_hide_user=settings.url is not None)
    return app


def _record_private_file(settings: Settings, app: App, *, may_hide_user: bool) -> None:
    try:
        switches = app.context.database.try_read_now(private_record.read_switches)
        private_record.record_database(settings, switches, may_hide_user=may_hide_user)
    except BaseException:
        app.close()
        raise


def _open_private_file(settings: Settings, caller: Caller, shared: SemanticIndex, answers: AnswerCache) -> App:
    """Open the private database next to an open shared one. Both use one embedder, so the model loads once."""
    private_record.prepare_opening(settings)
    private_settings = settings.for_private_file()
    database = _open_database(private_settings, create=True, is_small=True)
    app = create_app(database, private_settings, caller, embedder_handle=shared.embedder)
    _record_private_file(settings, app, may_hide_user=True)
    app.context.semantic_index.link_across(shared)
    answers.followers.append(app.context.answers.clear)  # Its results quote shared facts too.
    return app


def create_app(
    database: Database,
    settings: Settings,
    caller: Caller,
    *,
    progress: Progress = ignore_progress,
    embedder: Embedder | None = None,
    embedder_handle: EmbedderHandle | None = None,
    route_connected: ConnectedRouter | None = None,
) -> App:
    """Create an application for an open database. Closing the application closes the database."""
    key = NodeKey(settings.node_key_path)
    # A command exits soon, so it does not embed in the background. A later search, `cortex embed` or a long-running
    # process embeds the pending facts.
    handle = embedder_handle or EmbedderHandle(settings, embedder)
    semantic_index = SemanticIndex(
        database, handle, settings.home, background=not caller.alone, sidecar_from=settings.vectors_sidecar_from
    )
    answers = AnswerCache(database, settings.query_cache_size, settings.cache_ttl)

    def clear_caches() -> None:
        answers.clear()
        handle.forget_queries()

    # Commands exit soon, so they need no memory limit. A server has many clients, so it refuses writes before the disk
    # is full. Other callers get SQLite's error.
    resource_guard = ResourceGuard(
        settings.db.parent if caller.face == "node" else None,
        0 if caller.alone else settings.max_memory_mb,
        clear_caches,
    )
    semantic_index.hindered = lambda: resource_guard.tight
    if caller.face == "node":
        semantic_index.count_cache_hits = lambda: answers.given
    semantic_index.links_before_reads = caller.face != "node"
    # Hooks cannot link facts, so the MCP server links them at once. That costs little compared with embedding.
    semantic_index.linking.is_eager = lambda: caller.face == "mcp" and handle.loaded
    context = Context(
        database=database,
        journal=LocalJournal(database, settings, key, semantic_index.on_commit, _open_relay),
        settings=settings,
        node_key=key,
        semantic_index=semantic_index,
        answers=answers,
        resource_guard=resource_guard,
        keyring=Keyring(settings.home, key.secret_file),
        alerts=Alerts(settings.alert_webhook),
        progress=progress,
        caller=caller,
        invoke_request=invoke_request,
        route_connected=route_connected,
        load_membership=_load_membership,
        private=PrivateHandle(settings, lambda: _open_private_file(settings, caller, semantic_index, answers)),
    )
    if caller.face == "node" and not settings.is_private_file:
        from cortex.sessions.activity.sent import SentRecorder  # only a server needs it

        recorder = SentRecorder(settings, database)
        context.ending.append(recorder.close)
        context = replace(context, sent=recorder)
    if settings.redis_url is not None and not caller.alone:
        context.answers.share(settings.redis_url)
        context.ending.append(context.answers.close)
    if not caller.alone:
        _start_background_work(context)
    if settings.roster_path.exists():
        context.sync.follow_hub_file(settings.roster_path, lambda: _open_side_loop(context))
    else:
        context.sync.follow_hub_file(settings.hub_file, lambda: _open_device_loop(context))
    return App(context)


def _start_background_work(context: Context) -> None:
    from cortex.memory.ops.erasure.sweeper import Sweeper  # short-lived commands never import it
    from cortex.sync.ops.subscriptions.refresher import SubscriptionRefresher  # short-lived commands never import it
    from cortex.trust.ops.verification.schedule import VerificationScheduler  # short-lived commands never import it

    watch = VerificationScheduler(context)
    watch.start()
    context.semantic_index.resume()
    context.ending.append(watch.close)
    sweeper = Sweeper(context)
    sweeper.start()
    context.ending.append(sweeper.close)
    if not context.settings.is_private_file:
        refresher = SubscriptionRefresher(context)
        refresher.start()
        context.ending.append(refresher.close)


def _open_device_loop(context: Context) -> Syncing:
    from cortex.sync.rounds.device import DeviceLoop  # a single node never imports it

    loop = DeviceLoop(context)
    if not context.caller.alone and context.database.writable:
        loop.start()
    return loop


def _open_side_loop(context: Context) -> Syncing:
    from cortex.sync.membership.side_sync import open_side_loop  # a single node never imports these
    from cortex.sync.rounds.loop import SyncLoop

    return open_side_loop(context, SyncLoop)


def _open_relay(database: Database) -> ClusterOrder:
    from cortex.sync.consensus.relay import RelayClient  # a single node never imports it

    return RelayClient(database)


def _load_membership() -> MembershipCommands:
    from cortex.sync.membership import commands  # a single node never imports it

    return commands


def create_context_without_database(settings: Settings, cwd: Path | None = None) -> Context:
    absent: Any = None
    return Context(
        database=absent,
        journal=absent,
        settings=settings,
        node_key=NodeKey(settings.node_key_path),
        semantic_index=absent,
        answers=absent,
        keyring=Keyring(settings.home),
        invoke_request=invoke_request,
        caller=Caller(
            actor=get_default_actor(settings),
            face="cli",
            project=get_default_project(settings, cwd),
            folder=cwd or locate_folder(),
        ),
    )


def get_default_actor(settings: Settings) -> str:
    """Return the author name that is recorded on changes if the client supplies none."""
    return settings.agent or sanitize_actor_name(machine.get_user_name())


def sanitize_actor_name(raw: str) -> str:
    return _INVALID_NAME_CHARS.sub("-", raw).strip("-")[: limits.AGENT_CHARS_MAX] or "unknown"
