"""The request to a benchmark worker process, and its response."""

from pathlib import Path

from msgspec import Struct

from cortex.base import limits
from cortex.bench.figures import Figure


class Task(Struct, frozen=True, kw_only=True):
    """A probe to run, and its time limit.

    `size` is the number of facts or entries, `peer` is another product's name or the folder of another Cortex, and
    `mode` is the search mode or scenario. Unused fields are empty.
    """

    probe: str
    folder: str
    quick: bool
    size: int = 0
    peer: str = ""
    mode: str = ""
    seconds: int = limits.BENCH_PROBE_SECONDS

    @property
    def path(self) -> Path:
        return Path(self.folder)


class Answer(Struct, frozen=True, kw_only=True):
    """A probe's figures, or a one-sentence reason why it failed."""

    figures: list[Figure] = []
    failed: str = ""
