"""Verifying the vote ledger: all passes on one snapshot, here or in a worker process."""

import time
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct, structs

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.ledger import verified_state
from cortex.ledger.findings import UNFORESEEN, Finding, Findings, report_unexpected_errors
from cortex.ledger.node_key import NodeKey
from cortex.ledger.verification import describe_checkpoint_key, describe_remembered
from cortex.ledger.verified_state import VerifiedVotesLog
from cortex.trust.ops.verification import runner
from cortex.trust.ops.verification.runner import LedgerTask
from cortex.trust.texts import voted_texts
from cortex.trust.texts.voted_texts import VotedTextsChecked
from cortex.trust.votes import log as logs
from cortex.trust.votes.log import Log
from cortex.trust.votes.verification import entries, key_validity, replay, replay_copy, signatures
from cortex.trust.votes.verification.entries import VotesChecked
from cortex.trust.votes.verification.key_validity import KeyHistory
from cortex.trust.votes.verification.replay_copy import ReplayCopy

# A shorter log is always checked from the start, which takes a tenth of a second.
REUSED_ENTRIES_MIN = 1_000


class VoteTask(LedgerTask, frozen=True, kw_only=True):
    """A task to verify the vote ledger. Signatures, policy and texts are optional; links and checkpoints are not."""

    signatures: bool = True
    policy: bool = True
    # Skip the signatures and weights of the entries that still hash to the verified root.
    reuse: bool = False


class VoteVerification(Result, frozen=True, kw_only=True):
    """The report of a verification. `ok` is true if the checks that ran found no problem."""

    ok: bool
    findings: list[Finding]
    more_findings: int
    origin: str | None
    size: int
    votes: int
    merkle_roots: int
    checkpoints: int
    root: str | None
    checked_from: Annotated[int, Meta(description="The first entry that was read; earlier ones were already verified.")]
    passes: list[str]
    signatures: Annotated[int, Meta(description="Number of agent and admin signatures checked.")]
    checkpoint_key: Annotated[str, Meta(description="The key that the checkpoints were checked against.")]
    texts: Annotated[int, Meta(description="Number of voted-on fact texts compared.")]
    reasons: Annotated[int, Meta(description="Number of vote and resolution reasons compared.")]
    reasons_given: Annotated[
        int, Meta(description="Number of reasons in the log; a missing reason text is not a finding.")
    ]
    memory: Annotated[str, Meta(description="The earlier verification, saved outside the database, that was compared.")]
    not_remembered: Annotated[str | None, Meta(description="Why the result could not be saved outside the database.")]
    reused: Annotated[int, Meta(description="Entries that are unchanged since their signatures were checked.")] = 0
    texts_absent: Annotated[int, Meta(description="Voted-on texts that have not arrived from their node yet.")] = 0
    pass_ms: Annotated[dict[str, float], Meta(description="Milliseconds by pass; integrity includes checkpoints.")] = {}

    @property
    def exit_code(self) -> int:
        if not self.ok:
            return 1
        return 0 if self.origin is not None else 3


# The passes of a complete verification. A non-incremental run also has `structure`.
PASSES = frozenset({"schema", "integrity", "checkpoints", "signatures", "policy", "text"})


class VotesExamined(Struct, frozen=True, kw_only=True):
    """The report of the passes, and the state to save if the witness and receipt checks also pass."""

    report: VoteVerification
    remember: VerifiedVotesLog | None


NO_LOG = "none: there is no vote ledger"

# These tables must be empty while there is no log.
_LOG_TABLES = (
    "vote_ledger", "vote_tree", "vote_merkle_roots", "vote_agent", "vote_key", "vote_current", "vote_tally",
    "vote_judged", "vote_seal", "vote_checkpoints", "vote_reason",
)  # fmt: skip

# The tables that the passes read. Their indexes are checked too.
TABLES = ("vote_log", *_LOG_TABLES, "transactions", "revision")


class PassTimer:
    """A timer that measures each pass from the end of the previous one."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self.ms: dict[str, float] = {}
        self._since = time.perf_counter()

    def finish(self, name: str, *included: str) -> None:
        """Record the end of a pass, and of any `included` passes that ran as part of it."""
        now = time.perf_counter()
        self.names += [name, *included]
        self.ms[name] = round((now - self._since) * 1000, 1)
        self._since = now


def verify(tx: Tx, task: VoteTask, progress: Progress) -> VotesExamined:
    copy_file = replay_copy.get_copy_path(Path(task.home), Path(task.database))
    report, after = examine(tx, task, runner.load_remembered(task).votes, copy_file, progress)
    return VotesExamined(report=report, remember=after if report.ok else None)


def save_verified(task: VoteTask, votes: VerifiedVotesLog) -> str | None:
    """Save a valid result outside the database. Return None, or the reason why saving failed."""

    def merge_state(newer: verified_state.VerifiedState) -> verified_state.VerifiedState:
        # Another verification may have saved a longer log in the meantime, and the saved state must never shrink.
        return structs.replace(newer, votes=votes if task.accept else _pick_longer(votes, newer.votes))

    return runner.update_remembered(task, merge_state)


def _pick_longer(state: VerifiedVotesLog, other: VerifiedVotesLog | None) -> VerifiedVotesLog:
    if other is None or state.origin != other.origin:
        return state
    ours, theirs = ((log.size, log.signed_size, log.text_size) for log in (state, other))
    chosen = state if ours >= theirs else other
    return structs.replace(chosen, whole_at=max(state.whole_at, other.whole_at))


def examine(
    tx: Tx, task: VoteTask, remembered: VerifiedVotesLog | None, copy_file: Path | None, progress: Progress
) -> tuple[VoteVerification, VerifiedVotesLog | None]:
    """Run every pass, comparing with `remembered`. Return the report, and the state to save if it is valid.

    `copy_file` stores the replayed tables for the next run. If it is None, they are not saved.
    """
    findings = Findings()
    passes = PassTimer()
    log = None
    before = None
    if runner.check_schema(tx, findings):
        with report_unexpected_errors(findings, "the state row", "TREE_STATE"):
            log = logs.read_state(tx)
            before = remembered if remembered is not None and log and remembered.origin == log.origin else None
            _check_missing_log(tx, log, None if before else remembered, findings)
    if log is None:
        return _build_report(findings, ["schema"], None), None
    passes.finish("schema")
    if not task.incremental:
        runner.check_structure(tx, TABLES, findings)
        passes.finish("structure")
    checked = VotesChecked(log.size, b"", log.votes, 0, 0, 0)
    after = None
    reusable = None
    with report_unexpected_errors(findings, "the log", origin=log.origin):
        checked, after = entries.check(
            tx, log, findings, remembered=before, incremental=task.incremental, progress=progress
        )
        reusable = _find_reusable(task, before, checked, findings)
    passes.finish("integrity", "checkpoints")
    signed, save_error = _check_events(tx, task, log, checked, reusable, copy_file, findings, passes, progress)
    texts = VotedTextsChecked()
    if task.text:
        since = 0 if reusable is None or not task.incremental else min(reusable.text_size, reusable.size)
        with report_unexpected_errors(findings, "the texts", origin=log.origin):
            texts = voted_texts.check(tx, log.origin, findings, since=since, progress=progress)
        passes.finish("text")
    report = structs.replace(
        _build_report(findings, passes.names, log.origin),
        size=checked.size,
        votes=checked.votes,
        merkle_roots=checked.merkle_roots,
        checkpoints=checked.checkpoints,
        root=checked.root.hex(),
        checked_from=checked.checked_from,
        signatures=signed,
        checkpoint_key=describe_checkpoint_key(_find_own_vkey(task, log), log.vkey),
        texts=texts.texts,
        texts_absent=texts.absent,
        reasons=texts.held,
        reasons_given=texts.given,
        memory=describe_remembered(before),
        not_remembered=save_error,
        reused=0 if reusable is None or task.incremental else min(reusable.signed_size, reusable.size),
        pass_ms={"integrity": passes.ms["integrity"]} | passes.ms,
    )
    return report, None if after is None else _build_verified_state(task, before, after, resumed=reusable is not None)


def _find_reusable(
    task: VoteTask, before: VerifiedVotesLog | None, checked: VotesChecked, findings: Findings
) -> VerifiedVotesLog | None:
    if before is None or before.size > checked.size:
        return None
    # If the integrity pass found nothing, these entries still hash to the previously verified root.
    unchanged = task.reuse and before.signed_size >= REUSED_ENTRIES_MIN and not findings.list
    return before if task.incremental or unchanged else None


def _build_verified_state(
    task: VoteTask, before: VerifiedVotesLog | None, after: VerifiedVotesLog, *, resumed: bool
) -> VerifiedVotesLog:
    """Return the state to save. For passes that this run skipped, keep the progress of earlier runs."""
    size = after.size
    now = times.now()
    is_full = not (task.incremental or resumed) and task.signatures and task.policy and task.text
    return structs.replace(
        after,
        verified_at=now,
        whole_at=now if is_full else before.whole_at if before else "",
        signed_size=size if task.signatures else min(before.signed_size if before else 0, size),
        text_size=size if task.text else min(before.text_size if before else 0, size),
        receipts=before.receipts if before else [],
    )


def _build_report(findings: Findings, passes: list[str], origin: str | None) -> VoteVerification:
    return VoteVerification(
        ok=not findings.list, findings=findings.list, more_findings=findings.more, origin=origin, size=0, votes=0,
        merkle_roots=0, checkpoints=0, root=None, checked_from=0, passes=passes, signatures=0,
        checkpoint_key=NO_LOG, texts=0, reasons=0, reasons_given=0, memory="none", not_remembered=None,
    )  # fmt: skip


def _find_own_vkey(task: VoteTask, log: Log) -> str | None:
    return runner.find_own_vkey(NodeKey(Path(task.key)), log.origin)


def _check_missing_log(tx: Tx, log: Log | None, remembered: VerifiedVotesLog | None, findings: Findings) -> None:
    """Report a previously verified log that is gone, and any leftover rows that have no state row."""
    if remembered is not None:
        message = (
            f"the vote ledger that had {format_count(remembered.size, 'entry', 'entries')} at {remembered.verified_at} "
            "is "
            "missing"
        )
        findings.add("ROLLBACK", message, origin=remembered.origin)
    for table in _LOG_TABLES if log is None else ():
        if query_value(tx, f"SELECT 1 FROM {table} LIMIT 1") is not None:
            findings.add("TREE_STATE", f"{table} has rows, but the state row of the vote ledger is missing")


def _check_events(
    tx: Tx,
    task: VoteTask,
    log: Log,
    checked: VotesChecked,
    reusable: VerifiedVotesLog | None,
    copy_file: Path | None,
    findings: Findings,
    passes: PassTimer,
    progress: Progress,
) -> tuple[int, str | None]:
    """Check the signatures and replay the rules. Return the signature count and any error from saving the copy."""
    origin = log.origin
    size = checked.size
    start = 0 if reusable is None else min(reusable.signed_size, reusable.size)
    with replay_copy.open_copy(copy_file, tx, origin, size, checked.root, resume=reusable is not None) as copy:
        signature_result = signatures.SignaturesChecked()
        if task.signatures:
            with report_unexpected_errors(findings, "the signatures", origin=origin):
                keys = _load_keys(tx, copy, origin, start)
                signature_result = signatures.check(tx, origin, findings, start=start, keys=keys, progress=progress)
            passes.finish("signatures")
        if not task.policy:
            return signature_result.count, None
        with report_unexpected_errors(findings, "the rules", origin=origin):
            replay.check(
                tx,
                origin,
                findings,
                copy,
                size=size,
                void=signature_result.void,
                progress=progress,
                all_rows=not task.incremental,
            )
        passes.finish("policy")
        return signature_result.count, None if findings.list or copy_file is None else copy.keep()


def _load_keys(tx: Tx, copy: ReplayCopy, origin: str, start: int) -> KeyHistory:
    """Return the keys as of entry `start`. A damaged replay copy is rebuilt, and is not a finding."""
    if copy.resumed:
        try:
            return key_validity.load_keys_at(tx, copy.tx, origin, start)
        except UNFORESEEN:
            copy.reset()
    return key_validity.load_keys_at(tx, None, origin, start)


if __name__ == "__main__":
    runner.run_worker(VoteTask, verify)
