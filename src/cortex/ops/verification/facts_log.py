"""Verify the facts ledger: all passes on one snapshot, here or in a worker process."""

from collections.abc import Iterable
from pathlib import Path

from msgspec import structs

from cortex.base import times
from cortex.base.plurals import counted
from cortex.base.progress import Progress
from cortex.db.connect import Tx, value
from cortex.ledger import attribution, chain, verification, verified_state
from cortex.ledger.findings import Findings, LogChecked, Verification, unforeseen
from cortex.ledger.node_key import NodeKey
from cortex.ledger.witnesses import compare
from cortex.ledger.witnesses.compare import WitnessNote
from cortex.memory import change_order
from cortex.memory.checks import fact_texts
from cortex.ops.verification import runner
from cortex.ops.verification.runner import NOTHING, LedgerTask

# Every pass over the transactions logs, where none is left out. What is not incremental also has `structure`.
PASSES = frozenset({"schema", "integrity", "checkpoints", "text"})

# The tables that the passes read, and so their indexes.
_TABLES = (
    "transactions", "ledger_log", "ledger_node", "ledger_checkpoint", "project", "fact", "revision", "import_run",
    "attribution",
)  # fmt: skip


class VerificationTask(LedgerTask, frozen=True, kw_only=True):
    """The transactions logs, and the texts of their facts if `text`; against the `notes` that witnesses hold."""

    notes: list[WitnessNote] = []


def verify(tx: Tx, task: VerificationTask, progress: Progress) -> Verification:
    """Every pass over every log, on the snapshot of `tx`. What is valid is remembered outside the file."""
    kept = runner.load_remembered(task)
    key = NodeKey(Path(task.key))
    report, remember = examine(
        tx, key, kept, text=task.text, incremental=task.incremental, progress=progress, notes=task.notes
    )
    if report.ok:
        # Another verification may have remembered more meanwhile: what is remembered never shrinks by itself.

        def change(newer: verified_state.VerifiedState) -> verified_state.VerifiedState:
            before = NOTHING if task.accept else newer
            return structs.replace(newer, logs=[_longer(log, before.log_state(log.origin)) for log in remember])

        report = structs.replace(report, not_remembered=runner.update_remembered(task, change))
    return report


def _longer(one: verified_state.VerifiedLog, other: verified_state.VerifiedLog | None) -> verified_state.VerifiedLog:
    if other is None:
        return one
    chosen = one if (one.size, one.text_size) >= (other.size, other.text_size) else other
    key_records = max(one.key_records, other.key_records)
    return structs.replace(chosen, whole_at=max(one.whole_at, other.whole_at), key_records=key_records)


def examine(
    tx: Tx, key: NodeKey, kept: verified_state.VerifiedState, *, text: bool, incremental: bool, progress: Progress,
    notes: Iterable[WitnessNote] = (),
) -> tuple[Verification, list[verified_state.VerifiedLog]]:  # fmt: skip
    """Every pass, against what was `kept` and what witnesses hold.

    Returns the report and what is to be remembered if it is good.
    """
    findings = Findings()
    passes = ["schema"]
    states: list[chain.LogState] = []
    checked: list[LogChecked] = []
    remember: list[verified_state.VerifiedLog] = []
    revisions = erased = 0
    readable = runner.check_schema(tx, findings)
    if readable:
        if not incremental:
            runner.check_structure(tx, _TABLES, findings)
            passes.append("structure")
        with unforeseen(findings, "the log", "TREE_STATE"):
            states = chain.logs(tx)
            checked, remember = _check_logs(tx, states, kept, key, findings, incremental, progress)
            compare.compare(tx, states, notes, findings)
        with unforeseen(findings, "the API key records", "KEY_RECORD"):
            known = attribution.ChainHead(*max((log.key_records for log in kept.logs), default=(0, "")))
            size, hashed = attribution.check(tx, findings, known, incremental=incremental)
            remember = [structs.replace(log, key_records=(size, hashed)) for log in remember]
        passes += ["integrity", "checkpoints"]
    if text and readable:
        since = {state.id: _texts_checked(kept, state) for state in states if incremental}
        with unforeseen(findings, "the texts of facts"):
            revisions, erased = fact_texts.check(tx, findings, since=since, progress=progress)
        passes.append("text")
        remember = [structs.replace(log, text_size=log.size) for log in remember]
    if text and not incremental:
        remember = [structs.replace(log, whole_at=log.verified_at) for log in remember]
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
    return report, remember


def _check_logs(
    tx: Tx,
    states: list[chain.LogState],
    kept: verified_state.VerifiedState,
    key: NodeKey,
    findings: Findings,
    incremental: bool,
    progress: Progress,
) -> tuple[list[LogChecked], list[verified_state.VerifiedLog]]:
    checked: list[LogChecked] = []
    remember: list[verified_state.VerifiedLog] = []
    for state in states:
        own = runner.own_vkey(key, state.origin)
        before = kept.log_state(state.origin)
        log, after = verification.unread_log(state), None
        with unforeseen(findings, "the log", origin=state.origin):
            log, after = verification.check(
                tx, state, findings, own_vkey=own, remembered=before, incremental=incremental, progress=progress
            )
        checked.append(log)
        if after is not None:
            earlier = {"whole_at": before.whole_at if before else "", "text_size": _texts_checked(kept, state)}
            remember.append(structs.replace(after, verified_at=times.now(), **earlier))
    if change_order.is_merged(tx):
        _check_predecessor(tx, findings)
    else:
        _check_order(tx, states, checked, findings)
    for number, table, code in tx.execute(_STRAY_ROWS):
        findings.add(str(code), f"{table} has rows of log {number}, and there is no such log")
    held = {state.origin for state in states}
    for before in kept.logs:
        if before.origin not in held:
            findings.add(
                "ROLLBACK",
                f"the log that had {counted(before.size, 'entry', 'entries')} at {before.verified_at} is gone",
                origin=before.origin,
            )
    return checked, remember


def _texts_checked(kept: verified_state.VerifiedState, state: chain.LogState) -> int:
    """Up to which entry of a log the texts were checked before."""
    before = kept.log_state(state.origin)
    return 0 if before is None else min(before.text_size, state.size)


def _check_order(tx: Tx, states: list[chain.LogState], checked: list[LogChecked], findings: Findings) -> None:
    """The last log is the active one, and each but the first names the log before it as that log is."""
    before: LogChecked | None = None
    for state, log in zip(states, checked, strict=True):
        if state.active != (state is states[-1]):
            findings.add("TREE_STATE", "another log than the last one is active", origin=state.origin)
        named = value(tx, "SELECT parent FROM transactions WHERE log = ? AND idx = 0", (state.id,))
        expected = None if before is None else f"{before.origin} {before.size} {before.root}"
        if named != expected:
            told = f"it goes on from {named}, and before it is {expected}"
            findings.add("HISTORY_REWRITTEN", told, origin=state.origin, entry=0)
        before = log


def _check_predecessor(tx: Tx, findings: Findings) -> None:
    """In a merged file, the log that the active one continues is held as it is named, though it may have grown.

    Other nodes' logs arrive in any order, and may continue a fork that was given up since.
    """
    state = chain.active_log(tx)
    named = state and value(tx, "SELECT parent FROM transactions WHERE log = ? AND idx = 0", (state.id,))
    if state is None or named is None:
        return
    origin, size, root = str(named).split(" ")
    before = chain.find_log(tx, origin)
    if before is None or before.size < int(size) or chain.open_log(tx, before.id).compute_root(int(size)).hex() != root:
        findings.add("HISTORY_REWRITTEN", f"it goes on from {named}, which is not held", origin=state.origin, entry=0)


# Which logs the entries name, found by seeking; a scan would read every entry.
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
