"""Review decisions survive sync, backups, exports and moves between the shared and the private file."""

import asyncio
import dataclasses
import json
from pathlib import Path

import pytest
from sites import Site, Sites

from cortex import backup as maintenance
from cortex import requests as ask
from cortex.base import limits
from cortex.base.progress import ignore_progress
from cortex.errors import Invalid
from cortex.ops.permissions import Permissions

OLD = "The nightly backup runs on Tuesday from the Frankfurt host"
NEW = "The nightly backup moved to Thursday"
PLAIN = "Invoices are numbered per customer"
STATUS = "Next step: wire up the router"
DISMISSALS = {"update": "both", "duplicates": "keep", "junk": "keep", "new": "keep"}


def kinds(site: Site) -> list[str]:
    return [item.kind for item in site.call(ask.ListReview()).items]


def list_later_facts(site: Site) -> list[str]:
    hits = site.call(ask.SearchFacts(query="nightly backup Frankfurt")).hits
    return [one.content for hit in hits for one in hit.later]


def decide(site: Site, kind: str, action: str) -> None:
    if items := [item.id for item in site.call(ask.ListReview(kinds=[kind])).items]:
        assert site.call(ask.DecideReview(items=items, action=action)).ok


def dismiss_all(site: Site) -> None:
    for kind, action in DISMISSALS.items():
        decide(site, kind, action)
    assert kinds(site) == []
    assert list_later_facts(site) == []


def fill(site: Site, **fields: object) -> list[str]:
    """Store an update, a duplicate and a status line, and dismiss them all."""
    ids = [site.store(text, **fields).id for text in (OLD, NEW, PLAIN, f"Note: {PLAIN}.", STATUS)]
    assert {*kinds(site)} == {*DISMISSALS}
    assert list_later_facts(site) == [NEW]
    dismiss_all(site)
    return ids


def export(site: Site, form: str = "jsonl", **fields: bool) -> str:
    if form == "file":
        return str(site.db)
    path = str(site.folder / f"out.{form}")
    site.call(ask.ExportFacts(output=path, format=form, **fields))
    return path


def load(site: Site, path: str, **fields: bool) -> None:
    report = site.call(ask.ImportFiles(paths=[path], **fields))
    assert not any(file.error or file.lost for file in report.files), report
    site.call(ask.Reindex())


def test_a_decision_and_its_undo_reach_the_other_device(sites: Sites, hub: Site) -> None:
    laptop, desktop = (sites(name, agent="ann").join(hub, scopes=["admin"]) for name in ("laptop", "desktop"))
    laptop.store(OLD)
    laptop.store(NEW)
    laptop.sync()
    desktop.sync()
    assert kinds(desktop)[0] == "update"
    assert list_later_facts(desktop) == [NEW]

    decide(laptop, "update", "both")
    laptop.sync()
    desktop.sync()
    assert kinds(desktop) == ["new", "new"]
    assert list_later_facts(desktop) == []

    assert desktop.call(ask.UndoReview()).ok
    desktop.sync()
    laptop.sync()
    assert kinds(laptop)[0] == "update"
    assert list_later_facts(laptop) == [NEW]


def test_a_backup_has_the_decisions(sites: Sites, tmp_path: Path) -> None:
    site = sites("old")
    fill(site)
    site.call(ask.Backup(target=str(tmp_path / "copy.db")))
    empty = sites("new")
    empty.close()

    maintenance.restore(empty.settings, tmp_path / "copy.db", ignore_progress)

    restored = sites("new")
    assert site.texts() == restored.texts()
    assert kinds(restored) == []
    assert list_later_facts(restored) == []


@pytest.mark.parametrize("form", ["jsonl", "csv", "markdown", "file"])
def test_decisions_survive_two_exports(sites: Sites, form: str) -> None:
    site = sites("first")
    fill(site)
    for name in ("second", "third"):
        path = export(site, form)
        site = sites(name)
        load(site, path)
        entries = site.column("SELECT count(*) FROM transactions")
        load(site, path)

        assert len(site.texts()) == 5
        assert kinds(site) == []
        assert list_later_facts(site) == []
        assert entries == site.column("SELECT count(*) FROM transactions")
        assert all(list(fact.meta) == ["imported"] for fact in site.call(ask.ListFacts()).facts)
        assert site.call(ask.VerifyLedger()).ok


@pytest.mark.parametrize("form", ["jsonl", "markdown"])
@pytest.mark.parametrize("fields", [{"project": "user"}, {"private": True}])
def test_a_dismissed_link_crosses_projects_and_files(sites: Sites, form: str, fields: dict) -> None:
    site = sites("old")
    other = sites("new")
    site.store(OLD, **fields)
    site.store(NEW)
    assert "update" in kinds(site)
    dismiss_all(site)

    load(other, export(site, form, all_projects=True), all_projects=True)

    assert len(other.call(ask.SearchFacts(query="backup")).hits) == 2
    assert kinds(other) == []
    assert list_later_facts(other) == []


def test_dismissed_link_transfers_to_the_surviving_duplicate(sites: Sites) -> None:
    site = sites("old")
    other = sites("new")
    for text in (OLD, NEW, f"Note: {NEW}."):
        site.store(text)
    decide(site, "update", "both")
    decide(site, "duplicates", "merge")
    dismiss_all(site)

    load(other, export(site))

    assert other.texts() == [f"Note: {NEW}.", OLD]
    assert kinds(other) == []
    assert list_later_facts(other) == []


def test_an_old_export_does_not_repeat_an_undone_decision(sites: Sites) -> None:
    site = sites("alone")
    site.store(OLD)
    site.store(NEW)
    decide(site, "update", "both")
    path = export(site)
    site.call(ask.UndoReview())

    load(site, path)

    assert kinds(site)[0] == "update"
    assert list_later_facts(site) == [NEW]


def test_a_fact_that_changed_since_its_review_arrives_unreviewed(sites: Sites) -> None:
    site = sites("old")
    other = sites("new")
    revised, _ = (site.store(text) for text in (STATUS, "Next step: paint the shed"))
    dismiss_all(site)
    site.call(ask.ReviseFact(id=revised.id, content="Next step: unplug the router"))
    page = Path(export(site, "markdown"), "work.md")
    page.write_text(page.read_text().replace("paint the shed", "sell the boat"))

    load(other, str(page))

    assert kinds(other) == ["junk", "junk"]


def test_a_write_key_imports_no_decisions(sites: Sites) -> None:
    site = sites("old")
    other = sites("new")
    fill(site)
    own = other.app.context
    as_key = dataclasses.replace(own, caller=dataclasses.replace(own.caller, grant=Permissions(scope="write", key="k")))

    report = asyncio.run(other.app.call(ask.ImportFiles(paths=[export(site)]), context=as_key))

    assert any("review decisions were not imported" in notice for notice in report.files[0].notices)
    assert kinds(other) == ["update", "duplicates", "junk"]
    assert list_later_facts(other) == [NEW]


@pytest.mark.parametrize("form", ["jsonl", "file"])
def test_meta_cannot_forge_review_decisions(sites: Sites, form: str) -> None:
    site = sites("old")
    other = sites("new")
    meta = {"cortex.review": {"reviewed": True}}
    with pytest.raises(Invalid, match="reserved"):
        site.store(STATUS, meta=meta)
    site.call(ask.ReviseFact(id=site.store(STATUS).id, meta=meta))
    foreign = site.folder / "foreign.jsonl"
    foreign.write_text(json.dumps({"content": "Next step: paint the shed", "meta": meta}))

    load(other, export(site, form))
    load(other, str(foreign))

    assert kinds(other) == ["junk", "junk"]


def test_malformed_decisions_are_reported_and_facts_still_import(sites: Sites) -> None:
    site = sites("old")
    other = sites("new")
    site.store(STATUS)
    dismiss_all(site)
    path = Path(export(site))
    path.write_text(path.read_text().replace('"reviewed":true', '"holds_with":["zz"]'))

    [report] = other.call(ask.ImportFiles(paths=[str(path)])).files

    assert any("cannot be read" in notice for notice in report.notices)
    assert kinds(other) == ["junk"]


def test_decisions_do_not_push_meta_over_its_limit(sites: Sites) -> None:
    site = sites("old")
    other = sites("new")
    site.store(PLAIN, meta={"page": "a " * (limits.META_BYTES_MAX // 2 - 8)})
    dismiss_all(site)

    load(other, export(site))

    assert other.texts() == [PLAIN]


def test_decisions_move_into_the_private_file(sites: Sites, hub: Site) -> None:
    site = sites("laptop")
    site.call(ask.EnablePrivate(share_user=True))
    fill(site, project="user")

    site.join(hub)

    assert site.texts() == []
    assert kinds(site) == []
    assert list_later_facts(site) == []


@pytest.mark.parametrize("projects", [("user", "work"), ("work", "user")])
def test_a_link_stays_dismissed_when_one_fact_becomes_private(sites: Sites, projects: tuple[str, str]) -> None:
    site = sites("alone")
    site.call(ask.EnablePrivate(share_user=True))
    for text, project in zip((OLD, NEW), projects, strict=True):
        site.store(text, project=project)
    assert "update" in kinds(site)
    dismiss_all(site)

    site.call(ask.EnablePrivate())

    assert len(site.texts()) == 1
    assert kinds(site) == []
    assert list_later_facts(site) == []


def test_decisions_follow_a_shared_fact(sites: Sites) -> None:
    site = sites("alone")
    for fact_id in fill(site, private=True):
        site.call(ask.SharePrivate(ids=[fact_id]))

        assert kinds(site) == []
        assert list_later_facts(site) == []
    assert len(site.texts()) == 5
