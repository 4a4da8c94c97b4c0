"""Proposals and read-only projects on the dashboard's review page."""

import re

import pytest
from dashboard_client import Visitor, list_links, read_text
from test_dashboard_pages import HOSTILE, check_escaped

from cortex import requests as r
from cortex.server.authentication import Authenticator
from cortex.server.dashboard.review_page import compare_words
from memory_harness import Memory

PROPOSALS = "/review?kind=unconfirmed"


def act_as(memory: Memory, name: str, request: r.StoreFact | r.ReviseFact | r.CastVote) -> str:
    """Run a request with a new API key, and return its response's id, if it has one."""
    secret = memory.call(r.CreateKey(name=name, scopes=["write"], agent=name)).secret

    async def call() -> object:
        authenticator = Authenticator(memory.app)
        admitted = authenticator.admit({"authorization": f"Bearer {secret}"})
        return await memory.app.call(request, context=authenticator.build_context(admitted, {}, "rest"))

    return getattr(memory.run(call()), "id", "")


@pytest.fixture
def rule(memory: Memory) -> str:
    memory.call(r.InitNode())
    fact = memory.store("Old invoices are compressed after a year")
    memory.call(r.SetProject(project="work", admit="reviewed", yes=True))
    return fact.id


def test_new_fact_shows_its_author_votes_and_missing_support(memory: Memory, visitor: Visitor, rule: str) -> None:
    fact_id = act_as(memory, "ben", r.StoreFact(content="Refunds need a second person"))
    memory.call(r.AddAgent(name="cy", trust="standard"))
    act_as(memory, "cy", r.CastVote(id=fact_id, vote=1, reason="Finance said so"))

    shown = read_text(visitor.get(PROPOSALS).text)

    assert "ben proposes a new fact" in shown
    assert "For cy: Finance said so" in shown
    assert "the support of 1 more person besides its author" in shown
    assert "about 2 more votes for it" in shown


def test_only_a_writer_is_offered_to_vote(memory: Memory, rule: str) -> None:
    fact_id = act_as(memory, "ben", r.StoreFact(content="Refunds need a second person"))
    writer = Visitor(memory).enter(name="cy", scopes=["write"])
    reader = Visitor(memory).enter(name="dee", scopes=["read"])

    assert f"/facts/{fact_id}#votes-title" in list_links(writer.get(PROPOSALS).text)
    assert 'value="vote_for"' in writer.get(f"/facts/{fact_id}").text
    assert "Vote for" not in reader.read(PROPOSALS)


def test_vote_against_a_proposal_adds_to_the_missing_votes(memory: Memory, visitor: Visitor, rule: str) -> None:
    fact_id = act_as(memory, "ben", r.StoreFact(content="Refunds need a second person"))
    memory.call(r.AddAgent(name="cy", trust="standard"))
    assert "about 3 more votes for it" in visitor.read(PROPOSALS)

    act_as(memory, "cy", r.CastVote(id=fact_id, vote=-1, reason="Finance has dropped that rule"))

    assert "about 4 more votes for it" in visitor.read(PROPOSALS)


def test_bulk_accept_leaves_out_a_refuted_proposal(memory: Memory, visitor: Visitor, rule: str) -> None:
    refuted = act_as(memory, "ben", r.StoreFact(content="Refunds need no approval"))
    sound = act_as(memory, "dee", r.StoreFact(content="Parcels need a label"))
    act_as(memory, "cy", r.CastVote(id=refuted, vote=-1))

    page = visitor.get(PROPOSALS).text

    [form] = re.findall(r'<form.*value="accept" aria-keyshortcuts="Shift.*', page)
    assert sound[-12:] in form
    assert refuted[-12:] not in form
    assert "Accept it on its own: there is a vote against it." in read_text(page)


def test_change_shows_its_difference(memory: Memory, visitor: Visitor, rule: str) -> None:
    act_as(memory, "ben", r.ReviseFact(id=rule, content="Old invoices are deleted after a year"))

    page = visitor.get(PROPOSALS).text

    assert "Old invoices are <del>compressed</del><ins>deleted</ins> after a year" in page
    assert "Votes cannot admit a change" in page


def test_proposed_text_stays_text(memory: Memory, visitor: Visitor, rule: str) -> None:
    hostile = " ".join(HOSTILE)
    fact_id = act_as(memory, "ben", r.ReviseFact(id=rule, content=f"{hostile} \u202e"))
    act_as(memory, "cy", r.CastVote(id=fact_id, vote=-1, reason=hostile))

    page = visitor.get(PROPOSALS).text

    check_escaped(page, PROPOSALS)
    assert "\u202e" not in page


@pytest.mark.parametrize("length", [3, 200, 5_000])
def test_difference_omits_only_unchanged_words(length: int) -> None:
    middle = " ".join(f"w{number}" for number in range(length))

    pieces = compare_words(f"never {middle} today", f"always {middle} tomorrow")

    assert {"never", "today"} <= {word for change, text in pieces if change == "removed" for word in text.split()}
    assert {"always", "tomorrow"} <= {word for change, text in pieces if change == "added" for word in text.split()}


def test_read_only_project_offers_no_action(memory: Memory) -> None:
    for text in ("Carts expire after 30 days", "Prices are integers in cents"):
        memory.store(text, project="shop")
    memory.store("Logs are written as JSON lines", project="handbook")
    visitor = Visitor(memory).enter(projects=["shop"], read_projects=["handbook"])

    page = visitor.get("/review?kind=new").text
    offered = set(re.findall(r'name="id\d+" value="([^"]+)"', page))
    reply = visitor.post("/review", action="keep", reply="json", **{f"id{n}": item for n, item in enumerate(offered)})

    assert "handbook is read-only for you" in read_text(page)
    assert len(offered) == 2
    assert [outcome["error"] for outcome in reply.json()["outcomes"]] == [None, None]


def test_included_project_offers_no_action(memory: Memory) -> None:
    memory.store("Logs are written as JSON lines", project="handbook")
    memory.call(r.IncludeProject(pattern="shop", included="handbook"))
    visitor = Visitor(memory).enter(projects=["shop"], read_projects=["handbook"])

    for path in ("/review", "/review?project=shop", "/review?project=handbook"):
        assert "data-action" not in visitor.get(path).text, path
