"""`cortex install` at a terminal: one screen, one question, and a project that is ready afterwards."""

import re
import shlex
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest
from tests.cli.learners import cortex, model, read_json, say
from tests.cli.test_cli_install import tree
from tests.cli.test_cli_install_consent import EVERYDAY, allowed_in_claude, follows, write
from tests.cli.test_cli_install_conversations import DECISION, has_option, is_found, list_hooks

from cortex.base.system import client_folders
from cortex.cli import terminal
from cortex.cli.commands import install_findings
from cortex.errors import Unavailable
from cortex.integrations import reversible_edit
from nodes import run_server

__all__ = ["model"]

QUESTION = "Set up Cortex? [Y/n, or c to choose parts]"
TOKEN = f"ghp_{'aB3dE5fG7h' * 4}"[:40]


@pytest.fixture(autouse=True)
def project(home, monkeypatch):
    """A repository with a rule file, two folders of notes and a session, on a machine with two clients."""
    monkeypatch.setenv("PATH", str(Path(subprocess.getoutput("command -v git")).parent))
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    (home / ".codex").mkdir()
    write(home / ".claude.json", {})
    say(DECISION)
    subprocess.run(["git", "init", "-q"], check=True)
    add_file("AGENTS.md", "# Rules\n\nUse tabs.\n")
    add_file("TODO.md", "Write the manual.\n")
    add_file("lessons/export.md", "# Why the nightly export loses rows\n\nThe cursor times out.\n")
    for number in range(8):
        add_file(f"old-notes/{number}.md", f"# Draft\n\nIdea number {number} is frozen.\n")


def add_file(name, text):
    write(Path(name), text)
    subprocess.run(["git", "add", name], check=True)


def install(*answers, options=()):
    return cortex("install", *options, stdin="".join(f"{answer}\n" for answer in answers).encode())


def list_documents():
    return [document["name"] for document in read_json("document", "list")["documents"]]


def test_enter_sets_up_everything(home):
    code, out, err = install("")

    screen = err.partition(QUESTION)[0]
    words = " ".join(screen.split())
    found = ["Claude Code, Codex", "AGENTS.md", "old-notes/ (8 files), lessons/export.md", "past sessions 1"]
    found.append("not imported 1 other Markdown file")
    assert code == 0
    assert len(screen.splitlines()) <= 30
    assert [text for text in (*found, "365 days", "~/.cortex", "its own provider") if text not in words] == []
    assert len(re.findall(r"\[[yY]/", err)) == 1
    assert has_option()
    assert has_option("codex")
    assert allowed_in_claude(home) == EVERYDAY
    assert follows(home)
    assert is_found()
    assert len(list_documents()) == 10
    assert "Imported 10 new facts from 10 files." in out


@pytest.mark.parametrize(
    ("options", "expected"), [((), "The cursor times out."), (("--no-notes",), "because the bank is shut")]
)
def test_last_line_finds_something_of_the_users(options, expected):
    *_, command = install("", options=options)[1].splitlines()

    assert expected in cortex(*shlex.split(command)[1:])[1]


@pytest.mark.parametrize("answers", [["n"], [], ["what?", "no"], ["c", "n", "n"]])
def test_refusal_or_end_of_input_writes_nothing(home, answers):
    before = tree(home)

    code, _, err = install(*answers)

    assert code == 0
    assert "nothing was written" in err
    assert tree(home) == before
    assert not (home / ".cortex/cortex.db").exists()


def test_chosen_parts_survive_a_second_install(home):
    install("c", "y", "n", "y", "n", "y", "missing", "old-notes", "", "n", "y")
    chosen = tree(home), read_json("status")["entries"]

    _, out, err = install("")

    assert (tree(home), read_json("status")["entries"]) == chosen
    assert "Only if you choose them: Codex, conversations, tools without a prompt." in err
    assert "Claude Code: already set up." in out
    assert list_hooks("codex") == []
    assert not has_option()
    assert allowed_in_claude(home) == []
    assert follows(home)
    assert list_documents() == ["AGENTS.md", "lessons/export.md"]


@pytest.mark.parametrize("earlier", ["--no-hooks", "--hooks", "--no-keep"])
@pytest.mark.parametrize("scope", ["user", "project"])
def test_enter_leaves_a_connected_client_as_it_is(home, earlier, scope):
    install(options=["--yes", earlier])
    hooks = list_hooks()

    _, _, err = install("", options=["--scope", scope])

    assert "Only if you choose them:" in err
    assert list_hooks() == hooks
    assert not Path(".claude/settings.local.json").exists()
    assert not is_found()
    assert len(list_documents()) == 10


def test_part_can_be_chosen_later():
    install(options=["--yes", "--hooks", "--no-notes"])

    install("c", "y", "y", "", "", "")

    assert is_found()
    assert list_documents() == []


def test_enter_does_not_bring_back_what_was_removed():
    install("")
    cortex("uninstall", "--client", "codex")
    cortex("document", "end", "lessons/export.md", "--keep-facts")
    add_file("lessons/export.md", "# Export\n\nThis text is new.\n")

    install("")
    assert list_hooks("codex") == []
    assert "This text is new" not in cortex("list")[1]
    assert "still followed" in install(options=["--yes", "--client", "claude-code", "--no-notes"])[1]

    cortex("document", "end", ".")
    add_file("lessons/later.md", "Later.\n")
    install("")
    assert "lessons/later.md" not in list_documents()


def test_clients_own_notes_are_not_among_the_notes(home):
    write(client_folders.locate_claude_notes(home / ".claude", Path.cwd()) / "mine.md", "The quokka is mine.\n")

    install("", options=["--no-follow-memory"])

    assert "quokka" not in cortex("list")[1]


def test_yes_alone_imports_nothing():
    _, out, _ = install(options=["--yes"])

    assert list_documents() == []
    assert "--hooks, --notes, --allow-tools" in out


def test_options_give_the_whole_set_up_to_a_program():
    result = read_json("install", "--yes", "--notes", "--keep-conversations")

    assert result["imported"] == {"files": 10, "facts": 10, "problems": [], "notes": []}
    assert result["history"]["turns"] == 1


def test_dry_run_has_the_details_of_what_enter_would_do(home):
    before = tree(home)

    _, out, _ = install(options=["--dry-run"])

    assert "Turn off: --no-keep-conversations." in " ".join(out.split())
    assert "are imported and followed." in " ".join(out.split())
    assert tree(home) == before


def test_skipped_secret_is_a_failure_that_names_its_file():
    add_file("lessons/deploy.md", f"# Deploy\n\nUse {TOKEN}.\n")

    code, out, err = install("")

    assert code == 1
    assert "skipped 1 section of lessons/deploy.md" in err
    assert TOKEN not in out + err
    assert is_found()


@pytest.mark.parametrize("calls", [1, 2, 4, None])
def test_interrupted_install_can_be_repeated(home, monkeypatch, calls):
    before = tree(home)
    write_change = reversible_edit.write
    written = []

    def interrupt(*arguments, **options):
        if calls is None or len(written) == calls:
            raise KeyboardInterrupt
        written.append(write_change(*arguments, **options))

    with monkeypatch.context() as patch:
        patch.setattr(
            *((reversible_edit, "write") if calls else (install_findings.Findings, "keep_history")), interrupt
        )
        assert install("")[0] != 0

    assert install("")[0] == 0
    assert has_option()
    assert has_option("codex")
    assert is_found()
    assert len(list_documents()) == 10
    cortex("uninstall")
    assert tree(home) == before


def test_declined_parts_survive_an_interruption(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(install_findings.Findings, "keep_history", Mock(side_effect=KeyboardInterrupt))
        assert install("c", "y", "n", "y", "y", "y", "n", "y", "y")[0] != 0

    install("")

    assert is_found()
    assert list_hooks("codex") == []
    assert list_documents() == []


def test_failed_import_is_offered_again(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(install_findings.NoteSearch, "run", Mock(side_effect=Unavailable("the disk is full")))
        assert install("")[0] == 1

    assert install("")[0] == 0
    assert len(list_documents()) == 10


def test_text_goes_to_a_server_only_after_its_own_question(home, tmp_path_factory):
    with run_server(tmp_path_factory.mktemp("server")) as node:
        write(home / ".cortex/config.toml", f'url = "{node.url}"\nkey = "{node.key}"\n')

        assert "nothing was written" in install("")[2]
        code, _, err = install("y", "", "")

        assert code == 0
        assert f"This sends prompts or summaries to the server at {node.url}. [y/N]" in err
        assert f"This sends their text to the server at {node.url}. [y/N]" in err
        assert list_hooks() == []
        assert list_documents() == []


def test_learning_has_its_own_question_and_is_offered_once(model, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(subprocess.getoutput("command -v -p git")).parent))

    first = install("", "")[2]
    second = install("", "y", "y")[2]

    assert "See what it would send? [y/N]" in first
    assert "would send" not in second
    assert model.requests == []


@pytest.mark.parametrize(
    ("client", "variable", "value"),
    [
        ("claude-code", "CLAUDE_CONFIG_DIR", "profile"),
        ("codex", "CODEX_HOME", "profile"),
        ("gemini", "GEMINI_CLI_HOME", "profile"),
        ("copilot", "COPILOT_HOME", "profile"),
        ("opencode", "OPENCODE_CONFIG_DIR", "profile"),
        ("opencode", "OPENCODE_CONFIG", "profile/mine.json"),
        ("cline", "CLINE_DIR", "profile"),
        ("goose", "XDG_CONFIG_HOME", "profile"),
        ("amp", "AMP_SETTINGS_FILE", "profile/mine.json"),
    ],
)
@pytest.mark.parametrize("is_set_at_the_end", [False, True])
def test_uninstall_restores_every_profile(home, monkeypatch, client, variable, value, is_set_at_the_end):
    write(home / "profile/settings.json", '{"model": "mine"}')
    before = tree(home)
    options = ["--yes", "--client", client, "--hooks", "--allow-tools"]
    install(options=options)
    monkeypatch.setenv(variable, str(home / value))
    assert install(options=options)[0] == 0
    if not is_set_at_the_end:
        monkeypatch.delenv(variable)

    assert cortex("uninstall")[0] == 0
    assert tree(home) == before


def test_uninstall_of_one_client_or_profile_leaves_the_others(home, monkeypatch):
    install(options=["--yes", "--client", "gemini", "--client", "claude-code", "--hooks"])
    installed = tree(home)
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(home / "profile"))
    install(options=["--yes", "--client", "claude-code", "--hooks"])

    cortex("uninstall", "--scope", "user", "--client", "claude-code")
    assert tree(home) == installed

    cortex("uninstall", "--client", "claude-code")
    assert not (home / ".claude/settings.json").exists()
    assert tree(home)[".gemini/settings.json"] == installed[".gemini/settings.json"]
