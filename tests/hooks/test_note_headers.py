"""A note's date and a template's empty headings can be found, but are not treated as statements."""

import sqlite3
from contextlib import closing

import pytest
from test_hook_notes import LESSON, NOTE, TITLE, ask, import_files
from tests.hooks.homes import Home

FIELDS = "**Date:** 2025-01-01\n**Author:** Marisol"
RULE = "## Money\n\nWe store cents.\n"
DATED = f"# Billing\n\n{FIELDS}\n\n{RULE}"


def search(home, query):
    with home.open() as memory:
        return [hit.fact.content for hit in memory.search(query)]


@pytest.mark.parametrize(
    "header", [FIELDS, "Last updated: March 4, 2025", "- **Date**: 4.3.2025 | **Owner**: Ana", "日期：2025年1月1日"]
)
def test_fields_below_a_title_are_not_briefed(home: Home, header):
    import_files(home, {"AGENTS.md": f"# Billing\n\n{header}\n\n{RULE}"})

    briefing = ask(home)

    assert "We store cents." in briefing
    assert "2025" not in briefing


@pytest.mark.parametrize("heading", ["Checklist", "How has this change been tested?", "概要", "如何测试这个改动？"])
def test_bare_heading_is_found_but_not_briefed(home: Home, heading):
    import_files(home, {"AGENTS.md": f"## {heading}\n\n<!-- Fill this in. -->\n\n{RULE}"})

    assert heading not in ask(home)
    assert search(home, heading) == [heading]


@pytest.mark.parametrize(
    ("text", "statement"),
    [
        ("## Never commit secrets to git\n", "Never commit secrets"),
        ("## Use tabs\n", "Use tabs"),
        ("# Shop\n\nRead https://example.org/2025-01-01 first.\n", "example.org"),
        ("## 不要把密钥提交到仓库\n", "不要把密钥"),
        ("## Database\n\nHost: db1\nPort: 5432\n", "5432"),
        ("## Freeze\n\nDate: 2025-01-01\n", "2025-01-01"),
        ("# Shop\n\nLanguage: Go\nPort: 2019\n", "Language: Go"),
        ("# Shop\n\nDate: 2025-01-01\n\nNever log card numbers.\n", "card numbers"),
    ],
)
def test_short_statement_is_briefed(home: Home, text, statement):
    import_files(home, {"AGENTS.md": f"{text}\n{RULE}"})

    assert statement in ask(home)


def test_header_ranks_after_answers_unless_the_query_asks_for_it(home: Home):
    files = {f"note{n}.md": NOTE.replace("**Date:** 2026-03-14", f"Tags: stripe\nAuthor: Ana{n}") for n in range(5)}
    import_files(home, files | {"billing.md": DATED, "pull_request_template.md": "## Stripe\n\n## Related issues\n"})

    assert [LESSON in text for text in search(home, "stripe")[:5]] == [True] * 5
    assert "Marisol" in search(home, "billing Marisol")[0]
    assert "Marisol" in search(home, "2025-01-01")[0]
    assert "Marisol" in home.run("recall", "billing Marisol")


def test_note_comes_without_its_date(home: Home):
    import_files(home, {"webhooks.md": NOTE})

    for reply in (ask(home, TITLE), home.run("recall", TITLE)):
        assert LESSON in reply
        assert "2026-03-14" not in reply


def test_symptoms_in_front_matter_lead_to_their_note(home: Home):
    front = "---\ndate: 2026-03-14\nsymptoms: customers get doubled receipts, duplicate invoice rows\n---\n"
    import_files(home, {"webhooks.md": front + NOTE})

    assert LESSON in home.open_notes(ask(home, "customers get doubled receipts"))


def test_pinned_header_is_briefed(home: Home):
    import_files(home, {"AGENTS.md": DATED})
    with home.open() as memory:
        memory.pin(memory.search("Marisol")[0].fact.id)

    assert "Marisol" in ask(home)


def test_header_follows_its_subsections(home: Home):
    leaf = f"# Billing\n\n{FIELDS}\n"
    import_files(home, {"AGENTS.md": leaf, "copy.md": leaf.replace("01-01", "02-02")})
    assert "later, possibly related" in home.run("search", "Marisol")

    import_files(home, {"AGENTS.md": DATED})
    assert "2025-01-01" not in ask(home)
    assert "possibly related" not in home.run("search", "Marisol")

    import_files(home, {"AGENTS.md": leaf}, "--end-missing")
    assert "2025-01-01" in ask(home)


def test_headers_are_not_offered_as_updates(home: Home):
    import_files(home, {"a.md": DATED, "b.md": f"# Billing\n\n{FIELDS.replace('01-01', '02-02')}\n\n## Tax\n\nNone.\n"})

    assert "Marisol" not in home.run("review", "--json")


def test_rebuild_flags_headers(home: Home):
    import_files(home, {"AGENTS.md": DATED})
    home.run("reindex", "--json")

    assert "Marisol" not in ask(home)


def test_headers_of_an_older_database_are_flagged(home: Home):
    import_files(home, {"AGENTS.md": DATED})
    search(home, "cents")
    with closing(sqlite3.connect(home.cortex_home / "cortex.db")) as database:
        database.executescript(
            "DELETE FROM revision_trait; UPDATE link_progress SET value = 3 WHERE name = 'link_rules'"
        )

    assert "Marisol" not in home.run("recall")
