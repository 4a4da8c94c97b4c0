"""Discovery of more clients' rule files, and of the files that rules import with `@path`."""

from collections.abc import Mapping
from pathlib import Path

import pytest

from cortex.documents.formats import discovery
from cortex.settings import document_naming


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path.resolve()))
    return tmp_path.resolve() / "shop"


def discover(root: Path, files: Mapping[str, str]) -> tuple[dict[str, discovery.Discovered], dict[str, str]]:
    for name, text in {".git/HEAD": "ref: refs/heads/main\n", **files}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, encoding="utf-8")
    found, skipped = discovery.discover(document_naming.build_naming_context(root, "shop", shared=False))
    return {each.path.name: each for each in found}, {Path(each.path).name: each.reason for each in skipped}


def test_rule_files_of_other_clients_are_found(root: Path) -> None:
    rules = [
        ".clinerules/a.md", "sub/.clinerules", "memory-bank/b.md", ".roo/rules-code/c.txt", ".kiro/steering/d.md",
        ".junie/guidelines.md", ".amazonq/rules/e.md", "docs/adr/0001-f.adoc", "../.kiro/steering/g.md",
    ]  # fmt: skip
    others = [".clinerules/workflows/x.md", ".kiro/specs/y.md", ".roo/mcp.json"]

    found, _ = discover(root, {name: f"Rule {name}" for name in (*rules, *others)})

    assert {Path(name).name for name in rules} == set(found)
    assert found["0001-f.adoc"].format == "asciidoc"
    assert found["g.md"].project == "user"


def test_imports_are_followed_from_file_to_file(root: Path) -> None:
    files = {
        "CLAUDE.md": "@docs/rules.md\n",
        "docs/rules.md": "See @../README.md and (@my\\ style.txt). Ask @ana, not a@b.md or `@b.md`.\n<!-- @b.md -->",
        "docs/my style.txt": "Tabs. @rules.md",
        "docs/b.md": "Not imported.",
        "README.md": "# Shop\nSells.",
    }

    found, skipped = discover(root, files)

    assert set(found) == {"rules.md", "my style.txt", "README.md"}
    assert found["rules.md"].imported_by == root / "CLAUDE.md"
    assert found["README.md"].format == "markdown"
    assert discovery.preview_facts(found["README.md"]) == ["Shop: Sells."]
    assert set(skipped) == {"CLAUDE.md"}


def test_a_repository_imports_only_its_own_shared_documents(root: Path) -> None:
    root.mkdir()
    (root / "link.md").symlink_to(root.parent / "c.md")
    files = {
        "CLAUDE.md": "Read @../a.md @~/b.md @link.md @.env @private.md @gone.md",
        **dict.fromkeys(("../a.md", "../b.md", "../c.md", ".env", "private.md"), "Mine"),
        ".gitignore": "private.md\n",
        "../.claude/CLAUDE.md": "@~/notes/own.md",
        "../notes/own.md": "Answer in German.",
    }

    found, skipped = discover(root, files)

    assert {name: each.project for name, each in found.items()} == {"CLAUDE.md": "shop", "own.md": "user"}
    assert {name: reason.partition(", but ")[2] for name, reason in skipped.items() if name != "CLAUDE.md"} == {
        **dict.fromkeys(("a.md", "b.md", "c.md"), "it is outside the project"),
        ".env": "it is not a document",
        "private.md": "git ignores it",
        "gone.md": "it does not exist",
    }


def test_the_preview_masks_secrets(root: Path) -> None:
    token = f"ghp_{'aB3dE5fG7h' * 4}"[:40]

    found, _ = discover(root, {"AGENTS.md": f"# Push\nUse {token}\n\x1b[2J"})

    (line,) = discovery.preview_facts(found["AGENTS.md"])
    assert (line.startswith("Push: Use") and line.isprintable()) is True
    assert token not in line


def test_older_and_user_level_rule_files_are_found(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GOOSE_PATH_ROOT", str(root.parent / "goose"))
    monkeypatch.setenv("KIRO_HOME", str(root.parent / "kiro"))
    rules = [".continuerules", "../goose/config/.goosehints", "../kiro/steering/a.md"]

    found, _ = discover(root, {name: f"Rule {name}" for name in rules})

    assert {name: each.project for name, each in found.items()} == {
        ".continuerules": "shop",
        ".goosehints": "user",
        "a.md": "user",
    }
