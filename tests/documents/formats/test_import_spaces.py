"""Markup that was pasted from a web page or saved by a spreadsheet is read like the plain kind."""

from pathlib import Path

import pytest

from cortex.documents.formats import readers
from cortex.documents.formats.items import Entry, Item

# Each `~` is a space of the markup.
DOCUMENTS = {
    "heading": ("markdown", "#~ADR~7:~Use~Postgres\n\nStatus: accepted\n\n##~Decision~##\n\nUse it.\n"),
    "superseded": ("markdown", "#~7. Use Postgres\n\n##~Status\n\nSuperseded by ADR 9\n\n##~Decision\n\nUse it.\n"),
    "underline": ("markdown", "Use Postgres\n===~\n\nDecision\n---~\n\nUse it.\n"),
    "yaml": ("markdown", "---\ntags:\n~~-~db\n---\n# Use Postgres\n\nUse it.\n"),
    "toml": ("markdown", '+++\nstatus~=~"rejected"\n+++\n# Use Postgres\n\n## Decision\n\nUse it.\n'),
    "org": ("org", "*~Use Postgres\n**~Decision\nUse it.\n"),
    "asciidoc": ("asciidoc", "=~Use Postgres\n\n==~Decision\n\nUse it.\n"),
    "logseq": ("logseq", "title::~Use Postgres\n\n-~##~Decision\n  -~Use it.\n"),
}


def read(path: Path, form: str, text: str) -> list[Entry]:
    path.write_text(text, encoding="utf-8")
    return list(readers.read(path, form, name=f"docs/adr/{path.name}"))


@pytest.mark.parametrize("space", ["\xa0", "\u202f", "\u3000"])
@pytest.mark.parametrize("case", DOCUMENTS)
def test_unicode_space_in_markup_is_a_space(tmp_path: Path, case: str, space: str) -> None:
    form, text = DOCUMENTS[case]
    path = tmp_path / "0007-postgres.md"

    assert read(path, form, text.replace("~", space)) == read(path, form, text.replace("~", " "))


def test_text_and_code_keep_their_spaces(tmp_path: Path) -> None:
    body = "Attention\xa0: 10\u202f000\n\n```sh\n#\xa0comment\n```"

    (item,) = read(tmp_path / "note.md", "markdown", f"#\xa0Title\n\n{body}\n")

    assert isinstance(item, Item)
    assert item.content == f"Title:\n\n{body}"


def test_notion_database_may_declare_its_separator(tmp_path: Path) -> None:
    entries = read(tmp_path / "Tasks.csv", "notion", "sep=;\r\nName;Owner\r\nPay, then ship;Ana\r\n")

    (item,) = (entry for entry in entries if isinstance(entry, Item))
    assert "Pay, then ship" in item.content
    assert "Owner: Ana" in item.content
    assert item.where.startswith("line 3")
