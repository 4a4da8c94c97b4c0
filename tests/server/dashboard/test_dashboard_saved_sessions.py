"""A server's fact page and export, with a session with prompts that arrived after the API key was created."""

import re

import pytest
from dashboard_client import Visitor
from test_dashboard_facts import sign_in_owner
from test_dashboard_prompts import CLEAN, save_session

from cortex import requests as r
from memory_harness import Memory


@pytest.mark.parametrize("extension", ["csv", "jsonl"])
def test_an_export_says_that_it_lacks_prompts(memory: Memory, extension: str) -> None:
    visitor = Visitor(memory).enter()
    save_session(memory, meta={"asked": ["Ask Quokka Jones"]})
    memory.store("Checkout uses Redis")

    export = visitor.get(f"/facts.{extension}")

    assert "quokka" not in export.text.lower()
    assert "rounded once" in export.text
    assert f"facts-without-prompts.{extension}" in export.headers["content-disposition"]
    assert "exported without their prompts" in visitor.read("/facts")
    assert "prompts" not in visitor.get(f"/facts.{extension}?type=knowledge").headers["content-disposition"]
    assert "Quokka" in sign_in_owner(memory).get(f"/facts.{extension}").text


@pytest.mark.parametrize("fields", [{}, {"content": CLEAN, "meta": {"asked": ["Ask Quokka Jones"]}}])
def test_a_fact_says_that_its_prompts_are_hidden(memory: Memory, fields: dict[str, object]) -> None:
    visitor = Visitor(memory).enter()
    fact_id = save_session(memory, **fields)  # type: ignore[arg-type]

    page = visitor.get(f"/facts/{fact_id}").text

    assert "quokka" not in page.lower()
    assert "shown without its prompts" in page
    assert 'value="edit"' not in page
    assert "shown without its prompts" not in sign_in_owner(memory).read(f"/facts/{fact_id}")


def test_earlier_revisions_lose_their_prompts_if_the_type_has_changed(memory: Memory) -> None:
    visitor = Visitor(memory).enter()
    fact_id = save_session(memory)
    memory.call(r.ReviseFact(id=fact_id, type="knowledge", content="Checkout uses Redis"))

    page = visitor.get(f"/facts/{fact_id}").text

    assert "quokka" not in page.lower()
    assert "rounded once" in page


@pytest.mark.parametrize("address", ["/search?q=quokka", "/search?q=quoka+redis", "/facts?q=quok", "/facts?q=redis"])
def test_a_search_shows_no_excerpt_of_a_hidden_prompt(memory: Memory, address: str) -> None:
    visitor = Visitor(memory).enter()
    save_session(memory, meta={"asked": ["Ask Quokka Jones"]})

    page = visitor.get(address).text

    assert "rounded once" in page
    assert not re.search("Quokka|Jones|quokka.py", page)
