"""Fixtures for an in-process server and its log."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from watched_node import Log, Watched

from opened import Memory


@pytest.fixture
def node(opening: Callable[..., Memory]) -> Watched:
    """A node without an embedder."""
    return Watched(opening(embedder_kind="none"))


@pytest.fixture
def logging_as() -> Iterator[Callable[..., Log]]:
    """A function that starts capturing the log in a given format. Capturing stops after the test."""
    with ExitStack() as stack:

        def open_log(log_format: str = "json", level: str = "info") -> Log:
            log = Log(log_format, level)
            stack.callback(log.close)
            return log

        yield open_log
