"""`cortex forget` previews the facts and asks for confirmation on a terminal, but not in a script."""

import json
from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from cortex.cli import terminal
from cortex.memory.ops.erasure import commands


def store(*words: str) -> str:
    return str(run(["--json", "store", *words]).body["id"])


def contents() -> set[str]:
    return {fact["content"] for fact in run(["--json", "list", "--all-projects"]).body["facts"]}


@pytest.fixture
def at_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(terminal, "is_terminal", lambda _: True)


@pytest.mark.usefixtures("at_terminal")
@pytest.mark.parametrize("line", ["forget ID", "forget --tag old", "project delete here"])
def test_terminal_shows_the_text_and_requires_confirmation(line: str) -> None:
    words = line.replace("ID", store("The door \x1b[2J is blue", "--tag", "old")).split()

    for answer in (b"\n", b"", b"\xff\n"):
        code, shown, asked = drive(words, answer)
        assert code == 1
        assert len(contents()) == 1
        assert b"The door \\x1b[2J is blue" in shown
        assert b"[y/N]" in asked

    assert drive(words, b"y\n")[0] == 0
    assert set() == contents()


@pytest.mark.usefixtures("at_terminal")
def test_retracted_fact_is_previewed_unless_yes_or_json() -> None:
    retracted = store("No longer so")
    drive(["retract", retracted])

    code, shown, _ = drive(["forget", retracted], b"y\n")

    assert code == 0
    assert b"No longer so" in shown
    assert [drive(["forget", store("A note"), option])[0] for option in ("--yes", "--json")] == [0, 0]


def test_bulk_forget_requires_yes_and_matches_all_tags() -> None:
    store("both", "--tag", "a", "--tag", "b")
    store("one", "--tag", "a")
    store("other", "elsewhere", "--tag", "a", "--tag", "b")
    drive(["revise", store("tagged no more", "--tag", "a", "--tag", "b"), "--tag", "c"])
    words = ["--json", "forget", "--tag", "a", "--tag", "b"]

    preview = run(words)

    assert preview.exit_code == 1
    assert preview.body["state"] == "preview"
    assert preview.body["facts"] == 1
    assert run([*words, "--yes"]).body["facts"] == 1
    assert contents() == {"one", "elsewhere", "tagged no more"}
    assert run([*words, "--yes", "--all-projects"]).body["facts"] == 1
    assert run([*words, "12345678"]).error_kind == "invalid"


def test_forget_by_filter_says_that_other_projects_are_left() -> None:
    store("other", "elsewhere", "--tag", "a")

    assert b"--all-projects" in drive(["forget", "--tag", "a", "--yes"])[2]
    assert b"--all-projects" not in drive(["forget", "--tag", "a", "--yes", "--all-projects"])[2]


@pytest.mark.usefixtures("at_terminal")
def test_fact_stored_during_the_prompt_is_not_erased(monkeypatch: pytest.MonkeyPatch) -> None:
    store("seen")
    monkeypatch.setattr(terminal, "confirm", lambda _: bool(store("unseen")))

    assert drive(["project", "delete", "here"])[0] == 1
    assert contents() == {"seen", "unseen"}


def test_a_deleted_project_leaves_no_text_and_both_ledgers_valid(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "ERASE_BATCH_FACTS", 7)
    store("This one stays")
    facts = [{"content": f"Zanzibar note {n}", "project": "shoq", "thread": "t", "seq": n} for n in range(20)]
    ids = [fact["id"] for fact in run(["--json", "store-batch", json.dumps(facts)]).body["facts"]]
    for line in ("agent add ana", f"vote {ids[0]} -1 --agent ana --reason Zanzibar-moved", f"retract {ids[1]}"):
        assert drive(line.split())[0] == 0

    deleted = run(["--json", "project", "delete", "shoq", "--yes"]).body

    assert deleted["state"] == "scrubbed"
    assert deleted["facts"] == 20
    assert [path for path in home.rglob("*") if path.is_file() and b"anzibar" in path.read_bytes()] == []
    assert [project["name"] for project in run(["--json", "projects"]).body["projects"]] == ["here"]
    assert run(["--json", "project", "delete", "shoq"]).error_kind == "not_found"
    for line in ("project rename here shoq", "ledger verify", "vote-ledger verify", "doctor"):
        assert drive(line.split())[0] == 0, line


@pytest.mark.usefixtures("at_terminal")
@pytest.mark.parametrize(
    "line", ["retract A B", "forget A B", "retract --tag old", "forget --source a.md", "retract --project shop"]
)
def test_several_facts_are_previewed_and_need_confirmation(line: str) -> None:
    project = "shop" if "--project" in line else "here"
    ids = {name: store(project, f"Note {name}", "--tag", "old", "--source", "a.md") for name in "AB"}
    store("Stays", "--source", "a.md.txt")
    words = [ids.get(word, word) for word in line.split()]

    code, shown, _ = drive(words, b"n\n")

    assert code == 1
    assert shown.count(b"Note") == 2
    assert len(contents()) == 3
    assert drive(words, b"y\n")[0] == 0
    assert contents() == {"Stays"}
    assert line.startswith("retract") == (b"Note A" in drive(["history", ids["A"]])[1])


def test_wrong_or_missing_id_removes_nothing() -> None:
    first, second, _ = (store(text) for text in ("one", "two", "three"))

    assert run(["--json", "retract", first, "f" * 32]).error_kind == "not_found"
    for wrong in ([], ["--source", ""], ["--tag", ""], ["--all", "--all-projects"]):
        assert run(["--json", "forget", "--project", "here", "--yes", *wrong]).error_kind == "invalid"
    assert run(["--json", "retract", first, second, first]).body["facts"] == 2
    assert run(["--json", "forget", "--project", "here", "--all", "--yes"]).body["facts"] == 3


@pytest.mark.parametrize("command", ["retract", "forget"])
def test_filters_combine_in_both_files(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    may = ("--type", "task", "--valid-from", "2024-05-31T12:00")
    store("other agent", *may)
    monkeypatch.setenv("CORTEX_AGENT", "codex@laptop")
    store("shared", *may)
    store("private", *may, "--private")
    store("other type", *may[2:], "--private")
    store("earlier", *may[:3], "2024-04-30")
    store("later", *may[:3], "2024-06-01")
    words = ["--json", command, "--type", "task", "--agent", "Codex", "--since", "2024-05-01", "--until", "2024-05-31"]

    assert (preview := run(words)).exit_code == 1
    assert preview.body["facts"] == 2
    assert run([*words, "--tag", "absent", "--yes"]).body["facts"] == 0
    assert run([*words, "--yes"]).body["facts"] == 2
    assert contents() == {"other agent", "other type", "earlier", "later"}


@pytest.mark.parametrize(
    "option",
    [["--agent", ""], ["--agent", " "], ["--type", ""], ["--since", ""], ["--since", "1d", "--until", "2d"], ["--all"]],
)
def test_a_bad_filter_removes_nothing(option: list[str]) -> None:
    store("kept", "--tag", "a")

    assert run(["--json", "forget", "--tag", "a", *option, "--yes"]).error_kind == "invalid"
    assert contents() == {"kept"}
