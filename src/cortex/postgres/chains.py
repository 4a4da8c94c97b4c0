"""The checkpoint, the export and the verification of one user's chain. The last two read every row again."""

from functools import partial
from typing import Any

from cortex.base import limits
from cortex.base.progress import ignore_progress
from cortex.db.connect import Tx
from cortex.errors import Corrupt, Invalid, NotFound
from cortex.ledger import attribution, chain, checkpoint, merkle, verification
from cortex.ledger.findings import Findings, report_unexpected_errors
from cortex.memory.ops.users.requests import UserCheckpoint, UserLedger, UserVerification
from cortex.postgres.loading import ALL_PARTS
from cortex.postgres.tables import LOG_ID, ChainRow
from cortex.postgres.transactions import UserTransactions, check_signature
from cortex.postgres.working_copy import WorkingCopy
from cortex.trust.texts import fact_texts


async def read_checkpoint(transactions: UserTransactions, project: str) -> UserCheckpoint:
    signer = transactions.make_signer(project)

    async def read(copy: WorkingCopy) -> UserCheckpoint:
        row = _require_chain(copy)
        check_signature(copy, signer)
        return UserCheckpoint(note=row.checkpoint, size=row.size, trust=f"log {signer.vkey}")

    return await transactions.read(project, read)


async def export_chain(transactions: UserTransactions, project: str) -> UserLedger:
    async def read(copy: WorkingCopy) -> UserLedger:
        note = _require_chain(copy).checkpoint
        rows = copy.tx.execute(f"SELECT {chain.LEAF_COLUMNS} FROM transactions ORDER BY log, idx")
        return UserLedger(leaves=[chain.encode_row(row).decode() for row in rows], checkpoints=[note])

    return await transactions.read(project, read, ALL_PARTS, reloads=True)


async def verify_chain(transactions: UserTransactions, project: str, note: str | None) -> UserVerification:
    signer = transactions.make_signer(project)
    earlier = None if note is None else _parse_earlier(note, signer)
    report = await _verify_user(transactions, project, earlier, reloads=True)
    # An image that was made of damaged rows would outlast their repair.
    has_image = transactions.connections.fetch("SELECT 1 FROM cortex.image WHERE project = %s", (project,))
    if report.ok and has_image and not (await _verify_user(transactions, project, None, reloads=False)).ok:
        transactions.connections.fetch("DELETE FROM cortex.image WHERE project = %s RETURNING 1", (project,))
    return report


async def _verify_user(
    transactions: UserTransactions, project: str, earlier: checkpoint.Checkpoint | None, *, reloads: bool
) -> UserVerification:
    signer = transactions.make_signer(project)
    try:
        return await transactions.read(project, partial(_verify_copy, signer, earlier), ALL_PARTS, reloads=reloads)
    except Corrupt as error:
        findings = Findings()
        findings.add("FACT_CHANGED", error.message, origin=signer.name)
        return _build_report(findings, 0)


def _require_chain(copy: WorkingCopy) -> ChainRow:
    if copy.row is None or not copy.row.size:
        raise NotFound("this user has no chain", "it begins with their first message or fact")
    return copy.row


def _parse_earlier(note: str, signer: checkpoint.Signer) -> checkpoint.Checkpoint:
    # Editors and shells change the line endings of a saved note.
    restored = note.removeprefix("\ufeff").replace("\r\n", "\n").strip() + "\n"
    try:
        return checkpoint.verify(restored, [signer.vkey], origin=signer.name)
    except Corrupt as error:
        raise Invalid(
            f"invalid checkpoint for this user: {error.message}",
            "pass the `note` of a checkpoint that this database returned for the same user",
        ) from None


async def _verify_copy(
    signer: checkpoint.Signer, earlier: checkpoint.Checkpoint | None, copy: WorkingCopy
) -> UserVerification:
    tx = copy.tx
    findings = Findings()
    hashes: list[Any] = [hashed for (hashed,) in tx.execute("SELECT hash FROM transactions ORDER BY log, idx")]
    with report_unexpected_errors(findings, "the chain", origin=signer.name):
        if earlier is not None:
            _compare_earlier(hashes, earlier, findings)
        if state := chain.find_active_log(tx):
            _rebuild_tree(tx, state, hashes, _require_chain(copy).checkpoint)
            verification.check(
                tx, state, findings, own_vkey=signer.vkey, remembered=None, incremental=False, progress=ignore_progress
            )
            attribution.check(tx, findings, attribution.ChainHead(), incremental=False)
    with report_unexpected_errors(findings, "the texts", "FACT_CHANGED", origin=signer.name):
        fact_texts.check(tx, findings, since={}, progress=ignore_progress)
    copy.clear()
    return _build_report(findings, len(hashes))


def _compare_earlier(hashes: list[bytes], earlier: checkpoint.Checkpoint, findings: Findings) -> None:
    if len(hashes) < earlier.size:
        message = f"the chain has only {len(hashes)} entries, but the earlier checkpoint covers {earlier.size}"
        findings.add("ROLLBACK", message, origin=earlier.origin)
    elif merkle.compute_root(hashes[: earlier.size]) != earlier.root:
        message = "the entries do not match the root of the earlier checkpoint"
        findings.add("HISTORY_REWRITTEN", message, origin=earlier.origin, entry=earlier.size)


def _rebuild_tree(tx: Tx, state: chain.LogState, hashes: list[bytes], note: str) -> None:
    """Add the rows that the verification of a database file expects, but PostgreSQL does not store."""
    subtrees: list[bytes] = []
    for idx, hashed in enumerate(hashes):
        nodes = merkle.append_to_range(subtrees, idx, hashed)[limits.NODE_LEVEL_MIN :]
        tx.executemany(f"INSERT INTO ledger_node (log, level, idx, hash) VALUES ({LOG_ID}, ?, ?, ?)", nodes)
    tx.execute(
        "INSERT INTO ledger_checkpoint (log, seq, tree_size, tree_root, note, created_at) VALUES (?, 1, ?, ?, ?, ?)",
        (LOG_ID, state.size, state.root, note, state.ts),
    )


def _build_report(findings: Findings, entries: int) -> UserVerification:
    return UserVerification(ok=not findings.list, findings=findings.list, more_findings=findings.more, entries=entries)
