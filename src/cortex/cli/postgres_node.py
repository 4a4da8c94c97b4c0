"""Assembly and lifecycle of a server on PostgreSQL."""

import asyncio
import logging
import socket
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, closing

from starlette.types import ASGIApp

from cortex.base.system import machine
from cortex.cli import node
from cortex.errors import CortexError, Invalid
from cortex.postgres import api_keys, saved_responses
from cortex.postgres.store import PostgresStore
from cortex.server import server, tls
from cortex.server.http2 import serve as serve_http2
from cortex.server.observe import node_log, traces
from cortex.server.observe.middleware import AccessLog
from cortex.server.postgres.admission import Lookups, RequestQueue
from cortex.server.postgres.rest import SERVED_OPERATIONS, PostgresRest
from cortex.server.postgres.site import PostgresHealth, PostgresMetrics, PostgresSite
from cortex.server.rest.docs_pages import DocsApp
from cortex.server.router import PathRouter
from cortex.settings import Settings

# How often a server deletes the saved responses that have expired.
RESPONSE_SWEEP_SECONDS = 3_600

_log = logging.getLogger("cortex.postgres")


def run(settings: Settings, ready: Callable[[str], None], *, note: Callable[[str], None], http2: bool) -> None:
    """Like `node.run`, but serve the users in the database at `settings.postgres_url`."""
    assert settings.postgres_url is not None, "the server needs a URL"
    _refuse_unsupported(settings)
    tls.load_ssl_context(settings)  # report TLS errors before opening the port
    machine.save_memory()
    with (
        server.listen(settings.serve_host, settings.serve_port) as listening,
        node_log.log_to(settings),
        closing(PostgresStore(settings)) as store,
        closing(Lookups(settings.postgres_url)) as lookups,
        asyncio.Runner(loop_factory=node.choose_loop_factory()) as runner,
    ):
        if settings.log_format == "text" and not api_keys.has_valid_key(store.connections):
            note(node.NO_KEY_NOTE)
        try:
            runner.run(_serve(store, lookups, listening, ready, http2=http2))
        finally:
            store.abort_requests()


def _refuse_unsupported(settings: Settings) -> None:
    if settings.serve_workers != 1:
        raise Invalid(
            "cannot run several workers on PostgreSQL: workers share the files and caches of an SQLite database",
            "omit --workers, and start one server for each core behind a load balancer",
        )
    is_set = {
        "mcp.listen (--mcp-port)": settings.mcp_listen == "on",
        "edge.mode (--edge-mode)": settings.edge_mode == "on",
        "cluster.peers": settings.cluster_peers,
        "serve.public_url (OAuth)": settings.serve_public_url,
        "oidc.issuer": settings.oidc_issuer,
        "hub.url": settings.hub_url,
        "backup.every_seconds": settings.backup_every_seconds,
        "surreal.url": settings.surreal_url,
    }
    if names := [name for name, value in is_set.items() if value]:
        raise Invalid(
            f"cannot use {', '.join(names)} on PostgreSQL, which holds only an application's users",
            "remove that from the settings, or serve an SQLite database",
        )


async def _serve(
    store: PostgresStore, lookups: Lookups, listening: socket.socket, ready: Callable[[str], None], *, http2: bool
) -> None:
    settings = store.settings
    sweep = asyncio.create_task(_sweep_responses(store))

    def on_ready() -> None:
        node.resume_garbage_collection()
        ready(server.get_socket_url(listening, tls=settings.serve_tls_cert is not None))

    async def on_shutdown() -> None:
        sweep.cancel()

    access = AccessLog()
    serve = serve_http2 if http2 else server.serve
    async with AsyncExitStack() as stack:
        traced = stack.enter_context(traces.enable_tracing())
        await node.start_learning(store, settings, stack)
        site = node.add_middleware(_build_router(store, lookups), settings, access, traced)
        await serve(site, settings, listening, on_ready, on_shutdown)
    access.finish()


def _build_router(store: PostgresStore, lookups: Lookups) -> PathRouter:
    queue = RequestQueue()
    parts: dict[str, ASGIApp] = {
        "": PostgresSite(store, lookups, queue),
        "v1": PostgresRest(store, lookups, queue),
        "health": PostgresHealth(lookups, queue, store.embedder),
        "metrics": PostgresMetrics(lookups),
    }
    return PathRouter(parts | dict.fromkeys(("openapi.json", "docs"), DocsApp(SERVED_OPERATIONS)))


async def _sweep_responses(store: PostgresStore) -> None:
    while True:
        after: str | None = ""
        try:
            while after is not None:
                after = await asyncio.to_thread(saved_responses.delete_expired, store.connections, after)
        except CortexError as error:
            _log.warning("cannot delete the expired responses: %s", error.message)
        # On the hour, like the learner's check, so that a serverless database wakes once for all servers.
        await asyncio.sleep(RESPONSE_SWEEP_SECONDS - time.time() % RESPONSE_SWEEP_SECONDS)
