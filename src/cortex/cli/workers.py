"""Assembly and lifecycle of a server with several worker processes."""

import asyncio
import gc
import math
import socket
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack
from functools import partial

from msgspec import structs

from cortex.base import metrics
from cortex.base.system import machine
from cortex.cli import node
from cortex.client.opening import open_routed_app
from cortex.errors import Invalid, Unavailable
from cortex.server import node_file, server, tls
from cortex.server.authentication import Authenticator, create_owner_secret
from cortex.server.node_file import NodeAddress
from cortex.server.oauth.requirements import check_sign_in_settings
from cortex.server.observe import node_log
from cortex.server.workers.accepting import BalancedServer
from cortex.server.workers.caches import CacheWatch
from cortex.server.workers.shared_memory import SharedMemory
from cortex.server.workers.supervisor import Supervisor
from cortex.server.workers.totals import WorkerTotals
from cortex.server.workers.turns import install_turns
from cortex.settings import Settings
from cortex.sync.ops.hub.hub import apply_hub_settings

# How often a worker publishes its metrics, and checks whether another has forgotten a fact.
UPKEEP_SECONDS = 0.25

_ONE_WORKER = "omit --workers, or set serve.workers to 1"


def run(settings: Settings, ready: Callable[[str], None], *, note: Callable[[str], None], http2: bool) -> None:
    """Like `node.run`, but serve from `serve.workers` processes. This one only supervises them."""
    _refuse_unsupported(settings, http2=http2)
    check_sign_in_settings(settings)
    tls.load_ssl_context(settings)
    with ExitStack() as stack:
        sockets = [stack.enter_context(server.listen(settings.serve_host, settings.serve_port))]
        stack.enter_context(node_log.log_to(settings))
        # Migrate, and report errors and advice, once for all workers.
        asyncio.run(_prepare_database(settings, note))
        sockets += node.listen_for_mcp(settings, stack, note)
        url = server.get_socket_url(sockets[0], tls=settings.serve_tls_cert is not None)
        secret = create_owner_secret()

        def on_ready() -> None:
            if settings.serve_tls_cert is None:
                address = NodeAddress(node_file.to_local_url(url), secret)
                stack.enter_context(node_file.publish(settings.db, address))
            ready(url)

        def check_membership() -> None:
            if settings.roster_path.exists():
                raise Unavailable("cannot keep running several workers: the database joined a cluster", _ONE_WORKER)

        connections = math.ceil(settings.serve_connections / settings.serve_workers)
        # The settings and the secret reach each worker through a pipe.
        serve = partial(_run_worker, structs.replace(settings, serve_connections=connections), secret)
        gc.enable()
        Supervisor(settings.serve_workers, serve, sockets, on_ready, check_membership).run()


def _refuse_unsupported(settings: Settings, *, http2: bool) -> None:
    if sys.platform == "win32":
        raise Invalid("cannot run several workers on Windows", _ONE_WORKER)
    if http2:
        raise Invalid("cannot serve HTTP/2 with several workers", f"omit --http2, or {_ONE_WORKER}")
    if settings.edge_mode == "on":
        raise Invalid("cannot run several workers in edge mode, which limits memory use", _ONE_WORKER)
    if settings.cluster_peers or settings.roster_path.exists():
        raise _make_member_error()


def _make_member_error() -> Invalid:
    return Invalid("cannot run several workers on a cluster member", _ONE_WORKER)


async def _prepare_database(settings: Settings, note: Callable[[str], None]) -> None:
    app = await asyncio.to_thread(open_routed_app, settings, face="node")
    try:
        if await node.is_member(app):
            raise _make_member_error()
        await apply_hub_settings(app.context)
        await node.prepare_api_keys(app, note)
    finally:
        await asyncio.to_thread(app.close)


def _run_worker(
    settings: Settings,
    secret: str,
    memory: SharedMemory,
    number: int,
    sockets: list[socket.socket],
    ready: Callable[[], None],
) -> None:
    gc.disable()
    machine.save_memory()
    with node_log.log_to(settings), asyncio.Runner(loop_factory=node.choose_loop_factory()) as runner:
        runner.run(_serve(settings, secret, memory, number, sockets, ready))


async def _serve(
    settings: Settings,
    secret: str,
    memory: SharedMemory,
    number: int,
    sockets: list[socket.socket],
    ready: Callable[[], None],
) -> None:
    totals = metrics.workers = WorkerTotals(memory, number)
    app = await asyncio.to_thread(open_routed_app, settings, face="node", create=False)
    async with AsyncExitStack() as stack:
        stack.callback(totals.publish)
        stack.push_async_callback(asyncio.to_thread, app.close)
        install_turns(app.context)
        app.context.answers.exchange = memory.open_result_exchange()
        # The worker that this one replaces may have left facts to embed.
        app.context.semantic_index.on_pending_work()
        if number == 0:  # if it dies, its replacement gets the same number
            await node.start_mirror(app, stack)
            stack.enter_context(node.schedule_backups(settings))
        await node.start_learning(app, settings, stack)
        site, close_streams = await stack.enter_async_context(
            node.open_site(app, Authenticator(app, secret), sockets[1:])
        )
        stack.callback(asyncio.create_task(_run_upkeep(totals, CacheWatch(app.context))).cancel)

        def on_ready() -> None:
            totals.publish()
            node.resume_garbage_collection()
            ready()

        config = server.configure(site, settings)
        await BalancedServer(memory, number, config, on_ready, close_streams).serve(sockets)


async def _run_upkeep(totals: WorkerTotals, caches: CacheWatch) -> None:
    while True:
        await caches.check()
        await asyncio.sleep(UPKEEP_SECONDS)
        totals.publish()
