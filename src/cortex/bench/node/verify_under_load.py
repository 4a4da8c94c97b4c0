"""Cached searches while the server verifies the whole ledger on the same core."""

import asyncio
import time

from cortex.bench import corpus, figures, fixture
from cortex.bench.figures import Figure, Task
from cortex.bench.node import http_load, node_files, node_process, rest
from cortex.bench.node.http_load import Load, LoadReply, Talk
from cortex.bench.node.node_process import ServedNode
from cortex.errors import Unavailable

_CLIENTS = 8
_QUESTIONS = 20


def measure_during_verification(task: Task) -> list[Figure]:
    """Measure searches on a server with `task.size` facts while it runs a full ledger verification."""
    path = fixture.locate_facts_db(task.path, task.size)
    if not path.exists():
        # Skip entity extraction, which would take longer than the verification.
        node_files.make_file(path, lambda app: fixture.store(app, corpus.generate_facts(task.size)), settled=False)
    with node_process.run_server(path) as served:
        requests = [rest.build_search(served, query) for query in rest.list_distinct_queries(task.size, _QUESTIONS)]
        for request in requests:
            node_process.send_request(served, request)
        replies: list[LoadReply] = []
        started = time.perf_counter()
        load = asyncio.run(_search_while_verifying(served, requests, replies, task.seconds))
        seconds = time.perf_counter() - started
    if not replies:
        raise Unavailable("the server did not finish the verification")
    if replies[0].status != 200:
        raise Unavailable(f"the verification failed with status {replies[0].status}")
    if b'"ok":true' not in replies[0].body:
        raise Unavailable("the verification found problems in the ledger")
    label = f"kept search while {task.size:,} entries are verified, {_CLIENTS} clients"
    return [
        figures.make_figure(f"{label}: rate", "/s", [load.per_second]),
        *(figures.make_figure(f"{label}: p{percent}", "ms", [load.percentile_ms(percent)]) for percent in (50, 95)),
        figures.make_figure(f"{label}: p99", "ms", [load.percentile_ms(99)], figures.below(20)),
        figures.make_figure(f"{label}: errors", "requests", [load.failed], figures.at_most(0)),
        figures.make_figure(f"verify {task.size:,} entries beside them: wall", "s", [seconds]),
    ]


async def _search_while_verifying(
    served: ServedNode, requests: list[bytes], replies: list[LoadReply], seconds: float
) -> Load:
    ended = False

    def verify() -> Talk:
        nonlocal ended
        try:
            replies.append((yield served.encode_request("GET", "/v1/ledger/verify")))
        finally:
            ended = True

    def search() -> Talk:
        while not ended:
            for each in requests:
                _reply = yield each

    verifying = asyncio.create_task(http_load.drive_async(served.port, [verify()], seconds))
    load = await http_load.drive_async(served.port, [search() for _ in range(_CLIENTS)], seconds)
    await verifying
    return load
