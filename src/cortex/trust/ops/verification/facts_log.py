"""Verify the facts ledger: all passes on one snapshot, here or in a worker process."""

from collections.abc import Iterable
from pathlib import Path

from msgspec import structs

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.db.connect import Tx, query_value
from cortex.ledger import attribution, chain, verification, verified_state
from cortex.ledger.findings import Findings, LogChecked, Verification, report_unexpected_errors
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts import change_order
from cortex.trust.ops.verification import runner
from cortex.trust.ops.verification.runner import NOTHING, LedgerTask
from cortex.trust.texts import fact_texts
from cortex.trust.witnesses import client
from cortex.trust.witnesses.client import WitnessNote

# The passes of a complete verification. A non-incremental run also has `structure`.
PASSES = frozenset({"schema", "integrity", "checkpoints", "text"})

# The tables that the passes read. Their indexes are checked too.
_TABLES = (
    "transactions", "ledger_log", "ledger_node", "ledger_checkpoint", "project", "fact", "revision", "import_run",
    "attribution",
)  # fmt: skip


class VerificationTask(LedgerTask, frozen=True, kw_only=True):
    """A task to verify the transactions logs and compare them with the witnesses' `notes`."""

    notes: list[WitnessNote] = []


def verify(tx: Tx, task: VerificationTask, progress: Progress) -> Verification:
    """Run every pass over every log on the snapshot of `tx`. Save a valid result outside the database."""
    verified = runner.load_remembered(task)
    key = NodeKey(Path(task.key))
    report, to_save = examine(
        tx, key, verified, text=task.text, incremental=task.incremental, progress=progress, notes=task.notes
    )
    if report.ok:
        # Another verification may have saved a longer log in the meantime, and the saved state must never shrink.

        def merge_state(newer: verified_state.VerifiedState) -> verified_state.VerifiedState:
            before = NOTHING if task.accept else newer
            return structs.replace(
                newer, logs=[_pick_longer(log, before.find_log_state(log.origin)) for log in to_save]
            )

        report = structs.replace(report, not_remembered=runner.update_remembered(task, merge_state))
    return report


def _pick_longer(
    log: verified_state.VerifiedLog, other: verified_state.VerifiedLog | None
) -> verified_state.VerifiedLog:
    if other is None:
        return log
    chosen = log if (log.size, log.text_size) >= (other.size, other.text_size) else other
    key_records = max(log.key_records, other.key_records)
    return structs.replace(chosen, whole_at=max(log.whole_at, other.whole_at), key_records=key_records)


def examine(
    tx: Tx, key: NodeKey, verified: verified_state.VerifiedState, *, text: bool, incremental: bool, progress: Progress,
    notes: Iterable[WitnessNote] = (),
) -> tuple[Verification, list[verified_state.VerifiedLog]]:  # fmt: skip
    """Run every pass, comparing with the verified state and the witnesses' notes.

    Return the report, and the state to save if the report is valid.
    """
    findings = Findings()
    passes = ["schema"]
    states: list[chain.LogState] = []
    checked: list[LogChecked] = []
    to_save: list[verified_state.VerifiedLog] = []
    revisions = erased = 0
    readable = runner.check_schema(tx, findings)
    if readable:
        if not incremental:
            runner.check_structure(tx, _TABLES, findings)
            passes.append("structure")
        with report_unexpected_errors(findings, "the log", "TREE_STATE"):
            states = chain.list_logs(tx)
            checked, to_save = _check_logs(tx, states, verified, key, findings, incremental, progress)
            client.compare(tx, states, notes, findings)
        with report_unexpected_errors(findings, "the API key records", "KEY_RECORD"):
            known = attribution.ChainHead(*max((log.key_records for log in verified.logs), default=(0, "")))
            size, hashed = attribution.check(tx, findings, known, incremental=incremental)
            to_save = [structs.replace(log, key_records=(size, hashed)) for log in to_save]
        passes += ["integrity", "checkpoints"]
    if text and readable:
        since = {state.id: _count_checked_texts(verified, state) for state in states if incremental}
        with report_unexpected_errors(findings, "the texts of facts"):
            revisions, erased = fact_texts.check(tx, findings, since=since, progress=progress)
        passes.append("text")
        to_save = [structs.replace(log, text_size=log.size) for log in to_save]
    if text and not incremental:
        to_save = [structs.replace(log, whole_at=log.verified_at) for log in to_save]
    report = Verification(
        ok=not findings.list,
        findings=findings.list,
        more_findings=findings.more,
        logs=checked,
        passes=passes,
        entries=sum(log.size - log.checked_from for log in checked),
        revisions=revisions,
        erased=erased,
        not_remembered=None,
    )
    return report, to_save


def _check_logs(
    tx: Tx,
    states: list[chain.LogState],
    verified: verified_state.VerifiedState,
    key: NodeKey,
    findings: Findings,
    incremental: bool,
    progress: Progress,
) -> tuple[list[LogChecked], list[verified_state.VerifiedLog]]:
    checked: list[LogChecked] = []
    to_save: list[verified_state.VerifiedLog] = []
    for state in states:
        own = runner.find_own_vkey(key, state.origin)
        before = verified.find_log_state(state.origin)
        log = verification.summarize_unread_log(state)
        after = None
        with report_unexpected_errors(findings, "the log", origin=state.origin):
            log, after = verification.check(
                tx, state, findings, own_vkey=own, remembered=before, incremental=incremental, progress=progress
            )
        checked.append(log)
        if after is not None:
            earlier = {
                "whole_at": before.whole_at if before else "",
                "text_size": _count_checked_texts(verified, state),
            }
            to_save.append(structs.replace(after, verified_at=times.now(), **earlier))
    if change_order.is_merged(tx):
        _check_predecessor(tx, findings)
    else:
        _check_order(tx, states, checked, findings)
    for number, table, code in tx.execute(_STRAY_ROWS):
        findings.add(str(code), f"{table} has rows of the unknown log {number}")
    origins = {state.origin for state in states}
    for before in verified.logs:
        if before.origin not in origins:
            findings.add(
                "ROLLBACK",
                f"the log that had {format_count(before.size, 'entry', 'entries')} at {before.verified_at} is missing",
                origin=before.origin,
            )
    return checked, to_save


def _count_checked_texts(verified: verified_state.VerifiedState, state: chain.LogState) -> int:
    before = verified.find_log_state(state.origin)
    return 0 if before is None else min(before.text_size, state.size)


def _check_order(tx: Tx, states: list[chain.LogState], checked: list[LogChecked], findings: Findings) -> None:
    """Check that the last log is the active one, and that each log names its predecessor's origin, size and root."""
    before: LogChecked | None = None
    for state, log in zip(states, checked, strict=True):
        if state.active != (state is states[-1]):
            findings.add("TREE_STATE", "the active log is not the last one", origin=state.origin)
        parent = query_value(tx, "SELECT parent FROM transactions WHERE log = ? AND idx = 0", (state.id,))
        expected = None if before is None else f"{before.origin} {before.size} {before.root}"
        if parent != expected:
            message = f"the log claims to continue {parent}, but the previous log is {expected}"
            findings.add("HISTORY_REWRITTEN", message, origin=state.origin, entry=0)
        before = log


def _check_predecessor(tx: Tx, findings: Findings) -> None:
    """In a merged database, check that the active log's predecessor matches its record. It may have grown since.

    Other nodes' logs are not checked. They arrive in any order, and may continue a fork that was later abandoned.
    """
    state = chain.find_active_log(tx)
    parent = state and query_value(tx, "SELECT parent FROM transactions WHERE log = ? AND idx = 0", (state.id,))
    if state is None or parent is None:
        return
    origin, size, root = str(parent).split(" ")
    before = chain.find_log(tx, origin)
    if before is None or before.size < int(size) or chain.open_log(tx, before.id).compute_root(int(size)).hex() != root:
        findings.add(
            "HISTORY_REWRITTEN",
            f"the log continues {parent}, which is not in this database",
            origin=state.origin,
            entry=0,
        )


# Find the log ids of the entries by index seeks, because a scan would read every entry.
_STRAY_ROWS = """
WITH RECURSIVE named (log) AS (
    SELECT min(log) FROM transactions
    UNION ALL SELECT (SELECT min(t.log) FROM transactions AS t WHERE t.log > named.log) FROM named WHERE log IS NOT NULL
)
SELECT log, 'transactions', 'ORIGIN' FROM named WHERE log IS NOT NULL AND log NOT IN (SELECT id FROM ledger_log)
UNION ALL SELECT id, 'ledger_log', 'ORIGIN' FROM ledger_log WHERE log <> 'transactions'
UNION ALL SELECT DISTINCT log, 'ledger_checkpoint', 'CHECKPOINT_SEQ' FROM ledger_checkpoint
  WHERE log NOT IN (SELECT id FROM ledger_log)
UNION ALL SELECT DISTINCT log, 'ledger_node', 'TREE_NODE' FROM ledger_node WHERE log NOT IN (SELECT id FROM ledger_log)
LIMIT 10
"""


if __name__ == "__main__":
    runner.run_worker(VerificationTask, verify)
