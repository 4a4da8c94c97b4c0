"""A briefing never cuts what a decision record says about its own status."""

import pytest

import cortex

UPDATE = "Update 2025: we no longer\ndo this, see ADR 2."
CONTEXT = "## Context\n\n" + "\n\n".join(f"Worker {number} needs its jobs in order." for number in range(60))
DECISION = "## Decision\n\nWe will queue jobs in RabbitMQ."
RECORDS = {
    "below the title": f"Date: 2024-03-10\n\n{UPDATE}\n\n{CONTEXT}\n\n{DECISION}",
    "in the status": f"## Status\n\nAccepted\n\n{UPDATE}\n\n{CONTEXT}\n\n{DECISION}",
    "in a status field": f"- Status: Accepted, but we no longer do this\n\n{CONTEXT}\n\n{DECISION}",
    "in a last status": f"{CONTEXT}\n\n{DECISION}\n\n## Status\n\nAccepted\n\n{UPDATE}",
    "before a long context": f"{UPDATE}\n\n{CONTEXT}\n\n{'Jobs wait. ' * 2_000}\n\n{DECISION}",
}


@pytest.fixture
def memory(tmp_path):
    with cortex.open(tmp_path / "a.db", home=tmp_path, project="shop", embedder_kind="none") as memory:
        yield memory


def import_record(memory, folder, body):
    path = folder / "0003-rabbit.md"
    path.write_text(f"# 3. Use RabbitMQ\n\n{body}\n")
    assert memory.import_files([str(path)]).complete


@pytest.mark.parametrize("query", [None, "queue jobs", "worker 7"])
@pytest.mark.parametrize("place", RECORDS)
def test_a_decision_is_never_briefed_without_its_remark(memory, tmp_path, place, query):
    import_record(memory, tmp_path, RECORDS[place])

    texts = [memory.recall(query, max_tokens=budget).text for budget in range(80, 400, 10)]

    assert "RabbitMQ > Decision" in texts[-1]
    assert [text for text in texts if "RabbitMQ > Decision" in text and "we no longer" not in text] == []


def test_a_long_status_leaves_room_for_the_decision(memory, tmp_path):
    reviews = "\n\n".join(f"Reviewed again in week {number}, and found to be in order." for number in range(45))
    import_record(memory, tmp_path, f"## Status\n\nAccepted\n\n{reviews}\n\n{UPDATE}\n\n{DECISION}")

    text = memory.recall().text

    assert "week 20" not in text
    assert "queue jobs in RabbitMQ" in text
    assert "we no longer" in text


def test_a_briefing_says_how_to_read_a_cut_decision(memory, tmp_path):
    import_record(memory, tmp_path, f"{DECISION}\n\n{UPDATE}")

    assert "cortex show ID" in memory.recall().text


def test_a_complete_decision_needs_no_such_note(memory, tmp_path):
    import_record(memory, tmp_path, DECISION)

    assert "cortex show ID" not in memory.recall().text


def test_the_names_of_deciders_are_not_a_remark(memory, tmp_path):
    import_record(memory, tmp_path, f"* Deciders: Ana, Ben\n\n{CONTEXT}\n\n{DECISION}")

    assert "Ana" not in memory.recall().text
