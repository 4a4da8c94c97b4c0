"""The file facet, a file's sections, the use of facts, and counts in a large memory."""

import html
import re
from pathlib import Path

import pytest
from dashboard_client import Elements, Visitor, list_links
from msgspec import structs
from test_dashboard_actions import list_ids
from test_dashboard_facts import list_all_pages, read_facets, sign_in_owner
from test_dashboard_overview import read_panel

from cortex import requests as r
from cortex.admin import backup_status
from cortex.base import times
from cortex.memory.gate import browsing
from cortex.memory.model import GIT_META_KEY
from cortex.memory.ops.facts import browse
from cortex.server.dashboard import fact_list_page, request
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from memory_harness import Memory

MARKUP = "<img src=x onerror=alert(1)>"
RULES = (
    "## Zebra\nStripes are painted by hand.\n\n## Apple\nCores go to the compost.\n\n## Mango\nRipe ones sell first.\n"
)


@pytest.fixture(autouse=True)
def disable_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request, "REUSE_FACTOR", 0)


def import_text(memory: Memory, folder: Path, name: str, text: str, project: str = "work") -> None:
    path = folder / f"source{Path(name).suffix}"
    path.write_text(text)
    memory.call(r.ImportFiles(paths=[str(path)], name=name, project=project))


def deliver(memory: Memory, session: str, *fact_ids: str, days_ago: int = 0) -> None:
    at = times.add_seconds(times.now(), seconds=-days_ago * 86_400)
    shown = tuple(FactRef(fact_id, 1) for fact_id in fact_ids)
    event = RecordedEvent(
        at=at, kind="prompt", client="codex", agent="codex", project="work", source=session, shown=shown
    )
    ActivityRecord.locate(memory.app.context.settings).append(event)


def read_headings(page: str) -> list[str]:
    return re.findall("Zebra|Apple|Mango|Kiwi|Lime", " ".join(re.findall('class="headings">(.*?)</span>', page)))


def test_a_file_shows_its_sections_in_order_with_scope_and_use(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path, "web/AGENTS.md", RULES)
    import_text(memory, tmp_path, "web/AGENTS.md", "## Kiwi\nPeel them.\n", project="home")
    memory.store("Unrelated", key="web/AGENTS.md#owner")
    owner = sign_in_owner(memory)
    count, link = read_facets(owner.get("/facts?project=work").text)["web/AGENTS.md"]
    deliver(memory, "one", list_ids(owner.get(link).text)[1])

    page = owner.get(link).text

    assert count == 3
    assert read_headings(page) == ["Zebra", "Apple", "Mango"]
    assert page.count("only in web/") == 3
    assert re.findall('#received">([^<]*)', page) == ["never received", "received by 1 session", "never received"]
    assert re.search(r"web/AGENTS.md\s+3\s+1\s", Elements(owner.get("/facts?view=documents").text).text)


def test_sections_are_in_order_after_the_file_was_edited(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path, "notes.md", RULES)
    memory.clock.advance(hours=1)
    longer = RULES.replace("by hand.", "by hand." + "".join(f"\n- Stripe {number} is black." for number in range(12)))
    import_text(memory, tmp_path, "notes.md", f"## Kiwi\nPeel them.\n\n{longer}")
    memory.clock.advance(hours=1)
    inserted = longer.replace("## Mango", "## Lime\nSqueeze them.\n\n## Mango")
    import_text(memory, tmp_path, "notes.md", f"## Kiwi\nPeel them.\n\n{inserted}")

    page = sign_in_owner(memory).get("/facts?file=notes.md").text

    assert read_headings(page) == ["Kiwi", "Zebra", "Apple", "Lime", "Mango"]


def test_a_tables_rows_are_a_file_too(memory: Memory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fact_list_page, "FACTS_PER_PAGE", 1)
    import_text(memory, tmp_path, "rows.csv", "content\nParcels take nine days\nInvoices go out on Monday\n")
    owner = sign_in_owner(memory)

    count, link = read_facets(owner.get("/facts").text)["rows.csv"]

    assert count == 2
    assert len(list_all_pages(owner, link)) == 2


def test_a_fact_has_the_same_author_and_date_on_every_page(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("Parcels take nine days", valid_from="2020-03-01", meta={"author": "Ann Lee"})
    with memory.sql() as file:  # A store cannot set the author in git.
        file.execute("UPDATE revision SET meta = json_object(?, json(meta))", (GIT_META_KEY,))

    for address in ("/", "/facts", "/search?q=parcels", f"/facts/{fact.id}"):
        bylines = re.findall(r'class="byline"><bdi>(.*?)</bdi>, <time datetime="(.{10})', visitor.get(address).text)
        assert set(bylines) == {("git:Ann Lee", "2020-03-01")}, address
    assert f"as reported by {fact.actor}" in visitor.read(f"/facts/{fact.id}")


def test_overview_ranks_facts_by_their_sessions(memory: Memory) -> None:
    ash, birch, cedar, fir = (memory.store(text).id for text in ("Ash", "Birch", "Cedar", "Fir"))
    for session, facts in (("one", [ash, birch, fir]), ("one", [ash]), ("two", [birch, fir])):
        deliver(memory, session, *facts)
    memory.call(r.RetractFact(id=fir))
    owner = sign_in_owner(memory)

    page = owner.get("/").text

    assert re.search(r"Birch\s+2 sessions.*Ash\s+1 session", read_panel(page, "most"), re.DOTALL)
    assert "Fir" not in read_panel(page, "most")
    assert re.search(r"1 unused fact\s+Cedar", read_panel(page, "never"))
    assert list_all_pages(owner, "/facts?use=never") == [cedar]
    assert "Ash" not in owner.get("/facts.csv?use=never").text
    assert "2 sessions received this fact" in read_panel(owner.get(f"/facts/{fir}").text, "received")


def test_each_number_of_the_week_equals_its_list(memory: Memory) -> None:
    edited, retracted, edited_early, retracted_early = (memory.store(text).id for text in ("Ash", "Elm", "Fir", "Oak"))
    memory.call(r.ReviseFact(id=edited_early, content="Fir tree"))
    memory.call(r.RetractFact(id=retracted_early))
    memory.clock.advance(days=10)
    memory.call(r.ReviseFact(id=edited, content="Ash tree"))
    memory.call(r.RetractFact(id=retracted))
    memory.store("Birch")
    owner = sign_in_owner(memory)

    tiles = re.findall(r'href="(/facts[^"]*)"><span class="figure">(\d+)</span> (\w+)', owner.get("/").text)

    lists = {label: list_all_pages(owner, link.replace("&amp;", "&")) for link, _, label in tiles}
    assert {label: int(count) for _, count, label in tiles} == {label: len(ids) for label, ids in lists.items()}
    assert lists["edited"] == [edited]
    assert lists["retracted"] == [retracted]
    assert owner.get("/facts.csv?retracted=1").status_code == 400


def test_health_reports_the_ledger_and_a_failed_backup(memory: Memory, visitor: Visitor) -> None:
    memory.store("Ash")
    assert "not verified yet" in read_panel(visitor.get("/").text, "health")
    memory.call(r.VerifyLedger())
    with backup_status.record_attempt(memory.app.context.settings) as record:
        record.status.error = "/mnt/vault is full"

    panel = read_panel(visitor.get("/").text, "health")

    assert "found nothing wrong" in panel
    assert "/mnt/vault is full" in panel
    assert "vault" not in Visitor(memory).enter(name="narrow", scopes=["read"], projects=["work"]).get("/").text


def test_a_partial_verification_does_not_count_as_verified(memory: Memory, visitor: Visitor) -> None:
    memory.call(r.InitNode())
    memory.store("Ash")
    memory.call(r.VerifyVotes())
    memory.call(r.VerifyLedger(text=False))

    assert "not verified yet" in read_panel(visitor.get("/").text, "health")


def test_a_key_sees_only_its_projects_and_its_own_agents(
    memory: Memory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request, "REUSE_FACTOR", 10**9)
    import_text(memory, tmp_path, "salaries.md", RULES, project="office")
    fact = memory.store("Parcels take nine days").id
    deliver(memory, "one", fact, memory.store("My desk is by the window", private=True).id)
    admin = Visitor(memory).enter()
    reader = Visitor(memory, dashboard=admin.dashboard).enter(name="reader", scopes=["read"], projects=["work"])

    assert "Parcels" in read_panel(admin.get("/").text, "most")
    assert "Parcels" in read_panel(reader.get("/").text, "never")
    assert "codex" in read_panel(admin.get(f"/facts/{fact}").text, "received")
    assert "only your own agents" in read_panel(reader.get(f"/facts/{fact}").text, "received")
    for address in ("/", "/facts", "/facts?view=documents", "/facts?use=received", f"/facts/{fact}"):
        assert not re.search("salaries|Zebra|office|codex", reader.get(address).text), address
        assert "My desk" not in admin.get(address).text, address
    assert list_ids(reader.get("/facts?file=salaries.md").text) == []
    assert reader.get("/facts?view=documents&project=office").status_code == 403


def test_cached_clients_are_not_shown_to_another_person(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request, "REUSE_FACTOR", 10**9)
    shown = (FactRef(memory.store("Parcels take nine days").id, 1),)
    event = RecordedEvent(at=times.now(), kind="tool", client="codex", agent="codex@ana", project="work", shown=shown)
    ActivityRecord.locate(memory.app.context.settings).append(structs.replace(event, has_key=True, person="ana"))
    ana = Visitor(memory).enter(name="ana", scopes=["write"])
    ben = Visitor(memory, dashboard=ana.dashboard).enter(name="ben", scopes=["write"])

    assert "codex@ana" in read_panel(ana.get("/").text, "clients")
    assert "codex@ana" not in ben.get("/").text


def test_markup_in_a_document_stays_text(memory: Memory, visitor: Visitor) -> None:
    name = f"{MARKUP}.md"
    fact = memory.store(f"Banners use {MARKUP}", key=f"{name}#a", source=f"{name}#a", meta={"line": MARKUP})
    deliver(memory, "one", fact.id)

    for address in ("/", "/facts", "/facts?view=documents", f"/facts?file={name}", f"/facts/{fact.id}"):
        page = Elements(visitor.get(address).text)
        assert name in page.text, address
        assert not any("onerror" in attributes for _, attributes in page.found), address


def test_a_large_memory_has_bounded_counts_but_complete_lists(
    memory: Memory, visitor: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(browsing, "COUNTED_REVISIONS_MAX", 3)
    monkeypatch.setattr(browse, "CHARTED_REVISIONS_MAX", 3)
    oldest = memory.store("Rent is due", project="home", tags=["tree"]).id
    memory.store("The port is 80", key="port")
    memory.clock.advance(hours=1)
    memory.store("The port is 443", key="port")
    memory.store("Ended", valid_from="2001-01-01", valid_until="2002-01-01")
    trees = [memory.store(text, tags=["tree"]).id for text in ("Ash", "Birch", "Cedar", "Elm")]

    page = visitor.get("/facts").text

    assert 'id="total">6 facts<' in page
    assert "<bdi>tree</bdi> <span>3+" in page
    assert 'id="total">5 facts<' in visitor.get("/facts?tag=tree").text
    assert list_all_pages(visitor, "/facts?tag=tree&sort=oldest") == [oldest, *trees]
    assert list_all_pages(visitor, "/facts?q=tree&sort=oldest") == [oldest, *trees]
    assert "<bdi>tree</bdi> <span>1<" in visitor.get("/facts?project=home").text
    assert "Only the newest facts were counted" in visitor.get("/").text


@pytest.mark.parametrize("sort", ["newest", "oldest"])
def test_a_page_stops_searching_and_links_to_the_rest(
    memory: Memory, monkeypatch: pytest.MonkeyPatch, sort: str
) -> None:
    for number in range(30):
        memory.store(f"Shelf {number}", meta={"rare": "yes"} if 12 <= number < 18 else None, private=number % 2 == 1)
    owner = sign_in_owner(memory)
    address = f"/facts?meta=rare%3Dyes&sort={sort}"
    rare = list_ids(owner.get(address).text)
    monkeypatch.setattr(browsing, "COUNTED_REVISIONS_MAX", 2)
    monkeypatch.setattr(browsing, "SCANNED_REVISIONS_MAX", 2)
    monkeypatch.setattr(fact_list_page, "FACTS_PER_PAGE", 2)

    assert len(rare) == 6
    assert "This page searched only a part of the memory" in owner.read(address)
    assert "No fact matches these filters" not in owner.read(address)
    assert list_all_pages(owner, address) == rare
    assert len(owner.get("/facts.jsonl?meta=rare%3Dyes").text.splitlines()) == len(rare)
    assert "only a part" not in owner.read(f"/facts?sort={sort}")


@pytest.mark.parametrize("tag", ["Needs-Review", 'say "no"', "c++", "snake_case", "v1.2", "???", "été"])
def test_an_old_tag_is_found_in_any_case(
    memory: Memory, visitor: Visitor, monkeypatch: pytest.MonkeyPatch, tag: str
) -> None:
    monkeypatch.setattr(browsing, "COUNTED_REVISIONS_MAX", 3)
    tagged = memory.store("Rent is due", tags=["home", tag]).id
    memory.store("Keys are not tags", key=tag)
    for text in ("Ash", "Birch", "Cedar", "Elm"):
        memory.store(text)

    page = visitor.get("/facts", params={"tag": tag.upper()}).text

    assert list_ids(page) == [tagged]
    assert 'id="total">1 fact<' in page


def test_newer_facts_and_revisions_do_not_hide_a_document(
    memory: Memory, visitor: Visitor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(browsing, "COUNTED_REVISIONS_MAX", 4)
    import_text(memory, tmp_path, "notes.md", RULES)
    edited = memory.store("Draft")
    for number in range(5):
        memory.call(r.ReviseFact(id=edited.id, content=f"Draft {number}"))
    assert "<bdi>notes.md</bdi> <span>3<" in visitor.get("/facts").text

    for text in ("Ash", "Birch", "Cedar", "Elm"):
        memory.store(text)

    assert "3 facts from 1 file" in visitor.read("/facts?view=documents")


def test_a_very_long_file_says_that_it_is_not_in_order(
    memory: Memory, visitor: Visitor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    import_text(memory, tmp_path, "notes.md", RULES)
    assert "order of their last change" not in visitor.read("/facts?file=notes.md")

    monkeypatch.setattr(browsing, "REPLAYED_REVISIONS_MAX", 2)

    assert read_headings(visitor.get("/facts?file=notes.md").text) == ["Zebra", "Apple", "Mango"]
    assert "order of their last change" in visitor.read("/facts?file=notes.md")


def test_the_sessions_of_the_week_equal_their_list(memory: Memory) -> None:
    fact = memory.store("Parcels take nine days").id
    memory.clock.advance(seconds=(times.to_micros(times.now()) - times.to_micros(memory.app.context.now())) / 1e6)
    deliver(memory, "old", fact, days_ago=10)
    for number in range(21):
        deliver(memory, f"new-{number}", fact)
    owner = sign_in_owner(memory)

    [(link, count)] = re.findall(r'href="(/activity[^"]*)"><span class="figure">(\d+)', owner.get("/").text)

    listed = [one for one in list_links(owner.get(html.unescape(link)).text) if one.startswith("/activity/")]
    assert int(count) == 21
    assert len(listed) == 21
    assert owner.get("/activity?since=soon").status_code == 400


def test_related_facts_are_shown_as_text(memory: Memory, visitor: Visitor) -> None:
    memory.store(f"The port is 80 {MARKUP}", key="port", valid_from="2020-01-01")
    rival = memory.store("The port is 443", key="port", valid_from="2020-01-01")
    memory.store("Parcels to Malta take nine days by ferry from the north harbour")
    similar = memory.store("Parcels to Malta take nine days by ferry from the north harbour now")

    assert f"Contradicts The port is 80 {MARKUP}" in read_details(visitor, rival.id)
    assert "Similar to Parcels to Malta" in read_details(visitor, similar.id)


def read_details(visitor: Visitor, fact_id: str) -> str:
    return Elements(visitor.get(f"/facts/{fact_id}").text.replace("</dt>", " ")).text


def test_a_document_does_not_repeat_the_headings_above(memory: Memory, visitor: Visitor, tmp_path: Path) -> None:
    import_text(memory, tmp_path, "notes.md", f"# Shop guide\n\n{RULES}")

    page = visitor.get("/facts?file=notes.md").text

    assert re.findall('class="headings">(.*?)</span>', page) == ["Shop guide › Zebra", "› Apple", "› Mango"]


def test_a_revised_fact_says_when_it_changed(memory: Memory, visitor: Visitor) -> None:
    replaced = memory.store("Birch").id
    revised = memory.store("Ash").id
    memory.clock.advance(days=8)
    memory.call(r.ReviseFact(id=revised, content="Ash tree"))
    memory.store("Elm", replaces=[replaced])

    assert visitor.get("/facts?every=1").text.count(", revised <time") == 1
    assert ", revised <time" in visitor.get(f"/facts/{revised}").text


def test_a_private_fact_is_marked_among_the_most_received(memory: Memory) -> None:
    deliver(memory, "one", memory.store("My desk is by the window", private=True).id)

    assert "private" in read_panel(sign_in_owner(memory).get("/").text, "most")


def test_a_fact_links_to_the_keys_for_its_proof(memory: Memory, visitor: Visitor) -> None:
    shared = memory.store("Ash").id
    private = memory.store("Elm", private=True).id

    assert "/ledger/trust.txt" in list_links(visitor.get(f"/facts/{shared}").text)
    assert "/ledger/trust.txt" not in list_links(sign_in_owner(memory).get(f"/facts/{private}").text)


def test_a_fact_links_to_the_session_that_stored_it(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("Ash").id
    call = RecordedEvent(at=times.now(), kind="tool", client="codex", agent="codex", project="work", tool="store")
    ActivityRecord.locate(memory.app.context.settings).append(structs.replace(call, changed=(FactRef(fact, 1),)))

    (story,) = (link for link in list_links(visitor.get(f"/facts/{fact}").text) if link.startswith("/activity/"))

    assert "Stored or changed in a session of codex" in visitor.read(f"/facts/{fact}")
    assert re.search(r"\d{4}, \d\d:\d\d UTC", visitor.read(story))
    assert "Stored or changed" not in Visitor(memory).enter(name="cy", scopes=["read"]).read(f"/facts/{fact}")
