"""A hub lists its devices and admits refused entries, and a ledger recovers from a clock that was ahead."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from sites import Site, Sites

from cortex import requests as r
from cortex.base import times
from cortex.errors import Forbidden


def call_next_year(site: Site, request: Any) -> Any:
    context = replace(site.app.context, clock=lambda: times.add_seconds(times.now(), seconds=365 * 86_400))
    return asyncio.run(site.app.call(request, context=context))


def failed_checks(site: Site) -> list[str]:
    return [check.name for check in site.call(r.Diagnose()).checks if not check.ok]


def test_a_hub_lists_and_admits_a_refused_entry(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop")
    laptop.store("under another name")
    with pytest.raises(Forbidden, match="hub admit laptop"):
        laptop.join(hub, agent="ana").sync()
    [device] = sites("hub").call(r.ReadHubStatus()).device_states
    assert device.name == "laptop"
    assert len(device.refusals) == 1
    assert device.to_send > 0
    assert failed_checks(hub) == ["devices"]

    assert hub.call(r.AdmitEntries(device="laptop")).admitted == 1
    laptop.sync()

    assert hub.texts() == ["under another name"]
    [device] = hub.call(r.ReadHubStatus()).device_states
    assert device.refusals == []
    assert device.to_send == 0
    assert device.to_receive == 0
    laptop.sync()
    assert hub.call(r.ReadHubStatus()).device_states == [device]


def test_a_file_without_a_hub_recovers_from_a_clock_ahead(sites: Sites) -> None:
    site = sites("alone")
    site.store("first")
    assert "days after" in call_next_year(site, r.StoreFact(content="second")).notes[0]
    assert "ahead of the clock" in site.store("third").notes[0]
    assert site.call(r.VerifyLedger()).ok

    assert site.call(r.RepairClock()).facts == 2

    assert site.store("fourth").recorded_at <= times.now()
    assert max(site.column("SELECT max(valid_from, recorded_at) FROM revision WHERE retired_at IS NULL")) <= times.now()
    site.call(r.RenameProject(old="work", new="play"))
    assert site.call(r.VerifyLedger()).ok
    assert failed_checks(site) == []


def test_after_the_repair_a_later_edit_on_the_hub_wins(hub: Site, laptop: Site) -> None:
    fact = hub.store("original")
    laptop.sync()
    call_next_year(laptop, r.StoreFact(content="draft", project="draft"))
    laptop.call(r.ReviseFact(id=fact.id, content="older edit"))
    hub.call(r.ReviseFact(id=fact.id, content="newer edit"))
    laptop.sync()
    with pytest.raises(Forbidden, match="repair-clock"):
        laptop.call(r.RenameProject(old="draft", new="final"))

    laptop.call(r.RepairClock())
    laptop.call(r.RenameProject(old="draft", new="final"))
    laptop.sync()

    assert ["draft", "newer edit"] == hub.texts() == laptop.texts()
    for site in (hub, laptop):
        assert [project.name for project in site.call(r.ListProjects()).projects] == ["final", "work"]
        assert site.call(r.VerifyLedger()).ok
        assert failed_checks(site) == []


def test_a_hub_skips_refused_entries(sites: Sites, hub: Site, laptop: Site) -> None:
    fact = hub.store("original")
    laptop.sync()
    laptop.store("unwanted")
    laptop.call(r.ReviseFact(id=fact.id, content="unwanted edit"))
    with pytest.raises(Forbidden):
        laptop.join(hub, name="bound", agent="ana").sync()
    ana = sites("laptop", agent="ana")
    ana.store("wanted")
    assert "refuses this device's sync" in ana.call(r.ForgetFact(id=ana.store("regretted").id)).note

    assert hub.call(r.AdmitEntries(device="bound", skip=True)).skipped == 2
    ana.sync()
    ana.sync()

    assert ["original", "wanted"] == hub.texts() == ana.texts()
    assert hub.call(r.VerifyLedger()).ok
    assert ana.call(r.VerifyLedger()).ok


def test_forget_promises_nothing_for_a_revoked_device(hub: Site, laptop: Site) -> None:
    fact = hub.store("a fact")
    laptop.sync()
    hub.call(r.RevokeKey(id="laptop"))

    note = hub.call(r.ForgetFact(id=fact.id)).note

    assert "revoked" in note
    assert "next sync" not in note


@pytest.mark.parametrize("has_hub", [True, False])
def test_clock_repair_redates_an_unsent_rename(sites: Sites, hub: Site, has_hub: bool) -> None:
    site = sites("laptop").join(hub) if has_hub else sites("laptop")
    fact = site.store("first", project="draft")
    if has_hub:
        site.sync()
    call_next_year(site, r.RenameProject(old="draft", new="final"))
    call_next_year(site, r.StoreFact(content="second", project="final"))
    assert "ahead of the clock" in site.call(r.ReviseFact(id=fact.id, content="first, revised")).notes[0]
    assert site.call(r.VerifyLedger()).ok
    if has_hub:
        with pytest.raises(Forbidden, match="in the future"):
            site.sync()

    site.call(r.RepairClock())
    site.call(r.RenameProject(old="final", new="draft"))
    if has_hub:
        site.sync()

    for one in (site, hub) if has_hub else (site,):
        assert [(project.name, project.facts) for project in one.call(r.ListProjects()).projects] == [("draft", 2)]
        assert sorted(fact.content for fact in one.call(r.ListFacts(project="draft")).facts) == [
            "first, revised",
            "second",
        ]
        assert max(one.column("SELECT ts FROM transactions")) <= times.now()
        assert one.call(r.VerifyLedger()).ok
        assert failed_checks(one) == []


def test_a_hub_skips_retractions_erasures_and_renames(sites: Sites, hub: Site) -> None:
    retracted = hub.store("retracted there")
    erased = hub.store("erased there")
    laptop = sites("laptop").join(hub, name="first", scopes=["admin"])
    laptop.sync()
    hub.online = False
    laptop.call(r.RetractFact(id=retracted.id))
    laptop.call(r.ForgetFact(id=erased.id))
    laptop.call(r.RenameProject(old="work", new="play"))
    hub.online = True
    with pytest.raises(Forbidden):
        laptop.join(hub, agent="ana").sync()

    assert hub.call(r.AdmitEntries(device="laptop", skip=True)).skipped == 4  # the erasure comes with a mark
    laptop.sync()
    laptop.sync()

    for site in (hub, laptop):
        assert site.texts() == ["erased there", "retracted there"]
        assert [(project.name, project.facts) for project in site.call(r.ListProjects()).projects] == [("work", 2)]
        assert site.call(r.VerifyLedger()).ok


def test_after_the_repair_the_conflict_shows_the_edit_that_lost(hub: Site, laptop: Site) -> None:
    fact = hub.store("original")
    laptop.sync()
    call_next_year(laptop, r.ReviseFact(id=fact.id, content="older edit"))
    hub.call(r.ReviseFact(id=fact.id, content="newer edit"))

    laptop.call(r.RepairClock())

    for site in (hub, laptop):
        [conflict] = site.call(r.ListConflicts()).conflicts
        assert conflict.kept.content == "newer edit"
        assert conflict.other.content == "older edit"


def test_show_names_the_api_key_and_doctor_its_expiry(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop").join(hub, expires="3d")
    fact = laptop.store("from the laptop")
    laptop.sync()

    [change] = hub.call(r.ShowFact(id=fact.id, history=True)).changes
    assert change.api_key is not None
    assert change.api_key.name == "laptop"
    assert failed_checks(laptop) == ["hub"]
