"""A change of hub keeps the decisions and the pending work that do not belong to the previous hub."""

from contextlib import closing, suppress
from unittest import mock

import pytest
from tests.model.world import World
from tests.sessions.learning.scripted_model import LearningProject, propose
from tests.sessions.learning.test_dismissed import QUOTE, TEXT, back_up, find_files, learn, restore, save_session, share

from cortex.errors import CortexError, Unavailable
from cortex.requests import ForgetFact, ImportFiles, ListFacts, UnsetHub
from cortex.sync.ops.hub import follow_ups


@pytest.fixture
def world():
    with closing(World()) as world:
        world.memory.init()
        yield world


def reconnect(world):
    world.memory.unset_hub()
    world.memory.set_hub(world.server.url, key=world.server.make_key(name="second", scopes=["admin"]))


def test_retraction_that_a_restore_dropped_is_not_learned_again(world):
    LearningProject(world.memory, world.home, world.work).say(f"Hold on, {QUOTE}?", days_ago=1)
    backup = back_up(world)
    world.memory.retract(world.memory.store(TEXT).id)
    restore(world, backup)

    world.connect_hub()
    LearningProject(world.memory, world.home, world.work).learn(propose(TEXT, QUOTE))

    assert TEXT not in [fact.content for fact in world.memory.list_facts()]


def test_learned_fact_waits_if_decisions_were_lost(world):
    backup = back_up(world)
    world.close_memory()
    world.shared_db.unlink()
    world.run_command("restore", backup, exit_codes=(0, 1))

    world.connect_hub()

    assert learn(world).doubt is not None


def test_pending_removal_of_a_quote_is_completed(world):
    world.connect_hub()
    save_session(world)
    world.colleague.forget(share(world, learn(world)))
    world.close_memory()
    moved = world.private_db.rename(world.name_file(".moved"))
    with pytest.raises(Unavailable, match="may still hold forgotten"):
        world.memory.sync_hub()
    world.close_memory()
    moved.rename(world.private_db)

    reconnect(world)
    world.memory.sync_hub()

    assert find_files(world) == []


def test_restored_device_still_syncs_before_an_import(world):
    world.connect_hub()
    backup = back_up(world)
    notes = world.work / "notes.md"
    notes.write_text("## Office\n\nThe canteen closes at two.\n")
    world.run_command("import", notes)
    world.memory.sync_hub()
    restore(world, backup)

    reconnect(world)
    world.run_command("import", notes)
    world.memory.sync_hub()

    assert len(world.server.texts()) == 1


def test_hub_completes_a_pending_erasure_after_leaving_its_own_hub(sites, hub, laptop, tmp_path):
    notes = tmp_path / "notes.md"
    notes.write_text("## Office\n\nAnn is on sick leave until March.\n")
    hub.call(ImportFiles(paths=[str(notes)]))
    hub.call(ForgetFact(id=hub.call(ListFacts()).facts[0].id))
    failure = Unavailable("the hub stopped")
    with mock.patch.object(follow_ups, "hold_back", side_effect=failure), suppress(CortexError):
        laptop.call(ImportFiles(paths=[str(notes)]))
        laptop.sync()
    assert len(hub.texts()) == 1

    hub.join(sites("upstream").serve())
    hub.call(UnsetHub())
    laptop.sync()

    assert hub.texts() == []
