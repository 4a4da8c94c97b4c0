"""Fixtures for an in-process server and its log."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from in_process_node import InProcessNode, Log

from memory_harness import Memory


@pytest.fixture
def node(memory_factory: Callable[..., Memory]) -> InProcessNode:
    """A node without an embedder."""
    return InProcessNode(memory_factory(embedder_kind="none"))


@pytest.fixture
def capture_log() -> Iterator[Callable[..., Log]]:
    """A function that starts capturing the log in a given format. Capturing stops after the test."""
    with ExitStack() as stack:

        def open_log(log_format: str = "json", level: str = "info") -> Log:
            log = Log(log_format, level)
            stack.callback(log.close)
            return log

        yield open_log
