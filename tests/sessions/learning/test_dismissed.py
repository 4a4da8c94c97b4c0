"""What the user forgot or retracted is not learned again, and `forget` erases the quote everywhere."""

import asyncio
import json
from contextlib import closing
from itertools import product
from pathlib import Path
from unittest import mock

import pytest
from tests.model.actions.agents import write_turn
from tests.model.world import World
from tests.sessions.learning.scripted_model import LearningProject, is_tidy_request, propose, write_reply
from tests.sync.hub.sites import Site

import cortex
from cortex import settings
from cortex.client.client import Client
from cortex.client.learning import open_target
from cortex.errors import Unavailable
from cortex.memory.ops.erasure import withdrawals
from cortex.sessions.learning.releasing import list_held, release_facts
from cortex.sessions.learning.undoing import undo_run
from sampling import mark_cases

QUOTE = "why are you starting a zeppelin server for this test"
TEXT = "Unit tests must not start a server."
REWORDED = "Run checks in the same process."
OTHER = ("Invoices are numbered per customer.", "we number the invoices per customer here")
EVERYWHERE = pytest.mark.parametrize("world", ["alone", "device", "client"], indirect=True)
WITH_COLLEAGUE = pytest.mark.parametrize("world", ["device", "client"], indirect=True)


@pytest.fixture
def world(request):
    place = getattr(request, "param", "alone")
    with closing(World()) as world, pytest.MonkeyPatch.context() as patch:
        if place != "client":
            world.memory.init()
            if place == "device":
                world.connect_hub()
            yield world
            return
        with closing(Site(world.root / "server", "node").serve()) as server:
            patch.setenv("CORTEX_URL", server.url)
            patch.setenv("CORTEX_KEY", server.make_key(scopes=["admin"]))
            with cortex.open(agent="bo", home=world.root / "bo") as world.colleague:
                yield world


def learn(world, text=TEXT, quote=QUOTE, *, days_ago=1, is_said=False):
    """Learn from a new session, or from an unread one. Return the fact, or None if it was dismissed."""
    project = LearningProject(world.memory, world.home, world.work)
    if not is_said:
        project.say(f"Hold on, {quote}?", days_ago=days_ago)
    report = propose_quoted(project, (text, quote))
    assert report.problems == []
    assert report.sessions
    return next(iter(report.learned), None)


def propose_quoted(project, *statements):
    """Propose the statements whose quotes the model is shown. A forgotten one is masked in the earlier turns."""

    def answer(prompt):
        facts = [propose(text, quote) for text, quote in statements if quote in prompt]
        return write_reply(prompt, **({} if is_tidy_request(prompt) else {"facts": facts}))

    return project.run(answer)


def undo(world):
    async def run():
        async with open_target(settings.load(), world.work) as target:
            await undo_run(target)

    asyncio.run(run())


def sync(world):
    if world.server is not None:
        world.memory.sync_hub()


def share(world, fact):
    shared_id = world.memory.share_private([fact.id]).facts[0].id
    sync(world)
    return shared_id


def save_session(world, prompt=f"Hold on, {QUOTE}?", answer=f"The fixture is now in memory. That settles {QUOTE}."):
    transcript = world.name_file(".jsonl")
    transcript.write_text("".join(json.dumps(line) + "\n" for line in write_turn(prompt, answer)))
    world.run_hook("SessionEnd", session_id="one", transcript_path=str(transcript))


def find_files(world, word="zeppelin"):
    return [
        path.name for path in world.state_folder.rglob("*") if path.is_file() and word.encode() in path.read_bytes()
    ]


def back_up(world):
    world.memory.store("The office opens at nine", private=True)
    return world.memory.backup(str(world.name_file(".backup"))).path


def restore(world, backup):
    world.close_memory()
    world.run_command("restore", backup)


@pytest.mark.parametrize(
    ("world", "decision", "is_shared"),
    mark_cases(
        product(["alone", "device", "client"], ["forget", "retract"], [False, True]),
        lambda world, decision, is_shared: (world == "device") == ((decision == "forget") != is_shared),
    ),
    indirect=["world"],
)
def test_dismissed_fact_returns_only_from_a_later_turn(world, decision, is_shared):
    fact = learn(world)
    getattr(world.memory, decision)(share(world, fact) if is_shared else fact.id)
    undo(world)

    assert learn(world, REWORDED, "Hold on, why are you starting", is_said=True) is None
    assert learn(world, REWORDED, days_ago=2) is None
    assert learn(world, TEXT, "please stop booting that thing", days_ago=3) is None
    assert learn(world, days_ago=0).doubt is None


@WITH_COLLEAGUE
def test_fact_waits_after_an_unknown_one_was_forgotten(world):
    world.colleague.forget(world.colleague.store(TEXT, project="other").id)
    sync(world)
    assert learn(world, *OTHER).doubt is None

    world.colleague.forget(world.colleague.store(TEXT).id)
    sync(world)

    assert "cannot tell" in learn(world, REWORDED).doubt

    async def release():
        async with open_target(settings.load(), world.work) as target:
            await release_facts(target, await list_held(target))

    asyncio.run(release())
    assert REWORDED in [fact.content for fact in world.memory.recall().facts]


@pytest.mark.parametrize("decision", ["retract", "correct", "replace", "resolve"])
def test_only_similar_facts_wait_after_a_retraction(world, decision):
    memory = world.memory
    fact = memory.store(TEXT)
    {
        "retract": lambda: memory.retract(fact.id),
        "correct": lambda: memory.revise(fact.id, content="Anything goes."),
        "replace": lambda: memory.store("Anything goes.", replaces=[fact.id]),
        "resolve": lambda: memory.resolve(fact.id, "false"),
    }[decision]()

    assert learn(world) is None
    assert "resembles" in learn(world, "Never start a real server in a unit test.").doubt
    assert learn(world, *OTHER).doubt is None
    assert learn(world, days_ago=0).doubt is None


def test_erasures_that_tidy_up_cause_no_doubt(world):
    world.memory.store("I drink tea", project="user")
    world.memory.enable_private()
    share(world, world.memory.store("The office opens at nine", private=True))
    world.run_hook("UserPromptSubmit", prompt="Please always use pnpm.")
    world.run_hook("UserPromptSubmit", prompt="From now on, always use pnpm.")
    learn(world)
    undo(world)

    assert learn(world, is_said=True).doubt is None


@pytest.mark.parametrize("world", ["client"], indirect=True)
def test_server_gets_no_learned_text_or_private_id(world):
    first = learn(world)
    world.memory.retract(first.id)
    with mock.patch.object(Client, "send_request", autospec=True, side_effect=Client.send_request) as sent:
        assert not learn(world, *OTHER).doubt

    assert first.id[-8:] not in str(sent.call_args_list)
    assert "customer" not in str(sent.call_args_list)


@pytest.mark.parametrize("world", ["alone", "client"], indirect=True)
@pytest.mark.parametrize("change", ["rename", "merge", "delete"])
def test_decision_outlives_its_project(world, change):
    world.memory.store("The office opens at nine")
    fact = learn(world)
    if change == "delete":
        world.memory.delete_project("shop", yes=True)
        project = LearningProject(world.memory, world.home, world.work)
        project.say(f"Hold on, {QUOTE}?")
        assert propose_quoted(project, (TEXT, QUOTE)).sessions == 0
        return
    world.memory.forget(fact.id)
    if change == "merge":
        world.memory.store("The mall opens at ten", project="mall")
    world.memory.rename_project("shop", "mall", join=change == "merge")
    world.use_project("mall")

    assert learn(world) is None


@pytest.mark.parametrize("decision", ["forget", "retract"])
def test_restore_keeps_a_decision_and_its_time(world, decision):
    backup = back_up(world)
    getattr(world.memory, decision)(learn(world).id)
    later = "please stop booting that thing"
    learn(world, TEXT, later, days_ago=0)
    restore(world, backup)
    restore(world, backup)

    project = LearningProject(world.memory, world.home, world.work)
    report = propose_quoted(project, (REWORDED, QUOTE), (TEXT, later))

    assert [(fact.content, fact.doubt) for fact in report.learned] == [(TEXT, None)]


def test_run_stays_undone_after_a_restore(world):
    learn(world)
    backup = back_up(world)
    undo(world)
    learn(world, is_said=True)
    restore(world, backup)

    assert learn(world, is_said=True).doubt is None


@pytest.mark.parametrize(
    ("world", "has_backup"), [("alone", True), ("alone", False), ("client", False)], indirect=["world"]
)
def test_facts_wait_after_the_private_database_was_lost(world, has_backup):
    backup = has_backup and back_up(world)
    world.memory.forget(learn(world).id)
    path = Path(world.memory.status().private_path)
    world.close_memory()
    path.unlink()
    if backup:
        world.run_command("restore", backup, exit_codes=(0, 1))
    else:
        world.memory.enable_private()

    assert "cannot tell" in learn(world, is_said=True).doubt
    assert learn(world, *OTHER, days_ago=0).doubt is None


@EVERYWHERE
@pytest.mark.parametrize("is_shared", [False, True])
def test_forget_removes_the_quote_from_its_episode(world, is_shared):
    save_session(world)
    fact = learn(world)

    receipt = world.memory.forget(share(world, fact) if is_shared else fact.id)

    assert find_files(world) == []
    assert receipt.copies == []
    assert "quoted the text" in receipt.note

    save_session(world)

    assert find_files(world) == []
    [episode] = world.memory.list_facts(types=["episode"])
    assert "The fixture is now in memory" in episode.content


@WITH_COLLEAGUE
def test_quote_is_removed_after_a_colleague_forgets_the_fact(world):
    save_session(world)
    assert find_files(world)
    world.colleague.forget(share(world, learn(world)))
    sync(world)
    transcript = next(path for path in world.home.rglob("*.jsonl") if ".cortex" not in path.parts)
    world.run_hook("SessionEnd", last_assistant_message="Done.", transcript_path=str(transcript))

    assert find_files(world) == []
    assert learn(world) is None


@pytest.mark.parametrize(
    ("before", "quote"),
    [
        ("Hold on. " * 6, f"{QUOTE} when it only adds two numbers"),
        ("ちょっと待って、", "このテストでzeppelinのサーバーを起動しないで"),
    ],
    ids=["truncated", "unspaced"],
)
def test_forget_finds_a_changed_copy_of_the_quote(world, before, quote):
    save_session(world, before + quote, before + quote)
    assert find_files(world)

    world.memory.forget(learn(world, TEXT, quote).id)

    assert find_files(world) == []


def test_forget_names_the_quote_in_another_project(world):
    save_session(world, "Please always use the zeppelin runner.", "Done: always use the zeppelin runner.")
    world.run_hook("UserPromptSubmit", prompt="Please always use the zeppelin runner.")
    world.use_project("mall")

    receipt = world.memory.forget(learn(world, TEXT, "always use the zeppelin runner").id)

    world.memory.forget_many(ids=receipt.copies, yes=True)
    assert find_files(world) == []


@pytest.mark.parametrize("world", ["client"], indirect=True)
def test_forget_warns_only_if_the_server_has_episodes(world):
    save_session(world)
    fact = learn(world)
    assert "server's episodes" not in world.memory.forget(learn(world, *OTHER).id).note
    share(world, *world.memory.list_facts(types=["episode"]))

    assert "server's episodes" in world.memory.forget(fact.id).note


def test_forget_erases_a_candidate_from_the_same_prompt(world):
    world.run_hook("UserPromptSubmit", prompt="Please always use the zeppelin runner.")
    assert find_files(world)

    world.memory.forget(learn(world, TEXT, "always use the zeppelin runner").id)

    assert find_files(world) == []


@pytest.mark.parametrize("is_shared", [False, True])
def test_forget_names_other_facts_with_the_quote(world, is_shared):
    quote = "always use the zeppelin runner"
    world.run_hook("UserPromptSubmit", prompt=f"From now on, {quote}.")
    [rule] = world.memory.list_facts()
    other = learn(world, REWORDED, f"{quote} and nothing else")
    fact = learn(world, TEXT, quote)

    receipt = world.memory.forget(share(world, fact) if is_shared else fact.id)

    assert set(receipt.copies) == {rule.id, other.id}
    assert other.id[-8:] in receipt.note


def test_next_forget_completes_a_failed_removal(world):
    save_session(world)
    fact = learn(world)
    with (
        mock.patch.object(withdrawals, "_mask_facts", side_effect=Unavailable("the disk is full")),
        pytest.raises(Unavailable, match="may still have the forgotten text"),
    ):
        world.memory.forget(fact.id)

    world.memory.forget(world.memory.store("A note").id)

    assert find_files(world) == []


def test_earlier_export_and_backup_do_not_bring_the_quote_back(world):
    save_session(world)
    fact = learn(world)
    backup = back_up(world)
    export = str(world.name_file(".jsonl"))
    world.memory.export_facts(export, all_projects=True)
    world.memory.forget(fact.id)

    restore(world, backup)
    world.memory.import_files([export], all_projects=True)

    assert find_files(world) == []
    assert len(world.memory.list_facts(types=["episode"])) == 1
