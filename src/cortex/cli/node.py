"""Assembly and lifecycle of a running server."""

import asyncio
import gc
import logging
import signal
import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from starlette.types import ASGIApp
from uvicorn.middleware.proxy_headers import ProxyHeadersMiddleware

from cortex.admin import disk_reserve
from cortex.app import App
from cortex.base.system import machine
from cortex.client.opening import open_routed_app, route_connected
from cortex.db.connect import query_value
from cortex.errors import Invalid
from cortex.mcp.transports.lazy_asgi import Mcp
from cortex.memory.background import backlog
from cortex.memory.ops.private import earlier_prompts
from cortex.server import cache_warmup, node_file, server, tls
from cortex.server.authentication import Authenticator
from cortex.server.dashboard.app import Dashboard
from cortex.server.host_check import HostCheck
from cortex.server.http2 import serve as serve_http2
from cortex.server.node_file import NodeAddress
from cortex.server.oauth.change_log import log_access_changes
from cortex.server.oauth.requirements import check_sign_in_settings
from cortex.server.observe import node_log, traces
from cortex.server.observe.middleware import AccessLog, RequestObserver
from cortex.server.overload import ToolCallGuard
from cortex.server.rest.app import Rest
from cortex.server.rest.docs_pages import DocsApp
from cortex.server.rest.health import HealthPart
from cortex.server.rest.metrics import MetricsPart
from cortex.server.router import PathRouter, PortRouter, RootRouter
from cortex.settings import Settings
from cortex.sync.ops.hub.hub import apply_hub_settings
from cortex.trust.ops.people import api_keys

if TYPE_CHECKING:
    from cortex.postgres.store import PostgresStore

# The net number of allocations between two garbage collections.
GC_THRESHOLD = 3_000
# The number of collections of the middle generation between two full ones.
GC_ROUNDS_PER_FULL = 400
# How often a server checks whether its database has joined or left a cluster.
MEMBERSHIP_POLL_SECONDS = 0.5
# How often a server looks for facts that another process has stored.
NEW_FACTS_POLL_SECONDS = 0.05

NO_KEY_NOTE = "No API key exists yet. To create one, run: cortex key create --name me --scopes admin"

logger = logging.getLogger("cortex.serving.server")


def run(
    settings: Settings,
    ready: Callable[[str], None],
    *,
    note: Callable[[str], None] = lambda _: None,
    mcp_alone: bool = False,
    http2: bool = False,
) -> None:
    """Serve until a signal arrives.

    `ready` receives the URL once requests are accepted, and `note` receives messages for the user. With `mcp_alone`,
    serve only MCP, on the MCP port.
    """
    tls.load_ssl_context(settings)  # report TLS errors before opening the port
    check_sign_in_settings(settings)
    if mcp_alone and settings.serve_public_url and settings.log_format == "text":
        note("Clients cannot sign in on this port. `cortex serve` offers OAuth.")
    if http2 and settings.mcp_listen == "on" and not mcp_alone:
        raise Invalid(
            "HTTP/2 cannot be served with a second port for MCP",
            "omit --http2, or omit --mcp-port and turn off mcp.listen",
        )
    machine.save_memory(small=settings.edge_mode == "on")
    port = settings.mcp_port if mcp_alone else settings.serve_port
    listening = server.listen(settings.serve_host, port)
    with listening, node_log.log_to(settings), asyncio.Runner(loop_factory=choose_loop_factory()) as runner:
        if settings.cluster_peers and not mcp_alone:
            from cortex.server.forming_node import become_member  # a single node never imports it

            runner.run(become_member(settings, listening, route_connected))
        reused_socket = runner.run(_serve_database(settings, ready, note, listening, mcp_alone=mcp_alone, http2=http2))
        while reused_socket is not None:
            check_sign_in_settings(settings)
            gc.unfreeze()
            gc.collect()
            with reused_socket:
                reused_socket = runner.run(
                    _serve_database(settings, lambda _: None, note, reused_socket, mcp_alone=mcp_alone, http2=http2)
                )


async def _serve_database(
    settings: Settings,
    ready: Callable[[str], None],
    note: Callable[[str], None],
    listening: socket.socket,
    *,
    mcp_alone: bool,
    http2: bool,
) -> socket.socket | None:
    """Serve the database. If it joins or leaves a cluster, return the socket on which to restart the server."""
    app = await asyncio.to_thread(open_routed_app, settings, face="node")
    url = server.get_socket_url(listening, tls=settings.serve_tls_cert is not None)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(asyncio.to_thread, app.close)
        await apply_hub_settings(app.context)
        watch = _MembershipWatch(settings, listening)
        if not mcp_alone and await is_member(app):
            from cortex.server.member_port import run_member  # a single node never imports it

            watch.left = await stack.enter_async_context(run_member(app, url))
        await start_mirror(app, stack)
        await prepare_api_keys(app, note)
        extra_sockets = []
        if not mcp_alone:
            stack.enter_context(schedule_backups(settings))
            await start_learning(app, settings, stack)
            extra_sockets = listen_for_mcp(settings, stack, note)
        authenticator = Authenticator(app)
        site, close_streams = await stack.enter_async_context(
            open_site(app, authenticator, extra_sockets, mcp_alone=mcp_alone)
        )

        def on_ready() -> None:
            if settings.serve_tls_cert is None:
                address = NodeAddress(node_file.to_local_url(url), authenticator.own_secret, is_mcp_only=mcp_alone)
                stack.enter_context(node_file.publish(settings.db, address))
                if watch.left is not None and (record := node_file.find_port_record(address.url)):
                    stack.enter_context(node_file.publish(record, address))
            if not mcp_alone:
                watch.start()
            resume_garbage_collection()
            ready(url)

        async def on_shutdown() -> None:
            watch.stop()
            await close_streams()

        serve = serve_http2 if http2 else server.serve
        await serve(site, settings, listening, on_ready, on_shutdown, *extra_sockets)
    return watch.kept_socket


@asynccontextmanager
async def open_site(
    app: App, authenticator: Authenticator, mcp_sockets: list[socket.socket], *, mcp_alone: bool = False
) -> AsyncIterator[tuple[ASGIApp, Callable[[], Awaitable[None]]]]:
    """Yield the site, and a function that closes its streams. `mcp_sockets` serve neither REST nor the dashboard."""
    access = AccessLog()
    mcp = Mcp(app, authenticator)
    with traces.enable_tracing() as traced:
        build = partial(build_site, app, authenticator, access, traced, mcp)
        site = build(alone=mcp_alone)
        for listening in mcp_sockets:
            site = PortRouter(listening.getsockname()[1], build(alone=True), site)
        warmup = asyncio.create_task(cache_warmup.warm_cache(app))
        hub_watch = asyncio.create_task(app.context.sync.watch_hub_file())
        fact_watch = asyncio.create_task(_watch_new_facts(app))
        offers_oauth = app.context.settings.serve_public_url and not mcp_alone
        async with log_access_changes(app.context.database) if offers_oauth else nullcontext():
            yield site, mcp.close
        warmup.cancel()
        hub_watch.cancel()
        fact_watch.cancel()
    await cache_warmup.save_top_questions(app)
    access.finish()
    await authenticator.close()


async def _watch_new_facts(app: App) -> None:
    """Embed the facts that commands store, until cancelled. The server's next search would otherwise miss them."""
    database = app.context.database
    index = app.context.semantic_index
    handled = database.version()
    while True:
        before = database.version()
        await asyncio.sleep(NEW_FACTS_POLL_SECONDS)
        version = database.version()
        if version == handled or version != before:  # an import that is still writing embeds its own facts
            continue
        has_pending = database.try_read_now(backlog.has_pending)
        if has_pending is None or (has_pending and index.is_embedding()):  # look again next time
            continue
        handled = version
        if has_pending:
            index.on_pending_work()


def listen_for_mcp(
    settings: Settings, stack: ExitStack | AsyncExitStack, note: Callable[[str], None]
) -> list[socket.socket]:
    """Open the second socket for MCP if `mcp.listen` is on."""
    if settings.mcp_listen == "off":
        return []
    listening = stack.enter_context(server.listen(settings.serve_host, settings.mcp_port))
    if settings.log_format == "text":
        note(f"MCP is also at {server.get_socket_url(listening, tls=settings.serve_tls_cert is not None)}/mcp")
    return [listening]


def schedule_backups(settings: Settings) -> AbstractContextManager[None]:
    if not settings.backup_every_seconds:
        return nullcontext()
    from cortex.backup import backup_schedule  # servers without scheduled backups never import it

    return backup_schedule.schedule_backups(settings)


async def start_learning(memory: App | PostgresStore, settings: Settings, stack: AsyncExitStack) -> None:
    if settings.serve_learn != "off":
        from cortex.client.background_learning import learn_in_server  # other servers never import it

        await stack.enter_async_context(learn_in_server(memory, settings))


def resume_garbage_collection() -> None:
    # Exclude the start-up objects from collection. Scanning them would pause every request for 50 ms.
    gc.freeze()
    # Requests create almost no reference cycles, so full collections can be rare. The younger generations are kept
    # small, because they fill with cached results and every request waits while they are scanned.
    gc.set_threshold(GC_THRESHOLD, 0, GC_ROUNDS_PER_FULL)
    gc.enable()


async def start_mirror(app: App, stack: AsyncExitStack) -> None:
    context = app.context
    if context.settings.surreal_url:
        from cortex.backup.mirror.supervisor import supervise_follower  # a node without a mirror never imports it

        await stack.enter_async_context(supervise_follower(context.settings, context.semantic_index.on_pending_work))


async def prepare_api_keys(app: App, note: Callable[[str], None]) -> None:
    """Make the database ready for other people, or explain how to create the first API key."""
    settings = app.context.settings
    if settings.serve_public_url and settings.log_format == "text":
        note(f"People sign in at {settings.serve_public_url}")
    has_key = await app.context.database.read(api_keys.has_valid_key)
    with suppress(OSError):  # A server also starts on a full disk, where hooks cannot save a session either.
        settings.served_file.write_text("sign-in" if settings.oidc_issuer else "", encoding="utf-8")
    if has_key or settings.oidc_issuer:
        disk_reserve.fill_reserve(settings.db)
        for warning in await earlier_prompts.prepare_server(app.context):
            logger.warning(warning)
    elif settings.log_format == "text":  # a JSON log is read by programs, so it gets no advice
        note(NO_KEY_NOTE)


async def is_member(app: App) -> bool:
    """Check whether the database or the roster file names a cluster. A member needs both in order to start."""
    cluster = await app.context.database.read(lambda tx: query_value(tx, "SELECT cluster FROM member"))
    return cluster is not None or app.context.settings.roster_path.exists()


class _MembershipWatch:
    """A poller that stops the server when its database joins or leaves a cluster. The port stays open."""

    def __init__(self, settings: Settings, listening: socket.socket) -> None:
        self.left: asyncio.Event | None = None
        self.kept_socket: socket.socket | None = None
        self._roster = settings.roster_path
        self._listening = listening
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(MEMBERSHIP_POLL_SECONDS, self._check)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        if self._roster.exists() if self.left is None else self.left.is_set():
            self.kept_socket = self._listening.dup()
            signal.raise_signal(signal.SIGTERM)  # both the HTTP/1 and the HTTP/2 server then finish their open requests
        else:
            self.start()


def build_site(
    app: App, authenticator: Authenticator, access: AccessLog, traced: traces.Wrap, mcp: ASGIApp, *, alone: bool = False
) -> ASGIApp:
    """Mount all parts of the server at their paths. With `alone`, omit REST, OAuth and the dashboard."""
    guarded = ToolCallGuard(mcp, authenticator.overload)
    parts: dict[str, ASGIApp] = {"mcp": guarded, "sse": mcp, "messages": mcp}
    oauth = None
    if app.context.settings.serve_public_url and not alone:
        from cortex.server.oauth.routes import OAuthSite  # slow to import, and most servers do not need it

        oauth = OAuthSite(app, authenticator)
        parts |= dict.fromkeys(("oauth", ".well-known"), oauth.router)
    if alone:
        parts[""] = guarded
    else:
        dashboard = Dashboard(app, authenticator, oauth.login if oauth else None)
        parts |= {"": RootRouter(dashboard, guarded) if oauth else dashboard, "v1": Rest(app, authenticator)}
        parts |= dict.fromkeys(("openapi.json", "docs"), DocsApp())
    parts |= {"health": HealthPart(app), "metrics": MetricsPart(app, authenticator)}
    router = PathRouter(parts, talking=guarded)
    return add_middleware(oauth.add_challenge(router) if oauth else router, app.context.settings, access, traced)


def add_middleware(router: ASGIApp, settings: Settings, access: AccessLog, traced: traces.Wrap) -> ASGIApp:
    site: Any = RequestObserver(traced(HostCheck(router, settings)), access)
    if settings.serve_proxies:
        # Use the last forwarded address that is not a trusted proxy. The client may have forged earlier ones.
        site = ProxyHeadersMiddleware(site, [*settings.serve_proxies])
    return cast("ASGIApp", site)


def choose_loop_factory() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Return uvloop's factory, or None on Windows, which uvloop does not support."""
    if sys.platform == "win32":
        return None
    import uvloop

    return uvloop.new_event_loop
