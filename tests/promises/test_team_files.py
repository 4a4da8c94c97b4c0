"""Team facts have git's dates and authors, and never differ from their files in silence."""

import json
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Team, Teammate

from cortex.documents.entries import rule
from nodes import run_server

OLD = "The build needs Node 18"
NEW = "The build needs Node 22"
OFFICE = "Orlo has the keys. The office opens at 8."
CORRECTED = "Mia has the keys. The office opens at 8."
MARK = "differs from the team's file"


@pytest.fixture
def team(tmp_path: Path) -> Team:
    return Team(tmp_path)


@pytest.fixture
def ana(team: Team) -> Teammate:
    return team.join("ana", follow=False)


def publish(mate: Teammate, author: str, year: int) -> None:
    date = f"{year}-03-01T12:00:00Z"
    mate.git("add", "-A")
    mate.git("commit", "-m", "Change", GIT_AUTHOR_NAME=author, GIT_AUTHOR_DATE=date, GIT_COMMITTER_DATE=date)
    mate.git("push", "origin", "HEAD")


def publish_both(mate: Teammate, years: tuple[int, int] = (2022, 2024), header: str = "") -> None:
    mate.write("old.md", header + OLD)
    publish(mate, "Olga Old", years[0])
    mate.write("new.md", header + NEW)
    publish(mate, "Nils", years[1])


def read_facts(mate: Teammate) -> dict[str, Any]:
    return {fact["content"]: fact for fact in mate.ask("list")["facts"]}


def read_origins(mate: Teammate) -> dict[str, str]:
    return {text: f"{fact['actor']} {fact['valid_from'][:4]}" for text, fact in read_facts(mate).items()}


def list_later(mate: Teammate) -> list[str]:
    return [fact["content"] for hit in mate.ask("search", "Node 18")["hits"] for fact in hit["later"]]


def test_only_a_new_text_changes_date_and_author(team: Team, ana: Teammate) -> None:
    publish_both(ana)
    ben = team.join("ben")
    assert read_origins(ben) == {OLD: "git:Olga Old 2022", NEW: "git:Nils 2024"}
    assert read_origins(team.join("partial", "--filter=blob:none")) == read_origins(ben)
    ana.git("switch", "-c", "topic")
    ana.git("rm", ".cortex/team/old.md")
    ana.write("moved.md", f"---\ntags: [build]\n---\n{OLD}")
    ana.write("new.md", "Use Deno")
    publish(ana, "Eda", 2025)
    ana.git("switch", "main")
    ana.git("merge", "--no-ff", "--no-edit", "topic")
    ana.push()
    ben.pull()
    assert read_origins(ben) == {OLD: "git:Olga Old 2022", "Use Deno": "git:Eda 2025"}
    assert read_origins(team.join("cleo")) == read_origins(ben)


def test_resolved_conflict_is_credited_to_the_merge(team: Team, ana: Teammate) -> None:
    ana.git("switch", "-c", "topic")
    ana.write("node.md", OLD)
    publish(ana, "Olga", 2022)
    ana.git("switch", "main")
    ana.git("merge", "--no-ff", "--no-commit", "topic")
    ana.write("node.md", NEW)
    publish(ana, "Mia", 2023)
    assert read_origins(team.join("ben")) == {NEW: "git:Mia 2023"}


@pytest.mark.parametrize("years", [(2022, 2024), (2024, 2024), (2090, 2024), (2090, 2091)])
@pytest.mark.quick
def test_later_commit_is_the_later_fact(team: Team, ana: Teammate, years: tuple[int, int]) -> None:
    publish_both(ana, years)
    assert list_later(team.join("ben")) == [NEW]


def test_later_file_gets_the_key(ana: Teammate) -> None:
    publish_both(ana, header="---\nkey: node\n---\n")
    ana.run("share", "--follow", code=1)
    assert read_facts(ana)[NEW]["key"] == "node"


def test_shallow_clone_guesses_no_order_or_author(team: Team, ana: Teammate) -> None:
    publish_both(ana)
    ben = team.join("ben", "--depth=1")
    assert set(read_origins(ben).values()) == {"git:unknown 2024"}
    assert not [item for item in ben.ask("review")["items"] if item["kind"] == "update"]
    ben.git("fetch", "--unshallow")
    assert read_origins(ben)[OLD] == "git:Olga Old 2022"
    assert list_later(ben) == [NEW]


def test_facts_without_an_origin_are_corrected(ana: Teammate) -> None:
    publish_both(ana)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("cortex.documents.team.refresh.find_origins", lambda *_: {})
        patch.setattr("cortex.documents.watchlist.check.STAMPS_VERSION", 0)
        ana.run("share", "--follow")
        ana.run("vote", read_facts(ana)[OLD]["id"], "1")
    assert read_origins(ana) == {OLD: "git:Olga Old 2022", NEW: "git:Nils 2024"}
    assert list_later(ana) == [NEW]
    ana.run("ledger", "verify")
    ana.run("vote-ledger", "verify")


def test_revision_on_a_server_is_marked_until_it_is_merged(team: Team, ana: Teammate, home: Path) -> None:
    ana.write("node.md", OLD)
    publish(ana, "Olga", 2022)
    with run_server(home) as node:
        key = ana.ask("key", "create", "--name", "writer", "--scopes", "read,write", "--db", str(node.db))["secret"]
        ana.variables |= {"CORTEX_URL": node.url, "CORTEX_KEY": key}
        ben = team.join("ben", **ana.variables)
        fact_id = read_facts(ben)[OLD]["id"]
        assert "Olga" not in ben.ask("show", fact_id)["actor"]
        assert "git:Olga" in ben.run("show", fact_id)
        assert 'node.md" still has the old text' in ben.run("revise", fact_id, NEW, "--clear", "meta")
        for output in (ana.run("search", "Node"), ana.run("recall"), json.dumps(ana.start_session("1"))):
            assert MARK in output
            assert "Olga" not in output
        ben.share(fact_id)
        ben.push()
        assert MARK not in ben.run("search", "Node")


@pytest.mark.parametrize(
    "command",
    [
        ("retract", "ID"),
        ("retract-many", "ID", "--yes"),
        ("store", NEW, "--key", "node"),
        ("store", NEW, "--replaces", "ID"),
        ("store", NEW, "--replaces", "ID", "--private"),
        ("revise", "ID", NEW),
    ],
)
def test_change_says_that_the_file_has_the_old_text(ana: Teammate, command: tuple[str, ...]) -> None:
    fact_id = ana.store(OLD, "--key", "node")
    ana.share(fact_id)
    assert "the old text: run `cortex share" in ana.run(*(word.replace("ID", fact_id) for word in command))


def test_shared_fact_is_taken_back(team: Team, ana: Teammate) -> None:
    fact_id = ana.store(OLD)
    ana.share(fact_id)
    ana.write("copy.md", OLD)
    ana.push()
    ben = team.join("ben")
    ana.run("retract", fact_id)
    assert "no file" in ana.run("share", "--remove", fact_id, ana.store(NEW), code=1)
    ana.run("share", "--remove", fact_id)
    ana.push()
    ben.pull()
    assert ben.list_texts() == []


def test_conflict_copy_is_not_a_team_fact(ana: Teammate) -> None:
    ana.write("node.md", NEW)
    ana.write("node_REMOTE_4711.md", OLD)
    ana.push()
    assert "conflict copy" in ana.run("share", "--follow", code=1)
    assert ana.list_texts() == [NEW]


def test_bare_clone_names_the_missing_refspec(team: Team, ana: Teammate) -> None:
    publish_both(ana)
    ben = team.join("ben", "--bare", follow=False)
    ben.git("worktree", "add", str(ben.home / "main"), "main")
    ben.clone = ben.home / "main"
    refspec = "+refs/heads/*:refs/remotes/origin/*"
    assert refspec in ben.run("share", "--follow", code=1)
    ben.git("config", "--add", "remote.origin.fetch", refspec)
    ben.git("fetch")
    ben.run("share", "--follow")
    ana.edit("18", "20")
    ana.push()
    ben.git("fetch")
    assert ben.list_texts() == ["The build needs Node 20", NEW]


def test_edit_does_not_bring_back_a_forgotten_sentence(ana: Teammate) -> None:
    ana.write("orlo.md", "Orlo is ill. The office opens at 8.")
    ana.push()
    ana.run("share", "--follow")
    ana.run("forget", ana.list_facts()[0]["id"])
    ana.git("mv", ".cortex/team/orlo.md", ".cortex/team/orlo-is-ill.md")
    ana.commit()
    for hour in (9, 10):
        ana.edit(f"at {hour - 1}", f"at {hour}")
        ana.push()
        assert ana.list_texts() == [f"The office opens at {hour}."]
    assert "orlo" not in ana.run("export").lower()
    ana.list_files()[0].unlink()
    ana.push()
    assert ana.list_texts() == []


def follow_office_file(mate: Teammate) -> str:
    """Publish and follow one file, and return the id of its fact."""
    mate.write("office.md", OFFICE)
    mate.push()
    mate.run("share", "--follow")
    return mate.list_facts()[0]["id"]


def publish_edit(mate: Teammate, old: str, new: str) -> str:
    """Return the report of the update that reads the edit."""
    mate.edit(old, new)
    mate.push()
    return mate.run("share", "--follow")


def list_overruled(mate: Teammate) -> list[Any]:
    return [item for item in mate.ask("review")["items"] if item["kind"] == "changed"]


def test_retracted_file_returns_whole_once_it_has_a_new_sentence(ana: Teammate) -> None:
    retracted = follow_office_file(ana)
    ana.run("retract", retracted)
    ana.git("mv", ".cortex/team/office.md", ".cortex/team/keys.md")
    ana.commit()
    assert rule.RETURNED not in publish_edit(ana, ". The", ".\nThe")
    assert ana.list_texts() == []

    assert f"keys.md {rule.RETURNED}" in publish_edit(ana, "at 8", "at 9")
    assert ana.list_texts() == ["Orlo has the keys.\nThe office opens at 9."]
    ana.run("forget", retracted)
    assert ana.list_texts() == []


def test_overruled_correction_is_offered_through_later_edits(ana: Teammate) -> None:
    ana.run("revise", follow_office_file(ana), CORRECTED)

    assert f"office.md {rule.OVERRULED}" in publish_edit(ana, "at 8", "at 9")
    assert ana.list_texts() == ["Orlo has the keys. The office opens at 9."]
    assert rule.OVERRULED not in publish_edit(ana, "Orlo", "Nils")
    (item,) = list_overruled(ana)
    assert "still has the old text" in ana.run("review", item["id"], "--decide", "revert")
    ana.push()
    assert MARK in ana.run("list")
    ana.list_files()[0].unlink()
    ana.push()
    assert ana.list_texts() == [CORRECTED]


def test_answered_correction_is_not_offered_again(ana: Teammate) -> None:
    ana.run("revise", follow_office_file(ana), CORRECTED)
    publish_edit(ana, "at 8", "at 9")
    (item,) = list_overruled(ana)

    ana.run("review", item["id"], "--decide", "keep")
    publish_edit(ana, "at 9", "at 10")

    assert list_overruled(ana) == []


def test_reverted_deletion_restores_the_id_and_the_votes(ana: Teammate) -> None:
    fact_id = follow_office_file(ana)
    ana.run("vote", fact_id, "1")
    before = ana.ask("show", fact_id)["votes"]
    assert before
    ana.list_files()[0].unlink()
    ana.push()
    assert ana.list_texts() == []

    ana.revert()

    assert [fact["id"] for fact in ana.list_facts()] == [fact_id]
    assert ana.ask("show", fact_id)["votes"] == before
    assert ana.ask("votes", fact_id)["earlier"] == 0


def test_rename_with_an_edit_keeps_decisions(ana: Teammate) -> None:
    text = "Deploys run on Tuesday.\nThe captain is Bo.\nRollbacks need a ticket.\nLogs are kept a week."
    header = "---\ntype: decision\nconfidence: stated\ntags: [build, tooling, continuous-integration]\n---\n"
    ana.write("a.md", text)
    ana.write("node.md", header + OLD)
    ana.push()
    ana.run("share", "--follow")
    for fact in read_facts(ana).values():
        ana.run("pin", fact["id"])
    ana.run("revise", read_facts(ana)[text]["id"], text.replace("Bo", "Cy"))
    ana.git("rm", "-r", ".cortex/team")
    ana.write("b.md", text.replace("week", "month"))
    ana.write("unrelated.md", header + "Use tabs")
    ana.push()
    pins = {content: fact["pinned"] for content, fact in read_facts(ana).items()}
    assert pins == {text.replace("week", "month"): True, "Use tabs": False}
    assert len(list_overruled(ana)) == 1


def test_git_author_is_only_a_label_for_an_agents_key(ana: Teammate, home: Path) -> None:
    ana.write("node.md", OLD)
    publish(ana, "Olga Old", 2022)
    with run_server(home) as node:
        create = ("key", "create", "--name", "bot", "--scopes", "read,write", "--agent", "bot", "--db", str(node.db))
        ana.variables |= {"CORTEX_KEY": ana.ask(*create)["secret"], "CORTEX_URL": node.url}
        ana.run("share", "--follow")
        fact = read_facts(ana)[OLD]
        assert fact["actor"] == "git:Olga Old via key bot"
        for agent in ("bot", "git:Olga Old", fact["actor"]):
            assert OLD in ana.run("list", "--agent", agent)
        ana.run("vote", fact["id"], "+1")
        copy = ana.store(OLD, "--project", "other", "--meta", json.dumps(fact["meta"] | {"own": 1}))
        assert ana.ask("show", copy)["meta"] == {"own": 1}


@pytest.mark.parametrize("scopes", ["read", "read,write"])
def test_reported_text_names_its_key_and_is_compared_with_the_clone(
    team: Team, ana: Teammate, home: Path, scopes: str
) -> None:
    mark = "not in your clone"
    ana.write("node.md", OLD)
    ana.write("long.md", "Deploys run on Tuesday.\n\n- Ask  Bo first.\n" * 200)
    publish(ana, "Olga", 2022)
    with run_server(home) as node:
        keys = {
            name: ana.ask("key", "create", "--name", name, "--scopes", allowed, "--db", str(node.db))["secret"]
            for name, allowed in {"ana": "read,write", "bot": "read,write", "ben": scopes}.items()
        }
        ana.variables |= {"CORTEX_URL": node.url, "CORTEX_KEY": keys["ana"]}
        ben = team.join("ben", **ana.variables)
        ben.variables["CORTEX_KEY"] = keys["ben"]
        assert mark not in ben.run("recall") + ben.run("search", "Deploys") + json.dumps(ben.start_session("1"))
        fact = read_facts(ben)[OLD]
        state = fact["meta"]["cortex.team"]
        update = {
            "project": fact["project"],
            "repository": state["repository"],
            "if_commit": ana.git("rev-parse", "HEAD"),
            "commit": "0" * 40,
            "seconds": 2**31,
            "files": [{"id": state["file"], "path": state["path"], "content": NEW}],
            "origins": {state["path"]: {"micros": 0, "author": "Olga"}},
        }
        headers = {"Authorization": f"Bearer {keys['bot']}"}
        httpx2.post(f"{node.url}/v1/team/update", json=update, headers=headers).raise_for_status()
        for output in (ben.run("search", "Node"), ben.run("recall"), json.dumps(ben.start_session("2"))):
            assert "git:Olga via key bot" in output
            assert mark in output


def test_text_that_was_also_stored_by_hand_outlives_an_edit(ana: Teammate) -> None:
    follow_office_file(ana)
    ana.store(OFFICE)

    for hour in (9, 10):
        publish_edit(ana, f"at {hour - 1}", f"at {hour}")
        assert set(ana.list_texts()) == {OFFICE, OFFICE.replace("8", str(hour))}
