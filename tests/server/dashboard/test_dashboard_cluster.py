"""The pages for members, the hub and conflicts."""

import re
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from dashboard_client import Elements, Visitor
from tests.sync.replication.test_merged_memories import Pair, collide, sync

from cortex import requests as r
from embedders import MemoryFactory
from memory_harness import Memory
from nodes import run_server

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def pair(memory_factory: MemoryFactory) -> Pair:
    return memory_factory("ana.db", agent="ana"), memory_factory("ben.db", agent="ben")


def read_form(visitor: Visitor) -> dict[str, str]:
    page = Elements(visitor.get("/conflicts").text)
    return {str(field["name"]): str(field["value"]) for tag, field in page.found if tag == "input"}


def test_a_single_node_says_how_to_get_a_cluster_and_a_hub(visitor: Visitor) -> None:
    page = visitor.get("/cluster").text

    assert "cortex cluster init" in page
    assert "cortex hub set" in page
    assert "no open conflicts" in visitor.get("/conflicts").text


def test_member_supplied_text_is_escaped(memory: Memory, visitor: Visitor) -> None:
    with closing(apsw.Connection(str(memory.app.context.settings.db))) as connection:
        connection.set_busy_timeout(60_000)
        connection.execute("INSERT INTO cluster_nodes (node, url, region) VALUES ('node2', ?1, ?1)", (MARKUP,))

    page = Elements(visitor.get("/cluster").text)

    assert page.text.count(MARKUP) == 2
    assert "unreachable" in page.text


def test_a_device_shows_its_hub_and_not_the_key(memory: Memory, visitor: Visitor, tmp_path: Path) -> None:
    (tmp_path / "hub").mkdir()
    with run_server(tmp_path / "hub") as hub:
        memory.call(r.SetHub(url=hub.url, key=hub.key))
    memory.store("Written on the train")
    assert 'href="/cluster"' in visitor.get("/").text

    page = visitor.get("/cluster").text

    assert hub.url in page
    assert hub.key not in page
    assert re.search(r"Entries to send[1-9]", Elements(page).text)


@pytest.mark.parametrize(("keep", "content"), [("kept", "On Friday"), ("other", MARKUP)])
def test_conflict_shows_both_texts_and_is_resolved_everywhere(pair: Pair, keep: str, content: str) -> None:
    fact = collide(pair, [MARKUP], ["On Friday"])
    visitor = Visitor(pair[0]).enter(scopes=["write"])
    page = Elements(visitor.get("/conflicts").text)
    assert page.text.index("On Friday") < page.text.index(MARKUP)
    assert [field["value"] for _, field in page.found if field.get("name") == "keep"] == ["kept", "other"]

    assert visitor.post("/conflicts", keep=keep, **read_form(visitor)).status_code == 303

    sync(*pair)
    assert content == pair[1].call(r.ShowFact(id=fact)).content
    assert "no open conflicts" in visitor.get("/conflicts").text
    assert "conflict resolved" in visitor.get(f"/facts/{fact}").text


def test_checkpoints_of_several_nodes_name_their_origins(pair: Pair) -> None:
    collide(pair, ["On Monday"], ["On Friday"])
    origins = {head.origin for head in pair[0].call(r.ListCheckpoints()).checkpoints}

    page = Elements(Visitor(pair[0]).enter().get("/ledger/checkpoints").text)

    assert len(origins) == 2
    assert origins <= {field.get("title") for _, field in page.found}


def test_a_choice_on_an_outdated_page_replaces_nothing(pair: Pair) -> None:
    fact = collide(pair, ["On Monday"], ["On Friday"])
    visitor = Visitor(pair[0]).enter()
    form = read_form(visitor)
    pair[0].call(r.ReviseFact(id=fact, content="On Sunday"))

    answer = visitor.post("/conflicts", keep="other", **form)

    assert 'role="alert"' in answer.text
    assert pair[0].call(r.ShowFact(id=fact)).content == "On Sunday"


def test_resolving_requires_write_access_and_same_origin(pair: Pair) -> None:
    collide(pair, ["On Monday"], [None])
    admin = Visitor(pair[0]).enter()
    reader = Visitor(pair[0]).enter(name="reader", scopes=["read"])
    stranger = Visitor(pair[0]).enter(name="stranger", projects=["elsewhere"])
    form = read_form(admin)

    assert "Retract the fact" in admin.get("/conflicts").text
    assert 'name="keep"' not in reader.get("/conflicts").text
    assert "On Monday" not in stranger.get("/conflicts").text
    assert reader.post("/conflicts", keep="other", **form).status_code == 403
    assert stranger.post("/conflicts", keep="other", **form).status_code == 404
    assert admin.post("/conflicts", origin=None, keep="other", **form).status_code == 403
    assert admin.post("/conflicts", keep="both", **form).status_code == 400
    assert admin.get("/conflicts?cursor=junk").status_code == 400
    assert pair[0].call(r.ListConflicts()).open == 1
