"""The last sessions that changed a file or symbol, in `episode list`, `recall` and `vfs history`."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.hooks.homes import Home
from tests.sessions.kept_chats import KEEP, begin_chat, set_hook_options

import cortex
from cortex.client.api import SyncCortex
from cortex.memory.recall import briefings
from cortex.sessions.episodes.model import parse_session

OPTIONS: dict[str, Any] = {"project": "shop", "code_worker": "off", "embedder_kind": "none", "agent": "codex"}
TWO_TASKS = (
    "Stop charging cards twice\nSession in Codex\nProblem: “Stop charging cards twice. Some customers pay twice.”\n"
    "Files written: theme.css\nCommits: 1a2b3c4 Send a key, 5d6e7f8 Darken the theme\n"
    "Outcome: “Each request for cards now has a key.”\nOutcome: “The background is black.”"
)


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[SyncCortex]:
    with cortex.open(tmp_path / "memory.db", **OPTIONS) as opened:
        yield opened


def save_two_tasks(memory: SyncCortex, **meta: Any) -> str:
    changes = [
        {"files": ["src/pay.py"], "turn": 0, "commit": "1a2b3c4", "at": "2026-03-01T12:00:00Z"},
        {"files": ["theme.css"], "turn": 1, "commit": "5d6e7f8", "at": "2026-03-05T12:00:00Z"},
    ]
    meta = {"changes": changes, "turn_prompts": ["go on", "Give the shop a dark theme"], **meta}
    return memory.store(TWO_TASKS, type="episode", key="session 1", meta=meta, valid_from="2026-03-05T12:00:00Z").id


def save_edit(memory: SyncCortex, day: int, path: str) -> str:
    """Store a session whose text does not name its file."""
    meta = {"changes": [{"files": [path], "turn": 0, "commit": "", "at": None}]}
    content = f"Chore {day}\nSession in Codex\nOutcome: “Tidied up on day {day}.”"
    at = f"2026-03-{day:02}T12:00:00Z"
    return memory.store(content, type="episode", key=f"session e{day}", meta=meta, valid_from=at).id


def list_lines(memory: SyncCortex, place: str) -> list[str]:
    return [episode.change.describe() for episode in memory.list_episodes(at=place) if episode.change]


def list_ids(memory: SyncCortex, place: str, **more: Any) -> list[str]:
    return [episode.id for episode in memory.list_episodes(at=place, **more)]


def recall_ids(memory: SyncCortex, query: str, **more: Any) -> list[str]:
    return [change.id for change in memory.recall(query, **more).changes]


def test_each_file_gets_the_task_reason_and_commit_of_its_turn(memory: SyncCortex) -> None:
    short = save_two_tasks(memory)[-8:]

    assert list_lines(memory, "pay.py") == [
        (
            f'- [{short} 2026-03-01 by codex, changed src/pay.py, commit 1a2b3c4 "Send a key"]'
            ' "Stop charging cards twice" reason: "Some customers pay twice. Each request for cards now has a key."'
        )
    ]
    assert list_lines(memory, "theme.css") == [
        (
            f'- [{short} 2026-03-05 by codex, changed theme.css, commit 5d6e7f8 "Darken the theme"]'
            ' "Give the shop a dark theme" reason: "The background is black."'
        )
    ]
    assert list_lines(memory, "repay.py") == []


def test_order_is_by_the_time_of_the_change(memory: SyncCortex) -> None:
    long_session = save_two_tasks(memory)
    between = save_edit(memory, 3, "src/pay.py")

    assert list_ids(memory, "pay.py") == [between, long_session]
    assert list_ids(memory, "pay.py", limit=1) == [between]


def test_symbol_falls_back_to_the_file_only_if_no_symbols_are_known(memory: SyncCortex) -> None:
    save_two_tasks(memory, episode={"task": "Send a key", "outcome": "unknown", "units": ["src/pay.py:Card.charge"]})
    file_only = save_edit(memory, 3, "src/pay.py")

    newer, older = list_lines(memory, "/src/pay.py:charge")

    assert "changed the file src/pay.py]" in newer
    assert "changed src/pay.py:Card.charge, commit 1a2b3c4" in older
    assert list_ids(memory, "pay.py:refund") == [file_only]
    assert list_lines(memory, "charge") == [older]


def test_recorded_and_older_episodes_are_listed(memory: SyncCortex) -> None:
    content = "Session in Codex\nFiles written: a.py, db.py\nCommits: 1a2b3c4 Add an index\nOutcome: “It was slow.”"
    memory.store(content, type="episode", key="session 0", valid_from="2026-01-01T12:00:00Z")
    memory.record_episode("Migrate orders", outcome="failure", lessons=["Stop the queue"], at=["db.py:migrate"])

    recorded, older = list_lines(memory, "db.py")

    assert recorded.endswith('changed db.py, failure] "Migrate orders" reason: "Stop the queue"')
    assert older.endswith('changed db.py, commit 1a2b3c4 "Add an index"] "Add an index" reason: "It was slow."')


@pytest.mark.parametrize("changes", ["pay.py", [{"files": ["pay.py"], "turn": 7, "commit": '] "\n', "at": "soon"}]])
def test_malformed_changes_break_no_listing(memory: SyncCortex, changes: Any) -> None:
    good = save_edit(memory, 3, "pay.py")
    save_two_tasks(memory, changes=changes)

    assert good in list_ids(memory, "pay.py")
    assert not any("\n" in line for line in list_lines(memory, "pay.py"))


def test_list_shows_the_title_but_patterns_do_not(memory: SyncCortex) -> None:
    data = {"task": "Send a key", "outcome": "success", "basis": "tested"}
    for number in range(3):
        memory.store(TWO_TASKS, type="episode", key=f"session {number}", meta={"episode": data})

    assert {episode.task for episode in memory.list_episodes()} == {"Stop charging cards twice"}
    assert [pattern.task for pattern in memory.draw_patterns()] == ["Send a key"]
    assert len(memory.list_episodes("cards")) == 3
    assert len(memory.list_episodes("key")) == 3
    assert parse_session("Revert my prompt\nSession in Codex\nFiles written: a.py").task == "Session in Codex"


def test_paths_work_from_a_subfolder_and_another_worktree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tree = tmp_path / "second"
    (tree / "web").mkdir(parents=True)
    (tree / ".git").write_text("gitdir: ../first/.git/worktrees/second\n")
    monkeypatch.chdir(tree / "web")
    with cortex.open(tmp_path / "memory.db", **OPTIONS) as memory:
        web = save_edit(memory, 1, "web/index.ts")
        api = save_edit(memory, 2, "api/index.ts")

        assert list_ids(memory, "index.ts") == [api, web]
        assert list_ids(memory, "./index.ts") == [web]
        assert list_ids(memory, "../api/index.ts") == [api]
        assert list_ids(memory, str(tree / "api" / "index.ts")) == [api]
        assert recall_ids(memory, "why is index.ts so long?") == [web]


def test_path_from_a_sessions_subfolder_is_not_taken_for_one_at_the_root(memory: SyncCortex) -> None:
    saved = save_two_tasks(memory, episode={"task": "Send a key", "outcome": "unknown", "units": ["pay.py"]})

    assert list_ids(memory, "/pay.py") == []
    assert list_ids(memory, "/src/pay.py") == [saved]


@pytest.mark.parametrize("path", ["app/[slug]/page.tsx", "docs/résumé für*.md", 'a "b".txt', "说明"])
def test_unusual_file_names_are_found(memory: SyncCortex, path: str) -> None:
    saved = save_edit(memory, 1, path)

    assert list_ids(memory, path) == [saved]
    assert list_ids(memory, f"/{path}\0") == []


def test_recall_shows_the_last_three_sessions(memory: SyncCortex) -> None:
    ids = [save_edit(memory, day, "src/pay.py") for day in range(1, 6)]

    briefing = memory.recall("why is pay.py so long?")

    assert [change.id for change in briefing.changes] == [ids[4], ids[3], ids[2]]
    assert briefing.text.endswith("\n".join(list_lines(memory, "pay.py")[:3]))
    assert briefings.limit_briefing(briefing, 1, has_query=True).text == briefing.text
    assert briefings.rebuild_briefing(briefing, [], ["A note."], has_query=True).changes == briefing.changes
    assert recall_ids(memory, "why is pay.py so long?", types=["decision"]) == []
    assert recall_ids(memory, "why is pay.py so long?", as_of="2026-03-01T13:00:00Z") == [ids[0]]


@pytest.mark.parametrize("budget", [64, 150, 300, 800])
def test_recall_stays_within_its_budget(memory: SyncCortex, budget: int) -> None:
    for day in range(1, 30):
        save_edit(memory, day, "src/pay.py")
        memory.store(f"Rule {day} of pay.py is about {'abcdefghij'[day % 10] * day} and has {day * 37} cases")

    briefing = memory.recall("why is pay.py so long?", max_tokens=budget)

    assert briefing.tokens <= budget
    assert briefing.max_tokens == budget
    assert briefing.changes or budget < 300


def test_recall_skips_an_ambiguous_name_and_an_episode_that_it_shows(memory: SyncCortex) -> None:
    save_edit(memory, 1, "web/index.ts")
    api = save_edit(memory, 2, "api/index.ts")
    recorded = memory.record_episode("Migrate orders", at=["db.py:migrate"]).id

    assert recall_ids(memory, "why is index.ts so long?") == []
    assert recall_ids(memory, "why is api/index.ts so long?") == [api]
    assert memory.recall("who had to migrate orders in db.py?").text.count(recorded[-8:]) == 1


def test_cached_recall_follows_new_retracted_and_forgotten_sessions(memory: SyncCortex) -> None:
    first = save_edit(memory, 1, "src/pay.py")
    assert recall_ids(memory, "pay.py", mode="text") == [first]
    second = save_edit(memory, 2, "src/pay.py")
    assert recall_ids(memory, "pay.py", mode="text") == [second, first]
    memory.retract(second)
    assert recall_ids(memory, "pay.py", mode="text") == [first]
    memory.forget(first)
    assert recall_ids(memory, "pay.py", mode="text") == []
    assert list_ids(memory, "pay.py") == []


def test_saved_private_session_appears_in_the_commands(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.environ["CORTEX_CODE_WORKER"] = "off"
    subprocess.run(["git", "init", "-q", str(home.work)], check=True)
    (home.work / "pay.py").write_text("KEY = 1\n")
    assert b"sessions" not in home.start("vfs", "history", "pay.py").communicate()[0]
    home.run("private", "enable", "--episodes", "private")
    set_hook_options(home, KEEP)
    begin_chat(home).work("Stop charging cards twice", "Each request now has an idempotency key.", "pay.py")
    line = 'changed pay.py] "Stop charging cards twice" reason: "Each request now has an idempotency key."'

    assert [fact.type for fact in home.private_facts()] == ["episode"]
    assert line in home.run("episode", "list", "--at", "pay.py")
    assert line in home.start("vfs", "history", "pay.py").communicate()[0].decode()
    assert json.loads(home.run("episode", "list", "--at", "pay.py", "--json"))["episodes"][0]["change"]["commit"] == ""
