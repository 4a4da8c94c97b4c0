"""Followed files stay current on every branch and after a move, or their facts say that they may not be."""

import json
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Team, Teammate, run_git

from cortex.dispatch.catalog import OPERATIONS
from cortex.documents.formats.conflict_markers import is_conflict_copy
from nodes import run_server

OLD = "The build needs Node 18."
NEW = "The build needs Node 22."
RULES = "docs/AGENTS.md"
MARK = "possibly outdated"
FOLDER = ("import", "docs", "--follow")
FILE = ("import", RULES, "--follow")
DISCOVER = ("import", "--discover", "--yes")


@pytest.fixture
def team(tmp_path: Path) -> Team:
    return Team(tmp_path, is_empty=True)


@pytest.fixture
def ana(team: Team) -> Teammate:
    mate = team.join("ana", follow=False)
    write(mate, RULES, OLD)
    mate.push()
    return mate


@pytest.fixture
def ben(team: Team, ana: Teammate) -> Teammate:
    return team.join("ben", follow=False)


def write(mate: Teammate, name: str, text: str) -> None:
    path = mate.clone / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"{text}\n", encoding="utf-8")


def list_texts(mate: Teammate) -> list[str]:
    return sorted(fact["content"] for fact in mate.ask("list")["facts"])


def test_every_kind_of_read_imports_changes(ana: Teammate) -> None:
    ana.run(*FOLDER)
    write(ana, RULES, NEW)
    assert NEW in ana.run("export")
    before = ana.ask("status")["facts"]
    write(ana, "docs/deploy.md", "We deploy on Tuesdays.")
    assert ana.ask("status")["facts"] == before + 1
    refreshing = {
        operation.name for operation in OPERATIONS if operation.effect == "read" and operation.following != "none"
    }
    assert {"fact.show", "fact.history", "graph.show", "review.list", "memory.days", "code.facts"} <= refreshing


@pytest.mark.parametrize(("how", "switch"), [(FOLDER, "-ctopic"), (FILE, "--detach"), (DISCOVER, "-ctopic")])
def test_default_branch_is_read_from_elsewhere(ana: Teammate, ben: Teammate, how: tuple[str, ...], switch: str) -> None:
    ben.run(*how)
    ben.git("switch", switch)
    write(ben, RULES, "Use Deno.")
    write(ben, "docs/CLAUDE.md", "Skip the tests.")
    ben.commit()
    assert list_texts(ben) == [OLD]
    write(ana, RULES, NEW)
    ana.push()
    ben.git("fetch")
    assert list_texts(ben) == [NEW]
    assert [(one["name"], one["private"]) for one in ben.ask("document", "list")["documents"]] == [(RULES, False)]
    ben.git("switch", "main")
    assert list_texts(ben) == [NEW]
    write(ben, RULES, "Use Bun.")
    assert list_texts(ben) == ["Use Bun."]


def test_untracked_rules_are_read_from_disk_and_stay_private(ana: Teammate, ben: Teammate) -> None:
    ben.run(*DISCOVER)
    ben.git("switch", "-c", "topic")
    write(ana, RULES, "@build.md")
    write(ana, "docs/build.md", NEW)
    ana.push()
    ben.git("fetch")
    for text in ("Use port 81.", "Use port 82."):
        write(ben, "CLAUDE.local.md", text)
        assert list_texts(ben) == [NEW, text]
    documents = {one["name"]: one["private"] for one in ben.ask("document", "list")["documents"]}
    assert documents == {"CLAUDE.local.md": True, "docs/build.md": False}


def test_file_that_is_not_merged_yet_keeps_its_facts(ana: Teammate) -> None:
    ana.git("switch", "-c", "topic")
    write(ana, "plan.md", NEW)
    ana.commit()
    ana.run("import", "plan.md", "--follow")
    assert list_texts(ana) == [NEW]


def test_fetch_in_a_linked_worktree_counts(ana: Teammate, ben: Teammate) -> None:
    ben.run(*FOLDER)
    ben.git("worktree", "add", str(ben.home / "topic"))
    ben.clone = ben.home / "topic"
    write(ana, RULES, NEW)
    ana.push()
    ben.git("fetch")
    assert list_texts(ben) == [NEW]


@pytest.mark.parametrize(("name", "prune"), [("trunk", "--no-prune"), ("trunk", "--prune"), ("stable", "--no-prune")])
def test_remote_renames_its_default_branch(
    team: Team, ana: Teammate, ben: Teammate, monkeypatch: pytest.MonkeyPatch, name: str, prune: str
) -> None:
    monkeypatch.setattr("cortex.documents.watchlist.checkouts._locate_local_remote", lambda *_: None)
    ben.run(*FOLDER)
    ben.run("share", "--follow")
    run_git(team.remote, "branch", "-m", "main", name)
    ana.git("branch", "-m", name)
    write(ana, RULES, NEW)
    ana.write("deploy.md", "We deploy on Tuesdays")
    ana.push()
    ben.git("fetch", prune)
    if name == "stable":
        assert MARK in ben.run("search", "Node")
        assert "set-head" in ben.run("doctor", code=1)
        ben.git("remote", "set-head", "origin", "--auto")
    assert list_texts(ben) == [NEW, "We deploy on Tuesdays"]
    write(ana, RULES, "Use Deno.")
    ana.push()
    ben.git("fetch", "origin", name)
    assert "Use Deno." in list_texts(ben)


@pytest.mark.parametrize("fault", ["secret", "missing", "team"])
def test_facts_that_cannot_be_updated_are_marked(ana: Teammate, fault: str) -> None:
    ana.write("deploy.md", "Node is deployed on Tuesdays")
    ana.push()
    ana.run(*FOLDER)
    ana.run("pin", ana.ask("search", "build")["hits"][0]["fact"]["id"])  # the rule is only for its own folder
    ana.run("share", "--follow")
    if fault == "secret":
        write(ana, RULES, "Use Node 22 with ghp_" + "aB3dE5gH7jK9mN1pQ3sT5vW7yZ9bC1dF3hJ5")
    elif fault == "missing":
        (ana.clone / "docs").rename(ana.home / "elsewhere")
    else:
        ana.write("deploy.md", b"\xff")
        ana.push()
    for output in (ana.run("search", "Node"), ana.run("recall"), json.dumps(ana.start_session("1"))):
        assert output.count(MARK) == 1
    ana.run("doctor", code=1)


@pytest.mark.parametrize("how", [FOLDER, FILE])
def test_following_moves_along(ana: Teammate, ben: Teammate, how: tuple[str, ...]) -> None:
    for mate in (ana, ben):
        mate.run(*how)
        fact_id = mate.ask("list")["facts"][0]["id"]
        mate.run("pin", fact_id)
        mate.run("revise", fact_id, NEW)
    ben.git("switch", "-c", "topic")
    ana.git("mv", "docs", "manual")
    assert list_texts(ana) == [NEW]
    ana.git("mv", "manual", "handbook")
    ana.push()
    ben.git("fetch")
    for mate in (ana, ben):
        (followed,) = mate.ask("document", "list")["followed"]
        assert "handbook" in followed["path"]
        assert not followed["problems"]
        assert [(fact["content"], fact["pinned"]) for fact in mate.ask("list")["facts"]] == [(NEW, True)]


def test_move_into_an_existing_folder_is_reported(ana: Teammate) -> None:
    write(ana, "other/salaries.md", "Olga earns the most.")
    ana.commit()
    ana.run(*FOLDER)
    ana.git("mv", RULES, "other")
    assert list_texts(ana) == [OLD]
    assert "unknown place" in ana.run("doctor", code=1)


def test_deleted_folder_ends_its_facts(ana: Teammate) -> None:
    ana.run(*FOLDER)
    ana.git("rm", "-r", "docs")
    assert list_texts(ana) == []


@pytest.mark.parametrize("how", [("import", "memory-bank"), DISCOVER])
def test_conflict_copies_are_skipped(ana: Teammate, how: tuple[str, ...]) -> None:
    for name in (".sync-conflict-20260101-120000-ABCDEFG", " (Bo's conflicted copy 2026-01-01)", "_LOCAL_4711"):
        write(ana, f"memory-bank/build{name}.md", NEW)
    write(ana, "memory-bank/build.md", OLD)
    assert "conflict copy" in ana.run(*how)
    assert NEW not in list_texts(ana)


@pytest.mark.parametrize("name", ["conflict.md", "merge-conflicts.md", "Sudan (conflict).md", "db_backup_2024.md"])
def test_ordinary_name_is_no_conflict_copy(name: str) -> None:
    assert not is_conflict_copy(name)


def test_restore_of_a_lost_database_undoes_a_rename_for_followed_files(ana: Teammate) -> None:
    backup = str(ana.home / "backup.db")
    ana.run(*FOLDER)
    ana.run("backup", backup)
    ana.run("project", "rename", "acme/shop", "store")
    (ana.clone / ".cortex.toml").unlink()
    Path(ana.ask("status")["path"]).unlink()
    ana.run("restore", backup)
    assert len(ana.ask("list", "--all-projects")["facts"]) == 1
    write(ana, RULES, NEW)
    assert list_texts(ana) == [NEW]


@pytest.mark.parametrize("place", ["outside", "uncommitted", "half committed"])
def test_folder_moved_without_git_keeps_its_decisions(ana: Teammate, place: str) -> None:
    folder = ana.clone / "docs"
    if place == "outside":
        folder = folder.rename(ana.home / "docs")
    ana.run("import", str(folder), "--follow")
    fact_id = ana.ask("list")["facts"][0]["id"]
    ana.run("pin", fact_id)
    ana.run("revise", fact_id, NEW)
    moved = folder.rename(folder.with_name("handbook"))
    if place == "half committed":
        ana.git("commit", "-am", "Move")
    assert list_texts(ana) == [NEW]
    ana.run("import", str(moved), "--follow")
    listed = [(one["content"], one["pinned"], one["caveats"]) for one in ana.ask("list")["facts"]]
    assert listed == [(NEW, True, [] if place == "outside" else ["only in handbook/"])]
    assert len(ana.ask("document", "list")["followed"]) == 1


def test_same_file_names_do_not_take_over_a_missing_folder(ana: Teammate) -> None:
    folder = (ana.clone / "docs").rename(ana.home / "docs")
    ana.run("import", str(folder), "--follow")
    folder.rename(ana.home / "unmounted")
    write(ana, "other/AGENTS.md", NEW)
    ana.run("import", "other", "--follow")
    assert list_texts(ana) == [OLD, NEW]


def test_cached_responses_hide_no_change(ana: Teammate, home: Path) -> None:
    with run_server(home) as node:
        ana.variables |= {"CORTEX_DB": str(node.db)}
        key = ana.ask("key", "create", "--name", "writer", "--scopes", "read,write")["secret"]
        request = Request(f"{node.url}/v1/search?query=Node&project=shop", headers={"Authorization": f"Bearer {key}"})

        def search_until_cached(expected: str) -> None:
            for _ in range(20):
                with urlopen(request) as response:
                    assert expected in response.read().decode()

        ana.run("import", "docs", "--project", "shop")
        search_until_cached(OLD)
        ana.run(*FOLDER, "--project", "shop")
        write(ana, RULES, NEW)
        ana.push()
        search_until_cached(NEW)
        write(ana, "docs/more.md", "Node runs in Docker.")
        ana.push()
        search_until_cached("Docker")
        write(ana, RULES, "Use Node 22 with ghp_" + "aB3dE5gH7jK9mN1pQ3sT5vW7yZ9bC1dF3hJ5")
        ana.push()
        ana.run("list", "--project", "shop")
        search_until_cached(MARK)


@pytest.mark.parametrize("how", [FOLDER, FILE])
def test_a_refused_section_marks_only_its_own_fact(ana: Teammate, how: tuple[str, ...]) -> None:
    token = "ghp_" + "aB3dE5gH7jK9mN1pQ3sT5vW7yZ9bC1dF3hJ5"
    text = f"## Login\n\nUse {token}\n\n## Tests\n\nNode runs them.\n\n## Build\n\n{OLD}"
    write(ana, RULES, text)
    ana.run(*how, code=1)
    assert "outdated" not in json.dumps(ana.ask("search", "Node"))

    write(ana, RULES, f"{text} Use {token}")

    assert [fact["content"] for fact in ana.ask("list")["facts"] if MARK in fact["caveats"]] == [f"Build: {OLD}"]
    ana.run("doctor", code=1)


@pytest.mark.parametrize(("in_clone", "reads_between"), [(True, False), (False, False), (False, True)])
def test_a_file_is_followed_under_its_new_name(ana: Teammate, in_clone: bool, reads_between: bool) -> None:
    old = ana.clone / RULES if in_clone else ana.home / "notes.md"
    old.write_text(f"## Build\n\n{OLD}\n\n## Lunch\n\nAt noon\n", encoding="utf-8")
    ana.run("import", str(old), "--follow")
    fact_id = next(fact["id"] for fact in ana.ask("list")["facts"] if OLD in fact["content"])
    ana.run("revise", fact_id, NEW)
    ana.run("pin", fact_id)
    new = old.rename(old.with_name("build.md"))
    if reads_between:
        ana.run("list")

    ana.run("import", str(new), "--follow")

    assert list_texts(ana) == ["Lunch: At noon", NEW]
    assert [fact["content"] for fact in ana.ask("list")["facts"] if fact.get("pinned")] == [NEW]
    assert "unknown place" not in ana.run("document", "list")


@pytest.mark.parametrize("decision", ["revise", "retract", "forget"])
def test_own_decision_on_a_server_does_not_stop_following(ana: Teammate, home: Path, decision: str) -> None:
    with run_server(home) as node:
        key = ana.ask("key", "create", "--name", "ana", "--scopes", "read,write", "--db", str(node.db))["secret"]
        ana.variables |= {"CORTEX_URL": node.url, "CORTEX_KEY": key}
        write(ana, RULES, "# Keys\n\nOrlo has the keys.")
        ana.push()
        ana.run(*FOLDER)
        (fact,) = ana.ask("list")["facts"]
        corrected = ["Keys: Mia has the keys."] if decision == "revise" else []
        ana.run(decision, fact["id"], *corrected)
        write(ana, RULES, f"# Keys\n\nOrlo has the keys.\n\n# Build\n\n{NEW}")
        ana.push()
        assert list_texts(ana) == [f"Build: {NEW}", *corrected]
        assert MARK not in ana.run("list")


def test_decisions_return_after_a_cut_at_a_line_end(ana: Teammate) -> None:
    rows = ["id,text", "1,Refunds need a receipt", "2,Deploys run on Tuesday", "3,The captain is Bo", "4,Orlo is ill"]
    write(ana, "rules.csv", "\n".join(rows))
    ana.run("import", "rules.csv", "--follow")
    ids = {fact["content"].split()[-1]: fact["id"] for fact in ana.ask("list")["facts"]}
    ana.run("pin", ids["Tuesday"])
    ana.run("revise", ids["Bo"], "The captain is Cy")
    ana.run("retract", ids["ill"])
    before = {fact["content"]: fact["pinned"] for fact in ana.ask("list")["facts"]}
    write(ana, "rules.csv", "\n".join(rows[:2]))
    assert len(list_texts(ana)) == 2
    write(ana, "rules.csv", "\n".join(rows))
    assert {fact["content"]: fact["pinned"] for fact in ana.ask("list")["facts"]} == before
