"""`cortex import --discover` finds a repository's notes, follows them, and names the Markdown that it left."""

import json
import re
import shlex
from collections.abc import Mapping
from pathlib import Path

import pytest
from tests.cli.teams import Team, Teammate
from tests.sync.hub.sites import Site

from cortex.memory.ops.facts.read import ListFacts

DISCOVER = ("import", "--discover", "--yes")
TOKEN = f"ghp_{'aB3dE5fG7h' * 4}"[:40]
LESSON = "# Money\n\nAmounts are stored in cents.\n"


@pytest.fixture
def ann(tmp_path: Path) -> Teammate:
    return Team(tmp_path.resolve()).join("ann", follow=False)


def write(mate: Teammate, files: Mapping[str, str]) -> None:
    for name, text in files.items():
        (mate.clone / name).parent.mkdir(parents=True, exist_ok=True)
        (mate.clone / name).write_text(text or f"This is about {name}.\n", encoding="utf-8")


def commit(mate: Teammate, files: Mapping[str, str]) -> None:
    write(mate, files)
    mate.commit()


def list_documents(mate: Teammate) -> list[str]:
    return sorted(fact["key"].partition("#")[0] for fact in mate.list_facts())


def run_advice(mate: Teammate, output: str) -> None:
    mate.run(*shlex.split(re.findall(r"`cortex (import [^`]+)`", output)[0]))


def withdraw_consent(mate: Teammate) -> None:
    """Leave the list of sources as a release that found no notes wrote it."""
    (path,) = mate.home.glob(".cortex/*.followed/sources.json")
    path.write_text(json.dumps([source | {"options": {}} for source in json.loads(path.read_text())]))


def test_notes_are_found_by_path_and_by_mention(ann: Teammate) -> None:
    notes = [
        ".planning/adr/0001-cents.md", ".learnings/ERRORS.md", ".specify/memory/constitution.md", "docs/LESSONS.md",
        "docs/project_notes/bugs.md", "docs/Setup.md", "docs/my style.md", "docs/zh.md", "web/api.md", "ja/notes.md",
        ".claude/claude.md", "tests/NOTES.md", "lessons/template-escaping.md", "lessons/changelog-conflicts.md",
    ]  # fmt: skip
    others = [
        "CHANGELOG.md", "docs/release-notes.md", "docs/LESSONS.de.md", "docs/rules/no-tabs.md", "docs/claude.md",
        "src/memory/README.md", "src/notes/README.md", "src/notes/a.py", "src/notes/b.py", "vendor/x/NOTES.md",
        ".claude/commands/notes.md", "skills/a/SKILL.md", "skills/a/gotchas.md", ".planning/adr/README.md",
        ".specify/templates/notes.md", "tests/fixtures/shop/docs/adr/0001-x.md", "test/shop/adr/0001-y.md",
    ]  # fmt: skip
    rules = {
        "CLAUDE.md": "Read docs/setup.md. See `docs/my style.md` and CHANGELOG.md. 请阅读docs/zh.md。\n",
        "web/claude.md": "Follow [the API guide](./api.md#errors).\n",
    }
    commit(ann, dict.fromkeys([*notes, *others], "") | rules)

    ann.run(*DISCOVER)

    assert list_documents(ann) == sorted([*notes, *rules])
    labelled = {fact["key"].partition("#")[0]: fact["caveats"] for fact in ann.list_facts() if fact.get("caveats")}
    assert labelled == {"web/claude.md": ["only in web/"]}
    assert "nothing to import" in ann.run(*DISCOVER)


def test_a_mention_reaches_only_tracked_files_of_the_repository(ann: Teammate) -> None:
    write(ann, {"../outside.md": "", "ignored.md": "", ".gitignore": "ignored.md\n", ".env.md": ""})
    (ann.clone / "notes.md").symlink_to(ann.home / "outside.md")
    commit(ann, {"CLAUDE.md": "See ../outside.md, ignored.md, draft.md, .env.md and notes.md.\n"})
    write(ann, {"draft.md": ""})

    output = ann.run(*DISCOVER)

    assert list_documents(ann) == ["CLAUDE.md"]
    assert "draft.md: git does not track it" in output


def test_other_markdown_is_named_with_its_command(ann: Teammate) -> None:
    commit(ann, dict.fromkeys(["docs/notes.md", "docs/plans/a.md", "docs/plans/old/b.md", "BUILD.md"], ""))

    output = ann.run(*DISCOVER)
    left = ann.ask(*DISCOVER)["other_markdown"]
    run_advice(ann, output)

    assert "  docs/plans  2 files" in output
    assert [(each["files"], each["command"]) for each in left] == [
        (2, "cortex import --follow docs/plans"),
        (1, "cortex import --follow BUILD.md"),
    ]
    assert len(ann.ask(*DISCOVER)["other_markdown"]) == 1


def test_outside_git_notes_are_left_to_the_user(tmp_path: Path) -> None:
    mate = Teammate(tmp_path / "ann", tmp_path / "ann" / "shop")
    write(mate, {"CLAUDE.md": "", "NOTES.md": "", "pyproject.toml": "\n"})

    assert "notes are found only among the files that git tracks" in mate.run(*DISCOVER)
    assert list_documents(mate) == ["CLAUDE.md"]


@pytest.mark.parametrize("name", ["CLAUDE.md", "docs/lessons.md"])
def test_an_example_token_costs_only_its_section(ann: Teammate, name: str) -> None:
    commit(ann, {name: f"{LESSON}\n# Login\n\nUse {TOKEN}.\n", "NOTES.md": ""})

    output = ann.run(*DISCOVER, code=1)

    assert "everything else is imported" in output
    assert TOKEN not in output
    assert len(ann.list_facts()) == 2
    assert not any(TOKEN.encode() in path.read_bytes() for path in ann.home.glob(".cortex/**/*") if path.is_file())

    run_advice(ann, output)

    assert len(ann.list_facts()) == 3
    assert ann.ask("document", "list")["followed"][0]["problems"] == {}
    ann.run(*DISCOVER)


def test_later_changes_to_notes_are_followed(ann: Teammate) -> None:
    commit(ann, {"CLAUDE.md": "", "docs/guide.md": "", ".planning/plan.md": ""})
    ann.run(*DISCOVER)
    ann.list_facts()

    write(ann, {".planning/lessons/money.md": LESSON})
    assert list_documents(ann) == ["CLAUDE.md"]
    ann.commit()
    (lesson,) = (fact for fact in ann.list_facts() if "cents" in fact["content"])
    ann.run("pin", lesson["id"])

    ann.git("mv", ".planning/lessons/money.md", ".planning/lessons/cents.md")
    write(ann, {"CLAUDE.md": "Read docs/guide.md.\n"})
    assert list_documents(ann) == [".planning/lessons/cents.md", "CLAUDE.md", "docs/guide.md"]
    assert ["cents" in fact["content"] for fact in ann.ask("list", "--pinned")["facts"]] == [True]

    write(ann, {"docs/guide.md": "Deploy on Mondays.\n"})
    ann.git("rm", "-rf", ".planning/lessons")
    assert ann.list_texts() == ["Deploy on Mondays.", "Read docs/guide.md."]


def test_notes_come_from_the_default_branch(ann: Teammate) -> None:
    commit(ann, {"CLAUDE.md": "Read docs/guide.md.\n", "docs/guide.md": "", ".learnings/a.md": ""})
    ann.run(*DISCOVER)
    ann.git("switch", "-c", "feature")
    ann.git("rm", "docs/guide.md", ".learnings/a.md")
    commit(ann, {"NOTES.md": ""})

    assert list_documents(ann) == [".learnings/a.md", "CLAUDE.md", "docs/guide.md"]


def test_notes_stay_while_git_fails(ann: Teammate) -> None:
    commit(ann, {"NOTES.md": LESSON})
    ann.run(*DISCOVER)
    (ann.clone / ".git/index").write_text("damaged")
    write(ann, {"other.md": ""})

    assert list_documents(ann) == ["NOTES.md"]


def test_a_server_gets_only_pushed_notes(ann: Teammate, tmp_path: Path) -> None:
    server = Site(tmp_path / "server").serve()
    try:
        ann.variables |= {"CORTEX_URL": server.url, "CORTEX_KEY": server.make_key(name="ann")}
        write(ann, {"CLAUDE.md": "Read docs/guide.md.\n", "docs/guide.md": "", ".learnings/a.md": ""})
        ann.push()
        commit(ann, {"NOTES.md": ""})
        ann.run(*DISCOVER)
        assert list_documents(ann) == [".learnings/a.md", "CLAUDE.md", "docs/guide.md"]

        ann.git("rm", "docs/guide.md")
        ann.push()
        assert list_documents(ann) == [".learnings/a.md", "CLAUDE.md", "NOTES.md"]
        assert len(server.call(ListFacts(project="acme/shop")).facts) == 3
    finally:
        server.close()


def test_an_earlier_consent_does_not_cover_notes(ann: Teammate) -> None:
    dummy = "tests/fixtures/shop/adr/0001-x.md"
    commit(ann, {"CLAUDE.md": ""})
    ann.run(*DISCOVER)
    withdraw_consent(ann)
    commit(ann, dict.fromkeys(["NOTES.md", ".planning/adr/0001-a.md", "web/claude.md", dummy], ""))

    assert list_documents(ann) == ["CLAUDE.md", dummy]
    (check,) = (each for each in ann.ask("doctor")["checks"] if each["name"] == "notes")
    assert check["found"].endswith(": .planning/adr/0001-a.md, web/claude.md, NOTES.md")
    assert "`cortex import --discover`" in check["hint"]

    output = ann.run(*DISCOVER)

    assert f"{dummy}  now skipped" in output
    assert list_documents(ann) == [".planning/adr/0001-a.md", "CLAUDE.md", "NOTES.md", "web/claude.md"]
    assert "notes" not in [each["name"] for each in ann.ask("doctor")["checks"]]


@pytest.mark.parametrize(
    "options", [(), ("--follow",), ("--private",), ("--follow", "--private"), ("--follow", "--name", "lessons")]
)
def test_files_imported_by_hand_stay_as_they_are(ann: Teammate, options: tuple[str, ...]) -> None:
    commit(ann, {"NOTES.md": LESSON, "tests/fixtures/adr/0001-x.md": ""})
    ann.run("import", "NOTES.md", *options)
    ann.run("import", "tests/fixtures/adr/0001-x.md")
    before = ann.list_facts()

    ann.run(*DISCOVER)

    assert ann.list_facts() == before


def test_a_file_that_a_rule_imports_is_marked_as_a_rule(ann: Teammate) -> None:
    commit(ann, {"CLAUDE.md": "@docs/style.md @AGENTS.md and docs/guide.md\n", "docs/style.md": LESSON})
    commit(ann, {"docs/guide.md": "", "AGENTS.md": ""})
    ann.run("import", "docs/style.md")
    (before,) = ann.list_facts()
    ann.run("pin", before["id"])

    ann.run(*DISCOVER)

    (marked,) = (fact for fact in ann.list_facts() if "cortex.scope" in fact["meta"])
    assert [marked[name] for name in ("id", "valid_from")] == [before[name] for name in ("id", "valid_from")]
    assert not marked.get("caveats")
    assert [fact["id"] for fact in ann.ask("list", "--pinned")["facts"]] == [before["id"]]
