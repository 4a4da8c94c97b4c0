"""Load tests for common REST requests: cached and uncached searches, stores and batches."""

import itertools
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import islice
from urllib.parse import urlencode

import msgspec

from cortex.bench import corpus, figures, fixture
from cortex.bench.figures import Figure, Target, Task
from cortex.bench.node import node_files, node_process
from cortex.bench.node.http_load import LoadReply, Talk
from cortex.bench.node.node_process import ServedNode
from cortex.errors import Unavailable

_CLIENTS = (1, 8, 32, 100)
_CLIENTS_QUICK = (1, 32)
# The targets apply at this number of clients.
BUSY = 32
BATCH = 100

_KNOWN = 2_000
# The number of distinct queries to repeat, all of which fit in the cache.
_REPEATED = 100
_WRK_SECONDS = 5
_WRK_SECONDS_QUICK = 1


def measure_searches(task: Task) -> list[Figure]:
    """Measure full-text search, first with repeated queries and then with new ones."""
    expected = {"rate": figures.at_least(10_000), "p99": figures.below(10)}
    with node_process.run_server(fixture.locate_facts_db(task.path, task.size)) as served:
        requests = [build_search(served, query) for query in list_distinct_queries(task.size, _REPEATED)]
        for request in requests:
            node_process.send_request(served, request)
        results = []
        for clients in list_client_counts(quick=task.quick):
            targets = {1: {"p99": figures.below(1)}, BUSY: expected}.get(clients, {})
            results += node_process.measure_load(
                "kept search", served, lambda: repeat(requests), clients, targets, quick=task.quick
            )
        results += _measure_with_wrk(served, quick=task.quick)
        results += measure_new_searches(served, task, "new search, by words", {})
    path = task.path / "bare.db"
    node_files.delete_database(path)
    with node_process.run_bare_server("bare_server", path, str(task.size)) as bare:
        for request in requests:
            node_process.send_request(bare, request)
        name = "kept search on the bare server"
        return results + node_process.measure_load(name, bare, lambda: repeat(requests), BUSY, {}, quick=task.quick)


def measure_new_searches(served: ServedNode, task: Task, name: str, expected: Mapping[str, Target]) -> list[Figure]:
    requests = (build_search(served, query) for query in generate_new_queries(task.size))
    results = []
    for clients in list_client_counts(quick=task.quick):
        targets = {1: {"p99": figures.below(50)}, BUSY: expected}.get(clients, {})
        results += node_process.measure_load(
            name, served, lambda: send_each_once(requests), clients, targets, quick=task.quick
        )
    return results


def measure_recall(task: Task) -> list[Figure]:
    """Measure the briefing of a project, without a query and with new queries. The query cache is off."""
    projects = [corpus.make_project_name(number) for number in range(corpus.PROJECTS)]
    plain = ({"project": project} for project in itertools.cycle(projects))
    by_query = ({"project": projects[1], "query": query} for query in generate_new_queries(task.size))
    results = []
    with node_process.run_server(fixture.locate_facts_db(task.path, task.size), CORTEX_QUERY_CACHE_SIZE="0") as served:
        for name, bodies in (("uncached recall of a project", plain), ("uncached recall by a query", by_query)):
            requests = (served.encode_request("POST", "/v1/recall", msgspec.json.encode(body)) for body in bodies)
            talk = partial(send_each_once, requests)
            results += node_process.measure_load(name, served, talk, 1, {"p50": figures.below(10)}, quick=task.quick)
    return results


def list_client_counts(*, quick: bool) -> tuple[int, ...]:
    return _CLIENTS_QUICK if quick else _CLIENTS


def measure_stores(task: Task) -> list[Figure]:
    path = node_files.copy_database(fixture.locate_facts_db(task.path, task.size), "stores")
    with node_process.run_server(path) as served:
        return measure_store_rates(served, {"rate": figures.at_least(2_000)}, "", quick=task.quick)


def measure_with_embedder(task: Task) -> list[Figure]:
    """Measure uncached hybrid searches, and stores while their vectors are being computed."""
    path = node_files.copy_database(fixture.locate_facts_db(task.path, task.size), "meaning")
    with node_process.run_server(path, embedding=True) as served:
        node_process.send_request(served, build_search(served, "ready?"))  # Load the model.
        results = measure_new_searches(served, task, "new search, by meaning", {"rate": figures.at_least(150)})
        results.append(measure_server_memory(served, f"memory of a node with the embedder, {task.size:,} facts"))
        results += measure_store_rates(served, {"rate": figures.at_least(2_000)}, ", embedding", quick=task.quick)
    return [*results, *measure_edge_mode(task, embedding=True)]


def measure_edge_mode(task: Task, *, embedding: bool = False) -> list[Figure]:
    suffix, limit_mib = (" with the embedder", 200) if embedding else ("", 128)
    with node_process.run_server(
        fixture.locate_facts_db(task.path, task.size), "--edge-mode", embedding=embedding
    ) as served:
        measure_new_searches(served, task, "", {})
        return [
            measure_server_memory(
                served, f"memory of a node in edge mode{suffix}, {task.size:,} facts", figures.below(limit_mib)
            )
        ]


def measure_server_memory(served: ServedNode, name: str, expected: Target | None = None) -> Figure:
    return figures.build_memory_figure(name, [served.read_resident_mib()], expected)


def measure_store_rates(served: ServedNode, expected: Mapping[str, Target], where: str, *, quick: bool) -> list[Figure]:
    """Measure store and batch rates. `where` is appended to the figure names."""
    texts = corpus.generate_facts(10_000_000, label=f"stores {where}")
    single = (build_store(served, text) for text in texts)
    results = []
    for clients in list_client_counts(quick=quick):
        targets = expected if clients == BUSY else {}
        results += node_process.measure_load(
            f"store{where}", served, lambda: send_each_once(single), clients, targets, quick=quick
        )
    batches = (
        served.encode_request(
            "POST", "/v1/facts/batch", msgspec.json.encode({"facts": [_build_fact_body(text) for text in batch]})
        )
        for batch in iter(lambda: list(islice(texts, BATCH)), [])
    )
    return results + node_process.measure_load(
        f"batch of {BATCH}{where}", served, lambda: send_each_once(batches), 8, {}, quick=quick
    )


def build_search(served: ServedNode, query: str, **more: object) -> bytes:
    body = {"query": query, "project": corpus.make_project_name(1)} | more
    return served.encode_request("POST", "/v1/search", msgspec.json.encode(body))


def build_store(served: ServedNode, text: corpus.Text) -> bytes:
    return served.encode_request("POST", "/v1/facts", msgspec.json.encode(_build_fact_body(text)))


def require_search_mode(reply: LoadReply, mode: str) -> None:
    """Raise Unavailable if a search failed or fell back to another mode."""
    if reply.status != 200 or f'"mode":"{mode}"'.encode() not in reply.body:
        raise Unavailable(f"unexpected response to a {mode} search, status {reply.status}: {reply.body[-200:]!r}")


def list_distinct_queries(size: int, count: int) -> list[str]:
    return list(dict.fromkeys(islice(generate_new_queries(size), 2 * count)))[:count]


def generate_new_queries(size: int) -> Iterator[str]:
    known = [text.content for text in islice(corpus.generate_facts(size), _KNOWN)]
    for number in itertools.count():
        yield from corpus.generate_queries(_KNOWN, known, label=f"edge {number}")


def repeat(asked: list[bytes]) -> Talk:
    for each in itertools.cycle(asked):
        _reply = yield each


def send_each_once(asked: Iterator[bytes]) -> Talk:
    """Act as one of several clients that share an iterator, so that each request is sent once."""
    for each in asked:
        _reply = yield each


def _build_fact_body(text: corpus.Text) -> dict[str, str]:
    return {"content": text.content, "project": text.project}


def _measure_with_wrk(served: ServedNode, *, quick: bool) -> list[Figure]:
    name = f"kept search, {BUSY} clients, by wrk: rate"
    program = shutil.which("wrk")
    if program is None:
        return [figures.skip_figure(name, "/s", "wrk is not installed")]
    query = urlencode({"query": "when do we deploy the server", "project": corpus.make_project_name(1)})
    seconds = _WRK_SECONDS_QUICK if quick else _WRK_SECONDS
    output = subprocess.run(  # noqa: S603  # wrk from the PATH
        [program, "-t1", f"-c{BUSY}", f"-d{seconds}", "-H", f"Authorization: Bearer {served.key}",
         f"http://127.0.0.1:{served.port}/v1/search?{query}"],
        capture_output=True, check=True, encoding="utf-8").stdout  # fmt: skip
    rate = re.search(r"Requests/sec:\s+([\d.]+)", output)
    assert rate is not None, "wrk must report a rate"
    wrong = re.search(r"Non-2xx.*", output)
    return [figures.make_figure(name, "/s", [float(rate[1])], note=wrong[0] if wrong else "")]
