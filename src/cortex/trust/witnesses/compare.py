"""Comparison of a log with the last checkpoints that its witnesses hold.

The witnesses are read first, and the log afterwards. A log only grows, so any entry that a witness saw and the log
lacks has been lost.
"""

from collections.abc import Callable, Iterable
from functools import partial

from msgspec import Struct

from cortex.db.connect import Tx
from cortex.errors import Corrupt
from cortex.ledger import chain, checkpoint
from cortex.ledger.chain import LogState
from cortex.ledger.findings import PASSING, UNFORESEEN, Findings, report_unexpected_errors
from cortex.ledger.stored_log import StoredLog


class WitnessNote(Struct, frozen=True):
    """The last checkpoint of a log that a witness has stored."""

    witness: str
    origin: str
    note: str


def compare(tx: Tx, states: Iterable[LogState], notes: Iterable[WitnessNote], findings: Findings) -> None:
    known = {state.origin: state for state in states}
    for note in notes:
        if (state := known.get(note.origin)) is not None:  # another check reports a missing log
            with report_unexpected_errors(
                findings, f"the checkpoint of the witness {note.witness}", origin=note.origin
            ):
                compare_note(chain.open_log(tx, state.id), state.size, note, findings, partial(_explain_loss, state))


def _explain_loss(state: LogState, entry: int) -> str:
    # A log ends when the file is restored from a backup, or is used without its signing key.
    has_ended_before = not state.active and entry >= state.size
    return "; the ledger has since continued under another origin" if has_ended_before else ""


def compare_note(
    log: StoredLog, size: int, witness_note: WitnessNote, findings: Findings, explain_loss: Callable[[int], str]
) -> None:
    """Compare one note with a log of `size` entries.

    `explain_loss` returns the end of the message for an entry that is missing or changed, such as a known restore.
    """

    def fail(code: str, message: str, entry: int | None = None) -> None:
        findings.add(code, f"the witness {witness_note.witness} {message}", origin=witness_note.origin, entry=entry)

    try:
        head, _ = checkpoint.parse(witness_note.note)
    except Corrupt as error:
        fail("HISTORY_REWRITTEN", f"holds an invalid checkpoint: {error.message}")
        return
    if head.origin != witness_note.origin:
        fail("SPLIT_VIEW", f"holds a checkpoint of another log: {head.origin[:200]}")
    elif head.size > size:
        fail("ROLLBACK", f"has seen {head.size} entries, but the log has only {size}{explain_loss(head.size - 1)}")
    elif _find_root(log, head.size) != head.root:
        code = "SPLIT_VIEW" if log.has_signed_other_root(head.size, head.root) else "HISTORY_REWRITTEN"
        fail(code, f"has seen a different root over {head.size} entries{explain_loss(head.size - 1)}", head.size)


def _find_root(log: StoredLog, size: int) -> bytes | None:
    """Return the root of the first `size` entries. Return None for a damaged tree; the integrity pass reports it."""
    try:
        return log.compute_root(size)
    except PASSING:
        raise
    except UNFORESEEN:
        return None
