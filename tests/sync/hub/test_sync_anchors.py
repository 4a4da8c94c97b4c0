"""Anchored facts between a device and its hub."""

import pytest
from sites import Sites

from cortex.memory.anchors.stored import summarize_records
from cortex.requests import CastVote, ListConflicts, ReviseFact, ShowFact
from repositories import Repository


def test_an_anchor_is_synced_voted_on_and_checked_in_another_clone(
    sites: Sites, repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    hub = sites("hub", code_worker="off", code_deadline_ms=120_000).serve()
    laptop = sites("laptop", code_worker="off", code_deadline_ms=120_000).join(hub)
    monkeypatch.chdir(repository.write({"a.py": "def rate(): return 1\n"}).commit().root)
    fact = laptop.store("The rate is one", at=["a.py:rate"])
    laptop.sync()
    laptop.call(CastVote(id=fact.id, vote=-1, reason="It changes"))
    repository.write({"a.py": "def rate(): return 2\n"}).commit().git("clone", "-q", ".", "../copy")
    monkeypatch.chdir(repository.root.with_name("copy"))

    shown = hub.call(ShowFact(id=fact.id))

    assert shown.meta == fact.meta
    assert shown.objection.reason == "It changes"
    assert "+def rate(): return 2" in shown.anchors[0].diff
    hub.call(ReviseFact(id=fact.id, content="The rate is two"))
    laptop.call(ReviseFact(id=fact.id, tags=["money"]))
    laptop.sync()
    [conflict] = hub.call(ListConflicts()).conflicts
    assert summarize_records(conflict.kept.fields)["anchors"][0].startswith("a.py:rate (")
