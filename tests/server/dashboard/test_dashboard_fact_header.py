"""A fact's author on its page, and proposals outside the review page."""

import html

from dashboard_client import Visitor, list_links
from test_dashboard_overview import read_panel
from test_dashboard_proposals import act_as
from test_dashboard_proposals import rule as rule  # noqa: PLC0414 - a fixture

from cortex import requests as r
from memory_harness import Memory
from web import Web


def store_as_ben(memory: Memory) -> str:
    web = Web(memory)
    secret = web.key(name="ben", scopes=["write"], agent="codex@laptop").secret
    stored = web.ask(
        "POST", "/v1/facts", key=secret, json={"content": "Refunds need a second person", "project": "work"}
    )
    return str(stored.json()["id"])


def test_the_author_is_named_with_the_api_key(memory: Memory, visitor: Visitor) -> None:
    fact_id = store_as_ben(memory)
    memory.clock.advance(hours=1)
    memory.store("Refunds need a manager", replaces=[fact_id])

    assert "By ben with codex@laptop" in visitor.read(f"/facts/{fact_id}")


def test_a_proposal_links_to_its_review(memory: Memory, visitor: Visitor, rule: str) -> None:
    fact_id = store_as_ben(memory)

    page = visitor.get(f"/facts/{fact_id}").text

    (review,) = (html.unescape(link) for link in list_links(page) if "kind=" in link)
    assert "Refunds need a second person" in visitor.read(review)
    assert "Proposed by ben." in page
    assert "cortex_vote" not in page
    assert "cortex.proposal" not in page
    memory.call(r.RetractFact(id=fact_id))
    assert "See it in Review" not in visitor.read(f"/facts/{fact_id}")


def test_the_overview_counts_the_optional_items_of_a_kind(memory: Memory, visitor: Visitor, rule: str) -> None:
    store_as_ben(memory)
    act_as(memory, "cy", r.StoreFact(content="I prefer short answers", type="preference"))

    assert "1 and 1 optional" in read_panel(visitor.get("/").text, "waiting")
