"""Sequences in which the model test has found a fault."""

from collections.abc import Awaitable, Callable
from contextlib import closing

import pytest
from tests.model.actions.recovery import destroy_root_page
from tests.model.invariants import list_facts, sync_and_check
from tests.model.sequences import Sequence, replay

from cortex.client import client

SCRIPTS = {
    "a retracted row stays away if its table gets a column and is then cut off": """
        start(sources=('tracked', 'table'), is_client=True); remove_several(); edit_entry(pick=2); edit_entry(pick=5)
        retract(); add_column(); truncate_table()
    """,
    "a retracted row stays away if its table gets a second column and is then cut off": """
        start(sources=('tracked', 'table'), is_client=True); remove_several(); add_column(); edit_entry(pick=2)
        edit_entry(pick=5); retract(); add_column(); truncate_table()
    """,
    "a private replacement survives the loss of the table with its pin": """
        start(is_client=True); store_personal(); back_up(); relate(); pin(); replace(is_private=True)
        restore_damaged_database(table='transactions')
    """,
    "a restore links a team file to the fact whose undone retraction was shared": """
        start(sources=('team', 'handbook')); store_batch(); back_up(); review(undo=True, decision='retract')
        share_with_team(); edit_entry(); restore(reads_first=True)
    """,
    "an episode loses the quote of a lesson that was brought back, shared and forgotten by a colleague": """
        start(sources=('memory',), is_client=True); end_session(has_lesson=True); retract_and_undo(); share_private()
        forget_on_hub()
    """,
    "a device's private replacement is not doubled by its undone retraction": """
        start(sources=('memory', 'team'), has_hub=True); replace(is_private=True); end_session(has_lesson=True)
        back_up(); review(undo=True, decision='retract', pick=1); restore_deleted_database()
    """,
    "a client's private replacement is not doubled by its undone retraction": """
        start(sources=('diary', 'notes'), is_client=True); replace(is_private=True); edit_entry(pick=8); back_up()
        edit_entry(pick=1); retract_and_undo(pick=2); restore()
    """,
    "an edited note stays replaced after a restore if the hub has its replacement": """
        start(sources=('memory',), has_hub=True); back_up(); edit_entry(); replace(is_private=True); share_private()
        restore()
    """,
    "a restore keeps no newer version of a fact that was moved before the backup": """
        start(); move_from_other_project(is_private=True); back_up(); delete_other_project(is_private=True)
        review(decision='retract', undo=True); restore()
    """,
    "a restore's copy of a retracted entry does not hide the hub's later version": """
        start(sources=('notes',), has_hub=True); back_up(); edit_entry(); retract(); edit_entry()
        revise_on_both_sides(winner='hub'); restore(); move_file(); edit_entry()
    """,
    "a client's followed files return to the name that its restored private facts have": """
        start(sources=('diary',), is_client=True); back_up(); rename_project(); restore_deleted_database()
    """,
    "a client's next session removes the quote of a lesson that a colleague forgot": """
        start(is_client=True); end_session(has_lesson=True); share_private(); forget_on_hub()
    """,
    "forget reaches the restored version of a section whose file was moved and mostly rewritten": """
        start(sources=('diary',)); back_up(); delete_entry(); edit_entry(); add_entry(sentences=1); move_file()
        add_entry(sentences=1); restore(); forget(pick=2)
    """,
    "a replacement can be shared after its predecessor's entry was edited": """
        start(sources=('imported', 'handbook')); replace(is_private=True); edit_entry(); share_private(pick=1)
    """,
    "a chain of replacements survives a restore although its middle was shared": """
        start(); store(); back_up(); replace(is_private=True); share_private(); replace(is_private=True); restore()
    """,
    "a retracted team fact stays out if its restored copy misses a rename": """
        start(sources=('team',), has_hub=True); back_up(); add_entry(); rename_project(); retract()
        restore_damaged_database(table='ledger_log')
    """,
    "a replacement returns with its team file, and survives a restore": """
        start(sources=('team',)); replace(); share_with_team(); pin(); back_up(); remove_file_briefly(); restore()
    """,
    "a retracted replacement in a team file stays out after a restore": """
        start(sources=('team',)); back_up(); replace(); share_with_team(); retract(); restore(); edit_entry()
    """,
    "a corrected and retracted entry stays out although the ledger is damaged": """
        start(sources=('notes',)); back_up(); revise(); retract(); restore_damaged_database(table='transactions')
        edit_entry()
    """,
    "a restore warns if it cannot read the marks of an edited and forgotten team file": """
        start(sources=('team',)); back_up(); edit_entry(); forget(); restore_damaged_database(table='forgotten_part')
    """,
    "a restore warns if it cannot read a retracted new entry": """
        start(sources=('notes',)); back_up(); add_entry(); retract(); restore_damaged_database(table='revision')
    """,
    "a private replacement still applies although the table of revisions is damaged": """
        start(sources=('notes',)); back_up(); replace(is_private=True); restore_damaged_database(table='revision')
    """,
    "a shared edited entry is not doubled when only the hub still has it": """
        start(sources=('diary',), has_hub=True); back_up(); edit_entry(); share_private()
        restore_deleted_database()
    """,
    "a shared new entry is not doubled when only the hub still has it": """
        start(sources=('diary',), has_hub=True); back_up(); add_entry(); share_private()
        restore_deleted_database()
    """,
    "a retracted edit stays out although the table of projects is damaged": """
        start(sources=('table',)); back_up(); edit_entry(); retract(); restore_damaged_database(table='project')
    """,
    "a retracted and edited entry whose correction was overruled ends with its file": """
        start(sources=('notes',)); retract(); edit_entry(); revise(); edit_entry(); delete_entry()
    """,
    "an edit under a new remote keeps its history after a restore": """
        start(sources=('handbook', 'team')); back_up(); edit_entry(pick=3); restore(); forget()
    """,
    "a share is recognized although its file had vanished briefly": """
        start(sources=('tracked', 'diary'), has_hub=True); back_up(); remove_file_briefly(pick=1)
        share_private(pick=8); restore_deleted_database(pick=5)
    """,
    "a rewritten episode is current again if a restore drops its replacement": """
        start(); end_session(has_lesson=True); back_up(); replace(pick=1); forget(pick=2); restore()
        start(); end_session(has_lesson=True); back_up(); replace(pick=1, is_private=True); forget(pick=2); restore()
    """,
    "an undone retraction is not repeated although the file moved": """
        start(sources=('notes',)); back_up(); revise(); review(); move_file(); restore()
    """,
    "an export does not bring back a part of a retracted episode": """
        start(); end_session(has_lesson=True); forget(); export(); retract(); import_own_export()
    """,
    "a restored fact follows the team file that its replacement took over": """
        start(sources=('team',)); store(); pin(); back_up(); share_with_team(); replace(); share_with_team(); restore()
    """,
    "a shared lesson leaves its episode after a restore": """
        start(has_hub=True); end_session(has_lesson=True); back_up(); share_private(); restore(); forget()
    """,
    "a lesson that is forgotten on the hub leaves its private episode": """
        start(has_hub=True); end_session(has_lesson=True); share_private(); forget_on_hub()
    """,
    "a shared entry stays retracted when a restore undoes a rename": """
        start(sources=('ignored',)); back_up(); add_entry(); share_private(); retract(); rename_project(); restore()
    """,
    "a private fact stays replaced through several facts that the hub has": """
        start(has_hub=True); store(is_private=True); back_up(); replace(); share_private(); replace(); restore()
    """,
    "a fact that was also stored by hand outlives its file after an undo": """
        start(sources=('memory',)); restate_and_delete_entry(); review(); add_entry()
    """,
    "a restore keeps an edited, shared and moved note retracted": """
        start(sources=('memory',)); back_up(); edit_entry(); share_private(); move_file(); retract(); restore()
    """,
    "a restore keeps a retraction whose entry was edited and shared": """
        start(sources=('ignored',)); back_up(); retract(); edit_entry(); share_private(); restore(); restore()
    """,
    "a private fact stays replaced if its replacement was shared with the hub": """
        start(has_hub=True); store(is_private=True); back_up(); replace(); share_private(); restore(); restore()
    """,
    "a corrected and retracted note stays out after a restore and a move": """
        start(sources=('memory',)); back_up(); add_entry(); revise(); retract(); restore(); move_file()
    """,
    "a fact stays replaced if the last of several replacements survives": """
        start(); store(); back_up(); replace(); replace(is_private=True); restore(); restore()
    """,
    "an entry stays replaced by a surviving fact although its file was edited": """
        start(sources=('notes',)); back_up(); replace(is_private=True); edit_entry(); restore()
        start(sources=('team',)); back_up(); replace(is_private=True); edit_entry(); restore()
    """,
    "a private replacement stays if a device cannot tell what its hub has": """
        start(has_hub=True); store(); back_up(); replace(is_private=True); restore_deleted_database()
    """,
    "private files are not imported twice after a rename and the loss of the shared database": """
        start(sources=('diary',), has_hub=True); back_up(); rename_project(); restore_deleted_database()
    """,
    "a restore undoes renames of which each database knows only some": """
        start(sources=('diary',)); back_up(); rename_project(); store(); rename_project(); restore()
    """,
    "a restored device syncs before it reads its files again": """
        start(sources=('notes', 'team'), has_hub=True); back_up(); add_entry(); revise(); add_entry(pick=1); revise()
        restore(reads_first=True); edit_entry(); forget()
    """,
    "a restored device keeps the new name of a project that had only private facts": """
        start(sources=('ignored',), has_hub=True); back_up(); rename_project(); store(); restore(); restore()
    """,
    "a restore keeps a private fact shared once it is in a team file": """
        start(sources=('team',)); store(is_private=True); back_up(); share_private(); share_with_team(); restore()
        restore(); edit_entry(); forget()
    """,
    "a private entry stays retracted when only the shared database knew of a rename": """
        start(sources=('diary',)); store(); back_up(); forget(pick=1); forget(pick=1); rename_project()
        add_entry(); retract(); restore()
    """,
    "a restore keeps the episode of a forgotten lesson": """
        start(); end_session(has_lesson=True); back_up(); forget(); restore(); restore()
    """,
    "a forgotten lesson leaves a retracted episode": """
        start(); end_session(has_lesson=True); retract(pick=1); forget(pick=1)
    """,
    "a restored device follows its hub's rename": """
        start(sources=('notes',), has_hub=True); back_up(); rename_on_hub(); add_entry(); retract(); restore()
        edit_entry(); forget()
    """,
    "a correction follows a file that was moved and edited since the backup": """
        start(sources=('notes',)); revise(); back_up(); move_file(); edit_entry(); restore()
    """,
    "a cut-off table does not revive half of a forgotten row": """
        start(sources=('table',)); forget(); truncate_table()
    """,
    "a shared entry keeps its history when its private file moves": """
        start(sources=('diary',)); share_private(pick=1); move_file(); edit_published_entry_and_forget()
    """,
    "a shared note keeps its history when it is edited": """
        start(sources=('memory',)); share_private(pick=1); edit_published_entry_and_forget(version='shared')
    """,
    "a shared note keeps its history when it moves": """
        start(sources=('memory',)); share_private(pick=1); move_file(); edit_published_entry_and_forget()
    """,
    "a restore keeps an entry retracted after an undo": """
        start(sources=('notes',)); back_up(); add_entry(); revise(); review(); retract(); restore()
    """,
    "a restore keeps a corrected and edited entry retracted": """
        start(sources=('notes',)); back_up(); revise(); edit_entry(); retract(); restore()
    """,
    "a restore keeps a team fact retracted whose file was briefly gone": """
        start(sources=('team',)); back_up(); replace(); edit_entry(); remove_file_briefly(); retract(); restore()
    """,
    "a private replacement outlasts the loss of the shared database": """
        start(sources=('notes',)); back_up(); replace(is_private=True); restore_deleted_database()
    """,
    "a cut-off row stays retracted after a restore and the hub's rename": """
        start(sources=('table',), has_hub=True); back_up(); add_entry(); rename_on_hub(); retract(); restore()
        truncate_table(); edit_entry(); edit_entry(); forget()
    """,
    "a restore keeps new and moved notes retracted": """
        start(sources=('memory',)); back_up(); move_file(); edit_entry(); retract(); add_entry(); retract(); restore()
    """,
    "a device follows a file after the user retracted one of its facts": """
        start(sources=('tracked',), has_hub=True); edit_entry(); retract(pick=1); add_entry()
    """,
    "a retracted note keeps its history through a move and an edit": """
        start(sources=('memory',)); retract(); move_file(); edit_dismissed_note(); forget()
    """,
    "a restore keeps a shared entry of a private file retracted": """
        start(sources=('memory',)); back_up(); add_entry(); share_private(); retract(); restore(); restore()
    """,
    "a restore undoes the rename of a project with only private facts": """
        start(sources=('diary',)); back_up(); rename_project(); restore()
    """,
    "a retracted entry keeps its history through moves and an edit": """
        start(sources=('notes',)); retract(pick=1); move_file(); move_file(); edit_entry(); forget()
    """,
    "a note that was moved and edited since the backup keeps its pin": """
        start(sources=('memory',)); pin(); back_up(); edit_entry(); move_file(); restore()
    """,
    "a fact that was shared since the backup follows its team file": """
        start(sources=('team',)); store(); back_up(); share_with_team(); restore(); edit_entry()
    """,
    "a shared entry keeps its history when the project is renamed": """
        start(sources=('diary',)); forget(); share_private(); rename_project(); edit_published_entry_and_forget()
    """,
    "a restore reports private facts that keep the project's new name": """
        start(); store(); back_up(); store(is_private=True); rename_project(); restore()
    """,
    "an entry that was shared without its forgotten line is not imported again": """
        start(sources=('ignored',)); forget(); edit_entry(); share_private(); remove_file_briefly()
    """,
    "a fact that was shared since the backup ends with its team file": """
        start(sources=('team',)); store(); back_up(); share_with_team(); delete_entry(); restore()
    """,
    "a client can delete a project after its hooks have recorded a fact": """
        start(is_client=True); end_session(has_lesson=True); delete_other_project()
    """,
    "a server saves no response that names the file of a forgotten team fact": """
        start(sources=('team',), is_client=True); store(); store(); share_with_team(); forget(); share_with_team()
    """,
    "a deleted project stays out of the private imports of a new client": """
        start(is_client=True); import_erased_document_privately(method='delete_project')
    """,
    "a client's forgotten private lines stay out after a colleague's rename": """
        start(sources=('diary',), is_client=True); remove_several(); store(); rename_on_hub(); remove_file_briefly()
    """,
    "a client's forgotten private lines stay out after its own rename": """
        start(sources=('diary',), is_client=True); remove_several(); store(); rename_project(); remove_file_briefly()
    """,
    "a client's receipt counts the copies that its restores have kept": """
        start(is_client=True); store(is_private=True); back_up(); restore(); share_private(); forget()
    """,
    "a client's undone review keeps a fact that was also stored by hand": """
        start(sources=('table', 'notes'), is_client=True); restate_and_delete_entry(pick=8); tidy(undo=False)
        review(undo=True, decision='retract', pick=8); remove_file_briefly(pick=1)
    """,
    "a corrected row stays one fact through new columns and a restore": """
        start(sources=('table',)); add_column(); revise(); back_up(); add_column(); restore(); remove_file_briefly()
        start(sources=('table',)); revise(); back_up(); add_column(); restore(); add_column(); remove_file_briefly()
    """,
    "a correction that was overruled and deleted since the backup can be forgotten after a restore": """
        start(sources=('memory',)); revise(); back_up(); edit_entry(); delete_entry(); restore(); forget()
        start(sources=('team',)); revise(); back_up(); edit_entry(); delete_entry(); restore(); forget()
    """,
    "a row with a forgotten sentence and an added column is not cut off": """
        start(sources=('memory', 'table'), is_client=True); store_personal(); forget_on_hub(pick=3)
        forget(version='newest', pick=5); edit_entry(pick=1); edit_entry(pick=1); add_column(); truncate_table()
    """,
    "an undone retraction does not bring back a removed pin": """
        start(sources=('notes',)); pin(); remove_file_briefly(); unpin(); retract_and_undo()
    """,
    "a briefing quotes a corrected note only to say that its file is outdated": """
        start(sources=('memory', 'table'), has_hub=False); revise(pick=2); start_session()
    """,
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_sequence_keeps_the_promises(name: str) -> None:
    replay(SCRIPTS[name])


def test_sync_fails_until_a_forgotten_lesson_has_left_its_private_episode() -> None:
    with closing(Sequence()) as sequence:
        sequence.replay("start(has_hub=True); end_session(has_lesson=True); share_private()")
        world = sequence.world
        (lesson,) = (each for each in world.expected.statements if each.origin == "lesson")
        world.close_memory()
        world.colleague.forget(lesson.id)
        world.expected.forget(lesson)
        aside = world.private_db.rename(world.name_file(".private"))

        _, output = world.run_command("hub", "sync", exit_codes=(3,))
        assert "may still hold forgotten" in output

        aside.rename(world.private_db)
        sync_and_check(world)


@pytest.mark.parametrize("source", ["diary", "memory"])
@pytest.mark.parametrize("change", ["add_entry()", "edit_entry(); move_file()"])
def test_entry_shared_after_the_backup_stays_single_without_the_private_database(source: str, change: str) -> None:
    with closing(Sequence()) as sequence:
        sequence.replay(f"start(sources=('{source}',), has_hub=True); back_up(); {change}; share_private()")
        world = sequence.world
        before = list_facts(world.memory).keys()
        world.close_memory()
        world.private_db.unlink()

        world.run_command("restore", world.backup.path, exit_codes=(0, 1))
        world.memory.sync_hub()
        world.sources[source].publish()

        assert list_facts(world.memory).keys() == before


@pytest.mark.parametrize("change", ["add_entry()", "edit_entry()", "add_entry(); revise()"])
def test_note_read_again_before_its_share_returns_stays_single(change: str) -> None:
    with closing(Sequence()) as sequence:
        sequence.replay(f"start(sources=('memory',), has_hub=True); back_up(); {change}; share_private()")
        world = sequence.world
        before = list_facts(world.memory).keys()
        world.close_memory()
        world.shared_db.unlink()

        world.run_command("restore", world.backup.path)
        world.sources["memory"].publish()
        world.memory.sync_hub()

        assert list_facts(world.memory).keys() == before


def test_restore_keeps_a_forgotten_lesson_waiting_to_leave_its_episode() -> None:
    with closing(Sequence()) as sequence:
        sequence.replay("start(has_hub=True); end_session(has_lesson=True); share_private(); sync(); back_up()")
        world = sequence.world
        (lesson,) = (each for each in world.expected.statements if each.origin == "lesson")
        world.close_memory()
        world.colleague.forget(lesson.id)
        world.expected.forget(lesson)
        world.private_db.unlink()
        world.run_command("hub", "sync", exit_codes=(3,))

        world.run_command("restore", world.backup.path)

        sync_and_check(world)


@pytest.mark.parametrize("renamer", ["memory", "colleague"])
@pytest.mark.parametrize("removal", ["forget()", "remove_several()"])
def test_client_holds_back_forgotten_lines_in_an_import_right_after_a_rename(renamer: str, removal: str) -> None:
    with closing(Sequence()) as sequence:
        sequence.replay(f"start(sources=('diary',), is_client=True); {removal}; store()")
        world = sequence.world
        getattr(world, renamer).rename_project(world.project, "market")
        world.use_project("market")

        world.memory.import_files([str(world.sources["diary"].path)], private=True)

        sync_and_check(world)


def test_team_update_succeeds_after_a_lost_response(monkeypatch: pytest.MonkeyPatch) -> None:
    async def lose_one_response(send: Callable[[], Awaitable[client.StatusAndBody]], **_: bool) -> client.StatusAndBody:
        status, body = await send()
        if b'"stored":1' in body:
            return await send()
        return status, body

    monkeypatch.setattr(client, "send_with_retries", lose_one_response)
    with closing(Sequence()) as sequence:
        sequence.replay("start(sources=('team',), is_client=True); add_entry()")

        (followed,) = sequence.world.memory.documents().followed

        assert followed.problems == {}


def test_team_file_deleted_before_a_restore_can_come_back() -> None:
    with closing(Sequence()) as sequence:
        sequence.replay("start(sources=('team',)); back_up()")
        world = sequence.world
        team = world.sources["team"]
        before = list_facts(world.memory).keys()
        team.remove()
        team.publish()
        assert not list_facts(world.memory)
        world.close_memory()

        world.run_command("restore", world.backup.path)
        team.write()
        team.publish()

        assert list_facts(world.memory).keys() == before


def test_restore_reports_the_lost_link_to_a_shared_fact() -> None:
    with closing(Sequence()) as sequence:
        sequence.replay("start(sources=('memory',), is_client=True); back_up(); move_file(); share_private()")
        world = sequence.world
        world.close_memory()
        destroy_root_page(world.private_db, "transactions")

        _, output = world.run_command("restore", world.backup.path, exit_codes=(1,))

        assert "which private facts were shared" in output


def test_restore_reports_that_a_kept_fact_may_have_lost_its_pin() -> None:
    with closing(Sequence()) as sequence:
        sequence.replay("start(is_client=True); store_personal(); back_up()")
        world = sequence.world
        own = world.memory.store("Indent with tabs", type="preference")
        world.memory.store("Indent with spaces", replaces=[own.id], private=True)
        world.close_memory()
        destroy_root_page(world.private_db, "transactions")

        _, output = world.run_command("restore", world.backup.path, exit_codes=(1,))

        assert "which of the kept facts were pinned" in output


def test_restore_reports_the_lost_copy_of_an_episode() -> None:
    with closing(Sequence()) as sequence:
        sequence.replay("start(); end_session(has_lesson=True); back_up(); forget()")
        world = sequence.world
        world.close_memory()
        destroy_root_page(world.state_folder / "cortex.db", "revision")

        _, output = world.run_command("restore", world.backup.path, exit_codes=(1,))

        assert "left out 1 episode" in output
