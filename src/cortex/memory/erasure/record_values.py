"""The values in the text of a row, by which it is recognized after its columns were added to, reordered or renamed."""

import re

from cortex.memory.facts import text_lines
from cortex.memory.facts.text_lines import Words

_CELL_BREAK = re.compile(r"; |\n| ?\((?=[^():]{1,60}: |\w+\))|\):? ")


def collect_values(record: str) -> frozenset[Words]:
    """Return the values in a record's text, without the names of their columns."""
    first, *others = (cell.split(": ") for cell in _CELL_BREAK.split(record))
    is_listed = len(first) > 1 and record.startswith("; ", len(": ".join(first)))
    values = [*first[:-2], first[-1]] if is_listed else first
    values += [value for cell in others for value in cell[1:] or cell]
    return frozenset(filter(None, map(text_lines.split_words, values)))


def collect_cells(record: str) -> frozenset[Words]:
    """Return everything in a record's text that may be a value."""
    pieces = (piece for cell in _CELL_BREAK.split(record) for piece in cell.split(": "))
    return frozenset(map(text_lines.split_words, pieces))
