"""A server's pages of review, graph and ledger, with a session with prompts that arrived after the API key was created."""

import re

import pytest
from dashboard_client import Visitor

from cortex import requests as r
from memory_harness import Memory

WORK = (
    "Session in claude-code.\nOutcome: “Checkout uses Redis now, and totals are rounded once.”\nFiles written: pay.py"
)
PROMPTED = f"Ask Quokka Jones why Redis fails in `quokka.py`\n{WORK}\nProblem: “Quokka Jones uses Redis”"
CLEAN = f"Checkout uses Redis now, and totals are rounded once.\n{WORK}"


def save_session(memory: Memory, content: str = PROMPTED, **fields: object) -> str:
    return memory.store(content, type="episode", key="session 12345678", **fields).id


def test_review_shows_a_disputed_session_without_prompts(memory: Memory) -> None:
    memory.call(r.InitNode())
    visitor = Visitor(memory).enter()
    memory.call(r.AddAgent(name="cy", trust="trusted"))
    memory.call(r.CastVote(id=save_session(memory), vote=-1, agent="cy", reason="It was not fixed"))

    page = visitor.get("/review").text
    item = re.findall(r'data-item="([^"]+)"', page)[0]
    decided = visitor.post("/review", action="true", id0=item, reply="json")
    undone = visitor.post("/review", action="undo", id0=decided.json()["outcomes"][0]["undo"], reply="json")

    assert undone.json()["ok"]
    assert "quokka" not in (page + decided.text + undone.text).lower()
    assert "rounded once" in page


def test_graph_has_no_name_from_a_prompt(memory: Memory) -> None:
    visitor = Visitor(memory).enter()
    save_session(memory)
    memory.store("Checkout uses Redis")

    assert "Checkout uses Redis" in visitor.read("/graph?entity=Redis")
    for path in ("/graph", "/graph?entity=Redis", "/graph?entity=Quok"):
        assert "quokka" not in visitor.get(path).text.lower(), path


@pytest.mark.parametrize("fields", [{}, {"content": CLEAN, "meta": {"turn_prompts": ["Ask Quokka Jones"]}}])
def test_proof_of_a_revision_with_prompts_is_refused(memory: Memory, fields: dict[str, object]) -> None:
    visitor = Visitor(memory).enter()
    fact_id = save_session(memory, **fields)  # type: ignore[arg-type]
    memory.call(r.ReviseFact(id=fact_id, content=f"{CLEAN}, tax.py"))

    refusal = visitor.get(f"/facts/{fact_id}/proof.json?revision=1")

    assert refusal.status_code == 403
    assert "quotes prompts" in refusal.text
    assert "quokka" not in refusal.text.lower()


def test_proof_of_a_session_without_prompts_downloads(memory: Memory) -> None:
    visitor = Visitor(memory).enter()
    fact_id = save_session(memory, CLEAN)

    assert "rounded once" in visitor.get(f"/facts/{fact_id}/proof.json").text
