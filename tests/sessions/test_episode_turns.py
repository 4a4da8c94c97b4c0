"""An episode names its turns. It gets their prompts when it is read, and loses the turns that are taken back."""

import json
import shutil
from contextlib import closing

import pytest
from tests.sessions.kept_chats import CLIENTS, KEEP, begin_chat, list_holders, list_turns, search, set_hook_options

from cortex import requests as r
from cortex.backup.mirror import fact_changes
from cortex.base import ids
from cortex.db.connect import connect_reader
from cortex.hooks import save
from cortex.sessions.kept import recent_sessions, session_turns

PROMPTS = ["Round the quokka invoices", "Rename the wombat module"]
OLD_TEXT = "Bill the numbat\nSession in Codex\nProblem: “The numbat pays late”\nOutcome: “Reminders go out weekly.”"
OLD_META = {"asked": ["Bill the numbat"], "turn_prompts": ["Bill the numbat"]}


def work(home, client="claude-code"):
    session = begin_chat(home, client)
    session.work(PROMPTS[0], "The totals are now rounded once.", "pay.py")
    session.work(PROMPTS[1], "The platypus package has its new name.", "names.py")
    session.end()
    return session


def resume(session):
    session.start("resume")
    session.work("Add the docs", "The guide explains the totals.", "guide.md")
    session.end()


def export(home, *options):
    process = home.start("export", *options)
    output, errors = process.communicate(timeout=60)
    assert process.returncode == 0, errors
    return output.decode()


def export_all(home):
    return export(home, "--all-projects") + export(home, "--all-projects", "--history")


@pytest.mark.parametrize("place", ["shared", "private"])
def test_owner_gets_the_prompts_from_kept_turns(home, place):
    home.run("private", "enable", "--episodes", place)
    set_hook_options(home, KEEP)
    work(home)

    (episode,) = home.episodes()
    shown = json.loads(home.run("show", episode.id, "--json"))
    (hit,) = search(home, "totals rounded", "--type", "episode")

    for meta in (episode.meta, shown["meta"], hit["meta"]):
        assert meta["asked"] == meta["turn_prompts"] == PROMPTS
    assert session_turns.list_turn_ids(episode) == [turn.id for turn in list_turns(home)]
    assert PROMPTS[0] in home.run("episode", "list", "--at", "pay.py")
    assert session_turns.TURNS_KEY not in home.run("show", episode.id)
    assert "quokka" not in export_all(home)


def test_joined_prompts_are_not_written_back(home):
    set_hook_options(home, KEEP)
    work(home)
    (episode,) = home.episodes()

    with home.open() as memory:
        memory.call(r.ReviseFact(id=episode.id, meta=episode.meta | {"checked": True}))

    assert "quokka" not in export_all(home)


def test_without_kept_turns_no_database_has_a_prompt(home):
    work(home)

    assert "asked" not in home.episodes()[0].meta
    assert set(list_holders(home, "quokka") + list_holders(home, "wombat")) <= {"recent.json"}


def test_names_of_many_turns_are_small():
    turn_ids = [ids.uuid8(str(number)) for number in range(500)]

    assert len(json.dumps(session_turns.name_turns(turn_ids, turn_ids[:20]))) < 14_000


@pytest.mark.parametrize("has_private", [False, True])
@pytest.mark.parametrize("form", ["jsonl", "csv", "markdown"])
def test_prompts_of_an_old_episode_are_private_in_exports(home, form, has_private):
    with home.open() as memory:
        episode = memory.store(OLD_TEXT, type="episode", key="session old", meta=OLD_META)
        memory.call(r.ReviseFact(id=episode.id, tags=["billing"]))
        if has_private:
            memory.store("My desk is by the window", private=True)

    def read(*options):
        target = home.folder / f"export{''.join(options)}"
        export(home, str(target), "--format", form, *options)
        return "".join(path.read_text() for path in (target.iterdir() if target.is_dir() else [target]))

    narrow = [[], ["--all-projects", "--no-include-private"], *([["--history"]] if form != "markdown" else [])]
    for text in (read(*options) for options in narrow):
        assert "Reminders go out" in text
        assert "numbat" not in text
    assert "numbat" in read("--all-projects")
    assert "numbat" in read("--include-private")


def test_mirror_gets_no_prompts_of_an_old_episode(home):
    home.store(OLD_TEXT, type="episode", key="session old", meta=OLD_META)
    (episode,) = home.episodes()

    with closing(connect_reader(home.cortex_home / "cortex.db", busy_timeout_ms=5_000)) as tx:
        records = repr(fact_changes.read_fact(tx, episode.id))

    assert "Reminders go out" in records
    assert "numbat" not in records


def test_old_episode_is_continued_without_prompts(home):
    session = begin_chat(home)
    home.store(OLD_TEXT, type="episode", key=f"session {session.id[-8:]}", meta=OLD_META)

    resume(session)

    (episode,) = home.episodes()
    assert episode.revision > 1
    assert "numbat" not in f"{episode.content} {episode.meta}"


@pytest.mark.parametrize("client", ["claude-code", "codex", "gemini"])
def test_rewound_turn_leaves_the_history_of_the_episode(home, client):
    session = work(home, client)
    session.start("resume")
    session.rewind(PROMPTS[1])

    resume(session)

    (episode,) = home.episodes()
    assert "rounded once" in episode.content
    assert "The guide" in episode.content
    assert "platypus" not in export_all(home) + home.run("history", episode.id)


@pytest.mark.parametrize("cause", ["rewind", "forget"])
def test_replaced_episode_keeps_its_pin(home, cause):
    set_hook_options(home, KEEP)
    session = work(home)
    home.run("pin", home.episodes()[0].id)

    if cause == "rewind":
        session.rewind(PROMPTS[1])
        resume(session)
    else:
        home.run("forget", list_turns(home)[1].id, "--yes")

    (episode,) = home.episodes()
    assert "platypus" not in episode.content
    assert episode.pinned


def test_turn_that_the_client_deletes_leaves_the_episode_at_once(home):
    session = work(home, "copilot")
    session.start("resume")
    session.rewind(PROMPTS[1])

    session.work("Add the docs", "The guide explains the totals.", "guide.md")

    assert "platypus" not in export_all(home)


def test_rewound_turn_leaves_the_episode_on_a_server(home, team):
    home.environ |= {"CORTEX_URL": team.url, "CORTEX_KEY": team.key.secret}
    home.run("private", "enable", "--episodes", "shared")
    session = work(home)
    assert "platypus" in export(home)
    session.rewind(PROMPTS[1])

    resume(session)

    assert "The guide" in export(home)
    assert "platypus" not in export_all(home)


def test_turn_returns_when_its_branch_grows(home):
    session = begin_chat(home)
    session.work(PROMPTS[0], "The totals are now rounded once.", "pay.py")
    window = session.open_window()
    session.work(PROMPTS[1], "The platypus package has its new name.", "names.py")
    resume(window)
    assert "platypus" not in export_all(home)

    resume(session)

    (episode,) = home.episodes()
    assert "platypus" in episode.content


@pytest.mark.parametrize("is_recent", [True, False])
@pytest.mark.parametrize("client", list(CLIENTS))
def test_episode_is_rebuilt_without_a_forgotten_turn(home, client, is_recent):
    set_hook_options(home, KEEP)
    work(home, client)
    if not is_recent:
        recent_sessions.locate_list(home.cortex_home).unlink()
        shutil.rmtree(home.cortex_home / "hooks" / "sessions")

    home.run("forget", list_turns(home)[1].id, "--yes")

    (episode,) = home.episodes()
    assert "rounded once" in episode.content
    assert episode.meta["asked"] == PROMPTS[:1]
    assert list_holders(home, "platypus") == []
    assert home.read_error_log() == ""


@pytest.mark.parametrize("has_state", [True, False])
@pytest.mark.parametrize("command", [("forget", "--yes"), ("retract",)])
def test_episode_that_was_removed_by_name_is_not_stored_again(home, command, has_state):
    set_hook_options(home, KEEP)
    session = work(home)
    home.run(*command, home.episodes()[0].id)
    if not has_state:
        shutil.rmtree(home.cortex_home / "hooks" / "sessions")
    session.rewind(PROMPTS[1])

    resume(session)

    assert home.episodes() == []
    assert "platypus" not in export_all(home)


def test_forget_during_a_save_wins(home, monkeypatch):
    set_hook_options(home, KEEP)
    session = begin_chat(home)
    session.work(PROMPTS[0], "The totals are now rounded once.", "pay.py")
    session.work(PROMPTS[1], "The platypus package has its new name.", "names.py")
    turn_ids = [list_turns(home)[1].id]
    describe_episode = save.describe_episode

    def forget_first(*arguments):
        while turn_ids:
            home.run("forget", turn_ids.pop(), "--yes")
        return describe_episode(*arguments)

    monkeypatch.setattr(save, "describe_episode", forget_first)
    session.end()

    assert turn_ids == []
    assert list_holders(home, "platypus") == []
    assert "rounded once" in home.episodes()[0].content


def test_session_stays_queued_while_the_private_database_is_damaged(home):
    set_hook_options(home, KEEP)
    work(home)
    private = home.cortex_home / "cortex.db.private"
    intact = private.read_bytes()
    private.write_bytes(b"damaged" * 1_000)

    resume(begin_chat(home))

    assert "is not saved yet" in home.read_error_log()
    assert list_holders(home, "The guide explains").count("cortex.db") == 0
    private.write_bytes(intact)
    assert len(home.episodes()) == 2
