"""Restore of the databases from a backup, even if the current ones cannot be opened. See DESIGN.md."""

import asyncio
import os
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal

import apsw
import msgspec
from msgspec import Meta, Struct, structs

from cortex.admin import private_backups, restore_diff
from cortex.admin.restore_diff import RestoreDiff, RevertedChange
from cortex.app import get_default_actor, open_app, open_private_app
from cortex.backup import staged_following
from cortex.backup.carry_over import CarryOver, Dropped
from cortex.backup.later_changes import LaterChanges
from cortex.backup.restore_record import describe_dropped_votes, end_sign_ins, record_restore
from cortex.backup.returning_access import AccessHolder, list_returning
from cortex.backup.salvage import DAMAGE, Salvaged, salvage_database
from cortex.backup.sides import Side
from cortex.backup.staged_writes import CarriedChange
from cortex.backup.staging import STAGE_WORKSPACES, UNPACK_WORKSPACES, LockedDatabase, Staging, open_staging
from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.base.system.files import stat_or_none
from cortex.db import backup, litestream, migrate
from cortex.db.connect import Tx, connect, connect_reader, query_value
from cortex.db.sqlite_errors import translate
from cortex.errors import Conflict, Corrupt, CortexError, Invalid, Unavailable
from cortex.ledger import chain, checkpoint_signing, verified_state
from cortex.ledger.findings import Verification
from cortex.ledger.node_key import NodeKey
from cortex.ledger.verified_state import VerifiedState
from cortex.memory.erasure import withdrawal_records
from cortex.memory.facts import counts
from cortex.memory.index import full_text, hnsw
from cortex.memory.ops.erasure import received
from cortex.memory.projects import hidden_facts, private_record
from cortex.memory.state_records import IS_PRIVATE
from cortex.ops import journal
from cortex.ops.client.recent_writes import COPY_DAYS
from cortex.settings import Settings, kept_copies, unkept
from cortex.settings.uploads import locate_uploads
from cortex.trust.access.api_key_records import has_key_holders
from cortex.trust.ops.agents import signing
from cortex.trust.ops.verification import restorable
from cortex.trust.ops.votes import log
from cortex.trust.votes import log as logs

# One of the two databases.
type Part = Literal["shared", "private"]

_PACKED_TABLES = ("packed_private_file", "packed_work_file", "packed_state_file")
_FOR_MEMBERS = (
    "connected clones announce this restore at each session's start until their user runs `cortex ledger accept`;"
    f" `cortex review --kind unshared` then offers their lost facts of the last {COPY_DAYS} days to share again"
)


class Restored(Struct, frozen=True, kw_only=True):
    """The result of a restore. `before` is the saved copy of the replaced database, and `origin` names the new log."""

    path: str
    source: str
    before: str | None
    origin: str
    entries: int
    facts: Annotated[int, Meta(description="The number of current facts, as in `cortex status`.")]
    forgotten: Annotated[
        int | None,
        Meta(description="The number of forgotten facts that the restore brought back; null if unknown."),
    ]
    forgotten_ids: Annotated[
        list[str], Meta(description="The first ids of those facts. `cortex forget ID` erases one again.")
    ]
    undone: Annotated[
        list[RevertedChange], Meta(description="Changes to agents, keys, facts and rules that the restore undid.")
    ]
    undone_more: Annotated[int, Meta(description="The number of undone changes not listed.")]
    untold: Annotated[list[str], Meta(description="Checks of the replaced database that failed, with reasons.")]
    note: Annotated[str | None, Meta(description="A step that failed, and its consequence.")] = None
    votes_note: Annotated[
        str | None, Meta(description="The state of the vote ledger after the restore, if one exists.")
    ] = None
    files: Annotated[int | None, Meta(description="The number of key and settings files in an --all backup.")] = None
    files_before: Annotated[list[str], Meta(description="Saved copies of the files that the restore replaced.")] = []
    settings_changed: Annotated[
        list[str], Meta(description="Paths in the settings that were changed for this machine.")
    ] = []
    workspaces: Annotated[int, Meta(description="The number of code workspaces that were restored.")] = 0
    workspace_errors: Annotated[
        list[str], Meta(description="Errors for the workspaces that could not be restored.")
    ] = []
    private: Annotated[Restored | None, Meta(description="The same report for the private database.")] = None

    workspace_notes: Annotated[list[str], Meta(description="Notes on forgotten file versions in the workspaces.")] = []
    carried_over: Annotated[
        list[CarriedChange], Meta(description="Revocations, corrections, retractions and erasures that were reapplied.")
    ] = []
    carried_over_more: Annotated[int, Meta(description="The number of reapplied changes not listed.")] = 0
    dropped: Annotated[
        Dropped | None, Meta(description="Counts of newer data that the backup lacks; null if unknown.")
    ] = None
    warnings: Annotated[list[str], Meta(description="Warnings about revoked or forgotten data that may be back.")] = []
    notes: Annotated[list[str], Meta(description="Notes on followed files, omitted parts and unknown changes.")] = []
    access_warnings: Annotated[
        list[AccessHolder],
        Meta(
            description="API keys and people that have access again, although they may have lost it since the backup."
        ),
    ] = []

    @property
    def exit_code(self) -> int:
        """1 if a workspace was not restored or if revoked or forgotten data may be back, otherwise 0."""
        return 1 if self.warnings or self.workspace_errors or (self.private and self.private.exit_code) else 0


@dataclass(frozen=True)
class RestoreOptions:
    """The caller's choices. `has_hub` says whether this machine has a hub after the restore."""

    source: str
    only: Part | None
    restore_forgotten: bool
    has_hub: bool


@dataclass
class _Database:
    """One of the two databases. `copy` is its backup in the work folder, and `current` its content before."""

    settings: Settings
    copy: Path | None = None
    is_restored: bool = False
    votes_note: str | None = None
    has_foreign_hashes: bool = False
    locked: LockedDatabase | None = None
    current: Salvaged | None = None


def restore(
    settings: Settings, source: Path, progress: Progress, *, restore_forgotten: bool = False, only: Part | None = None
) -> Restored:
    """Replace the databases with a backup, or `only` one of them. A part that the backup lacks stays as it is.

    The backup is prepared in a temporary copy, which is migrated, verified and given a new log origin, so that no index
    of the old origin is ever used twice. All parts then replace the current ones together, and the old content is saved
    next to them. Other processes can keep using the databases, and none of their commits is lost.

    Revocations are carried over. So are erasures, retractions and a team's corrections, unless `restore_forgotten` is
    set.

    A restore that fails changes nothing. Raises Corrupt if the backup is damaged or was tampered with.
    """
    check_source(settings, source)
    options = RestoreOptions(str(source), only, restore_forgotten, settings.hub_file.exists())
    with open_staging(settings) as staging:
        restored, _ = stage_restore(staging, settings, source, options, progress)
        commit_restore(staging, settings, restored, str(source.absolute()))
    if not restore_forgotten:
        restored.warnings.extend(settle_restored(settings))
    return restored


def settle_restored(settings: Settings) -> list[str]:
    """Erase what the withdrawal records cover, because the backup may have copies that the replaced data lacked."""
    try:
        unkept.reset_hash_dates(settings.home)
        if not private_record.has_content(settings.private_db):
            return []
        with closing(connect_reader(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            if not withdrawal_records.read_position(tx):
                return []
        open_database = open_app if settings.url is None else open_private_app
        with closing(open_database(settings, face="cli", cwd=settings.home)) as app:
            asyncio.run(received.settle(app.context, after=0))
    except (CortexError, apsw.Error, OSError) as error:  # The restore itself has succeeded.
        return [f"cannot check the restored conversations for forgotten text: {error}"]
    return []


def commit_restore(staging: Staging, settings: Settings, restored: Restored, location: str) -> None:
    """Commit a staged restore. Also record the backup's `location`, so that `forget` can name it on a new machine."""
    staging.commit()
    if all(copy.path != location for copy in kept_copies.list_kept_copies(settings)):
        kept_copies.record_backup(settings, location, None)
    for part in filter(None, (restored, restored.private)):
        hnsw.delete(Path(part.path))  # A graph that remains is never used, because the vector epoch has changed.
    if (
        settings.url is None
        and settings.db.exists()
        and (settings.has_connections or locate_uploads(settings).exists())
    ):
        try:
            with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
                hidden_facts.bind_lost_connections(tx, settings)
                restored.warnings.extend(hidden_facts.describe_hidden(tx, settings, times.now()))
        except (CortexError, apsw.Error) as error:  # The restore itself has succeeded.
            restored.warnings.append(f"cannot tell whether a connection hides restored facts: {error}")


def stage_restore(
    staging: Staging, settings: Settings, source: Path, options: RestoreOptions, progress: Progress
) -> tuple[Restored, set[str]]:
    """Prepare the restore of an unencrypted backup. Return its report, and the ids of the facts that it erased."""
    _refuse_foreign_file(settings)
    with ExitStack() as keys:
        keyed = structs.replace(settings, node_key=keys.enter_context(staging.borrow_key(settings.node_key_path)))
        shared = _Database(keyed)
        private = _Database(keyed.for_private_file())
        copy = _copy_backup(staging, source, options.source)
        with staging.connect(copy) as tx:
            private.copy = private_backups.unpack_private_file(tx, staging.make_path("private"))
            if not private_backups.is_private_only(tx):
                is_private = private.copy is None and _is_private_database(staging, settings, source, tx, options.only)
                (private if is_private else shared).copy = copy
            notes = _choose_parts(shared, private, options)
            state_files = private_backups.read_state_files(tx) if options.only is None else None
            workspaces = []
            if shared.is_restored and not options.only and tx.table_exists("main", "packed_work_file"):
                unpack = UNPACK_WORKSPACES.require("restore the backup's workspaces, which `--only shared` leaves out")
                workspaces = unpack(staging, tx, progress, None)
            for table in _PACKED_TABLES:
                tx.execute(f"DROP TABLE IF EXISTS {table}")
        for database in (shared, private):
            _prepare_copy(staging, keys, database, options.source, progress)
        staged_following.lock_sources(staging, settings)
        for database in (shared, private):
            _read_current(staging, database)
            if (locked := database.locked) and locked.overwrite is None and litestream.has_working_folder(locked.path):
                notes.append(f"{locked.path} is a new file: if Litestream is running, restart it")
        with ExitStack() as stack:
            sides = [_open_side(staging, stack, database) for database in (shared, private)]
            later = LaterChanges(
                *sides, is_remote=settings.url is not None, has_hub=options.has_hub, switches=_guess_switches(settings)
            )
            notes += _describe_unknown_changes(later)
            notes += _describe_for_members(later.shared)
            warnings = [] if options.restore_forgotten else _warn_of_doubtful_shares(settings, later)
            sign_in_notes, sign_in_warnings = end_sign_ins(settings, later.shared)
            notes += sign_in_notes
            warnings += sign_in_warnings
            notes += staged_following.stage_following(staging, settings, state_files, later)
            notes += describe_dropped_votes(later.shared)
            record_restore(later.shared)
            reports, erased = _carry_over(staging, later, shared, private, options, progress)
            returning = list_returning(later.shared)
    stage = STAGE_WORKSPACES.find() if workspaces else None
    staged, errors = stage(staging, settings, workspaces, options.restore_forgotten) if stage else ([], [])
    restored = structs.replace(
        reports[0],
        private=reports[1] if len(reports) > 1 else None,
        notes=[*notes, *reports[0].notes],
        warnings=[*reports[0].warnings, *warnings],
        access_warnings=returning,
        workspaces=len(staged),
        workspace_errors=errors,
        files_before=[one.before for one in staged if one.before],
        workspace_notes=[one.note for one in staged if one.note],
    )
    if not (options.restore_forgotten or all(one.is_complete for one in staged)):
        restored.warnings.append("cannot tell which file versions were forgotten since the backup")
    return restored, erased


def check_source(settings: Settings, source: Path) -> None:
    source_stat = stat_or_none(source)
    if source_stat is None:
        raise Unavailable(f"backup file not found: {source}", "pass the path of a file created by `cortex backup`")
    database_stat = stat_or_none(settings.db)
    if database_stat is not None and os.path.samestat(source_stat, database_stat):
        raise Conflict(f"cannot restore {source} over itself", "pass the path of a backup")


def _refuse_foreign_file(settings: Settings) -> None:
    """Raise Invalid if the database may belong to another program: it is not recognized, and has no signing key."""
    if settings.url is None and stat_or_none(settings.db) and not stat_or_none(settings.node_key_path):
        with (
            suppress(Corrupt, apsw.Error),
            closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx,
        ):
            migrate.list_pending_migrations(tx, str(settings.db), migrate.load_migrations())


def _copy_backup(staging: Staging, source: Path, name: str) -> Path:
    copy = staging.make_path("shared")
    with staging.read_backup(source) as origin:
        try:
            if not private_backups.is_private_only(origin):
                migrate.list_pending_migrations(origin, name, migrate.load_migrations())
                if not migrate.read_version(origin):
                    raise Invalid(f"{name} is empty", "pass the path of a file created by `cortex backup`")
            backup.check_integrity(origin, name)
        except apsw.Error as error:
            raise translate(error, name) from error
        backup.copy_pages(origin, copy)
    return copy


def _is_private_database(staging: Staging, settings: Settings, source: Path, tx: Tx, only: Part | None) -> bool:
    """Check whether the source is a copy of a private database, such as a `.bak` file. It must never become shared."""
    if settings.db.suffix == settings.private_db.suffix:
        return False  # The caller named the private database with --db.
    if source.name.startswith(settings.private_db.name):
        return True
    if IS_PRIVATE.exists(tx) or private_record.read_switches(tx):
        return True
    if _is_copy_of(staging, settings.private_db, tx):
        return True
    if not backup.is_raw_copy(source) or source.name == settings.db.name:
        return False
    if _is_copy_of(staging, settings.db, tx):
        return False
    # Earlier releases did not mark their private databases, so only the caller knows.
    if only is None and settings.url is None and litestream.is_replicated(tx):
        raise Invalid(
            f"cannot tell whether {source} is a copy of a shared or of a private database",
            "pass `--only shared` or `--only private`",
        )
    return only == "private"


def _is_copy_of(staging: Staging, database: Path, tx: Tx) -> bool:
    with suppress(CortexError, apsw.Error), staging.connect(database) as current:
        return backup.read_memory_id(tx) == backup.read_memory_id(current)
    return False


def _choose_parts(shared: _Database, private: _Database, options: RestoreOptions) -> list[str]:
    """Choose the databases to restore, and return a note for each that stays as it is."""
    is_remote = shared.settings.url is not None
    shared.is_restored = shared.copy is not None and options.only != "private" and not is_remote
    private.is_restored = private.copy is not None and options.only != "shared"
    if not (shared.is_restored or private.is_restored):
        if is_remote:
            raise Invalid(
                "restoring shared facts needs a local database, but the settings specify a server",
                "pass the database with --db",
            )
        raise Invalid(
            f"{options.source} contains no {options.only} database",
            "name an older backup; `cortex backup --list` lists them",
        )
    if is_remote:
        return ["only the private facts were restored; the shared facts are on the server"]
    if options.only is not None:
        return []
    if not private.is_restored and (loss := private_record.find_loss(shared.settings)):
        return [f"{loss.message}, and is not in this backup; restore an older one with `--only private`"]
    untouched = [one.settings.db for one in (shared, private) if not one.is_restored and one.settings.db.exists()]
    return [f"{path} is not in the backup, and was left as it is" for path in untouched]


def _describe_unknown_changes(later: LaterChanges) -> list[str]:
    """Return a note for each restored database that was deleted, begun again, or never on this machine."""
    notes = []
    if later.shared.is_restored and later.shared.is_gone:
        notes.append(
            "later erasures and revocations are unknown, because the database that was backed up is missing here:"
            " any facts forgotten or retracted since the backup are back, and revoked API keys and agents are valid"
            " again; check `cortex key list` and `cortex agent list`, and `cortex projects` for reviewed projects"
        )
    if later.private.is_restored and later.private.is_gone:
        notes.append(
            "later erasures of private facts are unknown, because the private database that was backed up is missing"
            " here: any that were forgotten or retracted since the backup are back"
        )
    return notes


def _describe_for_members(side: Side) -> list[str]:
    """Tell the operator of a team's server what the members will see, and what is unknown."""
    if side.backup is None or not side.is_restored:
        return []
    # A team may share the owner's API key.
    if not (side.is_for_team or has_key_holders(side.current or side.backup)):
        return []
    notes = [_FOR_MEMBERS]
    if side.has_returning_facts:
        notes.append(
            "the backup has facts that an earlier restore or rollback dropped; if one was shared again and then"
            " retracted or forgotten, its text is back"
        )
    if side.is_blind or not side.is_for_team:
        notes.append(
            "facts that were edited, replaced or resolved as false since the backup may be briefed again; ask the team"
            " to repeat those corrections"
        )
    return notes


def _warn_of_doubtful_shares(settings: Settings, later: LaterChanges) -> list[str]:
    # Only versions that record their shares also record their backups, so a later erasure is certainly a `forget`.
    doubtful = later.list_doubtful_shares(before=kept_copies.find_first_backup_time(settings))
    if not doubtful:
        return []
    warning = (
        f"left out {format_count(len(doubtful), 'erased private fact')}: without the shared database, a fact that an"
        " earlier version of Cortex shared looks forgotten; if one is missing, restore again with"
        " `--only private --restore-forgotten`"
    )
    return [warning]


def _prepare_copy(staging: Staging, keys: ExitStack, database: _Database, source: str, progress: Progress) -> None:
    """Migrate and verify a database of the backup, and give it a new origin."""
    if database.copy is None:
        return
    settings = database.settings
    with staging.connect(database.copy) as copy:
        copy.execute("PRAGMA journal_mode = DELETE; BEGIN IMMEDIATE").fetchall()
        migrate.apply(copy, migrate.list_pending_migrations(copy, source, migrate.load_migrations()))
        _verify_copy(copy, settings, source, progress)
        if database.is_restored:
            key = NodeKey(settings.node_key_path)
            actor = get_default_actor(settings)
            active = chain.find_active_log(copy)
            if active is not None and key.vkey(active.origin) != active.vkey:
                database.has_foreign_hashes = query_value(copy, "SELECT 1 FROM forgotten_part") is not None
            checkpoint_signing.begin_origin(copy, active, key, at=times.now(), actor=actor)
            member_note = _prepare_member(staging.stack, settings, copy)
            database.votes_note = member_note or _resume_votes(staging, keys, database, copy)
            full_text.rebuild(copy)
        copy.execute("COMMIT")


def _resume_votes(staging: Staging, keys: ExitStack, database: _Database, copy: Tx) -> str | None:
    """Resume the vote ledger with a staged admin key, because that may put an older key back in its place."""
    votes = logs.read_state(copy)
    if votes is None:
        return None
    path = signing.get_admin_key_file(database.settings, votes.origin).path
    staged = keys.enter_context(staging.borrow_key(path))
    database.settings = structs.replace(database.settings, admin_key=staged)
    note = log.mark_restored(copy, database.settings, NodeKey(database.settings.node_key_path))
    return str(note).replace(str(staged), str(path))


def _read_current(staging: Staging, database: _Database) -> None:
    """Take a snapshot of a database. If it will be replaced, also lock it, so that no later erasure is missed."""
    path = database.settings.db
    if database.settings.url is not None:
        return
    if database.is_restored and database.copy is not None:
        database.locked = staging.lock_database(path, database.copy)
    snapshot = database.locked.snapshot if database.locked else staging.take_snapshot(path)
    if snapshot is not None:
        database.current = salvage_database(staging, snapshot, path)


def _open_side(staging: Staging, stack: ExitStack, database: _Database) -> Side:
    side = Side(None, None, database.is_restored, has_foreign_hashes=database.has_foreign_hashes)
    if database.current is not None:
        side.current = stack.enter_context(staging.connect(database.current.path))
        side.current.execute("BEGIN")
        side.lost = database.current.lost
        side.starts = database.current.starts
    if database.copy is not None:
        side.backup = stack.enter_context(staging.connect(database.copy))
        if database.current is not None:
            restore_diff.attach_replaced(side.backup, database.current.path)
        side.backup.execute("BEGIN")
    return side


def _guess_switches(settings: Settings) -> set[str]:
    """Return the switches of the private database that may be on, without reading it."""
    record = private_record.read_record(settings)
    if record is None:
        return {"keeps_user"} if settings.private_db.exists() or private_record.find_loss(settings) else set()
    return {name for name in ("keeps_user", "keeps_episodes") if getattr(record, name)}


def _carry_over(
    staging: Staging,
    later: LaterChanges,
    shared: _Database,
    private: _Database,
    options: RestoreOptions,
    progress: Progress,
) -> tuple[list[Restored], set[str]]:
    """Apply the later changes to the copies, and stage them. Return their reports and the ids of the erased facts."""
    parts = [
        (database, side, CarryOver(database.settings, side.backup, later, side))
        for database, side in ((private, later.private), (shared, later.shared))
        if side.is_restored and side.backup is not None
    ]
    for database, _, carry in parts:
        if database is private:
            carry.repeat_moves()
    if not options.restore_forgotten:
        for *_, carry in reversed(parts):  # A team's corrections decide which private facts stay shared.
            carry.decide_changes()
    reports = []
    for database, side, carry in reversed(parts):
        carry.apply(has_hub=options.has_hub, restore_forgotten=options.restore_forgotten)
        report = _stage_database(staging, database, side, options.source, progress)
        diff = _compare_with_replaced(side, report, side.erased - later.unshared - later.doubtful)
        reports.append(_report_carried(report, carry, diff, restore_forgotten=options.restore_forgotten))
    return reports, {change.subject for *_, carry in parts for change in carry.changes if change.kind == "forget"}


def _stage_database(staging: Staging, database: _Database, side: Side, source: str, progress: Progress) -> Restored:
    """Finish a copy, verify it once more, and add it to the staging area."""
    settings = database.settings
    tx = side.backup
    assert tx is not None, "a restored database is in the backup"
    assert database.locked is not None, "a restored database is locked"
    # Reset the commit token, so that commit recovery cannot match a token from the backup. Keep change_seq increasing,
    # because other processes track it. Change the epoch to invalidate their cached vectors and results.
    before: Any = side.current and query_value(side.current, "SELECT change_seq FROM file_state")
    tx.execute(
        "UPDATE file_state SET change_seq = max(change_seq, ?) + 1, commit_token = randomblob(12)", (before or 0,)
    )
    tx.execute("UPDATE vector_epoch SET epoch = randomblob(8)")
    _match_replication(staging, database.locked, tx)
    if settings.is_private_file:
        IS_PRIVATE.write(tx, value=True)
    # The unused space of a page may still hold erased or private text.
    tx.execute("COMMIT; PRAGMA temp_store = FILE; VACUUM main")
    with staging.connect(database.locked.staged) as finished, finished:
        report, state = _verify_copy(finished, settings, source, progress)
    saved = staging.name_saved_copy(settings.db)
    if database.current is None or not database.current.is_intact:
        saved = settings.db.with_name(f"{settings.db.name}.damaged-{staging.stamp}")
    staging.add_database(database.locked, saved)
    return Restored(
        path=str(settings.db),
        source=source,
        before=None if database.current is None else str(saved),
        origin=report.logs[-1].origin,
        entries=sum(log.size for log in report.logs),
        facts=counts.count(tx).facts,
        forgotten=0,
        forgotten_ids=[],
        undone=[],
        undone_more=0,
        untold=[],
        note=_stage_verified_state(staging, settings, state),
        votes_note=database.votes_note,
    )


def _match_replication(staging: Staging, locked: LockedDatabase, copy: Tx) -> None:
    """Give a copy Litestream's tables only if the database that it overwrites has them. Litestream needs them."""
    is_replicated = False
    if locked.overwrite is not None:
        with suppress(Corrupt, *DAMAGE), staging.connect(locked.path) as current:
            is_replicated = litestream.is_replicated(current)
    for name, sql in litestream.TABLES.items():
        copy.execute(f"DROP TABLE IF EXISTS main.{name}")
        if is_replicated:
            copy.execute(sql)


def _stage_verified_state(staging: Staging, settings: Settings, state: VerifiedState) -> str | None:
    """Make the saved verification state match the restored database, because its owner chose this rollback."""
    path = verified_state.get_state_path(settings.home, settings.db)
    folder = next(parent for parent in path.parents if os.access(parent, os.F_OK))
    if not (folder.is_dir() and os.access(folder, os.W_OK | os.X_OK)):
        return (
            f"cannot save the verified state in {path.parent}:"
            " `cortex ledger verify` may report the restored database as a rollback"
        )
    staging.add_content(path, msgspec.json.encode(state))
    return None


def _compare_with_replaced(side: Side, report: Restored, erased: set[str]) -> RestoreDiff:
    if side.backup is None or report.before is None:
        return RestoreDiff(forgotten=0)
    diff = restore_diff.compare(side.backup, Path(report.before), erased)
    if _describe_member(side.backup) is not None:
        # The cluster still has all changes to agents, keys and rules, so none of them is undone.
        diff = RestoreDiff(forgotten=diff.forgotten, forgotten_ids=diff.forgotten_ids, untold=diff.untold)
    if side.is_unreadable:
        message = f"cannot check {report.before} for forgotten facts and revocations: it is damaged or was modified"
        return structs.replace(diff, forgotten=None, untold=[message])
    if side.lost:
        message = f"cannot read these damaged tables of {report.before}: {', '.join(sorted(side.lost))}"
        return structs.replace(diff, untold=[message, *diff.untold])
    return diff


def _report_carried(restored: Restored, carry: CarryOver, diff: RestoreDiff, *, restore_forgotten: bool) -> Restored:
    warnings = list(carry.warnings)
    if diff.revived:
        warnings.append(
            f"{format_count(diff.revived, 'revocation or rotation', 'revocations or rotations')} must be repeated"
        )
    if diff.forgotten and not restore_forgotten:
        warnings.append("the restore brought back forgotten facts")
    shown = carry.changes[: restore_diff.RESTORE_REPORTED_MAX]
    return structs.replace(
        restored,
        forgotten=diff.forgotten,
        forgotten_ids=diff.forgotten_ids,
        undone=diff.undone,
        undone_more=diff.undone_more,
        untold=[*carry.problems, *diff.untold],
        carried_over=shown,
        carried_over_more=len(carry.changes) - len(shown),
        dropped=carry.dropped,
        warnings=warnings,
        notes=carry.notes,
    )


def _prepare_member(stack: ExitStack, settings: Settings, copy: Tx) -> str | None:
    """Return a note on the vote ledger if the database or its backup belongs to a cluster, otherwise None."""
    try:
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            current = _describe_member(tx)
    except (apsw.Error, CortexError) as error:
        if isinstance(error, CortexError) and error.reason == "other_mount":
            raise
        current = None  # The database is missing or damaged, or predates clusters.
    if current is None and _describe_member(copy) is None:
        return None
    # Imported here so that a standalone database never loads cluster code.
    from cortex.sync.consensus.position import prepare_member_restore

    return prepare_member_restore(stack, settings.db, current, _describe_member(copy))


def _describe_member(tx: Tx) -> str | None:
    if journal.read_ordering(tx) == "local":
        return None
    return str(query_value(tx, "SELECT 'member ' || node || ' of cluster ' || cluster FROM member"))


def _verify_copy(tx: Tx, settings: Settings, source: str, progress: Progress) -> tuple[Verification, VerifiedState]:
    report, state = restorable.verify_logs(tx, restorable.build_task(settings), progress)
    if not report.ok:
        raise Corrupt(restorable.describe_failure(report, source), "restore another backup")
    return report, state
