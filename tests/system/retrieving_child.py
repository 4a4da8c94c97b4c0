"""A process that runs commands from a test on a shared database, and returns their results."""

import multiprocessing
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from cortex.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.ops.search.search import SearchFacts
from cortex.retrieval.embed.stub import WordEmbedder
from embedders import contents, embed
from forked import Child
from opened import Clock, Memory


@contextmanager
def other_process(path: Path, home: Path) -> Iterator[Callable[..., Any]]:
    """Run the process for the duration of the block, and yield a function that sends it a command.

    The commands are `store TEXT`, `revise ID TEXT`, `retract ID`, `forget ID`, `embed`, `text QUERY` and `semantic
    QUERY`.
    """
    ours, theirs = multiprocessing.get_context("forkserver").Pipe()
    child = Child(_obey, path, home, theirs)
    theirs.close()

    def told(*words: str) -> Any:
        ours.send(words)
        return ours.recv()

    try:
        yield told
    finally:
        ours.close()
        ended = child.end()
    assert (0, "") == ended


def _obey(path: Path, home: Path, orders: Connection) -> None:
    with Memory(path, home, Clock(), embedder=WordEmbedder(64)) as memory:
        while True:
            try:
                words = orders.recv()
            except EOFError:
                return
            orders.send(_done(memory, *words))


def _done(memory: Memory, what: str, *given: str) -> Any:
    match what:
        case "store":
            return memory.store(*given).id
        case "revise":
            fact_id, content = given
            return memory.call(ReviseFact(id=fact_id, content=content)).revision
        case "retract":
            return memory.call(RetractFact(id=given[0])).id
        case "forget":
            return memory.call(ForgetFact(id=given[0])).state
        case "embed":
            return embed(memory).pending
        case "text" | "semantic" as mode:
            return contents(memory.call(SearchFacts(query=given[0], mode=mode)))
        case _:
            raise ValueError(what)
