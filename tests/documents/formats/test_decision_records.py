"""A decision record's status and date are properties, and its decision stays with its reason."""

from pathlib import Path

import pytest
from import_entries import notices, read, write

from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item

BODY = "\n\n## Context\n\nWe have no server.\n\n## Decision\n\nKeep one file.\n"
RECORDS = {
    "adr-tools.md": f"# Use SQLite\n\nDate: 2021-03-04\n\n## Status\n\nAccepted{BODY}",
    "log4brains.md": f"# Use SQLite\n\n- Status: Accepted <!-- optional -->\n- Date: 2021-03-04{BODY}",
    "madr.md": f"---\nstatus: Accepted\ndate: 2021-03-04\n---\n# Use SQLite{BODY}",
    "bold.md": f"# Use SQLite\n\n**Status:** ✅ Accepted | **Date**: March 4, 2021{BODY}",
    "labels.md": f"# Use SQLite\n\n**Status**\nAccepted\n\n## Date\n\n4 March 2021{BODY}",
    "dated-status.md": f"# Use SQLite\n\n## Status\n\nAccepted on 04.03.2021{BODY}",
    "heading.md": f"# Use SQLite\n\n## Status: Accepted (2021-03-04){BODY}",
    "rows.md": f"# Use SQLite\n\n| Field | Value |\n|---|---|\n| **Status** | Accepted |\n| Date | 2021-03-04 |{BODY}",
    "first-row.md": f"# Use SQLite\n\n| Status | Accepted |\n|---|---|\n| Date | 2021-03-04 |{BODY}",
    "columns.md": f"# Use SQLite\n\n| Date | Status |\n|---|---|\n| 2021-03-04 | Accepted |{BODY}",
    "flat.md": f"# Use SQLite\n\nDate: 2021-03-04\n\n# Status\n\nAccepted{BODY.replace('##', '#')}",
    "a.org": f"#+TITLE: Use SQLite\n#+DATE: <2021-03-04 Thu>\n* Status\nAccepted{BODY.replace('##', '*')}",
    "drawer.org": f"* Use SQLite\n:PROPERTIES:\n:STATUS: Accepted\n:DATE: [2021-03-04]\n:END:{BODY.replace('##', '**')}",
    "a.adoc": f"= Use SQLite\n:revdate: 2021-03-04\n\n== Status\n\nAccepted{BODY.replace('##', '==')}",
    "a.rst": "Use SQLite\n==========\n\n:Status: Accepted\n:Date: 2021-03-04\n\nContext\n-------\n\nWe have no server.\n\n"
    "Decision\n--------\n\nKeep one file.\n",
    "a.html": "<h1>Use SQLite</h1><table><tr><th>Status<td>Accepted<tr><th>Date<td>2021-03-04</table>"
    "<h2>Context</h2>We have no server.<h2>Decision</h2>Keep one file.",
}


def facts(tmp_path: Path, text: str, name: str = "a.md") -> list[Item]:
    path = write(tmp_path, text, name)
    return [entry for entry in read(path, detect(path)) if isinstance(entry, Item)]


@pytest.mark.parametrize("name", RECORDS)
def test_a_record_is_one_dated_fact(tmp_path: Path, name: str) -> None:
    (item,) = facts(tmp_path, RECORDS[name], name)

    assert item.content == "Use SQLite > Decision:\n\nKeep one file.\n\nContext: We have no server."
    assert item.type == "decision"
    assert str(item.valid_from)[:10] == "2021-03-04"
    assert item.meta["front_matter"]["status"] == "Accepted"


@pytest.mark.parametrize("name", RECORDS)
def test_a_proposal_says_so_and_a_superseded_record_is_skipped(tmp_path: Path, name: str) -> None:
    (item,) = facts(tmp_path, RECORDS[name].replace("Accepted", "Proposed"), name)

    assert item.content.startswith("[Proposed] Use SQLite")
    assert facts(tmp_path, RECORDS[name].replace("Accepted", "Superseded").replace("✅ ", ""), name) == []


def test_other_sections_share_the_date_and_other_details_stay(tmp_path: Path) -> None:
    text = f"# Use SQLite\n\n* Deciders: Ana\n* Date: 2021-03-04\n\n## Status\nAccepted\n\nAmends ADR-1{BODY}## Consequences\nNo replicas."

    decision, consequences = facts(tmp_path, text)

    assert decision.content.endswith("We have no server.\n\n* Deciders: Ana\n\nAmends ADR-1")
    assert consequences.content == "Use SQLite > Consequences: No replicas."
    assert consequences.valid_from == decision.valid_from


@pytest.mark.parametrize(
    "status",
    [
        "Rejected in 2019\n\nAccepted in 2021",
        "- [ ] Proposed\n- [x] Accepted",
        "~~Proposed~~ Accepted",
        "Proposed → Accepted",
    ],
)
def test_the_last_status_of_a_history_counts(tmp_path: Path, status: str) -> None:
    (item,) = facts(tmp_path, f"# Use SQLite\n\n## Status\n\n{status}{BODY}")

    assert item.content.startswith("Use SQLite > Decision")


def test_each_entry_of_a_log_has_its_own_date(tmp_path: Path) -> None:
    text = "# Decisions\n## SQLite\nStatus: accepted\nDate: 2020-01-02\nOne file.\n### Why\nNo server.\n## Tabs\nStatus: draft\nWide."

    assert [(item.content, (item.valid_from or "")[:10]) for item in facts(tmp_path, text)] == [
        ("Decisions > SQLite:\n\nOne file.\n\nWhy: No server.", "2020-01-02"),
        ("[draft] Decisions > Tabs: Wide.", ""),
    ]


@pytest.mark.parametrize(
    ("date", "notice"), [("01/02/2021", "--date-order"), ("2999-01-01", ""), ("soon", "not a date")]
)
def test_an_unclear_or_future_date_leaves_the_fact_undated(tmp_path: Path, date: str, notice: str) -> None:
    (item,) = facts(tmp_path, f"# Use SQLite\n\nDate: {date}{BODY}")

    assert item.valid_from is None
    assert item.meta["front_matter"]["date"] == date
    assert notice in notices(tmp_path / "a.md", "markdown")
