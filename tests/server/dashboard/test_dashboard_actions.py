"""The forms that change facts: filters, paging, limits and refusals."""

import re
from typing import Any
from urllib.parse import quote

import pytest
from dashboard_client import Elements, Visitor
from tests.trust.votes.test_admin_key import EASY
from tests.trust.votes.test_person_votes import lock_admin_key

from cortex import requests as r
from cortex.base import limits
from cortex.memory.ops.facts.write import NewFact
from cortex.memory.review import waiting
from cortex.server.dashboard.fact_actions import ACTIONS
from cortex.server.dashboard.fact_list_page import FACTS_PER_PAGE
from cortex.trust.votes.keys import admin_key
from memory_harness import Memory

SECRET = "ghp_" + "a1B2c3D4e5" * 3 + "f6G7h8"


def list_ids(page: str) -> list[str]:
    return [str(attributes["data-key"]) for _, attributes in Elements(page).found if "data-key" in attributes]


def submit(visitor: Visitor, path: str, **fields: Any) -> str:
    """The page after a form that was accepted."""
    answer = visitor.post(path, **fields)
    assert answer.status_code == 303, Elements(answer.text).text
    return visitor.get(answer.headers["location"]).text


def test_the_list_filters_by_project_agent_type_and_date(memory: Memory, visitor: Visitor) -> None:
    old = memory.store("Rent is due monthly", project="home", valid_from="2025-05-01T23:30:00Z").id
    decision = memory.store("We chose SQLite", type="decision", meta={"kind": "a", "n": 4}).id
    scouted = memory.call(r.StoreFact(content="The API is slow"), actor="scout").id

    for query, expected in {
        "": [scouted, decision, old],
        "project=home": [old],
        "project_prefix=ho": [old],
        "meta=kind=a": [decision],
        'meta={"n":{"$gt":3}}': [decision],
        "agent=scout": [scouted],
        "type=decision": [decision],
        "since=2025-05-02": [scouted, decision],
        "since=2025-05-01&until=2025-05-01": [old],
        "agent=scout&type=decision": [],
    }.items():
        assert list_ids(visitor.get(f"/facts?{query}").text) == expected, query
    for query in ("meta=kind=a", "project_prefix=wo"):
        page = visitor.get(f"/search?q=rent+sqlite&{query}").text
        assert decision in page
        assert old not in page
    for query in ("meta=kind", "since=soon", "since=2025-05-02&until=2025-05-01", "until=2025-13-45", "cursor=x"):
        answer = visitor.get(f"/facts?{query}")
        assert answer.status_code == 400, query
        assert 'role="alert"' in answer.text, query


def test_a_full_page_is_changed_and_later_pages_keep_their_place(memory: Memory, visitor: Visitor) -> None:
    memory.call(r.StoreFacts(facts=[NewFact(content=f"Note {n}", type="task") for n in range(FACTS_PER_PAGE + 2)]))
    first = visitor.get("/facts?type=task").text
    (address,) = [str(one["href"]) for _, one in Elements(first).found if one.get("rel") == "next"]
    last, other = list_ids(visitor.get(address).text)

    after = submit(visitor, address, action="retract", confirmed="1", **{f"fact:{last}": "1"})
    whole = submit(
        visitor, "/facts", action="retract", confirmed="1", **{f"fact:{one}": "1" for one in list_ids(first)}
    )

    assert f'name="fact:{other}"' in after
    assert f'name="fact:{last}"' not in after
    assert f"Retracted {FACTS_PER_PAGE} facts" in whole
    assert list_ids(whole) == [other]


def test_the_longest_fact_fits_a_form_and_crlf_becomes_lf(memory: Memory, visitor: Visitor) -> None:
    text = "a" + "\n" * (limits.CONTENT_BYTES_MAX - 2) + "z"

    stored = visitor.post("/facts", action="add", content=text.replace("\n", "\r\n"))
    too_long = visitor.post("/facts", action="add", content=f"{text}z")

    assert stored.status_code == 303
    assert [fact.content for fact in memory.call(r.ListFacts()).facts] == [text]
    assert too_long.status_code == 413
    assert f"{text}z" in too_long.text
    assert visitor.post("/keys", name=text).status_code == 413


def test_an_edit_keeps_invisible_characters_and_tags_with_commas(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("One\u200b\r\ntwo [U+202E]", tags=["a,b"])
    page = visitor.get(f"/facts/{fact.id}").text
    (shown,) = re.findall(r"<textarea[^>]*>\n([^<]+)<", page)
    (unseen,) = [one["value"] for _, one in Elements(page).found if one.get("name") == "unseen"]
    form = {"action": "edit", "revision": "1", "unseen": unseen, "type": fact.type, "tags": "a,b"}

    assert "Nothing was changed" in submit(visitor, f"/facts/{fact.id}", **form, content=shown.replace("\n", "\r\n"))
    submit(visitor, f"/facts/{fact.id}", **form, content=f"{shown} three")

    revised = memory.call(r.ShowFact(id=fact.id))
    assert revised.content == f"{fact.content} three"
    assert revised.tags == ["a,b"]
    assert revised.revision == 2


@pytest.mark.parametrize("action", ["add", "edit", "replace", "vote_against", "resolve_true"])
def test_a_secret_is_refused_and_the_form_keeps_the_text(memory: Memory, visitor: Visitor, action: str) -> None:
    fact = memory.store("The token is in the vault")
    text = f"The token is {SECRET}"

    path = "/facts" if action == "add" else f"/facts/{fact.id}"
    answer = visitor.post(path, action=action, revision="1", content=text, reason=text)

    assert answer.status_code == 400
    assert "appears to contain a secret" in answer.text
    assert text in answer.text
    assert [one.content for one in memory.call(r.ListFacts()).facts] == [fact.content]


def test_every_action_refuses_an_outdated_page(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("Parcels take nine days")
    memory.call(r.ReviseFact(id=fact.id, content="Parcels take two days"))
    before = memory.call(r.ShowFact(id=fact.id))
    form = {"content": "Mine", "reason": "Mine", "confirmed": "1"}

    assert {visitor.post(f"/facts/{fact.id}", action=one, revision="1", **form).status_code for one in ACTIONS} == {409}
    assert {visitor.post(f"/facts/{fact.id}", action="pin", revision=one).status_code for one in ("", "²")} == {400}
    assert memory.call(r.ShowFact(id=fact.id)) == before


@pytest.mark.parametrize(("removal", "status"), [(r.RetractFact, 409), (r.ForgetFact, 404)])
def test_an_edit_of_a_removed_fact_gives_the_text_back(
    memory: Memory, visitor: Visitor, removal: Any, status: int
) -> None:
    fact = memory.store("Parcels take nine days")
    memory.call(removal(id=fact.id))

    answer = visitor.post(f"/facts/{fact.id}", action="edit", revision="1", content="A long draft")

    assert answer.status_code == status
    assert "A long draft</textarea>" in answer.text


@pytest.mark.parametrize(("path", "field"), [("/facts", "content"), ("/facts/1", "reason"), ("/review", "content")])
def test_form_sent_after_session_expiry_preserves_its_text(visitor: Visitor, path: str, field: str) -> None:
    visitor.post("/logout")
    form = {"action": "add", field: "A long </textarea><b>draft"}

    answer = visitor.post(path, **form)

    shown = Elements(answer.text)
    assert answer.status_code == 401
    assert form[field] in shown.text
    assert "b" not in dict(shown.found)
    assert f"/login?next={quote(path, safe='')}" in answer.text
    assert visitor.post(path, "http://localhost:81", **form).status_code == 403
    assert visitor.post(path, **form, reply="json").status_code == 303  # the review's script keeps its editor open
    assert visitor.memory.call(r.ListFacts()).facts == []


def test_write_key_cannot_resolve_bulk_remove_or_use_other_projects(memory: Memory) -> None:
    facts = [memory.store(text) for text in ("Ash", "Birch")]
    foreign = memory.store("Cedar", project="other")
    visitor = Visitor(memory).enter(scopes=["write"], projects=["work"])
    selected = {f"fact:{fact.id}": "1" for fact in facts}

    assert "resolve_true" not in visitor.get(f"/facts/{facts[0].id}").text
    assert visitor.post(f"/facts/{facts[0].id}", action="resolve_true", revision="1").status_code == 403
    assert {
        visitor.post("/facts", action=one, confirmed="1", **selected).status_code for one in ("retract", "forget")
    } == {403}
    assert visitor.post("/facts", action="add", content="Elm", project="other").status_code == 403
    assert visitor.post(f"/facts/{foreign.id}", action="retract", revision="1").status_code == 404
    assert "Cedar" not in visitor.post("/facts", action="forget", **{f"fact:{foreign.id}": "1"}).text
    assert "Cedar" not in visitor.get("/facts").text
    assert len(memory.call(r.ListFacts(all_projects=True)).facts) == 3


def test_cross_origin_form_changes_nothing(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("Parcels take nine days")
    form = {"action": "retract", "revision": "1", "confirmed": "1", f"fact:{fact.id}": "1"}

    for path in ("/facts", f"/facts/{fact.id}"):
        assert {visitor.post(path, origin, **form).status_code for origin in (None, "http://localhost:81")} == {403}
    assert memory.call(r.ShowFact(id=fact.id)).retired_at is None


def test_a_notice_is_shown_once_and_only_to_its_key(memory: Memory, visitor: Visitor) -> None:
    other = Visitor(memory, dashboard=visitor.dashboard).enter(name="other")
    address = visitor.post("/facts", action="add", content="Parcels take nine days").headers["location"]

    assert ["Stored the fact" in one.get(address).text for one in (other, visitor, visitor)] == [False, True, False]
    assert "Call us" not in visitor.get("/facts?done=Call+us").text


def test_review_refuses_bad_input_and_preserves_the_text(memory: Memory, visitor: Visitor) -> None:
    memory.store("Parcels to Malta take nine days")
    (item,) = memory.call(r.ListReview()).items

    for query in ("kind=x", "kind=new&offset=-1", "offset=%C2%B2", "offset=" + "9" * 30):
        assert visitor.get(f"/review?{query}").status_code == 400, query
    for form in ({}, {"action": "keep"}, {"action": "x", "id0": item.id}, {"action": "keep", "id0": "x"}):
        assert visitor.post("/review", **form).status_code == 400, form
    assert visitor.post("/review", "http://localhost:81", action="retract", id0=item.id).status_code == 403
    for item_id in (item.id, f"{item.id[:-6]}000000"):
        answer = visitor.post("/review", action="edit", id0=item_id, content=f"Use {SECRET}")
        assert answer.status_code == 400
        assert f"Use {SECRET}</textarea>" in answer.text
    assert memory.call(r.ListReview()).items == [item]


def test_the_review_shows_a_limited_key_only_its_projects(memory: Memory) -> None:
    memory.store("Parcels to Malta take nine days")
    memory.store("Our mascot is called Wanda", project="other")

    page = Visitor(memory).enter(projects=["work"]).get("/review").text

    assert "Malta" in page
    assert "Wanda" not in page


def test_older_facts_are_reached_by_links_and_can_be_decided(
    memory: Memory, visitor: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(waiting.scan_files, "__defaults__", (None, 2))
    junk = memory.store("104 passed")
    for text in ("Parcels to Malta take nine days", "Our mascot is called Wanda"):
        memory.store(text)
    memory.call(r.DecideReview(items=[item.id for item in memory.call(r.ListReview()).items], action="keep"))

    links = [re.findall(r'href="(/review\?before=[^"]+)"', visitor.get(path).text) for path in ("/", "/review")]
    assert links[0] == links[1]
    (address,) = links[0]
    (item,) = [str(one["data-item"]) for _, one in Elements(visitor.get(address).text).found if "data-item" in one]
    after = submit(visitor, address, action="retract", id0=item)

    assert memory.call(r.ShowFact(id=junk.id)).retired_at is not None
    assert "Nothing needs review among the facts examined" in after


def test_a_locked_admin_key_is_explained_and_nothing_is_decided(
    memory: Memory, visitor: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    fact = memory.store("Backups run at night")
    monkeypatch.setattr(admin_key, "KdfCost", lambda *_: EASY)
    lock_admin_key(memory)
    (item,) = memory.call(r.ListReview()).items

    for answer in (
        visitor.post("/review", action="keep", id0=item.id),
        visitor.post(f"/facts/{fact.id}", action="resolve_true", revision="1"),
    ):
        assert answer.status_code == 403
        assert "to its passphrase and restart cortex serve" in Elements(answer.text).text
    assert memory.call(r.ListReview()).items == [item]


def offers_actions(visitor: Visitor, path: str) -> bool:
    response = visitor.get(path)
    assert response.status_code == 200
    return any(attributes.get("name") == "action" for _, attributes in Elements(response.text).found)


def test_read_only_project_offers_no_actions(memory: Memory) -> None:
    own = memory.store("Parcels leave at noon", project="shop")
    rule = memory.store("Logs are JSON", project="handbook")

    visitor = Visitor(memory).enter(projects=["shop"], read_projects=["handbook"])

    assert offers_actions(visitor, f"/facts/{own.id}")
    assert offers_actions(visitor, "/facts?project=shop")
    assert not offers_actions(visitor, f"/facts/{rule.id}")
    assert not offers_actions(visitor, "/facts?project=handbook")


def test_subscribed_fact_shows_its_origin_and_offers_no_actions(memory: Memory, visitor: Visitor) -> None:
    labels = {"id": "0123abcd", "author": "ana", "verdict": "none", "briefed": True}
    rule = memory.store("Logs are JSON", project="theirs", meta={"cortex.publisher": labels})
    memory.sql().execute("UPDATE project SET name = 'subscribed:example.com/handbook' WHERE name = 'theirs'")

    assert "example.com/handbook, fact 0123abcd by ana" in Elements(visitor.get(f"/facts/{rule.id}").text).text
    assert not offers_actions(visitor, f"/facts/{rule.id}")
    assert not offers_actions(visitor, "/facts?project=subscribed:example.com/handbook")
