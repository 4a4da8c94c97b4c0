"""Commands as a new user types them, on a local database and on a server."""

import os
import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from tests.cli.argv import drive, run

from cortex.cli import terminal
from cortex.cli.command_tree import USAGES, find
from nodes import Node, run_server

pytestmark = pytest.mark.xdist_group("everyday")
anywhere = pytest.mark.usefixtures("place")
private_too = pytest.mark.parametrize("private", ["", "--private"])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("everyday")) as started:
        yield started


@pytest.fixture
def word(monkeypatch: pytest.MonkeyPatch) -> str:
    """A word that no other test sends to the server. The project is new too."""
    monkeypatch.setenv("CORTEX_PROJECT", f"shop{uuid4().hex[:6]}")
    return f"quokka{uuid4().hex[:6]}"


@pytest.fixture
def server(node: Node, word: str, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("CORTEX_URL", node.url)
    monkeypatch.setenv("CORTEX_KEY", node.key)
    return node.db


@pytest.fixture(params=["local", "server"])
def place(request: pytest.FixtureRequest, home: Path) -> Path:
    """The shared database."""
    return request.getfixturevalue("server") if request.param == "server" else home / ".cortex/cortex.db"


@pytest.fixture
def at_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(terminal, "is_terminal", lambda _: True)
    monkeypatch.setenv("NO_COLOR", "1")


def say(line: str, code: int = 0, stdin: bytes = b"") -> str:
    result, out, err = drive(shlex.split(line), stdin)
    assert code == result, out + err
    return (out + err).decode()


def ask(line: str) -> Any:
    answer = run([*shlex.split(line), "--json"])
    assert answer.exit_code == 0, answer
    return answer.body


def store(arguments: str) -> str:
    return ask(f"store {arguments}")["id"]


def list_texts(options: str = "") -> list[str]:
    return [fact["content"] for fact in ask(f"list {options}")["facts"]]


def is_on_disk(word: str, *folders: Path) -> bool:
    files = (path for folder in folders for path in folder.rglob("*") if path.is_file())
    return any(word.encode() in path.read_bytes() for path in files)


@pytest.mark.usefixtures("at_terminal")
@pytest.mark.parametrize("columns", [40, 100])
def test_hits_show_the_matching_text(columns: int, monkeypatch: pytest.MonkeyPatch) -> None:
    bodies = {"Unit": "Run pytest with the quick marker before you push.", "Browser": "Start Chromium, then pytest."}
    headings = "# Team handbook\n## Daily development\n### Testing & Checks before every single pull request\n"
    Path("a.md").write_text(headings + "".join(f"#### {name}\n{body}\n" for name, body in bodies.items()))
    ask("import a.md")
    monkeypatch.setenv("COLUMNS", str(columns))

    shown = say("search pytest --mode text")

    assert max(map(len, shown.splitlines())) <= columns
    assert all(f"{name} {body}" in " ".join(shown.split()) for name, body in bodies.items())
    assert " here " not in shown
    store("other 'We dropped pytest'")
    assert " here " in say("search pytest --all-projects")
    assert "project other" in say("search dropped --all-projects")


@anywhere
@private_too
@pytest.mark.parametrize("has_key", [False, True])
def test_successor_inherits_type_tags_and_pin(private: str, has_key: bool) -> None:
    # A private fact does not replace one that others get from a server.
    option = private if has_key or "CORTEX_URL" in os.environ else ""
    old = store(f"'We deploy on Monday' --type decision --tag ci --tag unconfirmed --key day {option}")
    say(f"pin {old}")
    line = f"store 'We deploy on Friday' {private} " + ("--key day" if has_key else f"--replaces {old}")

    new = ask(line)

    assert new["type"] == "decision"
    assert new["tags"] == ["ci"]
    assert new["pinned"] is True
    assert ask(line)["duplicate"]
    own = ask(f"store 'We never deploy' --replaces {new['id']} --type knowledge --tag cd")
    assert own["type"] == "knowledge"
    assert own["tags"] == ["cd"]


@anywhere
def test_sentence_is_not_taken_for_a_new_project() -> None:
    assert "cortex store 'We squash merges' --type decision" in say("store 'We squash merges' decision", 2)
    store("first --project 'We squash merges'")
    assert ask("store 'We squash merges' decision")["project"] == "We squash merges"


@pytest.fixture
def files(home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "files"
    (folder / "docs").mkdir(parents=True)
    for name in ("README.md", "docs/My Notes.md"):
        (folder / name).write_text("Deploy on Mondays\n")
    monkeypatch.chdir(folder)
    return folder


@pytest.mark.parametrize("paths", ["./README.md", "README.md", "docs/", ".", "README.md 'docs/My Notes.md'"])
def test_path_is_not_stored_as_text(files: Path, paths: str) -> None:
    shown = say(f"store {paths}", 2)

    assert f"`cortex import {paths}`" in shown
    assert "| cortex store -`" in shown


@pytest.mark.parametrize(
    "line", ["docs", "Node.js", "/healthz", "'Read README.md'", "README.md --key entry", "x." * 300]
)
def test_text_that_resembles_a_path_is_stored(files: Path, line: str) -> None:
    assert ask(f"store {line}")["content"] == shlex.split(line)[0]


def test_piped_path_is_stored(files: Path) -> None:
    say("store -", stdin=b"./README.md\n")

    assert list_texts("") == ["./README.md"]


VSCODE_REQUEST = '{"message": {"text": "Fix it"}, "response": [{"value": "Done"}], "isCanceled": false}'
AIDER_HISTORY = "\n# aider chat started at 2026-01-02 10:00:00\n\n> Aider v0.86.2\n\n#### fix it\n\nDone.\n"


@pytest.mark.parametrize("in_folder", [False, True])
@pytest.mark.parametrize(
    ("name", "text", "program"),
    [
        ("chat.json", '{"responderUsername": "GitHub Copilot", "requests": [{"message": "Fix it"}]}', "VS Code"),
        ("chat.json", f'{{"requests": [{VSCODE_REQUEST}]}}', "VS Code"),
        ("a1.jsonl", '{"kind":0,"v":{"version":3,"sessionId":"a1","requests":[]}}\n', "VS Code"),
        ("history.md", AIDER_HISTORY, "Aider"),
        ("prompts.txt", "\n# 2026-01-02 10:00:00.123456\n+fix it\n", "Aider"),
    ],
)
def test_unsupported_chat_is_refused(files: Path, name: str, text: str, program: str, in_folder: bool) -> None:
    (files / "docs" / name).write_text(text)

    shown = say("import docs" if in_folder else f"import docs/{name}", 1)

    assert program in shown
    assert len(list_texts("")) == in_folder


def test_hidden_aider_history_is_named(files: Path) -> None:
    (files / "docs/.aider.chat.history.md").write_text(AIDER_HISTORY)

    assert "Aider" in say("import docs/.aider.chat.history.md", 1)
    assert "Aider" in say("import docs")
    say("import docs/.aider.chat.history.md --format markdown")


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("tickets.json", '{"requests": [{"message": "The export is slow", "response": "Use a filter"}]}'),
        ("aider.md", f"# Aider\n\nIts history starts like this:\n\n```{AIDER_HISTORY}```\n"),
        ("journal.md", "# 2026-01-02 10:00:00\n+ bought a new keyboard\n"),
    ],
)
def test_file_that_resembles_a_chat_is_imported(files: Path, name: str, text: str) -> None:
    (files / name).write_text(text)

    assert ask(f"import {name}")["stored"] == 1


def test_odd_labels_are_stored_with_a_warning() -> None:
    shown = say("store Retry --tag ci,flaky --type errox")

    assert "--tag ci --tag flaky" in shown
    assert "--type error?" in shown
    assert list_texts("--tag ci,flaky --type errox") == ["Retry"]
    assert "warning" not in say("store Again --type runbook --tag ci")


def test_md_file_never_gets_json_lines() -> None:
    store("Retry")

    (advice,) = re.findall("`cortex (.*)`", say("export --output x.md", 2))
    say(advice)

    assert not Path("x.md").exists()
    assert "Retry" in Path("x/here.md").read_text()


@anywhere
@private_too
def test_only_reads_accept_a_displayed_prefix(private: str) -> None:
    fact_id = store(f"Retry {private}")
    prefix = fact_id[-8:-2]

    assert fact_id == ask(f"show {prefix}")["id"]
    assert "Retry" in say(f"history {prefix}")
    for line in (f"forget {prefix}", f"retract {prefix}", f"revise {prefix} Other"):
        assert "all 8 digits" in say(line, 1)


def test_history_and_status_are_informative(request: pytest.FixtureRequest) -> None:
    fact_id = store("Retry --tag a")
    say(f"revise {fact_id} --tag b")

    assert "trouble" not in say("status")
    assert "tags:" not in say(f"history {fact_id}")
    request.getfixturevalue("at_terminal")
    assert "tags: b (was a)" in say(f"history {fact_id}")


@pytest.mark.parametrize(("line", "field"), [("projects", "projects"), ("list", "facts"), ("search retry", "hits")])
def test_new_memory_is_empty_but_a_lost_one_is_an_error(home: Path, line: str, field: str) -> None:
    assert "cortex store" in say(line)
    assert ask(line)[field] == []
    assert not (home / ".cortex/cortex.db").exists()

    store("Retry")
    (home / ".cortex/cortex.db").unlink()

    assert "does not exist" in say(line, 3)


@anywhere
def test_piped_store_unquoted_search_and_ids() -> None:
    store("'Invoices are blue'")
    printed = say("store --ids", stdin=b"Invoices go out on Friday\n")

    assert ask(f"show {printed}")["content"] == "Invoices go out on Friday"
    assert printed == say("search invoices on friday --limit 1 --ids --mode text")
    assert say("list --ids --limit 1").startswith(f"{printed}more: --cursor")
    assert drive(["search", "zebra", "--ids"])[1] == b""
    assert "CONTENT is missing" in say("store", 2)


@anywhere
@pytest.mark.usefixtures("at_terminal")
@pytest.mark.parametrize(("added", "code", "text"), [(" twice", 0, "Retry twice"), (None, 2, "Retry")])
def test_revise_opens_the_editor(added: str | None, code: int, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    new = f"path.read_text().strip() + {added!r}" if added else "''"
    Path("editor.py").write_text(f"import sys, pathlib\npath = pathlib.Path(sys.argv[1])\npath.write_text({new})")
    monkeypatch.setenv("VISUAL", f'"{sys.executable}" editor.py')

    say(f"revise {store('Retry')}", code)

    assert list_texts() == [text]


def test_undo_does_not_pass_for_authorship(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_AGENT", "ana")
    fact_id = store("Refunds")
    monkeypatch.setenv("CORTEX_AGENT", "ben")
    say(f"retract {fact_id}")
    undone_at = ask(f"retract {fact_id} --undo")["recorded_at"]
    say(f"ledger prove {fact_id} --output proof.json")
    Path("checkpoint.txt").write_text(ask("ledger checkpoint")["note"])

    shown = " ".join(say(f"show {fact_id}").split())
    verified = say("ledger verify-external proof.json --checkpoint checkpoint.txt")

    assert f"author ana restored {undone_at} by ben" in shown
    assert 'restored_by: "ben"' in verified
    assert "author" not in verified


@private_too
@pytest.mark.parametrize("forgotten", [0, 1])
def test_any_id_erases_a_restored_and_moved_fact(
    place: Path, home: Path, word: str, private: str, forgotten: int
) -> None:
    first = ask(f"store 'The {word} sleeps' --type decision --tag zoo {private}")
    say(f"pin {first['id']}")
    say(f"retract {first['id']}")
    assert ask(f"retract {first['id']} --undo")["id"] == first["id"]
    assert say(f"history {first['id']}").count("retracted") == 1
    assert "not retracted" in say(f"retract {first['id']} --undo", 1)

    moved = ask(f"revise {first['id']} 'The {word} is awake' --project zoo")

    assert list_texts() == []
    assert list_texts("--project zoo --pinned --tag zoo --type decision") == [f"The {word} is awake"]
    assert first["valid_from"] == moved["valid_from"]
    assert moved["id"][-8:] in say(f"retract {first['id']} --undo", 1)
    shared = b"".join(path.read_bytes() for path in (place, Path(f"{place}-wal")) if path.exists())
    assert bool(private) == (word.encode() not in shared)
    say(f"forget {(first, moved)[forgotten]['id']}")
    assert not is_on_disk(word, home, place.parent)
    assert ask("ledger verify")["ok"]


@private_too
def test_deleting_the_old_project_spares_a_moved_fact(private: str) -> None:
    moved = ask(f"revise {store(f'typo Retry {private}')} --project here")
    if private:
        say(f"private share {moved['id']}")
        store("typo Other")

    say("project delete typo --yes")

    assert list_texts() == ["Retry"]


@pytest.mark.parametrize("moves_on_hub", [False, True])
@pytest.mark.parametrize(
    ("line", "is_kept"),
    [
        ("forget {id}", False),
        ("forget {id} {other}", False),
        ("forget --containing {content} --yes", False),
        ("forget --tag zoo --yes", True),
        ("project delete {project} --yes", True),
    ],
)
def test_erasure_meets_a_move_on_sync(node: Node, word: str, line: str, is_kept: bool, moves_on_hub: bool) -> None:
    fact = ask(f"store {word} --tag zoo")
    other = store(f"elsewhere {word[::-1]}")
    say(f"hub set {node.url} --key {node.key}")
    say("hub sync")
    on_hub = f" --db {shlex.quote(str(node.db))}"

    say(f"revise {fact['id']} --project synced" + on_hub * moves_on_hub)
    say(line.format(**fact, other=other) + on_hub * (not moves_on_hub))
    say("hub sync")

    assert is_kept == (word in list_texts("--project synced" + on_hub))


def test_filter_says_how_to_erase_a_moved_fact(place: Path, home: Path, word: str) -> None:
    moved = ask(f"revise {store(f'{word} --tag zoo')} --project park")
    advice = f"cortex forget {moved['id'][-8:]}"

    assert advice in say("forget --tag zoo", 1)
    assert advice in say("forget --tag zoo --yes")
    say(advice.removeprefix("cortex "))
    assert not is_on_disk(word, home, place.parent)


@pytest.mark.usefixtures("server")
def test_filter_reports_a_moved_fact_beyond_the_api_key(word: str, monkeypatch: pytest.MonkeyPatch) -> None:
    moved = ask(f"revise {store(f'lobby {word} --tag zoo')} --project vault")
    monkeypatch.setenv("CORTEX_KEY", ask("key create --name porter --scopes admin --projects lobby")["secret"])

    shown = say("forget --tag zoo --project lobby --yes")

    assert "cannot access" in shown
    assert moved["id"][-8:] not in shown


def test_retracting_several_ids_refuses_a_moved_one() -> None:
    fact_id = store("Retry")
    moved = ask(f"revise {fact_id} --project other")

    assert moved["id"][-8:] in say(f"retract {fact_id} {store('Wait')}", 1)
    assert list_texts() == ["Wait"]


def test_fact_moved_to_a_former_name_survives_its_project() -> None:
    fact_id = store("first Retry")
    say("project rename first second")
    say(f"revise {fact_id} --project first")

    say("project delete second --yes")

    assert list_texts("--all-projects") == ["Retry"]


def test_fact_moved_out_of_user_survives_that_project(node: Node, word: str) -> None:
    say(f"revise {store(f'user {word}')} --project rescued")
    say(f"hub set {node.url} --key {node.key} --share-user")
    say("hub sync")
    say("private enable")

    say("project delete user --yes")

    assert list_texts("--project rescued") == [word]


@private_too
def test_restore_keeps_a_fact_moved_out_of_a_deleted_project(private: str) -> None:
    fact_id = store(f"typo Retry {private}")
    say("backup before.db")
    say(f"revise {fact_id} --project here")
    say("project delete typo --yes")

    say("restore before.db")

    assert list_texts() == ["Retry"]
    assert ask("ledger verify")["ok"]


@pytest.mark.parametrize(("old", "new"), [("user", "here"), ("here", "user")])
@pytest.mark.parametrize("forgotten", [0, 1])
def test_forget_follows_a_move_into_the_private_database(home: Path, old: str, new: str, forgotten: int) -> None:
    ids = [store(f"{old} quokka")]
    ids.append(ask(f"revise {ids[0]} --project {new}")["id"])
    say("private enable")

    say(f"forget {ids[forgotten]}")

    assert not is_on_disk("quokka", home)


def test_forget_follows_a_move_after_export_and_import(home: Path) -> None:
    say(f"revise {store('typo quokka')} --project here")
    say("export --all-projects --output all.jsonl")
    say("import all.jsonl --all-projects --db ../new/a.db")

    say(f"forget {say('list --ids --db ../new/a.db')} --db ../new/a.db")

    assert not is_on_disk("quokka", home / "new")


@pytest.mark.parametrize(("deleted", "expected"), [(["typo"], "second"), (["typo", "second"], "third")])
def test_restore_keeps_one_copy_of_a_fact_moved_twice(deleted, expected):
    moved_id = ask(f"revise {store('typo Retry')} --project second")["id"]
    say("backup before.db")
    say(f"revise {moved_id} --project third")
    for project in deleted:
        say(f"project delete {project} --yes")

    say("restore before.db")

    assert [fact["project"] for fact in ask("list --all-projects")["facts"]] == [expected]


def test_restore_undoes_a_move() -> None:
    fact_id = store("Retry")
    say("backup before.db")
    say(f"revise {fact_id} --project other")

    say("restore before.db")

    assert ["Retry"] == list_texts() == list_texts("--all-projects")


@pytest.mark.usefixtures("server")
def test_limited_key_cannot_erase_half_of_a_move(word: str, monkeypatch: pytest.MonkeyPatch) -> None:
    moved = ask(f"revise {store(word)} --project open")
    monkeypatch.setenv("CORTEX_KEY", ask("key create --name guest --scopes write --projects open")["secret"])

    assert "cannot access" in say(f"forget {moved['id']}", 1)
    assert "forbidden" in say(f"revise {moved['id']} --project closed", 1)
    assert list_texts("--project open") == [word]


@anywhere
def test_unsafe_moves_are_refused() -> None:
    Path("a.md").write_text("# Van\nThe van is parked behind the mill\n")
    say("import a.md")
    assert "belongs to a file" in say(f"revise {say('list --ids')} --project other", 1)
    fact_id = store("Monday --key day")
    store("other Friday --key day")
    say("private enable")

    assert "newer value" in say(f"revise {fact_id} --project other", 1)
    if "CORTEX_URL" in os.environ:
        assert "`user` is private" in say(f"revise {fact_id} --project user", 2)
    assert fact_id == ask(f"--project third revise {fact_id} Sunday")["id"]


def test_forget_containing_covers_old_and_retracted_texts(place: Path, home: Path, word: str) -> None:
    store("Unrelated")
    store(f"'Call ÉVA\n{word}' --private")
    revised, retracted, replaced = (store(f"'{verb} Éva {word}s'") for verb in ("Ask", "Tell", "Pay"))
    say(f"revise {revised} 'Ask nobody'")
    say(f"retract {retracted}")
    store(f"'Pay nobody' --replaces {replaced}")
    line = f"forget --containing 'éva {word}'"

    assert "erase 4 facts" in say(line, 1)
    assert "empty" in say("forget --containing ' ' --yes", 2)
    say(f"{line} --yes")

    assert list_texts() == ["Pay nobody", "Unrelated"]
    assert not is_on_disk(word, home, place.parent)


@pytest.mark.parametrize(
    "option",
    [
        "--tag tel-5550142",
        "--key tel-5550142",
        "--type tel5550142",
        "--source tel:5550142",
        "--thread 5550142 --seq 1",
        """--meta '{"calls": [{"to": 5550142}]}'""",
        """--meta '{"5550142": true}'""",
    ],
)
def test_forget_containing_searches_every_field(home: Path, option: str) -> None:
    store("Unrelated")
    store(f"Retry {option}")

    assert ask("retract --containing 5550142")["facts"] == 0
    say("forget --containing 5550142 --yes")

    assert list_texts() == ["Unrelated"]
    assert not is_on_disk("5550142", home)


def test_forget_containing_searches_reasons_of_votes(home: Path) -> None:
    say(f"vote {store('Retry')} +1 --agent auditor --reason 'The quokka disagrees'")

    say("forget --containing quokka --yes")

    assert not is_on_disk("quokka", home)


def test_forget_containing_ignores_bookkeeping() -> None:
    Path("a.md").write_text("# Van\nThe van is parked behind the mill\n")
    say("import a.md")
    new = store(f"Friday --replaces {store('Monday')}")

    for text in ("cortex", "knowledge", "replaced", "import", "markdown", new[-6:]):
        assert ask(f"forget --containing {text}")["facts"] == 0


@pytest.mark.parametrize(
    ("before", "arguments", "after"),
    [
        ("", "recall.tokens 900", "[recall]\ntokens = 900\n"),
        ("[recall]\ntokens = 1 # low", "recall.tokens=900", "[recall]\ntokens = 900 # low"),
        ("recall.tokens = 800 # low\n", "recall_tokens 900", "recall.tokens = 900 # low\n"),
        ("recall.tokens = 800\n", "recall.prompt_tokens 0", "recall.tokens = 800\nrecall.prompt_tokens = 0\n"),
        ("# Mine\n[recall]\n", "agent 12", 'agent = "12"\n\n# Mine\n[recall]\n'),
        ('agent = "a"\n# End\n', "agent --unset", "# End\n"),
        ("", "mcp.tools memory,code", '[mcp]\ntools = ["memory", "code"]\n'),
        ("recall = { tokens = 800 }\n", "recall.tokens 900", "recall = { tokens = 900 }\n"),
        ('# Mine\nagent = "a"\n[recall]\n', "agent --unset", "# Mine\n[recall]\n"),
        ("", "recall.tokens many", None),
        ("", "recalx.tokens 900", None),
        ("", "home elsewhere", None),
    ],
)
def test_config_set_changes_one_line_or_nothing(home: Path, before: str, arguments: str, after: str | None) -> None:
    file = home / ".cortex/config.toml"
    file.parent.mkdir()
    file.write_text(before)

    code, _, _ = drive(["config", "set", *arguments.split()])

    assert code in ((0,) if after else (1, 2))
    assert (after or before) == file.read_text()


def test_config_set_hides_secrets_and_names_overrides() -> None:
    assert "hunter" not in say("config set key -", stdin=b"hunter2\n")
    assert "CORTEX_EMBEDDER_KIND overrides" in say("config set embedder.kind local")


@anywhere
def test_completion_offers_stored_values(monkeypatch: pytest.MonkeyPatch) -> None:
    short = store("Retry --type runbook --tag ci --tag 'c$(id)'")[-8:]
    store("billing Pay")
    monkeypatch.setenv("_CORTEX_COMPLETE", "bash_complete")
    expected = {
        f"show {short[:2]}": short,
        f"store x --replaces {short[:2]}": short,
        "list --project bil": "billing",
        "project rename bil": "billing",
        "store x --type r": "runbook",
        "search x --type d": "decision",
        "forget --tag c": "ci",
    }
    for line, value in expected.items():
        monkeypatch.setenv("COMP_WORDS", f"cortex {line}")
        monkeypatch.setenv("COMP_CWORD", str(len(line.split())))
        assert say("").strip() == f"plain,{value}"


@pytest.mark.parametrize(
    ("guess", "advice"),
    [
        ("undo", "cortex undo ID"),
        ("move 7f3a9c2e", "cortex revise ID --project NAME"),
        ("tag 7f3a9c2e", "cortex revise ID --add-tag TAG"),
        ("forget Ana Ruiz", "cortex forget --containing 'Ana Ruiz'"),
        ("search deploys -x 3", "quote the query"),
        ("list billing", "--project NAME"),
        ("store x --pin", "cortex pin ID"),
        ("revise 7f3a9c2e", 'cortex revise ID "New text"'),
    ],
)
def test_wrong_guess_names_the_right_command(guess: str, advice: str) -> None:
    assert advice in say(guess, 2)


def test_suggested_options_exist() -> None:
    for usage in (usage for group in USAGES.values() for usage in group):
        _, command = find(word for word in usage.split() if word.isalpha())
        assert set(re.findall(r"--\S+", usage)) <= {name for option in command.params for name in option.opts}
