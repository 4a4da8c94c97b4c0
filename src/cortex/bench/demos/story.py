"""Helpers that print a demonstration's steps, check its results and run its server."""

import textwrap
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.base.ids import shorten_id
from cortex.bench.cluster.local_cluster import LocalCluster
from cortex.bench.cluster.local_node import LocalNode
from cortex.errors import Corrupt

PROJECT = "webshop"

_LINE_CHARS = 80


def print_heading(text: str) -> None:
    _print_wrapped(text, "", "")


def print_step(number: int, text: str) -> None:
    _print_wrapped(f"{number}. {text}", "\n", "   ")


def print_result(text: str) -> None:
    _print_wrapped(text, "   ", "   ")


def print_detail(text: str) -> None:
    _print_wrapped(text, "     ", "       ")


def print_fact(fact_id: str, text: str) -> None:
    print_detail(f"{shorten_id(fact_id)}  {text}")


def _print_wrapped(text: str, first_indent: str, later_indent: str) -> None:
    lines = textwrap.fill(text, _LINE_CHARS, initial_indent=first_indent, subsequent_indent=later_indent)
    print(lines, flush=True)


def require(condition: object, fault: str) -> None:
    """End the demonstration with `fault` unless `condition` is true."""
    if not condition:
        raise Corrupt(fault)


@contextmanager
def run_server(folder: Path, **variables: str) -> Iterator[LocalNode]:
    """Run a server with a new database during the block. The node's `key` is an admin API key."""
    with ExitStack() as stack:
        cluster = LocalCluster(folder, stack)
        server = cluster.create_node()
        server.environment = {"CORTEX_PROJECT": PROJECT, **variables}
        cluster.form(server)
        yield server
