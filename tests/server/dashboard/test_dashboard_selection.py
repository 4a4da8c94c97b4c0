"""Which facts the general pages select: application users, authors, unused facts, and the Search page's list."""

import re
from pathlib import Path

import pytest
from dashboard_client import Visitor
from test_dashboard_actions import list_ids
from test_dashboard_documents import RULES, import_text
from test_dashboard_facts import list_all_pages, read_facets, sign_in_owner
from test_dashboard_overview import read_panel

from cortex import requests as r
from cortex.base.user_projects import make_user_project
from cortex.memory.gate import browsing
from cortex.memory.model import GIT_META_KEY
from cortex.memory.ops.users.requests import StoreUserFact
from cortex.server.dashboard import request, search_page
from memory_harness import Memory

MARIA = make_user_project("maria")


@pytest.fixture
def shop(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> Memory:
    """A memory with one fact of the team, and the users of two applications."""
    monkeypatch.setattr(request, "REUSE_FACTOR", 10**9)
    memory.store("Sesame is on shelf nine", project="users/manual")
    memory.call(StoreUserFact(user="maria", content="Is allergic to sesame"))
    memory.call(StoreUserFact(user="tom", prefix="bakery", content="Is allergic to sesame too"))
    return memory


@pytest.mark.parametrize("is_owner", [True, False])
def test_general_pages_leave_out_application_users(shop: Memory, is_owner: bool) -> None:
    visitor = sign_in_owner(shop) if is_owner else Visitor(shop).enter(scopes=["read"])
    lists = ("/facts", "/facts?q=sesame", "/facts.jsonl", "/search", "/search?q=sesame", "/search?as_of=2999-01-01")

    for address in ("/", *lists):
        page = visitor.get(address).text
        assert "shelf nine" in page, address
        assert "allergic" not in page, address
        assert "/id=" not in page, address
    assert "1 fact in 1 project" in visitor.read("/")
    assert "1 in the last 7 days" in visitor.read("/")
    assert "application's users are left out" in visitor.read("/facts")


def test_a_memory_of_users_is_not_called_empty(memory: Memory, visitor: Visitor) -> None:
    memory.call(StoreUserFact(user="maria", content="Is allergic to sesame"))

    assert "Only an application's users have facts here" in visitor.read("/")


def test_users_are_listed_by_their_project_or_prefix(shop: Memory, visitor: Visitor) -> None:
    assert "1 fact in 1 project" in visitor.read("/")

    for page in ("/facts?", "/search?", "/search?q=sesame&"):
        assert "allergic" in visitor.get(f"{page}project={MARIA}").text, page
        assert "allergic" in visitor.get(f"{page}project_prefix=bakery/").text, page
    assert f"1 fact in {MARIA}" in visitor.read(f"/?project={MARIA}")
    assert "1 fact in 1 project" in visitor.read("/")


def test_search_page_shares_no_cached_result_with_other_searches(shop: Memory) -> None:
    owner = sign_in_owner(shop)
    search = r.SearchFacts(query="sesame", all_projects=True, top_k=20, mode="text")

    assert "allergic" not in owner.get("/search?q=sesame&mode=text").text
    assert len(shop.call(search).hits) == 3
    assert "allergic" not in owner.get("/search?q=sesame&mode=text").text


def test_a_fact_counts_under_one_author(memory: Memory, visitor: Visitor) -> None:
    imported = memory.call(r.StoreFact(content="Ash", meta={"author": "Ann Lee"}), actor="scout@laptop").id
    with memory.sql() as file:  # A store cannot set the author in git.
        file.execute("UPDATE revision SET meta = json_object(?, json(meta))", (GIT_META_KEY,))
    stored = memory.call(r.StoreFact(content="Birch"), actor="scout@laptop").id

    facets = read_facets(visitor.get("/facts").text)

    assert facets["scout"][0] == 1
    assert facets["git:Ann Lee"][0] == 1
    assert list_all_pages(visitor, facets["scout"][1]) == [stored]
    assert list_all_pages(visitor, facets["git:Ann Lee"][1]) == [imported]
    assert list_all_pages(visitor, "/facts?agent=SCOUT") == [stored, imported]


def test_rule_files_are_not_unused(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path, "AGENTS.md", RULES)
    import_text(memory, tmp_path, "notes.md", "## Kiwi\nPeel them.\n")
    memory.store("Parcels take nine days")
    owner = sign_in_owner(memory)

    panel = read_panel(owner.get("/").text, "never")

    assert "2 unused facts" in panel
    assert "Kiwi" in panel
    assert "AGENTS.md" not in panel
    assert len(list_all_pages(owner, "/facts?use=never")) == 2


def test_search_without_words_pages_through_a_large_memory(
    memory: Memory, visitor: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(browsing, "COUNTED_REVISIONS_MAX", 3)
    monkeypatch.setattr(browsing, "SCANNED_REVISIONS_MAX", 2)
    monkeypatch.setattr(search_page, "_SHOWN", 2)
    rare = [memory.store(text, tags=["rare"], meta={"rare": "yes"}).id for text in ("Ash", "Birch", "Cedar")]
    for number in range(12):
        memory.store(f"Shelf {number}")

    assert "searched only a part of the memory" in visitor.read("/search?meta=rare%3Dyes")
    assert "No results" not in visitor.read("/search?meta=rare%3Dyes")
    assert list_all_pages(visitor, "/search?meta=rare%3Dyes") == rare[::-1]
    assert list_ids(visitor.get("/search?tag=rare").text) == [rare[2], rare[1]]
    assert list_all_pages(visitor, "/search?tag=rare&as_of=2999-01-01") == rare[::-1]


def test_server_page_agrees_with_the_status(memory: Memory, visitor: Visitor) -> None:
    memory.call(r.InitNode())
    memory.store("Ash")
    status = memory.call(r.ReadStatus())

    shown = visitor.read("/server")

    assert re.search(rf"Entries\s*{status.entries} Votes\s*0 Checkpoints\s*{status.checkpoints}", shown)
