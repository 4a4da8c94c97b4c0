"""Embedding of a batch of pending tasks, outside any transaction."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from cortex.errors import CortexError
from cortex.memory.background.embedder_handle import EmbedderHandle

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Vectors


class TextSpan(Struct, frozen=True):
    """A text to embed, and the range of characters in the fact's content that it represents."""

    text: str
    start: int
    end: int


class EmbedTask(Struct, frozen=True):
    """A pending embedding of a revision's passages. It has the `rev`, because SQLite reuses the ids of deleted rows."""

    revision_id: int
    parts: tuple[TextSpan, ...]
    rev: str


# A task with its vectors in the stored form: start, end, scale, codes.
Vectored = tuple[EmbedTask, list[Any]]


class EmbedResult(Struct, frozen=True):
    """The outcome of a batch: the embedded tasks, and the tasks whose texts the embedder rejected."""

    done: list[Vectored]
    refused: list[tuple[EmbedTask, CortexError]]


def embed_tasks(units: Sequence[EmbedTask], embedder: EmbedderHandle, stopped: Callable[[], bool]) -> EmbedResult:
    """Embed the tasks, shortest first. Return early with fewer results once `stopped` returns True.

    Raises the embedder's error if the embedder is down and no task has an outcome.
    """
    units = sorted(units, key=lambda unit: len(unit.parts))
    vectors: dict[str, Vectors] = {}
    refusals: dict[str, CortexError] = {}
    failure = None
    try:
        for text, outcome in embedder.embed_documents([part.text for unit in units for part in unit.parts], stopped):
            if isinstance(outcome, CortexError):
                refusals[text] = outcome
            else:
                vectors[text] = outcome
    except CortexError as error:
        failure = error
    stored = _quantise(vectors)
    result = EmbedResult([], [])
    for unit in units:
        if all(part.text in stored for part in unit.parts):
            result.done.append((unit, [(part.start, part.end, *stored[part.text]) for part in unit.parts]))
        elif errors := [refusals[part.text] for part in unit.parts if part.text in refusals]:
            result.refused.append((unit, errors[0]))
    if failure is not None and not (result.done or result.refused):
        raise failure
    return result


def _quantise(vectors: dict[str, Vectors]) -> dict[str, tuple[float, bytes]]:
    if not vectors:
        return {}
    import numpy as np  # slow to import

    from cortex.memory.index.vector_segments import quantise

    return dict(zip(vectors, quantise(np.stack(list(vectors.values()))), strict=True))
