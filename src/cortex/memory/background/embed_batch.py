"""Texts to vectors: what is pending as it was read, the slow part, and what of it is kept."""

import importlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from msgspec import Struct

from cortex.base import limits
from cortex.errors import CortexError
from cortex.memory.background.embedder_handle import EmbedderHandle


class TextSpan(Struct, frozen=True):
    """A text to be embedded, and the span of the content that it stands for, in characters."""

    text: str
    start: int
    end: int


class EmbedTask(Struct, frozen=True):
    """One pending task: a revision's passages, or its window as it was when it was read.

    `state` names the revisions that it is made from by their `rev`: the number of a deleted row is given again.
    """

    task: int
    revision_id: int
    parts: tuple[TextSpan, ...]
    state: Any


# A unit with its vectors as rows hold them: start, end, scale, codes.
Vectored = tuple[EmbedTask, list[Any]]


class EmbedResult(Struct, frozen=True):
    """What came of some units: those with their vectors, and those whose texts the embedder does not take."""

    done: list[Vectored]
    refused: list[tuple[EmbedTask, CortexError]]


def embed_tasks(units: Sequence[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool]) -> EmbedResult:
    """The vectors of each unit's parts, short ones first. Ends early, with fewer units, once `stopped` says so.

    Where the embedder fails but answers a plain text, one of the texts is what it does not take: each unit is tried for
    itself. Raises the embedder's error where nothing was made and it does not answer at all.
    """
    made = EmbedResult([], [])
    for group in _groups(sorted(units, key=lambda unit: len(unit.parts))):
        if stopped():
            break
        try:
            made.done.extend(_together(group, embedder, stopped))
        except CortexError:
            if not _singly(group, embedder, stopped, made):
                break
    return made


def _singly(group: list[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool], made: EmbedResult) -> bool:
    """Try units one by one. False where the embedder is down and something was made before; then that is kept."""
    for unit in group:
        if stopped():
            return False
        error = embedder.failure()
        if error is not None:
            if made.done or made.refused:
                return False
            raise error
        try:
            made.done.extend(_together([unit], embedder, stopped))
        except CortexError as refusal:
            made.refused.append((unit, refusal))
    down = embedder.failure()
    if down is not None and not made.done:
        raise down
    return down is None


def _groups(units: Sequence[EmbedTask]) -> Iterator[list[EmbedTask]]:
    """Units that go to the embedder together: EMBED_BATCH texts, or one long unit."""
    group: list[EmbedTask] = []
    texts = 0
    for unit in units:
        if group and texts + len(unit.parts) > limits.EMBED_BATCH:
            yield group
            group, texts = [], 0
        group.append(unit)
        texts += len(unit.parts)
    if group:
        yield group


def _together(units: list[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool]) -> list[Vectored]:
    quantise = importlib.import_module("cortex.retrieval.index.vector_segments").quantise
    parts = [part for unit in units for part in unit.parts]
    rows: list[Any] = []
    for at in range(0, len(parts), limits.EMBED_BATCH):
        if stopped():
            return []
        these = parts[at : at + limits.EMBED_BATCH]
        found = quantise(embedder.vectors_reusing_queries([part.text for part in these]))
        rows += [(part.start, part.end, *one) for part, one in zip(these, found, strict=True)]
    done: list[Vectored] = []
    for unit in units:
        done.append((unit, rows[: len(unit.parts)]))
        rows = rows[len(unit.parts) :]
    return done
