"""The Facts page's search, facets, sorting and export, the project switcher and the trend."""

import csv
import html
import io
import re
from typing import Any

import pytest
from dashboard_client import Elements, Visitor
from test_dashboard_actions import list_ids, submit

from cortex import requests as r
from cortex.base import times
from cortex.memory.gate import browsing
from cortex.memory.model import TEAM_META_KEY
from cortex.memory.ops.export import download
from cortex.server.dashboard import fact_list_page, menu
from cortex.server.dashboard.link_login import LinkLogin
from cortex.server.dashboard.load_samples import LoadSampler
from cortex.server.dashboard.routes import DashboardRoutes
from embedders import MemoryFactory
from memory_harness import Memory


def sign_in_owner(memory: Memory) -> Visitor:
    login = LinkLogin(memory.app, 80, checks_user=False)
    routes: Any = DashboardRoutes(memory.app, login, LoadSampler(memory.app.context.database))
    owner = Visitor(memory, host=login.link.partition(":80/")[0], dashboard=routes)
    owner.get(login.link)
    return owner


def read_facets(page: str) -> dict[str, tuple[int, str]]:
    """Map each facet value to its count and link."""
    values = re.findall(r'<a href="([^"]+)"[^>]*><bdi>([^<]+)</bdi> <span>(\d+)', page)
    return {name: (int(count), html.unescape(link)) for link, name, count in values}


def list_all_pages(visitor: Visitor, address: str) -> list[str]:
    response = visitor.get(address)
    assert response.status_code == 200
    following = [str(one["href"]) for _, one in Elements(response.text).found if one.get("rel") == "next"]
    return list_ids(response.text) + (list_all_pages(visitor, following[0]) if following else [])


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fact_list_page, "FACTS_PER_PAGE", 2)
    monkeypatch.setattr(browsing, "_SAMPLE_ROWS", 3)


def test_search_requires_every_word(memory: Memory, visitor: Visitor) -> None:
    invoices = memory.store("Invoices go out on Monday", tags=["billing"]).id
    deploys = memory.store("Deploys wait for Monday => always").id
    tokyo = memory.store("倉庫は東京都にあります").id
    memory.store("本社は京都にあります")

    for words, expected in {
        "monday": [deploys, invoices],
        "the invoice monday": [invoices],
        "depl": [deploys],
        "de": [],
        "billing": [invoices],
        "東京都": [tokyo],
        "=>": [deploys],
        '"invoices" NEAR(deploys': [],
        invoices[-8:]: [invoices],
    }.items():
        assert list_all_pages(visitor, f"/facts?q={words}") == expected, words
    assert "<mark>Deploys</mark>" in visitor.get("/facts?q=depl").text


def test_each_facet_count_equals_its_list(memory: Memory) -> None:
    memory.store("Ash", tags=["ci", "a,b"], type="decision")
    memory.store("Birch", tags=["CI"], project="home", type="x,y")
    memory.store("Cedar", tags=["ci"], private=True)
    memory.store("An old value", key="tree", tags=["ci"])
    memory.call(r.StoreFact(content="Elm", key="tree", tags=["new"]), actor="scout@laptop")
    memory.call(r.RetractFact(id=memory.store("Fir", tags=["ci"]).id))
    owner = sign_in_owner(memory)

    facets = read_facets(owner.get("/facts").text)

    assert [facets[name][0] for name in ("ci", "a,b", "private", "scout", "home")] == [3, 1, 1, 1, 1]
    for name, (count, link) in facets.items():
        assert count == len(list_all_pages(owner, link)), name
    narrowed = read_facets(owner.get("/facts?tag=ci").text)
    assert narrowed["a,b"] == (1, "/facts?tag=ci&tag=a%2Cb")
    assert narrowed["ci"] == (3, "/facts")


def test_sorts_page_through_both_databases(memory: Memory) -> None:
    ids = []
    for number, (text, kind, day) in enumerate(
        (("Birch", "task", 3), ("Ash", "error", 5), ("Douglas", "task", 1), ("Pine", "decision", 4), ("Elm", "task", 2))
    ):
        memory.clock.set(times.now())  # The private database has the real clock.
        fields = {"type": kind, "valid_from": f"2025-01-0{day}", "project": text}
        ids.append(memory.store(text, private=number % 2 == 1, **fields).id)
    owner = sign_in_owner(memory)

    for sort, order in {
        "newest": "43210",
        "oldest": "01234",
        "date": "13042",
        "longest": "20341",
        "type": "31024",
        "project": "10243",
    }.items():
        assert [ids[int(place)] for place in order] == list_all_pages(owner, f"/facts?sort={sort}"), sort


def test_list_cursor_still_selects_a_page(memory: Memory, visitor: Visitor) -> None:
    ids = [memory.store(f"Note {number}").id for number in range(5)]
    cursor = memory.call(r.ListFacts(all_projects=True, limit=2)).next

    assert ids[2::-1] == list_all_pages(visitor, f"/facts?cursor={cursor}")


def test_invalid_parameters_are_refused(visitor: Visitor) -> None:
    for address in ("?sort=x", "?sharing=x", "?after=x", "?after=[1]", f'?after=[{2**63},""]', ".xls", ".csv?since=x"):
        assert visitor.get(f"/facts{address}").status_code == 400, address


def test_inaccessible_facts_change_no_page_or_export(memory: Memory) -> None:
    memory.store("Parcels take nine days", tags=["post"])
    visitor = Visitor(memory).enter(scopes=["read"], projects=["work"])
    addresses = ("/facts", "/facts?q=parcels", "/facts?sharing=private", "/facts.csv", "/facts.jsonl?project_prefix=o")
    before = [visitor.get(address).text for address in addresses]

    memory.store("Parcels hold salaries", project="office", tags=["post", "pay"])
    memory.store("Parcels go to my home", private=True, tags=["post", "mine"])

    assert [visitor.get(address).text for address in addresses] == before
    assert "1 in the last 7 days" in visitor.get("/").text
    assert visitor.get("/facts.csv?project=office").status_code == 403
    assert "my home" not in Visitor(memory).enter(name="admin").get("/facts.csv").text


def test_csv_has_all_pages_and_no_formulas(memory: Memory, visitor: Visitor) -> None:
    texts = ["=1+1 apples", "@apples", "-2 apples"]
    for text in (*texts, "Pears"):
        memory.store(text)

    exported = visitor.get("/facts.csv?q=apples").content.decode("utf-8-sig")

    assert [f"'{text}" for text in texts] == [row["content"] for row in csv.DictReader(io.StringIO(exported))]


@pytest.mark.parametrize("suffix", ["csv", "jsonl"])
def test_exported_private_fact_is_imported_as_private(memory_factory: MemoryFactory, suffix: str) -> None:
    source = memory_factory("source.db")
    source.store("Parcels take nine days")
    source.store("My desk is by the window", private=True)
    owner = sign_in_owner(source)
    assert "including 1 private fact" in owner.get("/facts").text
    response = owner.get(f"/facts.{suffix}")
    assert "with-private" in response.headers["content-disposition"]
    path = source.app.context.settings.db.with_name(f"facts.{suffix}")
    path.write_bytes(response.content)
    target = memory_factory("target.db")

    target.call(r.ImportFiles(paths=[str(path)], all_projects=True))

    assert "My desk" in sign_in_owner(target).get("/facts?sharing=private").text
    shared = Visitor(target).enter().get("/facts").text
    assert "Parcels" in shared
    assert "My desk" not in shared


def test_oversized_export_is_refused(visitor: Visitor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(download, "DOWNLOAD_BYTES_MAX", 100)
    visitor.memory.store("Parcels take nine days")

    response = visitor.get("/facts.jsonl")

    assert response.status_code == 413
    assert "cortex export" in response.text


def test_missing_private_database_is_reported_and_stops_export(memory: Memory) -> None:
    memory.store("Parcels take nine days")
    memory.store("My desk is by the window", private=True)
    with memory.reopen() as reopened:
        reopened.app.context.settings.private_db.unlink()
        owner = sign_in_owner(reopened)

        page = owner.get("/facts").text

        assert "Parcels" in page
        assert 'role="alert"' in page
        assert owner.get("/facts.csv").is_error


def test_stale_count_says_when_it_is_partial(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(browsing, "STALE_COUNTED_MAX", 2)
    old = [memory.store(f"Parcels to {place} take nine days").id for place in ("Malta", "Riga", "Oslo")]
    memory.clock.advance(days=200)
    memory.store("Invoices go out on Monday")
    visitor = Visitor(memory).enter()

    assert "At least 3 facts" in visitor.get("/facts?stale=1").text
    assert old[::-1] == list_all_pages(visitor, "/facts?stale=1")
    assert len(visitor.get("/facts.jsonl?stale=1").text.splitlines()) == 3


def test_private_fact_is_marked_until_sharing_is_confirmed(memory: Memory) -> None:
    fact = memory.store("My desk is by the window", private=True)
    owner = sign_in_owner(memory)
    form = {"action": "share", f"fact:{fact.id}": "1"}

    assert "cannot be undone" in owner.post("/facts", **form).text
    for address in ("/", "/facts", "/search?q=desk", f"/facts/{fact.id}"):
        assert "chip private" in owner.get(address).text, address
    page = submit(owner, "/facts", confirmed="1", **form)

    assert "My desk" in page
    assert "chip private" not in page


def test_fact_is_marked_while_its_team_file_exists(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("Ash", meta={"author": "Ann Lee", "deleted": False})
    memory.store("Birch", meta={"deleted": True})
    with memory.sql() as file:  # A store cannot set the state of a team file.
        file.execute("UPDATE revision SET meta = json_object(?, json(meta))", (TEAM_META_KEY,))

    page = visitor.get("/facts").text

    assert page.count("chip team") == 1
    for name in ("team", "git:Ann Lee"):
        assert list_all_pages(visitor, read_facets(page)[name][1]) == [fact.id]


def test_server_refuses_to_write_team_files(visitor: Visitor) -> None:
    address = f"/facts/{visitor.memory.store('Parcels take nine days').id}"

    assert "Share with team" not in visitor.get(address).text
    assert visitor.post(address, action="share_with_team", revision="1").status_code == 403


def test_switcher_keeps_filters_and_reports_its_limit(visitor: Visitor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(menu, "SWITCHER_PROJECTS_MAX", 1)
    for project in ("home", "shop"):
        visitor.memory.store("Rent is due", project=project)

    page = visitor.get("/facts?project=shop&q=rent").text

    assert 'href="/facts?q=rent&amp;project=home"' in page
    assert 'href="/review?project=shop"' in page
    assert "Not all projects are listed" in page


def test_trend_compares_two_weeks_of_the_selected_project(memory: Memory) -> None:
    memory.store("Ash")
    memory.clock.advance(days=7)
    memory.store("Birch")
    memory.store("Cedar", project="home")
    owner = sign_in_owner(memory)

    assert "2 in the last 7 days, 1 in the 7 days before" in owner.get("/").text
    assert "1 in the last 7 days, 0 in the 7 days before" in owner.get("/?project=home").text


def test_new_facts_count_from_when_they_were_recorded(memory: Memory) -> None:
    old = memory.store("Ash")
    memory.clock.advance(days=8)
    memory.call(r.ReviseFact(id=old.id, content="Ash tree"))
    imported = memory.store("Birch", valid_from="2020-01-01")
    owner = sign_in_owner(memory)

    page = owner.get("/").text
    tile = re.findall(r'href="([^"]+)"><span class="figure">1</span> new fact', page)
    bars = re.findall(r'href="([^"]+added_until[^"]+)"', page)

    assert "1 in the last 7 days, 1 in the 7 days before" in page
    assert list_ids(owner.get(html.unescape(tile[0])).text) == [imported.id]
    assert [list_ids(owner.get(html.unescape(bar)).text) for bar in bars] == [[old.id], [imported.id]]
    assert [day.facts for day in memory.call(r.CountDays(added=True)).days] == [1, 1]


def test_overview_and_list_have_the_same_total(memory: Memory) -> None:
    memory.store("The port is 80", key="port")
    tomorrow = memory.clock.advance(days=1)
    memory.store("The port is 443", key="port")
    memory.store("Birch", private=True, valid_from=tomorrow)
    memory.store("Cedar", project="past", valid_from="2001-01-01", valid_until="2002-01-01")
    owner = sign_in_owner(memory)

    overview = owner.get("/").text

    assert 'id="total">2 facts<' in owner.get("/facts").text
    assert "2 facts in 1 project<" in overview
    assert "2 facts · " in overview
