"""The one decision for every kind of source: what an entry of a file means for the statement that it made earlier.

A source reads its entries and says which entry is which. `decide` then compares three things: the entry as it was last
read, the entry now, and what a person did to the statement in between. Hooks import this module, so it stays light.
"""

from typing import Literal, NamedTuple

from cortex.ledger.mark_entries import OVERRULES_KEY as OVERRULES_KEY  # noqa: PLC0414 - every source needs it

# What a person did since the entry was last read. `corrected`: rewrote the text. `restated`: also stored it by hand.
# `dismissed`: retracted, ended or replaced it.
Decision = Literal["none", "corrected", "restated", "dismissed", "forgotten"]
Action = Literal["keep", "add", "continue", "end", "hold"]


class Statement(NamedTuple):
    """What the memory knows of an entry.

    `last_read` is the entry's text as it was last read, and `text` the latest text in the memory. It `has_lapsed` if it
    ended because its entry was missing. `retracted` has the sentences that were dismissed in its earlier versions.
    It `is_record` if its text is made of the columns of a row.
    """

    last_read: str
    text: str
    decision: Decision = "none"
    has_lapsed: bool = False
    retracted: frozenset[tuple[str, ...]] = frozenset()
    is_record: bool = False


class Outcome(NamedTuple):
    """What to do, and for `add` and `continue` the text to store.

    It `overrules` a person if the file changed the very words that they corrected. The source must then ask in the
    review, by putting the number of the revision with the person's text under `OVERRULES_KEY` in the next one's `meta`.
    It `is_files_own` if nothing of a correction is left in the text, which may still lack retracted sentences.
    """

    action: Action
    text: str = ""
    overrules: bool = False
    is_files_own: bool = False


def decide(statement: Statement | None, entry: str | None, *, has_moved: bool = False) -> Outcome:
    """Decide about an entry's text, which is None if the entry is gone. `statement` is None for a new entry.

    An entry `has_moved` if its fact needs a new version even for the same text: its place, type or date has changed.
    """
    if statement is None:
        return Outcome("keep") if entry is None else Outcome("add", entry)
    if entry is None:
        return Outcome("end" if statement.decision == "none" and not statement.has_lapsed else "keep")
    if statement.decision == "forgotten":
        return Outcome("hold")
    if entry != statement.last_read:
        return _decide_edit(statement, entry)
    if statement.decision == "dismissed":
        return Outcome("hold")
    if has_moved or statement.has_lapsed:
        return Outcome("continue", statement.text)
    return Outcome("keep")


def _decide_edit(statement: Statement, entry: str) -> Outcome:
    from cortex.documents.entries import sentences  # most hooks find no edit
    from cortex.memory.erasure import record_values

    if statement.decision == "restated":
        held_back = statement.retracted | (sentences.collect(statement.last_read) - sentences.collect(statement.text))
        text = sentences.remove(entry, held_back)
        if text != entry and not sentences.collect(text):
            return Outcome("hold")
        return Outcome("add", text, is_files_own=text != entry)
    text = entry
    overrules = False
    retracted = statement.retracted
    if statement.decision == "dismissed":
        if statement.is_record and record_values.collect_values(statement.last_read) <= record_values.collect_cells(
            entry
        ):
            return Outcome("hold")
        retracted |= sentences.collect(statement.last_read) | sentences.collect(statement.text)
    elif statement.text != statement.last_read:
        text, overrules = sentences.merge(statement.last_read, statement.text, entry, is_record=statement.is_record)
    uncorrected = entry
    if retracted:
        text = sentences.remove(text, retracted)
        uncorrected = sentences.remove(entry, retracted)
    if text != entry and not sentences.collect(text):
        return Outcome("hold")
    return Outcome("continue", text, overrules and statement.decision == "corrected", text == uncorrected)
