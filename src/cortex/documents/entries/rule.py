"""The one rule for every kind of file: an unchanged entry leaves its fact alone, and a changed entry replaces it.

Hooks import this module, so it stays light.
"""

from typing import Literal, NamedTuple

# What a person did since the entry was last read. `corrected`: rewrote the text. `restated`: also stored it by hand.
# `dismissed`: retracted, ended or replaced it.
Decision = Literal["none", "corrected", "restated", "dismissed"]
# `add`: store the entry as a new statement. `replace`: make its text the next version. `overrule`: the same, and let
# the review offer the person's text. `follow`: give the fact's own text the entry's place. `hold`: store nothing.
Action = Literal["keep", "add", "replace", "overrule", "follow", "hold"]

OVERRULED = "has changed, and replaces the text that was corrected here; `cortex review` offers both"
RETURNED = "has changed, so it is imported again although it was retracted or ended here"


class Statement(NamedTuple):
    """An entry's text as it was `last_read`, and the latest `text` of its fact.

    It `has_lapsed` if the fact ended because the entry was missing.
    """

    last_read: str
    text: str
    decision: Decision = "none"
    has_lapsed: bool = False

    @property
    def outlives_entry(self) -> bool:
        """Whether the fact is the person's own, so that it stays if the entry is deleted."""
        return self.decision in {"corrected", "restated"}


def decide(statement: Statement, entry: str, *, has_moved: bool = False) -> Action:
    """Decide about an entry's text. It `has_moved` if its place, type or date has changed."""
    if statement.decision == "dismissed":
        return "replace" if _has_new_lines(entry, statement) else "hold"
    is_rewrapped = statement.decision == "corrected" and entry.split() == statement.last_read.split()
    if entry == statement.last_read or is_rewrapped:
        return "follow" if has_moved or statement.has_lapsed else "keep"
    if statement.decision == "restated":
        return "add"
    return "overrule" if statement.decision == "corrected" and entry != statement.text else "replace"


def _has_new_lines(entry: str, statement: Statement) -> bool:
    """Check that an entry was not only shortened or reformatted, which is no reason to undo a dismissal."""
    from cortex.memory.facts.text_lines import collect_lines  # most hooks find no dismissed entry

    return not collect_lines(entry) <= collect_lines(statement.last_read) | collect_lines(statement.text)
