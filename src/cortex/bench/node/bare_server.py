"""The floor for the server benchmarks: Starlette and SQLite alone, with a full-text query, a cache and a synced insert.

    python -m cortex.bench.node.bare_server DATABASE FACTS

It has no authentication, ledger or ranking rules, and its cache is never invalidated.
"""

import sys
from collections import Counter

import apsw
import msgspec
import uvicorn
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from cortex.bench import corpus
from cortex.server import server

_SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
CREATE VIRTUAL TABLE fact USING fts5(project, content, tokenize = "porter unicode61 tokenchars '-'");
"""
_INSERT = "INSERT INTO fact VALUES (?, ?)"
_SEARCH = "SELECT rowid, content, rank FROM fact WHERE fact MATCH ? ORDER BY rank LIMIT 10"


class BareApi:
    """The request handlers. They run on the event loop."""

    def __init__(self, database: apsw.Connection) -> None:
        self._database = database
        self._cache: dict[bytes, bytes] = {}
        self._lookups: Counter[str] = Counter()

    async def search(self, request: Request) -> Response:
        body = await request.body()
        self._lookups["hit" if body in self._cache else "miss"] += 1
        if body not in self._cache:
            fields = msgspec.json.decode(body)
            words = " OR ".join(f'"{word}"' for word in corpus.list_content_words(fields["query"]))
            query = f'project: "{fields["project"]}" AND content: ({words})'
            hits = self._database.execute(_SEARCH, (query,)).fetchall()
            self._cache[body] = msgspec.json.encode({"mode": "text", "hits": hits})
        return Response(self._cache[body], media_type="application/json")

    async def store(self, request: Request) -> Response:
        fields = msgspec.json.decode(await request.body())
        self._database.execute(_INSERT, (fields["project"], fields["content"]))
        stored = {"id": self._database.last_insert_rowid()}
        return Response(msgspec.json.encode(stored), 201, media_type="application/json")

    async def report_lookups(self, _request: Request) -> Response:
        counts = self._lookups.items()
        return Response("".join(f'cortex_cache_lookups_total{{result="{name}"}} {count}\n' for name, count in counts))

    async def answer_options(self, _request: Request) -> Response:
        return Response(status_code=204)


def main() -> None:
    database = apsw.Connection(sys.argv[1])
    database.execute(_SCHEMA).fetchall()
    with database:
        facts = corpus.generate_facts(int(sys.argv[2]))
        database.executemany(_INSERT, ((fact.project, fact.content) for fact in facts))
    api = BareApi(database)
    routes = [
        Route("/v1/search", api.search, methods=["POST"]),
        Route("/v1/search", api.answer_options, methods=["OPTIONS"]),
        Route("/v1/facts", api.store, methods=["POST"]),
        Route("/metrics", api.report_lookups),
    ]
    serve(Starlette(routes=routes))


def serve(app: Starlette) -> None:
    """Print a free port's URL, and serve the application there with the HTTP server that Cortex uses."""
    config = server.make_config(app, None)
    config.lifespan = "on"  # the MCP SDK starts its sessions' task group in it
    listening = server.listen("127.0.0.1", 0)
    sys.stdout.write(f"{server.get_socket_url(listening, tls=False)}\n")
    sys.stdout.flush()
    uvicorn.Server(config).run(sockets=[listening])


if __name__ == "__main__":
    main()
