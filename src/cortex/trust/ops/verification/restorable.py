"""The verification that a restore requires of a backup. A new backup gets it too, so that no fault shows too late."""

import asyncio
from contextlib import closing
from pathlib import Path

import apsw
from msgspec import structs

from cortex.base import limits
from cortex.base.progress import Progress
from cortex.db import backup, migrate
from cortex.db.connect import Tx, connect_reader, query_integer
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError
from cortex.ledger.findings import Verification
from cortex.ledger.node_key import NodeKey
from cortex.ledger.verified_state import VerifiedState
from cortex.settings import Settings
from cortex.trust.ops.verification import facts_log, runner, votes_log
from cortex.trust.ops.verification.votes_log import VoteTask

FINDINGS_NAMED_MAX = 3


def build_task(settings: Settings) -> VoteTask:
    return VoteTask(
        database=str(settings.db),
        home=str(settings.home),
        key=str(settings.node_key_path),
        busy_timeout_ms=settings.busy_timeout_ms,
        incremental=False,
        accept=True,
    )


def verify_logs(tx: Tx, task: VoteTask, progress: Progress) -> tuple[Verification, VerifiedState]:
    """Verify both logs in full, ignoring any saved verification state.

    Return the transaction log's report with the findings of both logs, and the verification state to save.
    """
    key = NodeKey(Path(task.key))
    report, logs = facts_log.examine(tx, key, runner.NOTHING, text=True, incremental=False, progress=progress)
    votes, remembered = votes_log.examine(tx, task, None, None, progress)
    added = [finding for finding in votes.findings if finding not in report.findings]  # both check the schema
    report = structs.replace(report, ok=report.ok and votes.ok, findings=[*report.findings, *added])
    return report, VerifiedState(path=task.database, logs=logs, votes=remembered)


def describe_failure(report: Verification, path: str) -> str:
    summary = "; ".join(f"{finding.code} {finding.what}" for finding in report.findings[:FINDINGS_NAMED_MAX])
    return f"{path} failed verification: {summary}"


async def find_restore_error(settings: Settings, progress: Progress, *, with_private: bool) -> str | None:
    """Verify the databases that were just backed up. Return the reason if a restore may refuse their copy."""
    databases = [settings] if settings.url is None else []
    if with_private and settings.private_db.exists():
        databases.append(settings.for_private_file())
    for database in databases:
        try:
            report = await _verify_database(database, progress)
        except (CortexError, apsw.Error) as error:
            cause = error if isinstance(error, CortexError) else translate(error, str(database.db))
            return f"cannot tell whether this backup can be restored: {cause.message}"
        if not report.ok:
            return f"`cortex restore` will refuse this backup, because {describe_failure(report, str(database.db))}"
    return None


async def _verify_database(settings: Settings, progress: Progress) -> Verification:
    """Verify a large database in a worker process, so that it does not delay a server's requests."""
    task = build_task(settings)
    pages_kib = limits.SMALL_PAGES_KIB if settings.edge_mode == "on" else limits.PAGES_KIB

    def verify_if_small() -> Verification | None:
        with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms, pages_kib=pages_kib)) as tx:
            tx.execute("BEGIN")
            # An edge device does not have enough RAM for a second process.
            if settings.edge_mode != "on" and _count_entries(tx) > limits.VERIFY_INLINE_LEAVES:
                return None
            return _verify_migrated(tx, task, progress)

    report = await asyncio.to_thread(verify_if_small)
    return report or await runner.run_in_worker(__name__, task, Verification, progress)


def _count_entries(tx: Tx) -> int:
    tables = [table for table in ("transactions", "vote_ledger") if tx.table_exists("main", table)]
    return sum(query_integer(tx, f"SELECT count(*) FROM {table}") for table in tables)


def _verify_migrated(tx: Tx, task: VoteTask, progress: Progress) -> Verification:
    """Verify a database with the newest schema, as a restore does. An older one is migrated in a temporary file."""
    pending = migrate.list_pending_migrations(tx, task.database, migrate.load_migrations())
    if not pending:
        return verify_logs(tx, task, progress)[0]
    with closing(apsw.Connection("")) as copy:
        backup.overwrite(copy, tx)
        copy.execute("PRAGMA foreign_keys = ON; PRAGMA trusted_schema = OFF; BEGIN")
        migrate.apply(copy, pending)
        return verify_logs(copy, task, progress)[0]


if __name__ == "__main__":
    runner.run_worker(VoteTask, _verify_migrated)
