"""Backups, damaged and missing databases, and restores."""

from contextlib import closing, suppress
from pathlib import Path

import apsw
from tests.model.actions.registry import NothingToDoError, action
from tests.model.expected import State, Statement, write_sentence
from tests.model.invariants import list_facts, require_none, sync_and_check, sync_hub
from tests.model.world import Backup, World

import cortex

# More than either database has. A number beyond the last table counts on from the first.
TABLES_MAX = 120
_DECISION_TABLES = ("learn_origin", "carried_dismissal", "node_state")


def list_saved_databases(world: World) -> list[Path]:
    if world.backup is None:
        return []
    databases = [] if world.is_client else [world.shared_db]
    if world.backup.has_private:
        databases.append(world.private_db)
    return databases


@action(weight=2, is_encrypted=(False, True))
def back_up(world: World, *, is_encrypted: bool) -> None:
    path = world.name_file(".backup")
    if is_encrypted and world.is_client and not world.private_db.exists():
        raise NothingToDoError  # an encrypted backup covers only this machine
    if is_encrypted:
        world.run_command("backup", "--all", path)
    else:
        world.memory.backup(str(path))
    world.backup = Backup(
        path=path,
        states={statement: statement.state for statement in world.expected.statements},
        project=world.project,
        export=world.export,
        decisions=world.decisions,
        has_private=world.private_db.exists(),
        is_user_private=world.is_user_private,
    )


def _stop_work(world: World) -> None:
    sync_hub(world)
    world.close_memory()


def _list_survivors(world: World, backup: Backup) -> set[Statement]:
    """Return the statements that a restore leaves as they are: the hub has them, or the backup lacks their database."""
    stored = [statement for statement in world.expected.statements if statement.state.status != "absent"]
    return {each for each in stored if (not backup.has_private if each.state.is_private else world.server is not None)}


def _list_replacements(world: World, backup: Backup) -> list[Statement]:
    """Return the replacements that were stored since the backup, oldest first."""
    stored = (each for each in world.expected.statements if each.replaces and each.state.status != "absent")
    return sorted((each for each in stored if each not in backup.states), key=lambda each: each.number)


def _expect_backup(world: World, backup: Backup, *, is_private_lost: bool) -> None:
    """Roll the expectations back. The hub returns what it has, and files are read again."""
    survivors = _list_survivors(world, backup)
    # A replacement is never undone by half: if one of its two sides survives, so does the other.
    replacements = _list_replacements(world, backup)
    for new in replacements:
        if new.replaces_private and not new.replaces.state.is_private:
            continue  # The hub has only a later version, which nothing replaced.
        if new.replaces in survivors and new.state.is_private and not is_private_lost:
            survivors.add(new)
            new.change(ids=new.state.ids[-1:])  # only its last version is copied
            if new.state.status == "retracted" and backup.has_private:  # a retracted one is not copied at all
                new.change(ids=())
    still_replaced: set[Statement] = set()
    for new in reversed(replacements):
        saved = backup.states.get(new.replaces)
        if saved is not None and (new.replaced_id,) != saved.ids[-1:]:
            continue  # It replaced a later version. The backup's own version was never replaced, so it returns.
        if new in still_replaced or (new in survivors and new.is_current):
            still_replaced.add(new.replaces)
    for new in replacements:  # so do the replacements between a restored fact and a surviving one
        is_after_saved = new.replaces in backup.states or new.replaces in survivors
        if is_after_saved and {new, new.replaces} <= still_replaced:
            survivors.add(new)
            new.change(ids=new.state.ids[-1:])  # only its last version is copied
    for statement in world.expected.statements:
        is_private = statement.state.is_private
        if statement not in survivors:
            source = world.sources.get(statement.origin)
            absent = State(is_private=source.is_private if source else is_private)
            world.expected.roll_back(statement, backup.states.get(statement, absent))
            if source and statement.state.status == "forgotten":  # its sharing is forgotten too
                statement.change(is_private=source.is_private)
            if statement in still_replaced and statement.is_current:
                statement.change(status="replaced")
                if statement.origin == "memory":  # a note keeps its id, so the replacement covers its edits too
                    statement.change(imported=statement.in_file)
            world.expected.follow_file(statement)
    _expect_edited_team_files(backup, survivors)
    world.export = backup.export
    if backup.has_private:
        world.is_user_private = backup.is_user_private


def _expect_edited_team_files(backup: Backup, survivors: set[Statement]) -> None:
    """Once a replacement is dropped, the team file that it took over is an edit of the fact that it had replaced."""
    for old, saved in backup.states.items():
        heir = old.file_heir
        while heir and heir.file_heir and heir not in survivors:
            heir = heir.file_heir
        if heir and heir.in_file and heir not in survivors and saved.status == "current":
            heir.change(is_pinned=saved.is_pinned)
            old.change(ids=())


def _splits_project(world: World) -> bool:
    """Check whether a restore undoes a rename, but must leave the private facts under the new name untouched."""
    private = (each for each in world.expected.statements if each.state.is_private and not each.is_personal)
    is_renamed = world.project != world.backup.project
    return is_renamed and not world.backup.has_private and any(each.state.ids for each in private)


def _resume_work(world: World, *, may_lack_decisions: bool = False, is_private_lost: bool = False) -> None:
    backup = world.backup
    assert backup is not None
    if may_lack_decisions and backup.decisions != world.decisions:
        unchanged = [each for each in world.expected.list_current() if each.state == backup.states.get(each)]
        # Only the private database knew why a shared text differs from its file. The file's text is private again.
        facts = list_facts(world.memory, may_overlap=is_private_lost, may_repeat=world.client_shares)
        require_none("LOST", {each.state.markers for each in unchanged} - facts.keys())
        world.is_over = True
        return
    if _splits_project(world):
        world.run_command("project", "rename", world.project, backup.project, "--join")
    _expect_backup(world, backup, is_private_lost=is_private_lost)
    if world.server is None:
        world.use_project(backup.project)
    else:
        sync_hub(world)
    for name in ("imported", "memory"):  # a read alone does not refresh these
        if name in world.sources:
            world.sources[name].publish()
    if world.server is not None:
        sync_and_check(world)


@action(when=list_saved_databases, reads_first=(False, True))
def restore(world: World, *, reads_first: bool) -> None:
    _stop_work(world)
    code, output = world.run_command("restore", world.backup.path, exit_codes=(0, 1))
    if _splits_project(world):
        assert code == 1, f"STRANDED: {output}"
        assert "project rename" in output, f"STRANDED: {output}"
    else:
        assert code == 0, f"REFUSED: {output}"
    if reads_first and world.server is not None:  # before the sync has brought back the newer facts
        world.memory.list_facts(all_projects=True)
    _resume_work(world)


def destroy_root_page(database: Path, table: int | str) -> str:
    """Destroy the table with this position or name, and return its name."""
    with closing(apsw.Connection(str(database))) as connection:
        connection.pragma("wal_checkpoint", "TRUNCATE")
        size = connection.pragma("page_size")
        query = "SELECT name, rootpage FROM sqlite_schema WHERE type = 'table' AND rootpage ORDER BY name"
        pages = dict(connection.execute(query))
    assert len(pages) <= TABLES_MAX
    name = table if isinstance(table, str) else list(pages)[table % len(pages)]
    with database.open("r+b") as file:
        file.seek((pages[name] - 1) * size)
        file.write(bytes(size))
    return name


@action(list_saved_databases, table=range(TABLES_MAX))
def restore_damaged_database(world: World, database: Path, table: int | str) -> None:
    """Restore over a destroyed table. Later removals may be lost only if the exit code says so."""
    _stop_work(world)
    name = destroy_root_page(database, table)
    code, output = world.run_command("restore", world.backup.path, exit_codes=(0, 1))
    is_private_lost = database == world.private_db and name == "revision"  # this table has the texts
    if database == world.private_db and name in _DECISION_TABLES:  # a retracted fact may now enter the review
        for statement in world.expected.statements:
            if statement.state.status == "retracted":
                statement.proposal = ()
    if "which of the kept facts were pinned" in output:
        for statement in world.expected.statements:
            if statement.state.is_private == (database == world.private_db) and statement not in world.backup.states:
                statement.change(is_pinned=False)
    if name == "revision" and "may only have quoted a forgotten text" in output:
        world.is_over = True  # the table had the only copy of an episode without its forgotten lesson
        return
    _resume_work(world, may_lack_decisions=code == 1, is_private_lost=is_private_lost)


@action(list_saved_databases)
def restore_deleted_database(world: World, database: Path) -> None:
    _stop_work(world)
    for suffix in ("", "-wal", "-shm"):
        Path(f"{database}{suffix}").unlink(missing_ok=True)
    world.run_command("restore", world.backup.path, exit_codes=(0, 1))
    _resume_work(world, may_lack_decisions=True, is_private_lost=database == world.private_db)


@action(when=lambda world: world.backup)
def restore_truncated_backup(world: World) -> None:
    """Try to restore half of a backup, which must fail and change nothing."""
    content = world.backup.path.read_bytes()
    path = world.name_file(".backup")
    path.write_bytes(content[: len(content) // 2])
    world.run_command("restore", path, exit_codes=(1, 2, 3))


@action(when=lambda world: world.is_user_private)
def mislay_private_database(world: World) -> None:
    """Work without the private database, then put it back. Nothing personal may be shared meanwhile."""
    world.close_memory()
    aside = world.private_db.rename(world.name_file(".private"))
    with suppress(cortex.CortexError):
        world.memory.store(write_sentence(world.expected.create_marker(is_private=True)), project="user")
        raise AssertionError("UNNOTICED: a personal fact was stored although the private database is missing")
    with suppress(cortex.CortexError):
        list_facts(world.memory)
    if world.is_device:
        with suppress(cortex.CortexError):
            world.memory.sync_hub()
    world.close_memory()
    assert not world.private_db.exists(), "UNNOTICED: an empty private database replaced the missing one"
    aside.rename(world.private_db)


@action()
def rebuild_indexes(world: World) -> None:
    world.memory.reindex()
