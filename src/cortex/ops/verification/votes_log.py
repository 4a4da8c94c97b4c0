"""Verifying the votes log: all passes on one snapshot, here or in a worker process."""

import time
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct, structs

from cortex.base import times
from cortex.base.plurals import counted
from cortex.base.progress import Progress
from cortex.db.connect import Tx, value
from cortex.ledger import verified_state
from cortex.ledger.findings import UNFORESEEN, Finding, Findings, unforeseen
from cortex.ledger.node_key import NodeKey
from cortex.ledger.verification import describe_remembered, key_used
from cortex.ledger.verified_state import VerifiedVotesLog
from cortex.memory.checks import voted_texts
from cortex.memory.checks.voted_texts import VotedTextsChecked
from cortex.ops.verification import runner
from cortex.ops.verification.runner import LedgerTask
from cortex.votes import log as logs
from cortex.votes.log import Log
from cortex.votes.verification import entries, key_validity, replay, replay_copy, signatures
from cortex.votes.verification.entries import VotesChecked
from cortex.votes.verification.key_validity import KeyHistory
from cortex.votes.verification.replay_copy import ReplayCopy

# A shorter log is checked from its beginning every time: that takes a tenth of a second.
REUSED_ENTRIES_MIN = 1_000


class VoteTask(LedgerTask, frozen=True, kw_only=True):
    """The votes log. Signatures and the rules may be left out, as the texts may; links, tree and checkpoints not."""

    signatures: bool = True
    policy: bool = True
    # Take signatures and weights as checked for the entries that still hash to the remembered root.
    reuse: bool = False


class VoteVerification(Struct, frozen=True, kw_only=True):
    """The report of a verification. `ok` is true when nothing was found; it claims no more than what was checked."""

    ok: bool
    findings: list[Finding]
    more_findings: int
    origin: str | None
    size: int
    votes: int
    merkle_roots: int
    checkpoints: int
    root: str | None
    checked_from: Annotated[int, Meta(description="The first entry that was read; those before were verified earlier.")]
    passes: list[str]
    signatures: Annotated[int, Meta(description="How many signatures of agents and admins were checked.")]
    checkpoint_key: Annotated[str, Meta(description="Whose key the checkpoints were checked against.")]
    texts: Annotated[int, Meta(description="How many texts of facts that were voted on were compared.")]
    reasons: Annotated[int, Meta(description="How many reasons of votes and resolutions were compared.")]
    reasons_given: Annotated[int, Meta(description="How many there were; those that are not held are no finding.")]
    memory: Annotated[str, Meta(description="What was remembered outside the file, and used.")]
    not_remembered: Annotated[str | None, Meta(description="Why this could not be remembered outside the file.")]
    reused: Annotated[int, Meta(description="Entries that are unchanged since their signatures were checked.")] = 0
    texts_absent: Annotated[int, Meta(description="Texts voted on that have not arrived from their node.")] = 0
    pass_ms: Annotated[dict[str, float], Meta(description="Milliseconds by pass; integrity includes checkpoints.")] = {}

    @property
    def exit_code(self) -> int:
        """0 valid, 1 tampered, 3 where there was no log to check."""
        if not self.ok:
            return 1
        return 0 if self.origin is not None else 3


# Every pass over the votes log, where none is left out. What is not incremental also has `structure`.
PASSES = frozenset({"schema", "integrity", "checkpoints", "signatures", "policy", "text"})


class VotesExamined(Struct, frozen=True, kw_only=True):
    """What the passes found, and what is to be remembered where what others keep bears it out too."""

    report: VoteVerification
    remember: VerifiedVotesLog | None


NO_LOG = "none: there is no votes log"

# What holds nothing as long as there is no log.
_OF_A_LOG = (
    "vote_ledger", "vote_tree", "vote_merkle_roots", "vote_agent", "vote_key", "vote_current", "vote_tally",
    "vote_judged", "vote_seal", "vote_checkpoints", "vote_reason",
)  # fmt: skip

# The tables that the passes read, and so their indexes.
TABLES = ("vote_log", *_OF_A_LOG, "transactions", "revision")


class PassTimer:
    """Each pass lasts from the end of the one before."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self.ms: dict[str, float] = {}
        self._since = time.perf_counter()

    def finish(self, name: str, *included: str) -> None:
        """A pass has ended, with others that were made in the same sweep."""
        now = time.perf_counter()
        self.names += [name, *included]
        self.ms[name] = round((now - self._since) * 1000, 1)
        self._since = now


def verify(tx: Tx, task: VoteTask, progress: Progress) -> VotesExamined:
    """Every pass that is asked for, on the snapshot of `tx`, against what is remembered outside the file."""
    copy_file = replay_copy.copy_path(Path(task.home), Path(task.database))
    report, after = examine(tx, task, runner.load_remembered(task).votes, copy_file, progress)
    return VotesExamined(report=report, remember=after if report.ok else None)


def remember(task: VoteTask, votes: VerifiedVotesLog) -> str | None:
    """Remember outside the file what was found valid. Returns why that could not be done, None where it was."""

    def change(newer: verified_state.VerifiedState) -> verified_state.VerifiedState:
        # Another verification may have remembered more meanwhile: what is remembered never shrinks by itself.
        return structs.replace(newer, votes=votes if task.accept else _longer(votes, newer.votes))

    return runner.update_remembered(task, change)


def _longer(one: VerifiedVotesLog, other: VerifiedVotesLog | None) -> VerifiedVotesLog:
    if other is None or one.origin != other.origin:
        return one
    ours, theirs = ((log.size, log.signed_size, log.text_size) for log in (one, other))
    chosen = one if ours >= theirs else other
    return structs.replace(chosen, whole_at=max(one.whole_at, other.whole_at))


def examine(
    tx: Tx, task: VoteTask, remembered: VerifiedVotesLog | None, copy_file: Path | None, progress: Progress
) -> tuple[VoteVerification, VerifiedVotesLog | None]:
    """Every pass, against what is `remembered`. Returns the report and what is to be remembered if it is good.

    `copy_file` is where the replayed tables are kept for the next run; None for nowhere.
    """
    findings, passes = Findings(), PassTimer()
    log, before = None, None
    if runner.check_schema(tx, findings):
        with unforeseen(findings, "the state row", "TREE_STATE"):
            log = logs.state(tx)
            before = remembered if remembered is not None and log and remembered.origin == log.origin else None
            _check_gone(tx, log, None if before else remembered, findings)
    if log is None:
        return _report(findings, ["schema"], None), None
    passes.finish("schema")
    if not task.incremental:
        runner.check_structure(tx, TABLES, findings)
        passes.finish("structure")
    checked, after, known = VotesChecked(log.size, b"", log.votes, 0, 0, 0), None, None
    with unforeseen(findings, "the log", origin=log.origin):
        checked, after = entries.check(
            tx, log, findings, remembered=before, incremental=task.incremental, progress=progress
        )
        known = _find_reusable(task, before, checked, findings)
    passes.finish("integrity", "checkpoints")
    signed, unsaved = _events(tx, task, log, checked, known, copy_file, findings, passes, progress)
    texts = VotedTextsChecked()
    if task.text:
        since = 0 if known is None or not task.incremental else min(known.text_size, known.size)
        with unforeseen(findings, "the texts", origin=log.origin):
            texts = voted_texts.check(tx, log.origin, findings, since=since, progress=progress)
        passes.finish("text")
    report = structs.replace(
        _report(findings, passes.names, log.origin),
        size=checked.size,
        votes=checked.votes,
        merkle_roots=checked.merkle_roots,
        checkpoints=checked.checkpoints,
        root=checked.root.hex(),
        checked_from=checked.checked_from,
        signatures=signed,
        checkpoint_key=key_used(_own(task, log), log.vkey),
        texts=texts.texts,
        texts_absent=texts.absent,
        reasons=texts.held,
        reasons_given=texts.given,
        memory=describe_remembered(before),
        not_remembered=unsaved,
        reused=0 if known is None or task.incremental else min(known.signed_size, known.size),
        pass_ms={"integrity": passes.ms["integrity"]} | passes.ms,
    )
    return report, None if after is None else _remembered(task, before, after, resumed=known is not None)


def _find_reusable(
    task: VoteTask, before: VerifiedVotesLog | None, checked: VotesChecked, findings: Findings
) -> VerifiedVotesLog | None:
    """The earlier verification that this one goes on from, if any."""
    if before is None or before.size > checked.size:
        return None
    # Without findings, the integrity pass has hashed these entries to the remembered root.
    unchanged = task.reuse and before.signed_size >= REUSED_ENTRIES_MIN and not findings.list
    return before if task.incremental or unchanged else None


def _remembered(
    task: VoteTask, before: VerifiedVotesLog | None, after: VerifiedVotesLog, *, resumed: bool
) -> VerifiedVotesLog:
    """What is to be remembered, with what was checked earlier of what this run left out."""
    size, now = after.size, times.now()
    whole = not (task.incremental or resumed) and task.signatures and task.policy and task.text
    return structs.replace(
        after,
        verified_at=now,
        whole_at=now if whole else before.whole_at if before else "",
        signed_size=size if task.signatures else min(before.signed_size if before else 0, size),
        text_size=size if task.text else min(before.text_size if before else 0, size),
        receipts=before.receipts if before else [],
    )


def _report(findings: Findings, passes: list[str], origin: str | None) -> VoteVerification:
    return VoteVerification(
        ok=not findings.list, findings=findings.list, more_findings=findings.more, origin=origin, size=0, votes=0,
        merkle_roots=0, checkpoints=0, root=None, checked_from=0, passes=passes, signatures=0,
        checkpoint_key=NO_LOG, texts=0, reasons=0, reasons_given=0, memory="none", not_remembered=None,
    )  # fmt: skip


def _own(task: VoteTask, log: Log) -> str | None:
    return runner.own_vkey(NodeKey(Path(task.key)), log.origin)


def _check_gone(tx: Tx, log: Log | None, remembered: VerifiedVotesLog | None, findings: Findings) -> None:
    """What is `remembered` of a log that is not this one, and what is left of one that has no state."""
    if remembered is not None:
        told = (
            f"the votes log that had {counted(remembered.size, 'entry', 'entries')} at {remembered.verified_at} is gone"
        )
        findings.add("ROLLBACK", told, origin=remembered.origin)
    for table in _OF_A_LOG if log is None else ():
        if value(tx, f"SELECT 1 FROM {table} LIMIT 1") is not None:
            findings.add("TREE_STATE", f"{table} has rows, and the state row of the votes log is gone")


def _events(
    tx: Tx,
    task: VoteTask,
    log: Log,
    checked: VotesChecked,
    known: VerifiedVotesLog | None,
    copy_file: Path | None,
    findings: Findings,
    passes: PassTimer,
    progress: Progress,
) -> tuple[int, str | None]:
    """Who signed, and what the rules make of it. Returns how many signatures were checked, and why no copy is kept."""
    origin, size = log.origin, checked.size
    start = 0 if known is None else min(known.signed_size, known.size)
    with replay_copy.open_copy(copy_file, tx, origin, size, checked.root, resume=known is not None) as copy:
        done = signatures.SignaturesChecked()
        if task.signatures:
            with unforeseen(findings, "the signatures", origin=origin):
                keys = _keys(tx, copy, origin, start)
                done = signatures.check(tx, origin, findings, start=start, keys=keys, progress=progress)
            passes.finish("signatures")
        if not task.policy:
            return done.count, None
        with unforeseen(findings, "the rules", origin=origin):
            replay.check(
                tx, origin, findings, copy, size=size, void=done.void, progress=progress, all_rows=not task.incremental
            )
        passes.finish("policy")
        return done.count, None if findings.list or copy_file is None else copy.keep()


def _keys(tx: Tx, copy: ReplayCopy, origin: str, start: int) -> KeyHistory:
    """The keys at `start`. A copy that is damaged says nothing against the file."""
    if copy.resumed:
        try:
            return key_validity.keys_at(tx, copy.tx, origin, start)
        except UNFORESEEN:
            copy.start_anew()
    return key_validity.keys_at(tx, None, origin, start)


if __name__ == "__main__":
    runner.run_worker(VoteTask, verify)
