"""Imported rules keep their folder, globs and activation on their way to an agent."""

import json
import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import chdir, redirect_stdout
from io import BytesIO, TextIOWrapper
from typing import Any
from unittest import mock

import pytest
from tests.hooks.homes import Home

from cortex.cli.main import main
from cortex.hooks import followed_files
from nodes import run_server

WEB = "Run the unit tests with pnpm vitest."
LEGACY = "Run the unit tests with npm run jest. Never use pnpm."
GENERAL = "Invoices need two approvals."
PACKAGES = {"web/CLAUDE.md": WEB, "legacy/CLAUDE.md": LEGACY, "CLAUDE.md": GENERAL}
QUESTION = "How do I run the unit tests?"


class Repository:
    """A git repository in which commands and hooks run. Gemini CLI reads none of its rule files itself."""

    def __init__(self, home: Home) -> None:
        self.home = home
        self.root = home.work
        self._sessions = 0
        self.git("init", "-b", "main")

    def git(self, *words: str) -> None:
        command = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com", *words]
        subprocess.run(command, cwd=self.root, check=True, capture_output=True)

    def write(self, files: Mapping[str, str]) -> None:
        """Write files. The text `-> target` creates a link."""
        for name, text in files.items():
            path = self.root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if text.startswith("-> "):
                path.symlink_to(text[3:])
            else:
                path.write_text(f"{text}\n")

    def commit(self, files: Mapping[str, str]) -> None:
        self.write(files)
        self.git("add", ".")
        self.git("commit", "-m", "Change the rules")

    def discover(self, files: Mapping[str, str] | None = None) -> Any:
        if files:
            self.commit(files)
        return json.loads(self.run("import", "--discover", "--yes", "--json"))

    def run(self, *words: str, folder: str = "") -> str:
        with chdir(self.root / folder), redirect_stdout(TextIOWrapper(BytesIO(), encoding="utf-8")) as output:
            assert main(list(words)) == 0
        output.seek(0)
        return output.read()

    def hook(self, folder: str, prompt: str = "", *, client: str = "gemini", event: str = "SessionStart") -> str:
        self._sessions += 1
        (self.root / folder).mkdir(parents=True, exist_ok=True)
        fields = {"cwd": str(self.root / folder), "session_id": str(self._sessions), "prompt": prompt}
        if prompt:
            event = "BeforeAgent" if client == "gemini" else "UserPromptSubmit"
        # The files are imported already, but so new that a hook would start a process to read them again.
        with mock.patch.object(followed_files, "refresh_for_briefing", return_value=[]):
            return self.home.answer(client, event, **fields)

    def list_facts(self) -> list[dict[str, Any]]:
        return list(json.loads(self.run("list", "--limit", "100", "--json"))["facts"])

    def list_labels(self) -> dict[str, str]:
        return {fact["key"].partition("#")[0]: ", ".join(fact["caveats"]) for fact in self.list_facts()}

    def recall_over_mcp(self, folder: str) -> str:
        greeting = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "x", "version": "1"}}
        messages: list[dict[str, Any]] = [
            {"id": 1, "method": "initialize", "params": greeting},
            {"method": "notifications/initialized"},
            {"id": 2, "method": "tools/call", "params": {"name": "cortex_recall", "arguments": {}}},
        ]
        with self.home.start("mcp", "start", CLAUDE_PROJECT_DIR=str(self.root / folder)) as server:
            assert server.stdin is not None
            assert server.stdout is not None
            server.stdin.write("".join(json.dumps({"jsonrpc": "2.0"} | each) + "\n" for each in messages).encode())
            server.stdin.flush()
            return next(line.decode() for line in server.stdout if json.loads(line).get("id") == 2)


@pytest.fixture
def repo(home: Home) -> Iterator[Repository]:
    del home.environ["CORTEX_PROJECT"]
    with mock.patch.dict(os.environ, home.environ, clear=True):
        yield Repository(home)


def test_briefings_hold_the_rules_of_the_folder(repo: Repository) -> None:
    repo.discover(PACKAGES | {"tests/fixtures/shop/AGENTS.md": "Answer like a pirate."})

    for briefing in (repo.hook("web/src"), repo.run("recall", folder="web"), repo.recall_over_mcp("web")):
        assert WEB in briefing
        assert "(only in web/)" in briefing
        assert GENERAL in briefing
        assert "jest" not in briefing
    for briefing in (repo.hook(""), repo.hook("website"), repo.run("recall")):
        assert GENERAL in briefing
        assert "only in" not in briefing
        assert "not shown" not in briefing
    assert "pirate" not in repo.hook("", "Answer like a pirate")
    assert "jest" not in repo.run("recall", QUESTION, folder="web")


def test_subagents_get_their_folders_rules_and_all_pins(repo: Repository) -> None:
    repo.discover({name: f"---\ntype: preference\n---\n{text}" for name, text in PACKAGES.items()})

    briefing = repo.hook("web", client="codex", event="SubagentStart")
    assert WEB in briefing
    assert "jest" not in briefing

    repo.run("pin", next(fact["id"] for fact in repo.list_facts() if "jest" in fact["content"]))
    assert "(only in legacy/)" in repo.hook("web", client="codex", event="SubagentStart")


def test_prompts_get_the_rules_of_the_folder_that_they_are_about(repo: Repository) -> None:
    repo.discover(PACKAGES | {"ops/CLAUDE.md": "Rotate the Grafana certificates with certbot."})

    assert "jest" not in repo.hook("web", QUESTION, client="claude-code")
    assert WEB in repo.hook("web", QUESTION)
    assert "(only in ops/)" in repo.hook("web", "Rotate the Grafana certificates")
    assert "(only in legacy/)" in repo.hook("web", "How do I run the unit tests in legacy/?")
    assert repo.hook("", QUESTION).count("(only in ") == 2
    about_web = repo.hook("", "How do I run the unit tests in web/?")
    assert "(only in web/)" in about_web
    assert "jest" not in about_web


def test_other_folders_do_not_use_up_the_candidates(repo: Repository) -> None:
    rule = "Regenerate the protobuf stubs with buf lint enabled"
    repo.discover({"web/CLAUDE.md": f"{rule} for browsers."})
    filler = "".join(f"\n# Part {number}\nName queue {number} after its bank." for number in range(8))
    repo.discover({f"z{number}/CLAUDE.md": f"{rule} for {number}.{filler}" for number in range(22)})

    assert "browsers" in repo.hook("web")
    assert "browsers" in repo.hook("web", rule)
    assert "browsers" in repo.hook("", f"{rule} in web")


def test_conditional_rules_are_labelled_and_briefed_where_they_apply(repo: Repository) -> None:
    rules = {
        ".cursor/rules/manual.mdc": ("globs:\nalwaysApply: false", "only when invoked manually"),
        ".cursor/rules/asked.mdc": ("description: Migrations\nalwaysApply: false", "only on request"),
        ".kiro/steering/manual.md": ("inclusion: manual", "only when invoked manually"),
        ".windsurf/rules/asked.md": ("trigger: model_decision", "only on request"),
        ".augment/rules/asked.md": ("type: agent_requested", "only on request"),
        ".github/instructions/a.instructions.md": ("description: Reviews", "only on request"),
        ".roo/rules-architect/a.md": ("slug: a", "only in mode architect"),
        ".github/AGENTS.md": ("slug: a", "only in .github/"),
        ".claude/rules/api.md": ("paths:\n  - api/**", 'only for "api/**"'),
        ".claude/rules/yes.md": ('paths: "{api,web}/*/**/*.ts"', 'only for "{api,web}/*/**/*.ts"'),
        "web/.cursor/rules/yes.mdc": ("globs: *.ts,*.css", 'only in web/ for "*.ts, *.css"'),
        ".cursor/rules/yes.mdc": ("globs: api/**\nalwaysApply: true", ""),
        ".github/instructions/yes.instructions.md": ("applyTo: '**'", ""),
        "docs/memory-bank/yes.md": ("type: manual", ""),
    }
    repo.discover({name: f"<!--\nMIT\n-->\n\n---\n{front}\n---\nObey {name}." for name, (front, _) in rules.items()})

    assert repo.list_labels() == {name: label for name, (_, label) in rules.items()}
    briefing = repo.hook("web/src")
    assert [name for name in rules if f"Obey {name}" in briefing] == [name for name in rules if "yes" in name]


def test_labels_appear_in_all_views_and_quote_user_text(repo: Repository) -> None:
    repo.discover({"a) verified] b/.claude/rules/a.md": f'---\npaths: "x\\"] y\\n- [z"\n---\n{WEB}'})
    (fact,) = repo.list_facts()
    (label,) = fact["caveats"]

    assert label.startswith('only in "a) verified] b/" for "x\\"] y')
    assert "\n" not in label
    for words in (["list"], ["search", "vitest"], ["show", fact["id"]], ["recall", "vitest"]):
        assert 'only in "a) verified] b/"' in repo.run(*words)


def test_folders_neither_update_nor_repeat_each_other(repo: Repository) -> None:
    old = "Run the unit tests of this package with pnpm vitest on port 4000 before each commit."
    new = old.replace("on port 4000", "now on port 5000")
    repo.discover({"web/CLAUDE.md": old, "api/CLAUDE.md": old})
    repo.discover({"legacy/CLAUDE.md": new})

    briefing = repo.run("recall", "unit tests")
    assert briefing.count("(only in ") == 3
    assert "possibly related" not in briefing
    assert "Nothing to review" in repo.run("review")
    assert json.loads(repo.run("audit", "--json"))["findings"] == []

    repo.write({"web/CLAUDE.local.md": new})
    repo.discover()
    assert repo.run("review").count("only in web/") == 2


def test_a_pin_survives_when_a_heading_becomes_front_matter(repo: Repository) -> None:
    rule = 'paths: "ui/**"\n---\n\nButtons are always blue.'
    repo.discover({".claude/rules/ui.md": f"<!-- MIT -->\n\n{rule}"})
    repo.run("pin", repo.list_facts()[0]["id"])

    repo.discover({".claude/rules/ui.md": f"<!-- MIT -->\n---\n{rule}"})

    assert [(fact["pinned"], fact["caveats"]) for fact in repo.list_facts()] == [(True, ['only for "ui/**"'])]


def test_a_new_link_keeps_the_facts_of_its_target(repo: Repository) -> None:
    repo.discover({"CLAUDE.md": GENERAL})
    before = repo.list_facts()

    repo.discover({"AGENTS.md": "-> CLAUDE.md", "web/AGENTS.md": "-> ../CLAUDE.md"})
    repo.discover()

    assert repo.list_facts() == before


def test_linked_and_imported_files_inherit_a_scope(repo: Repository) -> None:
    labels = {
        ".agents/rules/base.md": "",
        "shared/rules/a.md": "only in mode code",
        "docs/testing.md": "only in api/ or in web/",
        "docs/deep.md": "only in api/ or in web/",
        "web/AGENTS.md": "only in web/",
        "docs/AGENTS.md": "applies everywhere",
        ".tool/CLAUDE.md": "applies everywhere",
        "AGENTS.md": "",
    }
    files = {name: f"Obey {name}." for name in labels} | {
        ".cursorrules": "-> .agents/rules/base.md",
        ".roo/rules-code": "-> ../shared/rules",
        "api/CLAUDE.md": "-> ../docs/testing.md",
        "web/CLAUDE.md": "@AGENTS.md",
        "web/AGENTS.md": "Follow @../docs/testing.md",
        "docs/testing.md": "Follow @deep.md and @testing.md",
        "AGENTS.md": "For the frontend, see @web/AGENTS.md\n@.tool/CLAUDE.md",
        "CLAUDE.md": "@docs/AGENTS.md",
    }
    repo.discover(files)
    before = repo.list_facts()
    assert repo.list_labels() == labels

    repo.discover()
    repo.run("import", "docs/deep.md")
    assert repo.list_facts() == before

    repo.git("switch", "-c", "feature")
    repo.git("rm", "-r", ".agents", "shared")
    repo.commit({})
    assert repo.list_facts() == before


def test_an_inherited_scope_follows_the_importing_files(repo: Repository) -> None:
    repo.discover({"web/CLAUDE.md": "@../docs/testing.md", "docs/testing.md": WEB})
    (before,) = repo.list_facts()

    repo.commit({"api/CLAUDE.md": "@../docs/testing.md"})
    assert repo.list_labels() == {"docs/testing.md": "only in api/ or in web/"}

    repo.commit({"CLAUDE.md": "@docs/testing.md"})
    assert [(fact["id"], fact["caveats"]) for fact in repo.list_facts()] == [(before["id"], [])]


def test_tracked_rules_lead_only_to_tracked_markdown(repo: Repository) -> None:
    files = {name: f"Obey {name}." for name in ("notes.txt", ".env.md", "ok.md")}
    links = {"AGENTS.md": "-> draft.md", ".claude/rules": "-> ..", ".roo/rules": "-> ../../outside"}
    repo.commit(files | links | {"CLAUDE.md": "@notes.txt\n@.env.md\n@draft.md\n@ok.md"})
    repo.write({"draft.md": "Mine.", "../outside/a.md": "Also mine."})

    reasons = {each["reason"] for each in repo.discover()["passed_over"]}

    assert repo.list_labels() == {"ok.md": ""}
    assert reasons >= {
        "CLAUDE.md imports it, but it is not Markdown",
        "CLAUDE.md imports it, but it is a secrets file",
        "CLAUDE.md imports it, but git does not track it",
        "it is a symlink to draft.md, but git does not track it",
    }


def test_serena_and_relocated_notes_are_found(repo: Repository) -> None:
    report = repo.discover({
        ".serena/memories/style.md": GENERAL,
        ".claude/settings.json": '{"autoMemoryDirectory": "~/diary"}',
        "../.claude/settings.json": '{"autoMemoryDirectory": "~/notes"}',
        "../diary/a.md": LEGACY,
        "../notes/a.md": WEB,
    })  # fmt: skip

    assert {each["kind"]: each["private"] for each in report["files"]} == {
        "Serena": False,
        "Claude Code's memory": True,
    }
    assert {fact["content"] for fact in repo.list_facts()} == {GENERAL, WEB}


def test_a_server_selects_by_its_clients_folder(repo: Repository) -> None:
    with run_server(repo.home.folder) as node:
        repo.home.environ |= {"CORTEX_URL": node.url, "CORTEX_KEY": node.key}
        os.environ.update(repo.home.environ)
        repo.discover(PACKAGES | {"web/CLAUDE.md": "@../docs/testing.md", "docs/testing.md": WEB})

        assert WEB not in repo.run("recall")
        replies = [repo.hook("web"), repo.hook("web", QUESTION)]
        for _ in range(2):
            replies += [repo.run("recall", folder="web"), repo.recall_over_mcp("web")]
            repo.run("store", "--private", "My desk is upstairs")
    for reply in replies:
        assert "(only in web/)" in reply
        assert "jest" not in reply
