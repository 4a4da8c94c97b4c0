"""An application's data is not Cortex's to tidy up."""

from pathlib import Path

import cortex
from cortex.integrations.anthropic import CortexMemoryTool
from cortex.integrations.langgraph import CortexStore
from cortex.requests import AuditFacts, ListReview
from suites import needs_package

pytestmark = needs_package("anthropic")

TEXTS = [
    "I prefer pizza with olives",
    "I prefer pizza with olives",
    "My doctor is Smith",
    "My doctor is now Jones",
    "ok",
]


def test_items_and_files_are_never_proposed_for_removal(tmp_path: Path) -> None:
    with cortex.open(tmp_path / "memory.db", embedder_kind="none") as memory:
        memory.store("I prefer short answers about pizza", project="user")
        store = CortexStore(memory)
        tool = CortexMemoryTool(memory, user="ana")
        for number, text in enumerate(TEXTS):
            store.put(("users", "ana"), f"#{number}", {"text": "draft"})
            store.put(("users", "ana"), f"#{number}", {"text": text})
            tool.call({"command": "create", "path": f"/memories/#{number}", "file_text": text})

        review = repr(memory.call(ListReview(all_projects=True)).items)
        audit = repr(memory.call(AuditFacts(all_projects=True)))

    assert "short answers" in review
    assert [word for word in ("olives", "doctor", "'ok'") if word in review or word in audit] == []
