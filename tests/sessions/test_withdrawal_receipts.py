"""What Cortex says about an agent session after a part of it is forgotten."""

import pytest
from tests.hooks.test_hook_handover import TASK, begin_work, git, read_all_text, recall, start_new
from tests.sessions.agent_sessions import AgentSession
from tests.sessions.client_sessions import read_learn_request, run_command
from tests.sessions.kept_chats import KEEP, begin_chat, list_turns, set_hook_options


@pytest.fixture(autouse=True)
def _consent(home):
    set_hook_options(home, KEEP)


@pytest.mark.parametrize("by", ["thread", "text", "source"])
def test_forgetting_an_imported_session_masks_no_other(home, by):
    other = begin_chat(home)
    other.work("Restyle the home page. What do you think?", "Restyled.")
    other.end()
    session = begin_chat(home)
    session.work("Bill Greta. What do you think?", "Billed.")
    session.end()
    home.run("import", str(session.path))
    selections = {
        "thread": ("--thread", f"session:{session.id}"),
        "text": ("--containing", "Greta"),
        "source": ("--source", f"~/{session.path.relative_to(home.folder).as_posix()}"),
    }

    run_command(home, "forget", *selections[by], "--yes")

    assert ["What do you think?" in turn.content for turn in list_turns(home)] == [True] * (1 + (by == "source"))
    assert not any(fact.thread for fact in home.private_facts())
    assert "What do you think?" in read_learn_request(home)


def test_program_with_a_database_of_its_own_gets_no_private_one(home):
    begin_chat(home).work("Bill Greta.")

    with home.open(home.work / "app.db") as memory:
        memory.forget(memory.store("The ledger closes on Fridays").id)

    assert not (home.work / "app.db.private").exists()


def test_stock_phrase_makes_no_turn_a_copy(home):
    session = begin_chat(home)
    session.work("Bill Greta. Her phone is 555-0199. What do you think?", "Billed.")
    session.work("Call her. Her phone is 555-0199.", "Called.")
    for page in ("home", "tags", "search"):
        session.work(f"Restyle the {page} page. What do you think?", "Restyled.")
    first, second, *_ = list_turns(home)

    with home.open() as memory:
        receipt = memory.forget(first.id)

    assert receipt.copies == [second.id]


def test_long_sentence_is_named_in_every_turn(home):
    session = begin_chat(home)
    for page in ("home", "tags", "search", "about", "links"):
        session.work(f"Fix {page}. Greta Olsen is in hospital until the end of March.", "Fixed.")
    first, *others = list_turns(home)

    with home.open() as memory:
        receipt = memory.forget(first.id)

    assert set(receipt.copies) == {turn.id for turn in others}


def test_episodes_that_were_cut_off_are_no_copies_of_each_other(home):
    for name in ("ledger", "theme"):
        session = AgentSession(home, name)
        session.ask(f"Rewrite the {name} module")
        session.edit(f"{name}.py")
        session.end()

    assert "Other facts" not in home.run("forget", home.episodes()[0].id)


def test_session_is_finished_without_its_cut_off_turn(home):
    session = AgentSession(home, "first")
    session.ask(TASK)
    session.edit("export.py")
    session.answer("The export streams.")
    session.ask("Now add the Initech logo to the header")
    session.edit("header.py")
    session.end()

    home.run("forget", list_turns(home)[-1].id)

    assert "Unfinished" not in start_new(home)
    assert "cut off" not in recall(home, "continue")
    assert ["cut off" in episode.content for episode in home.episodes()] == [False]


@pytest.mark.parametrize("selection", [("--containing", "INITECH"), ("--all",)])
def test_branch_of_a_session_is_forgotten(home, selection):
    git(home.work, "init", "--initial-branch", "feature/initech")
    begin_work(home)
    git(home.work, "switch", "--create", "main")
    assert "initech" in recall(home, "continue")

    run_command(home, "forget", *selection, "--yes")

    assert "initech" not in read_all_text(home)


@pytest.mark.parametrize("part", [slice(8), slice(-8, None)])
def test_shortened_session_id_selects_nothing(home, part):
    session = begin_chat(home)
    session.work(TASK, "The export streams.", "export.py")
    session.end()
    home.save()

    _, output = run_command(home, "forget", "--thread", f"session:{session.id[part]}", "--yes")

    assert "complete id" in output
    assert "no longer reads" not in output
    assert len(home.episodes()) == 1


@pytest.mark.parametrize("text", ["logo to the header", "header.py"])
def test_erased_episode_is_said_to_return(home, text):
    session = begin_chat(home)
    session.work(TASK, "The export streams.", "export.py")
    session.work("Add the logo to the header", "Done.", "header.py")
    session.end()
    home.save()

    assert "episode again" not in run_command(home, "forget", "--thread", f"session:{session.id}")[1]
    assert "episode again" in run_command(home, "forget", "--containing", text)[1]
    assert "episode again" in run_command(home, "forget", "--containing", text, "--yes")[1]
