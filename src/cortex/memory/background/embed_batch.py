"""Embedding of a batch of pending tasks, outside any transaction."""

import importlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from msgspec import Struct

from cortex.base import limits
from cortex.errors import CortexError
from cortex.memory.background.embedder_handle import EmbedderHandle


class TextSpan(Struct, frozen=True):
    """A text to embed, and the range of characters in the fact's content that it represents."""

    text: str
    start: int
    end: int


class EmbedTask(Struct, frozen=True):
    """A pending embedding of a revision's passages or of its dialogue window.

    `state` identifies the source revisions by their `rev`, because SQLite reuses the ids of deleted rows.
    """

    task: int
    revision_id: int
    parts: tuple[TextSpan, ...]
    state: Any


# A task with its vectors in the stored form: start, end, scale, codes.
Vectored = tuple[EmbedTask, list[Any]]


class EmbedResult(Struct, frozen=True):
    """The outcome of a batch: the embedded tasks, and the tasks whose texts the embedder rejected."""

    done: list[Vectored]
    refused: list[tuple[EmbedTask, CortexError]]


def embed_tasks(units: Sequence[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool]) -> EmbedResult:
    """Embed the tasks, shortest first. Return early with fewer results once `stopped` returns True.

    If a group fails, a test text is embedded. If that works, one of the group's texts is at fault, so each task is
    retried separately. Raises the embedder's error if the embedder is down and nothing was embedded.
    """
    result = EmbedResult([], [])
    for group in _split_into_groups(sorted(units, key=lambda unit: len(unit.parts))):
        if stopped():
            break
        try:
            result.done.extend(_embed_group(group, embedder, stopped))
        except CortexError:
            if not _embed_one_by_one(group, embedder, stopped, result):
                break
    return result


def _embed_one_by_one(
    group: list[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool], result: EmbedResult
) -> bool:
    """Add the outcome of each task to `result`. Return False if stopped, or if the embedder went down partway."""
    for unit in group:
        if stopped():
            return False
        error = embedder.probe()
        if error is not None:
            if result.done or result.refused:
                return False
            raise error
        try:
            result.done.extend(_embed_group([unit], embedder, stopped))
        except CortexError as refusal:
            result.refused.append((unit, refusal))
    outage = embedder.probe()
    if outage is not None and not result.done:
        raise outage
    return outage is None


def _split_into_groups(units: Sequence[EmbedTask]) -> Iterator[list[EmbedTask]]:
    group: list[EmbedTask] = []
    texts = 0
    for unit in units:
        if group and texts + len(unit.parts) > limits.EMBED_BATCH:
            yield group
            group = []
            texts = 0
        group.append(unit)
        texts += len(unit.parts)
    if group:
        yield group


def _embed_group(units: list[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool]) -> list[Vectored]:
    quantise = importlib.import_module("cortex.retrieval.index.vector_segments").quantise
    parts = [part for unit in units for part in unit.parts]
    rows: list[Any] = []
    for at in range(0, len(parts), limits.EMBED_BATCH):
        if stopped():
            return []
        batch = parts[at : at + limits.EMBED_BATCH]
        quantised = quantise(embedder.embed_reusing_queries([part.text for part in batch]))
        rows += [(part.start, part.end, *one) for part, one in zip(batch, quantised, strict=True)]
    done: list[Vectored] = []
    for unit in units:
        done.append((unit, rows[: len(unit.parts)]))
        rows = rows[len(unit.parts) :]
    return done
