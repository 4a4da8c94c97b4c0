"""A process that runs commands from a test on a shared database, and returns their results."""

import multiprocessing
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from child_process import Child
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.memory.ops.search.search import SearchFacts
from embedders import contents, embed
from memory_harness import Clock, Memory


@contextmanager
def other_process(path: Path, home: Path) -> Iterator[Callable[..., Any]]:
    """Run the process for the duration of the block, and yield a function that sends it a command.

    The commands are `store TEXT`, `revise ID TEXT`, `retract ID`, `forget ID`, `embed`, `text QUERY` and `semantic
    QUERY`.
    """
    ours, theirs = multiprocessing.get_context("forkserver").Pipe()
    child = Child(_serve_commands, path, home, theirs)
    theirs.close()

    def send_command(*words: str) -> Any:
        ours.send(words)
        return ours.recv()

    try:
        yield send_command
    finally:
        ours.close()
        outcome = child.wait()
    assert outcome == (0, "")


def _serve_commands(path: Path, home: Path, commands: Connection) -> None:
    with Memory(path, home, Clock(), embedder=WordEmbedder(64)) as memory:
        while True:
            try:
                words = commands.recv()
            except EOFError:
                return
            commands.send(_execute(memory, *words))


def _execute(memory: Memory, command: str, *arguments: str) -> Any:
    match command:
        case "store":
            return memory.store(*arguments).id
        case "revise":
            fact_id, content = arguments
            return memory.call(ReviseFact(id=fact_id, content=content)).revision
        case "retract":
            return memory.call(RetractFact(id=arguments[0])).id
        case "forget":
            return memory.call(ForgetFact(id=arguments[0])).state
        case "embed":
            return embed(memory).pending
        case "text" | "semantic" as mode:
            return contents(memory.call(SearchFacts(query=arguments[0], mode=mode)))
        case _:
            raise ValueError(command)
