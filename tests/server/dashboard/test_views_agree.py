"""All views and exports agree on which facts are current."""

import csv
import json
import re
from pathlib import Path

import pytest
from test_dashboard_actions import list_ids
from test_dashboard_facts import sign_in_owner

from cortex import requests as r
from embedders import MemoryFactory
from memory_harness import Memory
from web import Web


def fill(memory: Memory) -> dict[str, str]:
    """Store shared and private facts in every state. Map each unretracted text to why it is not current."""
    states = {}
    for owner, private in (("team", False), ("own", True)):
        for name, state, fields in (
            ("first", "superseded", {"key": owner}),
            ("second", "", {"key": owner}),
            ("planned", "not yet valid", {"key": owner, "valid_from": "2999-01-01"}),
            ("expired", "ended", {"valid_from": "2020-01-01", "valid_until": "2021-01-01"}),
            ("expiring", "", {"valid_until": "2999-01-01"}),
            ("replaced", "ended", {}),
        ):
            fact = memory.store(f"{owner} {name}", private=private, **fields)
            states[fact.content] = state
        memory.clock.advance(hours=1)
        states[memory.store(f"{owner} successor", private=private, replaces=[fact.id]).content] = ""
        memory.call(r.RetractFact(id=memory.store(f"{owner} retracted", private=private).id))
        moved = memory.store(f"{owner} moved", private=private, project="other")
        states[memory.call(r.MoveFact(id=moved.id, project="work")).content] = ""
    return states


def list_states(memory: Memory) -> dict[str, str]:
    return {fact.content: "".join(fact.caveats) for fact in memory.call(r.ListFacts(every=True)).facts}


def read_states(text: str, form: str) -> dict[str, str]:
    rows = csv.DictReader(text.splitlines()) if form == "csv" else map(json.loads, text.splitlines())
    return {row["content"]: row.get("not_current", "") for row in rows}


def test_views_agree(memory: Memory, tmp_path: Path) -> None:
    states = fill(memory)
    current = {text for text, state in states.items() if not state}
    texts = {fact.id: fact.content for fact in memory.call(r.ListFacts(every=True)).facts}

    assert {fact.content for fact in memory.call(r.ListFacts()).facts} == current
    assert list_states(memory) == states
    assert {text: "".join(memory.call(r.ShowFact(id=name)).caveats) for name, text in texts.items()} == states
    projects = memory.call(r.ListProjects()).projects
    assert {project.name: project.current_facts for project in projects} == {"other": 0, "work": len(current)}
    assert projects[-1].facts == len(states)
    status = memory.call(r.ReadStatus())
    assert (status.current_facts or 0) + (status.current_private_facts or 0) == len(current)

    owner = sign_in_owner(memory)
    assert f"{len(current)} facts in 1 project" in owner.get("/").text
    assert {texts[name] for name in list_ids(owner.get("/facts").text)} == current
    chips = re.findall('class="chip stale">([^<]*)', owner.get("/facts?every=1").text)
    assert sorted(chips) == sorted(filter(None, states.values()))
    for form in ("csv", "jsonl"):
        assert read_states(owner.get(f"/facts.{form}?every=1").text, form) == states
        memory.call(r.ExportFacts(output=str(tmp_path / f"out.{form}"), include_private=True))
        assert read_states((tmp_path / f"out.{form}").read_text(), form) == states

    memory.call(r.ExportFacts(output=str(tmp_path / "pages"), format="markdown", include_private=True))
    pages = "".join((tmp_path / "pages" / name).read_text() for name in ("work.md", "work.private.md"))
    assert {text for text in states if text in pages} == current
    assert memory.call(r.RenameProject(old="work", new="shop")).current_facts == len(current)


@pytest.mark.parametrize("name", ["out.csv", "out.jsonl", "pages"])
def test_an_import_keeps_states_and_privacy(
    memory: Memory, memory_factory: MemoryFactory, tmp_path: Path, name: str
) -> None:
    states = fill(memory)
    output = str(tmp_path / name)
    memory.call(r.ExportFacts(output=output, format="markdown" if name == "pages" else None, include_private=True))
    copy = memory_factory("copy.db")
    copy.clock.set(memory.clock())

    copy.call(r.ImportFiles(paths=[output]))

    assert list_states(copy) == states
    assert "not_current" not in str(copy.call(r.ListFacts(every=True)))
    assert copy.call(r.ExportFacts(output=str(tmp_path / "again"))).omitted_private == len(states) / 2


def test_a_moved_fact_names_an_accessible_destination(memory: Memory) -> None:
    old = memory.store("Invoices leave on the 3rd")
    new = memory.call(r.MoveFact(id=old.id, project="billing"))
    caveats = [f"moved to billing as {new.id[-8:]}"]

    assert memory.call(r.ShowFact(id=old.id)).caveats == caveats
    assert memory.call(r.ListFacts(retracted=True)).facts[0].caveats == caveats
    assert caveats[0] in sign_in_owner(memory).get(f"/facts/{old.id}").text
    web = Web(memory)
    key = web.key(name="narrow", scopes=["read"], projects=["work"]).secret
    assert web.ask("GET", f"/v1/facts/{old.id}", key=key).json()["caveats"] == ["moved to another project"]


@pytest.mark.parametrize("include_private", [False, True])
def test_an_api_key_learns_nothing_of_private_facts(memory: Memory, include_private: bool) -> None:
    fill(memory)
    body = {"project": "work", "include_private": include_private}

    response = Web(memory).ask("POST", "/v1/export", json=body, headers={"accept": "multipart/mixed"})

    assert '"omitted_private":0,"omitted_retracted":1,' in response.text
    assert "own " not in response.text
