"""Temporary databases on the PostgreSQL server that `--postgres` names. No other database is written to."""

import secrets
from collections.abc import Iterator
from contextlib import closing, contextmanager

from cortex.bench import process_tree
from cortex.bench.applications.products import ScratchDatabase
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.postgres.connections import Connection, Connections, translate_errors


@contextmanager
def connect(url: str) -> Iterator[Connection]:
    with translate_errors(), closing(Connections(url)) as connections, closing(connections.connect()) as connection:
        yield connection


@contextmanager
def create_database(server_url: str) -> Iterator[ScratchDatabase]:
    """Yield a new database, which is dropped afterwards, even on Ctrl-C."""
    if not server_url.startswith(("postgresql://", "postgres://")):
        raise Invalid("--postgres is not a PostgreSQL URL", "use postgresql://USER@HOST:PORT/DATABASE")
    with connect(server_url) as server:
        if server.execute("SHOW is_superuser").fetchone() != ("on",):
            raise Invalid("the role in --postgres is not a superuser", "pass a superuser's URL for a scratch server")
    name = f"cortex_benchmark_{secrets.token_hex(8)}"
    # The last `dbname` overrides both the path and an earlier one.
    address, _, parameters = server_url.partition("?")
    url = f"{address}?" + f"{parameters}&dbname={name}".lstrip("&")
    try:
        with connect(server_url) as server:
            server.execute(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8'")
        with connect(url):
            # A backend's title names its database. This also proves that no pooler has chosen another one.
            server_pid = process_tree.find_parent_by_title(name)
        if server_pid is None:
            raise Unavailable(
                "cannot measure PostgreSQL's CPU time: its processes are not in /proc",
                "run the server and the benchmark on the same Linux machine",
            )
        yield ScratchDatabase(url, server_pid)
    finally:
        _drop_database(server_url, name)


def _drop_database(server_url: str, name: str) -> None:
    try:
        with connect(server_url) as server:
            server.execute(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
    except CortexError as error:
        raise Unavailable(f"cannot drop {name}: {error.message}", "drop the databases cortex_benchmark_*") from None
