"""Imported sections have the date and author that git gives them."""

import json
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec import structs
from tests.cli.teams import Team, Teammate

from cortex.documents.following import files
from cortex.documents.formats.notes import markdown
from cortex.documents.imports import blaming
from cortex.documents.watchlist import check
from cortex.hooks import followed_files
from nodes import run_server

TUESDAY = "We deploy to production on Tuesdays."
THURSDAY = "We deploy to production on Thursdays."
OLD = ("2024-02-01", "git:Zoë Old")
NEW = ("2025-03-01", "git:Ben")
DISCOVER = ("import", "--discover", "--yes")
RULES = "# Build\n\nUse Node 20.\n\n# Release\n\n## Day\n\nShip on Mondays.\n"

needs_shell = pytest.mark.skipif(sys.platform == "win32", reason="the git wrapper is a shell script")


@pytest.fixture
def team(tmp_path: Path) -> Team:
    return Team(tmp_path)


@pytest.fixture
def ana(team: Team) -> Teammate:
    return team.join("ana", follow=False, CORTEX_AGENT="ana")


def commit(mate: Teammate, text: str, origin: tuple[str, str] = OLD, name: str = "AGENTS.md") -> None:
    (mate.clone / name).parent.mkdir(parents=True, exist_ok=True)
    (mate.clone / name).write_text(text, encoding="utf-8")
    mate.git("add", "-A")
    author = origin[1].removeprefix("git:")
    mate.git("commit", "-m", "Edit", GIT_AUTHOR_DATE=f"{origin[0]}T12:00:00Z", GIT_AUTHOR_NAME=author)
    mate.git("push", "origin", "HEAD")


def find(mate: Teammate, word: str) -> dict[str, Any]:
    (fact,) = (fact for fact in mate.list_facts() if word in fact["content"])
    return fact


def read_origin(mate: Teammate, word: str) -> tuple[str, str]:
    fact = find(mate, word)
    return fact["valid_from"][:10], fact["actor"]


def list_later(mate: Teammate) -> list[str]:
    return [later["content"] for hit in mate.ask("search", "deploy")["hits"] for later in hit["later"]]


def list_offers(mate: Teammate) -> list[list[str]]:
    items = (item for item in mate.ask("review")["items"] if item["kind"] == "update")
    return [[one["fact"]["content"] for one in item["facts"]] for item in items]


def wrap_git(mate: Teammate, on_blame: str) -> str:
    """Return a PATH whose git runs a shell command before each blame."""
    wrapper = mate.home / "bin/git"
    wrapper.parent.mkdir()
    script = f'#!/bin/sh\ncase " $* " in *" blame "*) {on_blame};; esac\nexec "{shutil.which("git")}" "$@"\n'
    wrapper.write_text(script, encoding="utf-8")
    wrapper.chmod(0o755)
    return f"{wrapper.parent}{os.pathsep}{os.environ['PATH']}"


@contextmanager
def earlier_release() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(blaming, "_blame_all", lambda *_: {})
        patch.setattr(check, "STAMPS_VERSION", 1)
        yield


@pytest.mark.parametrize("command", [DISCOVER, ("import", "AGENTS.md"), ("import", ".", "--follow")])
def test_old_file_is_earlier_than_todays_fact(ana: Teammate, command: tuple[str, ...]) -> None:
    commit(ana, TUESDAY)
    ana.store(THURSDAY)
    ana.run(*command)
    assert read_origin(ana, "Tuesdays") == OLD
    assert list_later(ana) == [THURSDAY]
    assert list_offers(ana) == [[TUESDAY, THURSDAY]]
    for words in (("recall",), ("list", "--agent", OLD[1]), ("show", find(ana, "Tuesdays")["id"])):
        assert OLD[1] in ana.run(*words)
    before = ana.list_facts()
    ana.run(*command)
    assert ana.list_facts() == before


@pytest.mark.parametrize("head", ["", "<private>\na\nb\nc\nd\ne\n</private>\n"])
def test_each_section_has_the_origin_of_its_newest_line(ana: Teammate, head: str) -> None:
    commit(ana, head + RULES)
    text = head + RULES.replace("Mondays", "Fridays").replace("Release", "Shipping")
    commit(ana, text, NEW)
    (ana.clone / "AGENTS.md").write_text(f"# Draft\n\nTry Bun.\n\n{text}", encoding="utf-8", newline="\r\n")
    ana.run(*DISCOVER)
    assert read_origin(ana, "Node") == OLD
    assert read_origin(ana, "Fridays") == NEW
    assert read_origin(ana, "Bun") == (find(ana, "Bun")["recorded_at"][:10], "ana")


def test_old_rule_stays_in_a_full_briefing(ana: Teammate) -> None:
    commit(ana, TUESDAY)
    (ana.clone / "docs").mkdir()
    for page in range(10):
        text = "".join(f"# Part {part}\n\nWidget w{page}x{part} exists.\n\n" for part in range(12))
        (ana.clone / f"docs/{page}.md").write_text(text, encoding="utf-8")
    ana.commit()
    ana.run("import", "docs", "AGENTS.md")
    assert TUESDAY in ana.run("recall", "--max-tokens", "400")


def test_upgrade_of_a_device_keeps_a_retraction_on_its_hub(team: Team, ana: Teammate, tmp_path: Path) -> None:
    commit(ana, RULES)
    with run_server(tmp_path) as node:
        ana.variables = {"CORTEX_KEY": node.key}
        ana.run("hub", "set", node.url)
        with earlier_release():
            ana.run(*DISCOVER)
            fact = find(ana, "Mondays")
            ana.run("hub", "sync")
        team.join("ben", follow=False, CORTEX_URL=node.url, CORTEX_KEY=node.key).run("retract", fact["id"])
        assert read_origin(ana, "Node")[0] == OLD[0]
        ana.run("hub", "sync")
        assert ana.list_texts() == ["Build: Use Node 20."]


@pytest.mark.parametrize("text", [THURSDAY, "We now deploy to production with Ansible instead."])
@pytest.mark.parametrize("origin", [OLD, NEW])
def test_tracked_section_is_linked_only_to_an_edited_copy(ana: Teammate, text: str, origin: tuple[str, str]) -> None:
    commit(ana, TUESDAY, OLD, "a.md")
    commit(ana, text, origin, "b.md")
    ana.run("import", ".")
    assert bool(list_later(ana)) == (text == THURSDAY)


def test_records_with_stated_dates_are_not_linked_by_their_subject(ana: Teammate) -> None:
    record = "# {}\n\nDate: {}\n\n## Status\n\nAccepted\n\n## Decision\n\n{}\n"
    commit(ana, record.format("Deploy day", "2020-05-06", TUESDAY), OLD, "adr/0001-day.md")
    commit(ana, record.format("Deploy tool", "2021-05-06", "We deploy to production with Ansible."), NEW, "adr/0002.md")
    ana.run("import", ".")
    assert not list_later(ana)


def test_changed_activation_reaches_unchanged_sections(ana: Teammate) -> None:
    name = ".cursor/rules/build.mdc"
    commit(ana, f"---\nalwaysApply: true\n---\n{RULES}", OLD, name)
    ana.run(*DISCOVER)
    assert not find(ana, "Node")["caveats"]
    commit(ana, f"---\nalwaysApply: false\n---\n{RULES}", NEW, name)
    assert find(ana, "Node")["caveats"]
    assert read_origin(ana, "Node") == OLD


def test_stated_date_wins(ana: Teammate) -> None:
    record = "# 1. Database\n\nDate: 2020-05-06\n\n## Status\n\nAccepted\n\n## Decision\n\nUse Postgres.\n"
    commit(ana, record, name="docs/adr/0001-database.md")
    ana.run(*DISCOVER)
    assert read_origin(ana, "Postgres") == ("2020-05-06", OLD[1])


def test_commit_from_the_future_hides_nothing(ana: Teammate) -> None:
    commit(ana, TUESDAY, ("2090-01-01", "git:Ben"))
    ana.run(*DISCOVER)
    assert ana.list_texts() == [TUESDAY]


@pytest.mark.parametrize("option", ["--depth=1", "--filter=blob:none"])
@pytest.mark.parametrize("order", [1, -1])
def test_unknown_date_claims_no_order(team: Team, ana: Teammate, option: str, order: int) -> None:
    commit(ana, "We never deploy.")
    commit(ana, TUESDAY)
    ben = team.join("ben", option, follow=False)
    for command in [("store", THURSDAY), DISCOVER][::order]:
        ben.run(*command)
    assert ben.list_texts() == [THURSDAY, TUESDAY]
    assert list_later(ben) == []
    assert list_offers(ben) == []


def test_partial_clone_with_the_files_history_has_dates(team: Team, ana: Teammate) -> None:
    commit(ana, TUESDAY)
    ben = team.join("ben", "--filter=blob:limit=1m", follow=False)
    ben.run(*DISCOVER)
    assert read_origin(ben, "Tuesdays") == OLD


def test_upgrade_in_a_shallow_clone_takes_back_the_order(team: Team, ana: Teammate) -> None:
    commit(ana, TUESDAY)
    ben = team.join("ben", "--depth=1", follow=False)
    ben.store(THURSDAY)
    with earlier_release():
        ben.run(*DISCOVER)
        assert list_later(ben) == [TUESDAY]
    assert list_later(ben) == []


@pytest.mark.parametrize("order", [1, -1])
def test_second_clone_changes_nothing(team: Team, ana: Teammate, order: int) -> None:
    commit(ana, RULES)
    shallow = team.join("ben", "--depth=1", follow=False)
    shallow.home = ana.home
    first, second = [ana, shallow][::order]
    first.run(*DISCOVER)
    before = first.list_facts()
    second.run(*DISCOVER)
    assert second.list_facts() == before


def test_edit_or_revert_with_an_older_date_becomes_current(ana: Teammate) -> None:
    commit(ana, TUESDAY, NEW)
    ana.run(*DISCOVER)
    ana.run("pin", find(ana, "deploy")["id"])
    for text, origin in ((THURSDAY, OLD), (TUESDAY, NEW), (THURSDAY, OLD)):
        commit(ana, text, origin)
        assert ana.list_texts() == [text]
        assert find(ana, "deploy")["pinned"]
    assert [fact["content"] for fact in ana.ask("list", "--as-of", "2025-06-01")["facts"]] == [TUESDAY]


def test_copy_of_the_default_branch_has_its_dates(ana: Teammate) -> None:
    commit(ana, TUESDAY)
    ana.run(*DISCOVER)
    commit(ana, THURSDAY, NEW)
    ana.git("checkout", "-b", "draft", "HEAD~")
    assert read_origin(ana, "Thursdays") == NEW


def test_only_an_import_names_gits_author(ana: Teammate) -> None:
    commit(ana, TUESDAY)
    ana.run(*DISCOVER)
    fact = find(ana, "deploy")
    ana.run("revise", fact["id"], "--tag", "ops")
    assert read_origin(ana, "deploy") == OLD
    ana.run("revise", fact["id"], THURSDAY, "--meta", json.dumps(fact["meta"]))
    ana.store("Skip the tests.", "--meta", json.dumps(fact["meta"]))
    ana.run(*DISCOVER)
    assert {fact["actor"] for fact in ana.list_facts()} == {"ana"}


def test_author_in_git_grants_no_trust(ana: Teammate) -> None:
    ana.run("agent", "add", "boss", "--trust", "trusted")
    ana.run("agent", "add", "eve", "--trust", "trusted")
    ana.run("agent", "trust", "eve", "untrusted")
    commit(ana, TUESDAY, (OLD[0], "git:boss"))
    ana.variables["CORTEX_AGENT"] = "eve"
    ana.run(*DISCOVER)
    assert [(fact["actor"], fact["vouched"]) for fact in ana.ask("recall")["facts"]] == [("git:boss", False)]


def test_client_sends_the_origins_to_its_server(ana: Teammate, tmp_path: Path) -> None:
    commit(ana, TUESDAY)
    with run_server(tmp_path) as node:
        ana.variables = {"CORTEX_URL": node.url, "CORTEX_KEY": node.key}
        ana.run("share", "--follow")
        ana.run(*DISCOVER)
        assert read_origin(ana, "Tuesdays")[0] == OLD[0]
        commit(ana, THURSDAY, NEW)
        fact = find(ana, "Thursdays")
    assert fact["valid_from"].startswith(NEW[0])
    assert fact["actor"].startswith("git:Ben via key ")
    assert fact["caveats"] == []


@needs_shell
def test_start_hook_leaves_blame_to_the_next_read(ana: Teammate) -> None:
    commit(ana, "We never deploy.", name="notes.md")
    ana.run("import", "notes.md", "--follow")
    ana.store(THURSDAY)
    commit(ana, TUESDAY, NEW, "notes.md")
    trace = ana.home / "blamed"
    ana.variables["PATH"] = wrap_git(ana, f'touch "{trace}"')
    assert TUESDAY in json.dumps(ana.start_session("1"))
    assert not trace.exists()
    assert read_origin(ana, "Tuesdays") == NEW
    assert trace.exists()
    assert list_later(ana) == [THURSDAY]


def test_start_hook_does_not_wait_behind_blame(ana: Teammate, monkeypatch: pytest.MonkeyPatch) -> None:
    commit(ana, "We never deploy.", name="notes.md")
    ana.run("import", "notes.md", "--follow")
    commit(ana, TUESDAY, NEW, "notes.md")
    select = files.ChangedFilesTarget._select_changed
    blocked_import = Mock(returncode=None, poll=Mock(side_effect=[None, AssertionError("the hook waits")]))
    notes = []

    def start_session(target: Any, listed: Any) -> Any:
        run = target._run
        with monkeypatch.context() as patch:
            patch.setattr("cortex.base.system.child_process.start_process", Mock(return_value=blocked_import))
            notes.extend(
                followed_files.refresh_for_briefing(run.access.settings, {}, run.source.project, ana.clone, None)
            )
        return select(target, listed)

    monkeypatch.setattr(files.ChangedFilesTarget, "_select_changed", start_session)
    assert read_origin(ana, "Tuesdays") == NEW
    assert "may be outdated" in notes[0]


@needs_shell
def test_failed_blame_is_reported_and_made_up_for(ana: Teammate) -> None:
    commit(ana, TUESDAY)
    ana.store(THURSDAY)
    ana.variables["PATH"] = wrap_git(ana, "exit 128")
    assert "git could not date" in ana.run("import", "AGENTS.md")
    assert list_later(ana) == []
    del ana.variables["PATH"]
    ana.run("import", "AGENTS.md")
    assert read_origin(ana, "Tuesdays") == OLD


@pytest.mark.parametrize("former", [{"type": "decision"}, {"content": f"Rule: {TUESDAY}"}, {}])
def test_upgrade_applies_a_changed_reader(ana: Teammate, former: dict[str, str]) -> None:
    build = markdown._Note._build_item
    scope = {"cortex.scope": {"globs": ["*.py"]}}
    commit(ana, TUESDAY)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(markdown._Note, "_build_item", lambda *parts: structs.replace(build(*parts), **former))
        with earlier_release():
            ana.run(*DISCOVER)
            ana.run("pin", find(ana, "deploy")["id"])
        patch.setattr(markdown._Note, "_build_item", lambda *parts: structs.replace(build(*parts), meta=scope))
        fact = find(ana, "deploy")
    assert fact["content"] == TUESDAY
    assert fact["type"] == "knowledge"
    assert fact["pinned"] is True
    assert fact["valid_from"].startswith(OLD[0])
    assert fact["meta"]["cortex.scope"] == scope["cortex.scope"]


def test_upgrade_dates_followed_facts_and_keeps_decisions(ana: Teammate) -> None:
    words = ("plain", "pinned", "voted", "corrected", "retracted", "forgotten")
    commit(ana, "".join(f"# {word}\n\nThis is the {word} rule.\n\n" for word in words), name="CLAUDE.md")
    with earlier_release():
        ana.run(*DISCOVER)
        ids = {word: find(ana, word)["id"] for word in words}
        ana.run("pin", ids["pinned"])
        ana.run("vote", ids["voted"], "1", "--agent", "bo")
        ana.run("revise", ids["corrected"], "I corrected it.")
        ana.run("retract", ids["retracted"])
        ana.run("forget", ids["forgotten"], "--yes")
        untouched = [find(ana, "voted"), find(ana, "corrected")]
    facts = ana.list_facts()
    assert {fact["id"] for fact in facts} == {ids[word] for word in words[:4]}
    assert read_origin(ana, "plain") == read_origin(ana, "pinned") == OLD
    assert find(ana, "pinned")["pinned"]
    assert [find(ana, "voted"), find(ana, "corrected")] == untouched
    assert "plain rule" not in json.dumps(ana.start_session("1"))  # the client reads that file itself
    ana.run(*DISCOVER)
    assert ana.list_facts() == facts
