"""The heads of a server's logs, which it names in a header of each response to a connected clone.

A head is not signed. The clone notes it, and later asks for a checkpoint that extends it. Hooks import this module.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

# The heads in one header: those of the vote ledger, the server's own log, and the logs that changed last.
HEADS_MAX = 10

_HEAD = re.compile(r"(cortex/[\w/-]{1,100}) ([1-9]\d{0,14}) ([0-9a-f]{64}) (\d{1,18})", re.ASCII)


class Head(NamedTuple):
    """A log's size and root hash. `era` is the time of the server's last restore in microseconds, or else 0."""

    origin: str
    size: int
    root: str
    era: int = 0

    def format(self) -> str:
        return f"{self.origin} {self.size} {self.root} {self.era}"


def parse_head(text: str) -> Head | None:
    matched = _HEAD.fullmatch(text)
    return matched and Head(matched[1], int(matched[2]), matched[3], int(matched[4]))


def format_header(heads: Iterable[Head]) -> str:
    """Leave out an empty log, and one whose origin cannot be part of a header. A device chooses its own."""
    return ",".join(filter(parse_head, map(Head.format, heads)))


def parse_header(value: str) -> list[Head]:
    return list(filter(None, map(parse_head, value.split(",")[:HEADS_MAX])))
