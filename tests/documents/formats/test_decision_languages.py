"""The status of decision records, in the forms and languages that people write."""

from pathlib import Path

import pytest
from import_entries import items, read, skip, write

from cortex.documents.formats import readers
from cortex.documents.formats.items import Item, Skip

ENDED = {
    "superseded": [
        "## Status\n\nSuperceded by [9. Use PostgreSQL](0009.md)", "## Status\n\nAccepted\n\nSuperseded by [9](9.md)",
        "* **Status:** ~~Accepted~~ Superseded", "Status: Accepted (superseded by ADR-9)", "## Status: SUPERSEDED",
        "| Status | Superseded |\n|---|---|\n| Date | 2020 |", "| Date | Status |\n|---|---|\n| 2020 | Superseded |",
        "> This ADR has been superseded by ADR 9.", "**Status**\n\n⛔ Superseded", "# Status\nReplaced by 9\n# Decision",
        "## Status\nErsetzt durch ADR 9", "Statut : remplacée par 9", "## Estado\nReemplazado por 9",
        "状态：已被 ADR-9 取代", "## Статус\nЗаменено ADR-9", "---\nstatus: accepted\nsuperseded_by: 9\n---",
    ],
    "rejected": ["## Status\n- [ ] Accepted\n- [x] Rejected", "---\nStatus: Rejected\n---", "## ステータス\n却下"],
    "deprecated": ['---\nstatus: "deprecated"\n---', "## 1. Status\n2021-03-04: Deprecated", "Status: veraltet"],
}  # fmt: skip
IN_FORCE = [
    "## Status\nAccepted\n\nSupersedes [1. Deprecated tools](1.md)", "## Status\nPartly superseded by 9",
    "## Status\nAkzeptiert\n\nErsetzt ADR 1", "Statut : acceptée, remplace 1", "Status: accepted\nSuperseded by: none",
    "## Status\n- [x] Accepted\n- [ ] Rejected", "## Status\nRejected in 2019\n\nAccepted in 2021",
    "## Status\nAccepted. Rejected options are below.", "```\nstatus: rejected\n```",
    "## Status\n<!--\nRejected\n-->\nAccepted", "Status: accepted\n## Options\n### Oracle\nStatus: rejected",
    "| No | Status |\n|---|---|\n| 1 | Superseded |\n| 2 | Accepted |", "---\ndeprecated: false\n---",
    "Status: Accepted (one of proposed, accepted, rejected, deprecated, superseded)", "Rejected: Oracle, too dear",
    "Status: Accepted\n\nDeprecated in Java 9, the old driver has to go.", "## Status\nAccepted\n\nReplaced ADR-1",
    "## Status\nAccepted\n\nAmends [1. Tools (deprecated)](1.md)",
]  # fmt: skip


def record(tmp_path: Path, status: str) -> Path:
    top = f"{status}\n# Use MySQL" if status.startswith("---") else f"# Use MySQL\n\n{status}"
    return write(tmp_path, f"{top}\n\n## Decision\n\nAll data is in MySQL.\n")


@pytest.mark.parametrize(("status", "written"), [(status, form) for status in ENDED for form in ENDED[status]])
def test_inactive_decision_is_skipped(tmp_path: Path, status: str, written: str) -> None:
    found = skip(record(tmp_path, written), "markdown")

    assert found.reason == f"its decision is {status}"
    assert found.loss is False


@pytest.mark.parametrize("written", IN_FORCE)
def test_active_decision_is_imported_whatever_else_it_mentions(tmp_path: Path, written: str) -> None:
    assert any(
        "All data is in MySQL." in getattr(one, "content", "") for one in read(record(tmp_path, written), "markdown")
    )


def test_in_a_log_each_decision_has_its_own_status(tmp_path: Path) -> None:
    path = write(tmp_path, "# Decisions\n## Mongo\nStatus: rejected\n### Why\nx\n## SQLite\nStatus: accepted\n")

    found = [entry.key for entry in read(path, "markdown") if isinstance(entry, Item)]

    assert found == ["notes/given#decisions/sqlite"]


def test_the_status_of_another_kind_of_note_is_a_property(tmp_path: Path) -> None:
    path = write(tmp_path, "---\ntitle: Grant\nstatus: rejected\n---\n")

    assert [item.content for item in items(path, "markdown")] == ["Grant: status: rejected"]


@pytest.mark.parametrize("heading", ["Key decisions", "Decisions", "Decision log", "Entscheidungen", "关键决策"])
@pytest.mark.parametrize(
    "other",
    [
        "## Current state\n- Replaced the old parser",
        "## Status\n- Deprecated: the v1 API",
        "Superseded ADRs live in docs/old.",
        "## Old API\nStatus: deprecated",
    ],
)
def test_note_listing_decisions_is_not_a_decision_record(tmp_path: Path, heading: str, other: str) -> None:
    path = write(tmp_path, f"# Memory\n{other}\n## {heading}\n### Mongo\nStatus: rejected\n### SQLite\nOne file.\n")

    first, rejected, last = (entry for entry in read(path, "markdown") if isinstance(entry, Item | Skip))

    assert type(first) is Item
    assert type(last) is Item
    assert isinstance(rejected, Skip)
    assert rejected.where.endswith("### Mongo)")


def test_one_ended_decision_in_a_list_does_not_end_the_others(tmp_path: Path) -> None:
    path = write(tmp_path, "# Decisions\n- Use Mongo\n  Status: superseded\n- Use SQLite\n  Status: accepted\n")

    assert "Use SQLite" in items(path, "markdown")[0].content


def test_agent_rules_file_is_not_a_decision_record(tmp_path: Path) -> None:
    path = write(tmp_path, "# Rules\n## Status\n- Deprecated: the v1 API\n## Decision: SQLite\nOne file.\n")

    found = readers.read(path, "markdown", name="api/AGENTS.md")

    assert sum(isinstance(entry, Item) for entry in found) == 2


@pytest.mark.parametrize(
    ("name", "ended"),
    [("docs/adr/README.md", False), ("decisions/index.md", False), ("docs/adr/0003-queue/README.md", True)],
)
def test_the_index_of_the_records_has_no_status_of_its_own(tmp_path: Path, name: str, ended: bool) -> None:
    path = write(tmp_path, "# Records\nOne file each.\n## Status\n- Accepted\n- Deprecated\n- Superseded\n")

    found = readers.read(path, "markdown", name=name)

    assert ended != any(isinstance(entry, Item) for entry in found)


def test_consecutive_status_lines_are_one_decisions_history(tmp_path: Path) -> None:
    path = write(tmp_path, "# Use Mongo\nStatus: accepted\n\nStatus: superseded by 9\n## Decision\nWe use Mongo.\n")

    assert not any(isinstance(entry, Item) for entry in read(path, "markdown"))
