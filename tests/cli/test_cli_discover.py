"""`cortex import --discover` previews, imports and watches notes and instruction files."""

import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from typing import IO

import pytest
from argv import drive, run

import forked
from cortex.base import limits
from cortex.cli import terminal
from nodes import run_server

WITHOUT_GIT = b"notes are found only among the files that git tracks: add yours with `cortex import --follow PATH`\n"
FILES = {
    "AGENTS.md": "# Rules\n\nBe kind.\n\n## Style\n\nUse tabs.\n",
    "CLAUDE.md": "@AGENTS.md\n",
    "GEMINI.md": "# Rules\n\nBe kind.\n\n## Style\n\nUse tabs.\n",
    "sub/CLAUDE.md": "Tests of this part need a server.\n",
    ".claude/rules/cortex.md": "Recall first.\n",
    ".claude/agents/tester.md": "You test.\n",
    ".cursor/rules/ts.mdc": "---\nglobs: *.ts\n---\nUse strict mode.\n",
    ".cursor/rules/deep/more.mdc": "Name files in kebab-case.\n",
    ".cursorrules": "No semicolons.\n",
    ".windsurf/rules/a.md": "---\ntrigger: always_on\n---\nWrite tests first.\n",
    ".devin/rules/b.md": "Ask before deleting.\n",
    ".github/copilot-instructions.md": "Prefer small functions.\n",
    ".github/instructions/py.instructions.md": "---\napplyTo: '**/*.py'\n---\nUse type hints.\n",
    ".github/workflows/AGENTS.txt": "no\n",
    "docs/adr/0001-sqlite.md": "# Use SQLite\n\n## Decision\n\nOne file, since it needs no server.\n",
    "docs/adr/0002-mongo.md": "# Use Mongo\n\n## Status\n\nSuperseded by 1\n",
    "docs/adr/template.md": "# Title\n\n## Decision\n\nWhat?\n",
    "docs/guide.md": "# Guide\n\nnot a rule\n",
    "README.md": "# Shop\n\nSells.\n\n## Decisions\n\nCards only.\n",
    "node_modules/x/AGENTS.md": "somebody else's\n",
    "other/.git/HEAD": "ref: refs/heads/main\n",
    "other/AGENTS.md": "another project's\n",
    "../.claude/CLAUDE.md": "Answer in German.\n",
    "../.gemini/GEMINI.md": "",
}
# Of which files something is taken in, and into which project.
TAKEN = {
    "ann/shop": {
        "AGENTS.md", "sub/CLAUDE.md", ".cursor/rules/ts.mdc", ".cursor/rules/deep/more.mdc", ".cursorrules",
        ".windsurf/rules/a.md", ".devin/rules/b.md", ".github/copilot-instructions.md",
        ".github/instructions/py.instructions.md", "docs/adr/0001-sqlite.md", "README.md",
        "~/.claude/projects/SLUG/memory/tests.md",
    },
    "user": {"~/.claude/CLAUDE.md"},
}  # fmt: skip
PASSED = {
    "CLAUDE.md": "it only refers to other files",
    "GEMINI.md": "it has the same content as AGENTS.md",
    "lib/CLAUDE.md": "it links to ../AGENTS.md",
    ".claude/rules/cortex.md": "Cortex generated it",
    "docs/adr/0002-mongo.md": "its decision is superseded",
    "other": "a separate repository: run discovery inside it",
    "../.gemini/GEMINI.md": "it is empty",
    "lib/AGENTS.md": "it is a symlink to a file outside the project",
    "lib/GEMINI.md": "it is a symlink to .env, but it is not a document",
    "MEMORY.md": "it only refers to other files",
}


@pytest.fixture
def documented_repo(home: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository in which much is written down, with what is the person's own."""
    monkeypatch.delenv("CORTEX_PROJECT")
    work = home / "work"
    (work / ".git").mkdir()
    (work / ".git/config").write_text('[remote "origin"]\n url = https://host/ann/shop\n')
    for name, text in FILES.items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text)
    (work / "lib").mkdir()
    (work / "lib/AGENTS.md").symlink_to(home / ".claude/CLAUDE.md")
    (work / ".env").write_text("The door opens with 1234.\n")
    (work / "lib/GEMINI.md").symlink_to(work / ".env")
    (work / "lib/CLAUDE.md").symlink_to(work / "AGENTS.md")
    memory = home / ".claude/projects" / re.sub(r"[^A-Za-z0-9]", "-", str(work)) / "memory"
    memory.mkdir(parents=True)
    (memory / "MEMORY.md").write_text("# Memory\n\n- [Tests](tests.md): how they run\n")
    (memory / "tests.md").write_text("---\nname: tests\nmetadata:\n  type: project\n---\nTests run with make.\n")
    return work


def list_current() -> dict[str, dict[str, str]]:
    """What is believed: by project and key, the text."""
    found: dict[str, dict[str, str]] = {}
    for fact in run(["list", "--all-projects", "--limit", "100", "--json"]).body["facts"]:
        found.setdefault(fact["project"], {})[fact["key"]] = fact["content"]
    return found


def test_discovery_previews_without_creating_anything(documented_repo: Path, home: Path) -> None:
    plan = run(["import", "--discover", "--json"])
    code, out, err = drive(["import", "--discover"])

    assert plan.exit_code == 1
    assert plan.body["imported"] is False
    assert not (home / ".cortex").exists()
    assert {len(TAKEN["ann/shop"]) + 1} == {len(plan.body["files"])}
    passed = {str(Path(each["path"])): each["reason"] for each in plan.body["passed_over"]}
    assert len(PASSED) == len(passed)
    for name, reason in PASSED.items():
        assert [
            why
            for path, why in passed.items()
            if path == os.path.normpath(documented_repo / name) or (name == "MEMORY.md" and path.endswith(name))
        ] == [reason]
    assert code == 1
    assert "  AGENTS.md  AGENTS.md  2 new, 0 already stored, 0 skipped" in out.decode().splitlines()
    assert "Use tabs." not in out.decode()
    assert ["Rules: Be kind.", "Rules > Style: Use tabs."] in [each["facts"] for each in plan.body["files"]]
    assert b"14 facts to import from 13 files" in out
    assert b"nothing was imported: run `cortex import --discover --yes` to import these files" in err


@pytest.mark.parametrize(("answer", "expected"), [(b"y\n", (0, 1)), (b"n\n", (1, 0)), (b"", (1, 0))])
def test_terminal_prompts_for_confirmation(
    home: Path, monkeypatch: pytest.MonkeyPatch, answer: bytes, expected: tuple[int, int]
) -> None:
    (home / "work" / "AGENTS.md").write_text("Be kind.\n")
    with monkeypatch.context() as patched:
        patched.setattr(terminal, "is_terminal", lambda _: True)
        code, out, err = drive(["import", "--discover"], answer)

    assert b"1 fact to import from 1 file" in out
    assert b"Import these files?" in err
    assert expected == (code, len(list_current()) if (home / ".cortex/cortex.db").exists() else 0)


def test_dry_run_does_not_prompt(documented_repo: Path) -> None:
    code, out, err = drive(["import", "--discover", "--dry-run"])

    assert code == 0
    assert err == WITHOUT_GIT
    assert b"14 facts to import from 13 files" in out


def test_each_file_is_imported_once_under_its_own_name(documented_repo: Path) -> None:
    first = run(["import", "--discover", "--yes", "--json"])
    again = run(["import", "--discover", "--json"])

    assert first.exit_code == 0
    assert first.body["imported"] is True
    assert again.exit_code == 0
    assert sum(each["file"]["stored"] for each in again.body["files"]) == 0
    facts = list_current()
    names = {
        project: {re.sub("projects/[^/]+", "projects/SLUG", key.partition("#")[0]) for key in keys}
        for project, keys in facts.items()
    }
    assert names == TAKEN
    assert facts["ann/shop"]["AGENTS.md#rules/style"] == "Rules > Style: Use tabs."
    assert [text for key, text in facts["ann/shop"].items() if "README" in key] == ["Shop > Decisions: Cards only."]


def test_pathological_files_are_read_quickly(home: Path) -> None:
    write(home / "work", AGENTS=" " * 1_000_000 + "x\n", docs__adr__one="status" + "*" * 1_000_000 + "x\n")

    assert len(run(["import", "--discover", "--json"]).body["files"]) == 2


def test_facts_removed_from_files_are_ended(documented_repo: Path) -> None:
    drive(["import", "--discover", "--yes"])
    for name in ("AGENTS.md", "GEMINI.md"):
        (documented_repo / name).write_text("# Rules\n\nBe kind and brief.\n")
    (documented_repo / ".cursor/rules/ts.mdc").unlink()
    (documented_repo / "sub/CLAUDE.md").write_text("@../AGENTS.md\n")
    (documented_repo / "docs/adr/0001-sqlite.md").write_text("# Use SQLite\n\nStatus: superseded by 3\n")
    next(documented_repo.parent.glob(".claude/projects/*/memory/tests.md")).unlink()

    code, out, _ = drive(["import", "--discover", "--yes"])

    assert code == 0
    assert b"5 ended because their source is gone" in out
    facts = list_current()["ann/shop"]
    assert facts["AGENTS.md#rules"] == "Rules: Be kind and brief."
    assert TAKEN["ann/shop"] - {
        ".cursor/rules/ts.mdc", "sub/CLAUDE.md", "docs/adr/0001-sqlite.md", "~/.claude/projects/SLUG/memory/tests.md"
    } == {key.partition("#")[0] for key in facts}  # fmt: skip
    assert b"nothing to import: all discovered files are already imported" in drive(["import", "--discover"])[1]


def test_facts_of_an_unreadable_file_are_retained(home: Path) -> None:
    large, loop = (home / "work" / name for name in ("AGENTS.md", "GEMINI.md"))
    large.write_text("Be kind.\n")
    loop.write_text("Be brief.\n")
    drive(["import", "--discover", "--yes"])
    large.write_text("x" * (limits.IMPORT_MARKDOWN_BYTES_MAX + 1))
    loop.unlink()
    loop.symlink_to(loop.name)

    again = run(["import", "--discover", "--yes", "--json"])

    assert [each["unread"] for each in again.body["passed_over"]] == [True, True]
    assert {"Be kind.", "Be brief."} == {*list_current()["here"].values()}


def test_user_rules_are_found_in_a_custom_client_folder(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, variable, file in (("claude", "CLAUDE_CONFIG_DIR", "CLAUDE"), ("codex", "CODEX_HOME", "AGENTS")):
        monkeypatch.setenv(variable, str(home / "kept" / name))
        write(home / "kept" / name, **{file: f"For {name}.\n"})
    drive(["import", "--discover", "--yes"])
    both = list_current()["user"]
    (home / "kept/claude/CLAUDE.md").unlink()

    drive(["import", "--discover", "--yes"])

    assert {"For claude.", "For codex."} == {*both.values()}
    assert list_current()["user"] == {"~/kept/codex/AGENTS.md#": "For codex."}


def test_audit_paths_are_relative_to_the_working_directory(
    documented_repo: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(
        documented_repo,
        sub__AGENTS="Ann looks after the billing code.\n",
        sub__GEMINI="Ann looks after the billing code!\n",
    )
    drive(["import", "--discover", "--yes"])
    monkeypatch.chdir(documented_repo / "docs")

    _, out, _ = drive(["audit", "--kind", "duplicate"])

    assert "$EDITOR ../sub/" in out.decode()


@pytest.mark.parametrize("name", ["+!id", "-c", "!id"])
def test_audit_never_suggests_a_path_an_editor_would_execute(documented_repo: Path, name: str) -> None:
    for end in ".!":
        place = f"{name}#{end}"
        drive(["store", f"Ann looks after the billing code{end}", f"--key={place}", f"--source={place}"])

    _, told, _ = drive(["audit", "--kind", "duplicate"])
    report = run(["audit", "--kind", "duplicate", "--json"]).body

    command = f"$EDITOR {shlex.quote(f'./{name}')}"
    assert f"→ {command}\n" in told.decode()
    assert report["findings"][0]["settle"] == [command]


def test_secret_like_text_is_imported_when_allowed(home: Path) -> None:
    write(home / "work", AGENTS=f"Log in with ghp_{'aB3dE5fG7h' * 4}.\n"[:45])

    refused = run(["import", "--discover", "--yes", "--json"])
    allowed = run(["import", "--discover", "--yes", "--allow-secret", "--json"])

    assert [
        (answer.body["files"][0]["file"]["stored"], answer.body["files"][0]["file"]["skipped"])
        for answer in (refused, allowed)
    ] == [(0, 1), (1, 0)]


def repository(path: Path, **files: str) -> Path:
    """A repository with a commit; the names of its files go without `.md`."""
    for words in (["init", "-q", str(path)], ["-C", str(path), "commit", "-q", "--allow-empty", "-m", "start"]):
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *words], check=True)
    write(path, **files)
    return path


def write(folder: Path, **files: str) -> None:
    """Write Markdown files; `__` stands for a folder's end."""
    for name, text in files.items():
        path = folder / f"{name.replace('__', '/')}.md"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def test_repositories_that_share_a_project_leave_each_other_alone(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("shop", "bank"):
        own = repository(home / name, AGENTS=f"# Rules\n\nOf {name}.\n", **{f"docs__adr__{name}": f"{name} decided.\n"})
        monkeypatch.chdir(own)
        assert drive(["import", "--discover", "--yes"])[0] == 0
    both = {"Rules: Of shop.", "shop decided.", "Rules: Of bank.", "bank decided."}
    assert both == {*list_current()["here"].values()}

    (home / "bank/docs/adr/bank.md").unlink()
    drive(["import", "--discover", "--yes"])

    assert both - {"bank decided."} == {*list_current()["here"].values()}


def test_facts_from_another_worktree_are_not_ended(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    main = repository(home / "shop", AGENTS="Be kind.\n")
    tree = home / "tree"
    subprocess.run(["git", "-C", str(main), "worktree", "add", "-q", str(tree)], check=True)
    write(tree, docs__adr__one="Use SQLite.\n")
    said = []

    for folder in (tree, main, tree):
        monkeypatch.chdir(folder)
        drive(["import", "--discover", "--yes"])
        said.append(sorted(text for facts in list_current().values() for text in facts.values()))
    (tree / "docs/adr/one.md").unlink()
    monkeypatch.chdir(main)
    drive(["import", "--discover", "--yes"])

    assert said == 3 * [["Be kind.", "Use SQLite."]]
    assert [text for facts in list_current().values() for text in facts.values()] == ["Be kind."]


def test_user_rules_are_separate_per_user_on_a_server(
    home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with run_server(tmp_path) as node:
        monkeypatch.setenv("CORTEX_URL", node.url)
        monkeypatch.setenv("CORTEX_KEY", node.key)
        for name in ("ann", "bob"):
            monkeypatch.setenv("HOME", str(home / name))
            monkeypatch.setenv("LOGNAME", name)
            write(home / name / ".claude", CLAUDE=f"# Answers\n\nFor {name}.\n\n# {name}\n\nHello {name}.\n")
            drive(["import", "--discover", "--yes"])
        bobs = list_current()["user"]
        (home / "bob/.claude/CLAUDE.md").unlink()
        drive(["import", "--discover", "--yes"])
        assert list_current() == {}
        monkeypatch.setenv("HOME", str(home / "ann"))
        anns = list_current()["user"]

    assert sorted(bobs.values()) == ["Answers: For bob.", "bob: Hello bob."]
    assert sorted(anns.values()) == ["Answers: For ann.", "ann: Hello ann."]


@pytest.mark.parametrize("line", [["import", "--discover", "x.md"], ["import", "-", "--watch"], ["import", "--watch"]])
def test_discover_cannot_be_combined_with_paths(line: list[str]) -> None:
    assert run([*line, "--json"]).exit_code == 2
    assert run([*line, "--json"]).error_kind == "invalid"


@pytest.mark.skipif(sys.platform == "win32", reason="signals to one process of a console")
@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGTERM])
def test_watch_reimports_until_stopped(home: Path, stop: signal.Signals) -> None:
    rules = home / "work" / "AGENTS.md"
    rules.write_text("Be kind.\n")
    line = [sys.executable, "-m", "cortex", "import", "--discover", "--yes", "--watch"]
    with forked.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as watching:
        try:
            assert watching.stdout is not None
            until(watching.stdout, "watching 1 file")
            if stop is signal.SIGINT:
                rules.write_text("Be brief.\n")
                until(watching.stdout, "1 fact imported from 1 file")
            else:
                rules.unlink()
                until(watching.stdout, "1 ended")
            watching.send_signal(stop)
            rest = watching.stdout.read()
        finally:
            watching.kill()

    assert "stopped watching" in rest
    assert watching.returncode == 0
    assert ([] if stop is signal.SIGTERM else ["Be brief."]) == [*list_current().get("here", {}).values()]


@pytest.mark.skipif(sys.platform == "win32", reason="signals to one process of a console")
def test_emptying_a_watched_file_ends_its_facts(home: Path) -> None:
    write(home / "work", AGENTS="Be kind.\n", sub__CLAUDE="Be brief.\n", docs__adr__one="# One\n\nUse SQLite.\n")
    line = [sys.executable, "-m", "cortex", "import", "--discover", "--yes", "--watch"]
    with forked.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as watching:
        try:
            assert watching.stdout is not None
            until(watching.stdout, "watching 3 files")
            write(home / "work", docs__adr__one="# One\n\nStatus: superseded by 2\n")
            until(watching.stdout, "1 ended because")
            write(home / "work", sub__CLAUDE="@../AGENTS.md\n")
            until(watching.stdout, "1 ended because")
        finally:
            watching.kill()

    assert [*list_current()["here"].values()] == ["Be kind."]


def until(lines: IO[str], wanted: str) -> None:
    """Read until a line says what is wanted."""
    seen = []
    for said in lines:
        seen.append(said)
        if wanted in said:
            return
    pytest.fail(f"never said {wanted!r}: {''.join(seen)}")


def test_discovery_on_a_new_machine_finds_nothing(home: Path) -> None:
    assert drive(["import", "--discover"]) == (0, b"no files found to import\n", WITHOUT_GIT)
    assert not (home / ".cortex").exists()


def test_a_worktree_has_the_notes_of_the_main_checkout(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    main = repository(home / "shop")
    tree = home / "tree"
    subprocess.run(["git", "-C", str(main), "worktree", "add", "-q", str(tree)], check=True)
    write(home / ".claude/projects" / re.sub(r"[^A-Za-z0-9]", "-", str(main)), memory__rule="# Never push to main\n")
    monkeypatch.chdir(tree)

    drive(["import", "--discover", "--yes"])

    assert [*list_current()["here"].values()] == ["Never push to main"]
