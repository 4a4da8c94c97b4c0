"""Replacements and pins between devices, and between the private and the shared file."""

from pathlib import Path

import pytest
from sites import Site, Sites

from cortex import requests as ask
from cortex.errors import Conflict, Invalid, NotFound


def list_contents(site: Site, **fields: bool) -> list[str]:
    return sorted(fact.content for fact in site.call(ask.ListFacts(**fields)).facts)


def chain(site: Site, fact_id: str) -> tuple[list[str], list[str]]:
    shown = site.call(ask.ReadHistory(id=fact_id))
    return [one.content for one in shown.replaced], [one.content for one in shown.replaced_by]


def test_a_device_with_a_write_key_replaces_and_pins(laptop: Site, hub: Site) -> None:
    olds = [hub.store(content).id for content in ("We use MySQL", "MySQL is at version 5")]
    hub.call(ask.PinFact(id=olds[0]))
    laptop.sync()

    new = laptop.store("We moved to PostgreSQL", replaces=olds)
    laptop.sync()
    assert [new.content] == list_contents(hub) == list_contents(hub, pinned=True)
    assert chain(hub, olds[1]) == ([], [new.content])

    search = ask.SearchFacts(query="PostgreSQL")
    assert hub.call(search).hits[0].fact.pinned
    laptop.call(ask.UnpinFact(id=new.id))
    laptop.sync()
    assert not hub.call(search).hits[0].fact.pinned
    assert hub.call(ask.VerifyLedger()).ok


def test_a_chain_crosses_the_two_files(sites: Sites) -> None:
    site = sites("alone")
    first = site.store("We use MySQL")
    site.call(ask.PinFact(id=first.id))
    with pytest.raises(NotFound):
        site.store("A wombat runs it", private=True, replaces=[first.id, "0123456789"])

    second, again = (site.store("A quokka runs it", private=True, replaces=[first.id[-8:]]) for _ in range(2))
    assert again.id == second.id
    assert list_contents(site, pinned=True) == ["A quokka runs it"]
    with pytest.raises(Conflict, match="already replaced"):
        site.store("A wombat runs it", private=True, replaces=[first.id])
    with pytest.raises(Conflict, match="already replaced"):
        site.store("Nobody runs it", replaces=[first.id])
    third = site.store("A quokka and a numbat run it", replaces=[second.id])
    fourth = site.store("We use SQLite")
    with pytest.raises(Invalid, match="single store"):
        site.call(ask.StoreFacts(facts=[ask.NewFact(content="Nobody runs it", replaces=[third.id])]))
    site.call(ask.ReviseFact(id=fourth.id, replaces=[third.id]))

    assert [fourth.content] == list_contents(site) == list_contents(site, pinned=True)
    assert chain(site, first.id) == ([], [second.content, third.content, fourth.content])
    assert chain(site, fourth.id) == ([third.content, second.content, first.content], [])
    shared = b"".join(path.read_bytes() for path in (site.db, Path(f"{site.db}-wal")) if path.exists())
    assert not any(word.encode() in shared for word in ("quokka", second.id[-12:], third.id[-12:]))


def test_a_pin_moves_into_the_private_file(sites: Sites, hub: Site) -> None:
    site = sites("laptop")
    fact = site.store("I prefer tea", project="user")
    site.call(ask.PinFact(id=fact.id))

    site.join(hub)

    assert site.call(ask.ShowFact(id=fact.id)).pinned
    assert not site.call(ask.UnpinFact(id=fact.id)).pinned
