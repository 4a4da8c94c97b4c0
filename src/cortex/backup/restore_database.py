"""Putting a backup of the database in the place of the current file, also where that cannot be opened."""

import os
import shutil
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Annotated

import apsw
from msgspec import Meta, Struct, structs

from cortex.app import actor_of, open_app
from cortex.backup.carry_over import CarriedChange, CarryOver, Dropped
from cortex.backup.work_folder import make_work_folder
from cortex.base import times
from cortex.base.plurals import counted
from cortex.base.progress import Progress
from cortex.base.system.files import stat_or_none
from cortex.db import backup, migrate, schema_check
from cortex.db.connect import Tx, connect, create_file, enable_wal, value
from cortex.db.replace import replace
from cortex.db.sqlite_errors import translate
from cortex.errors import Conflict, Corrupt, CortexError, Invalid, Unavailable
from cortex.ledger import chain, checkpoint_signing, verified_state
from cortex.ledger.findings import Verification
from cortex.ledger.node_key import NodeKey
from cortex.memory import counts
from cortex.ops import journal
from cortex.ops.node import restore_diff
from cortex.ops.node.private_backups import unpack_private_file
from cortex.ops.node.restore_diff import RestoreDiff, RevertedChange
from cortex.ops.verification import facts_log, runner, votes_log
from cortex.ops.votes import log
from cortex.retrieval.index import hnsw
from cortex.settings import Settings
from cortex.votes.receipts.comparison import drop_reasons

# Where a replaced work file is kept, and a note on its workspace.
_Installed = tuple[Path | None, str | None]


class Restored(Struct, frozen=True, kw_only=True):
    """A restored file. `before` is where the file that was there went; `origin` is the new log that it goes on with."""

    path: str
    source: str
    before: str | None
    origin: str
    entries: int
    facts: Annotated[int, Meta(description="Facts that are believed, as `cortex status` counts them.")]
    forgotten: Annotated[
        int | None,
        Meta(description="Facts there again that the replaced file had forgotten; null where that is unknown."),
    ]
    forgotten_ids: Annotated[list[str], Meta(description="The first of them: `cortex forget ID` erases each again.")]
    undone: Annotated[
        list[RevertedChange], Meta(description="What was said of agents, keys, facts, rules since the backup.")
    ]
    undone_more: Annotated[int, Meta(description="How much of that is not shown.")]
    untold: Annotated[list[str], Meta(description="What could not be checked in the replaced file, and why.")]
    note: Annotated[str | None, Meta(description="What could not be done, and what that means.")] = None
    votes_note: Annotated[str | None, Meta(description="How the votes log goes on, where there is one.")] = None
    files: Annotated[int | None, Meta(description="Files of keys and settings in a backup with --all.")] = None
    files_before: Annotated[list[str], Meta(description="Copies of the different files that they replaced.")] = []
    settings_changed: Annotated[list[str], Meta(description="Paths in the settings that were adapted.")] = []
    workspaces: Annotated[int, Meta(description="Workspaces of code memory whose work files were restored.")] = 0
    workspace_errors: Annotated[list[str], Meta(description="Why other work files could not be put in place.")] = []
    private: Annotated["Restored | None", Meta(description="The same report for the private file.")] = None

    workspace_notes: Annotated[list[str], Meta(description="What became of forgotten versions.")] = []
    carried_over: Annotated[list[CarriedChange], Meta(description="What stays revoked, retracted or forgotten.")] = []
    carried_over_more: Annotated[int, Meta(description="How much of that is not shown.")] = 0
    dropped: Annotated[Dropped | None, Meta(description="What the backup lacks; null where that is unknown.")] = None
    warnings: Annotated[list[str], Meta(description="What was revoked or forgotten and is, or may be, back.")] = []

    @property
    def exit_code(self) -> int:
        """1 when the memory was restored but a workspace was not, or something revoked may be back."""
        return 1 if self.warnings or self.workspace_errors or (self.private and self.private.exit_code) else 0


def restore(settings: Settings, source: Path, progress: Progress, *, restore_forgotten: bool = False) -> Restored:
    """Put a backup in the place of the current file, after verifying it, and verify what is there then.

    Everything is made ready in a copy: the present schema, the new origin (so that no entry of the old one is ever used
    twice), the verification. Then the copy's content replaces the file's in one transaction, and what it replaces is
    kept beside it: other processes may go on using the file, and nothing that they committed is lost.
    Revocations are carried over, and so are erasures and retractions unless `restore_forgotten`.
    Raises Corrupt for a backup that is damaged or was tampered with; then nothing is changed.
    """
    return _restore(settings, source, progress, CarryOver(settings, restore_forgotten=restore_forgotten))


def _restore(settings: Settings, source: Path, progress: Progress, carry: CarryOver) -> Restored:
    _check_source(settings, source)
    restore_forgotten = carry.restore_forgotten
    try:
        with ExitStack() as stack:
            copy, votes_note = _copied(stack, settings, source, progress)
            private = _restore_private_file(settings, copy, progress, restore_forgotten=restore_forgotten)
            installers = _unpack_work_files(settings, copy, progress, restore_forgotten=restore_forgotten)
            kept, sound = _put(settings, copy, carry)
            installed, failures = _install_work_files(installers)
        hnsw.delete(settings.db)  # of what was there before; nothing uses it any more
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as restored:
            restored.execute("BEGIN")
            report, after = _examined(restored, settings, progress)
            facts, is_member = counts.count(restored).facts, _name_member(restored) is not None
    except apsw.Error as error:
        raise translate(error, str(settings.db)) from error
    _refuse_tampered(report, settings.db)
    # Restoring is the owner's own rollback: what is remembered starts again from here.
    unsaved = verified_state.update(settings.home, settings.db, lambda _: after, mend=True)
    known = _compared(settings, kept, sound=sound)
    if is_member:  # no change of agents, keys or rules is undone: the cluster still has them
        known = RestoreDiff(forgotten=known.forgotten, forgotten_ids=known.forgotten_ids, untold=known.untold)
    result = Restored(
        path=str(settings.db),
        source=str(source),
        before=None if kept is None else str(kept),
        origin=report.logs[-1].origin,
        entries=sum(log.size for log in report.logs),
        facts=facts,
        forgotten=known.forgotten,
        forgotten_ids=known.forgotten_ids,
        undone=known.undone,
        undone_more=known.undone_more,
        untold=[*carry.problems, *known.untold],
        note=f"{unsaved}: `cortex ledger verify` may take the restored file for a rollback" if unsaved else None,
        votes_note=votes_note,
        workspaces=len(installed),
        workspace_errors=failures,
        private=private,
        files_before=[str(path) for path, _ in installed if path is not None],
        workspace_notes=[note for _, note in installed if note is not None],
    )
    return _report_carried(settings, result, carry, known, restore_forgotten=restore_forgotten)


def _check_source(settings: Settings, source: Path) -> None:
    at = stat_or_none(source)
    if at is None:
        raise Unavailable(f"there is no file {source}", "give the path of a backup that `cortex backup` made")
    current = stat_or_none(settings.db)
    if current is not None and os.path.samestat(at, current):
        raise Conflict(f"{source} is the file that would be replaced", "give the path of a backup")


def _report_carried(
    settings: Settings, restored: Restored, carry: CarryOver, known: RestoreDiff, *, restore_forgotten: bool
) -> Restored:
    """Complete the report. Receipts from a backup may quote erased facts, so their reasons are dropped here."""
    warnings = list(carry.warnings)
    erased = [change.subject for change in carry.changes if change.kind == "forget"]
    if erased and carry.votes_origin:
        warnings += drop_reasons(settings.home, carry.votes_origin, *erased)
    if known.revived:
        warnings.append(
            f"{counted(known.revived, 'revocation or rotation', 'revocations or rotations')} must be repeated"
        )
    if known.forgotten and not restore_forgotten:
        warnings.append("forgotten facts are back")
    shown = carry.changes[: restore_diff.RESTORE_TOLD_MAX]
    return structs.replace(
        restored,
        carried_over=shown,
        carried_over_more=len(carry.changes) - len(shown),
        dropped=carry.dropped,
        warnings=warnings,
    )


def _restore_private_file(
    settings: Settings, copy: Path, progress: Progress, *, restore_forgotten: bool
) -> Restored | None:
    """Restore the private file that a backup holds. If it holds none, the current one stays."""
    unpacked = unpack_private_file(settings, copy)
    if unpacked is None:
        return None
    private = settings.for_private_file()
    return _restore(private, unpacked, progress, CarryOver(private, restore_forgotten=restore_forgotten, shared=copy))


def _unpack_work_files(
    settings: Settings, copy: Path, progress: Progress, *, restore_forgotten: bool
) -> list[Callable[[], _Installed]]:
    """Take the work files of code memory out of the copy and check them. Returns what installs each."""
    with closing(connect(copy, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        if not tx.table_exists("main", "packed_work_file"):
            return []
        from cortex.code.workspaces.backup import install_work_file, unpack_work_files  # only for such a backup

        try:
            unpacked = unpack_work_files(tx, copy.with_name("code"), progress)
            tx.execute("DROP TABLE packed_work_file")
        except OSError as error:
            raise Unavailable(f"{copy.parent} cannot be written ({error.strerror})", "nothing was changed") from None
    return [
        partial(install_work_file, settings.code_folder, path, restore_forgotten=restore_forgotten) for path in unpacked
    ]


def _install_work_files(installers: list[Callable[[], _Installed]]) -> tuple[list[_Installed], list[str]]:
    """The kept copies, and the errors. The database is already replaced, so a failure must not stop the restore."""
    kept, failures = [], []
    for install in installers:
        try:
            kept.append(install())
        except (CortexError, OSError, apsw.Error) as error:
            failures.append(str(error))
    return kept, failures


def _copied(stack: ExitStack, settings: Settings, source: Path, progress: Progress) -> tuple[Path, str | None]:
    """A verified copy of the backup with the present schema and a new origin, beside the file; `stack` removes it.

    And how its votes log goes on.
    """
    path = stack.enter_context(make_work_folder(settings.db)) / "restored.db"
    with closing(connect(source, busy_timeout_ms=settings.busy_timeout_ms)) as origin:
        older = migrate.pending_migrations(origin, str(source), migrate.load_migrations())
        if older and not migrate.version(origin):
            raise Invalid(f"{source} is empty", "give the path of a backup that `cortex backup` made")
        backup.check_integrity(origin, str(source))
        backup.copy_to(origin, path)
    with closing(connect(path, busy_timeout_ms=settings.busy_timeout_ms)) as copy:
        copy.execute("BEGIN IMMEDIATE")
        migrate.apply(copy, older)
        report, _ = _examined(copy, settings, progress)
        _refuse_tampered(report, source)
        key = NodeKey(settings.node_key_path)
        checkpoint_signing.begin_origin(copy, chain.active_log(copy), key, at=times.now(), actor=actor_of(settings))
        votes_note = _prepare_member(stack, settings, copy) or log.mark_restored(copy, settings, key)
        copy.execute("COMMIT")
    return path, votes_note


def _prepare_member(stack: ExitStack, settings: Settings, copy: Tx) -> str | None:
    """How the votes log goes on if the file or its backup belongs to a cluster, else None."""
    try:
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            current = _name_member(tx)
    except (apsw.Error, CortexError):
        current = None  # missing, damaged, or older than clusters
    if current is None and _name_member(copy) is None:
        return None
    from cortex.cluster.consensus.restore import prepare_member_restore  # a single node imports nothing of clusters

    return prepare_member_restore(stack, settings.db, current, _name_member(copy))


def _name_member(tx: Tx) -> str | None:
    if journal.read_ordering(tx) == "local":
        return None
    return str(value(tx, "SELECT 'member ' || node || ' of cluster ' || cluster FROM member"))


def _examined(tx: Tx, settings: Settings, progress: Progress) -> tuple[Verification, verified_state.VerifiedState]:
    """Every pass over both logs, compared with nothing but each other; what is to be remembered of them.

    The report is that of the transactions, with the findings of both.
    """
    key = NodeKey(settings.node_key_path)
    report, logs = facts_log.examine(tx, key, runner.NOTHING, text=True, incremental=False, progress=progress)
    task = votes_log.VoteTask(
        database=str(settings.db),
        home=str(settings.home),
        key=str(key.path),
        busy_timeout_ms=settings.busy_timeout_ms,
        incremental=False,
        accept=True,
    )
    votes, remembered = votes_log.examine(tx, task, None, None, progress)
    report = structs.replace(report, ok=report.ok and votes.ok, findings=[*report.findings, *votes.findings])
    return report, verified_state.VerifiedState(path=str(settings.db), logs=logs, votes=remembered)


def _refuse_tampered(report: Verification, path: Path) -> None:
    if not report.ok:
        told = "; ".join(f"{finding.code} {finding.what}" for finding in report.findings[:3])
        raise Corrupt(f"{path} does not verify: {told}", "restore another backup")


def _compared(settings: Settings, kept: Path | None, *, sound: bool) -> RestoreDiff:
    """What the file knew that was replaced, by the copy of it. The restored file stands: nothing here is a failure."""
    if kept is None:
        return RestoreDiff(forgotten=0)
    if not sound:
        # Opening it could change it, and a damaged file must stay as it was found.
        told = f"{kept} is damaged or not as Cortex made it: what was forgotten and revoked in it could not be told"
        return RestoreDiff(forgotten=None, untold=[told])
    try:
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as restored:
            return restore_diff.compare(restored, kept)
    except (apsw.Error, CortexError) as error:
        return RestoreDiff(forgotten=None, untold=[f"{kept} could not be compared: {error}"])


def _put(settings: Settings, copy: Path, carry: CarryOver) -> tuple[Path | None, bool]:
    """Let the file hold what `copy` holds. Returns where is kept what it held before, and whether that was sound.

    None where there was nothing.
    """
    stamp = "".join(char for char in times.now() if char.isdigit())
    if stat_or_none(settings.db) is None:
        _fill(settings, copy)
        return None, True
    kept = settings.db.with_name(f"{settings.db.name}.before-restore-{stamp}.bak")
    try:
        _exchange(settings, copy, kept, carry)
        return kept, True
    except (Corrupt, Invalid, apsw.CorruptError) as error:
        # A file without its signing key beside it may be anything: only what was Cortex's is put aside.
        if isinstance(error, Invalid) and stat_or_none(settings.node_key_path) is None:
            raise
        kept = settings.db.with_name(f"{settings.db.name}.damaged-{stamp}")
        _carry_from_damaged(settings, copy, carry)
        for ending in ("", "-wal", "-shm"):
            part = Path(f"{settings.db}{ending}")
            if stat_or_none(part) is not None:
                part.rename(f"{kept}{ending}")
        _fill(settings, copy)
    return kept, False


def _carry(settings: Settings, copy: Path, replaced: Path, carry: CarryOver) -> None:
    with closing(connect(copy, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        carry.apply(tx, replaced)


def _carry_from_damaged(settings: Settings, copy: Path, carry: CarryOver) -> None:
    """Read a copy of the damaged file, which itself must stay as it was found."""
    readable = copy.with_name("damaged.db")
    with suppress(OSError):  # then nothing can be read, which `carry` reports
        for ending in ("", "-wal"):
            shutil.copyfile(f"{settings.db}{ending}", f"{readable}{ending}")
    _carry(settings, copy, readable, carry)


def _exchange(settings: Settings, copy: Path, kept: Path, carry: CarryOver) -> None:
    """Replace the content of a sound file, which is copied to `kept` while nobody can write to it."""
    open_app(settings, face="cli", create=False).close()  # brings it to the present schema
    with (
        closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as target,
        closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as reader,
    ):
        if changed := schema_check.differences(target, migrate.load_migrations()):
            raise Corrupt(f"{settings.db} is not as Cortex made it: {'; '.join(changed[:3])}", "it is put aside")

        def keep() -> None:  # under the write lock, so that no revocation is missed
            backup.copy_to(reader, kept)
            _carry(settings, copy, kept, carry)

        replace(target, copy, keep)


def _fill(settings: Settings, copy: Path) -> None:
    """Make the file with the content of `copy`."""
    create_file(settings.db)
    with (
        closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as target,
        closing(connect(copy, busy_timeout_ms=settings.busy_timeout_ms)) as origin,
    ):
        enable_wal(target, settings.busy_timeout_ms)
        backup.overwrite(target, origin)
