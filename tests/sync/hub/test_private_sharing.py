"""Captured facts stay on their machine until `private share`, and their file changes nothing else."""

import asyncio
from contextlib import closing
from dataclasses import replace
from typing import Any

import pytest
from sites import Site, Sites

from cortex import requests as ask
from cortex.dispatch.catalog import BY_NAME
from cortex.errors import Conflict, NotFound
from cortex.hooks import events, recall

NOTE = "Quokka tests need a real database"


def test_sharing_moves_the_current_text_only(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop").join(hub)
    origin = {"memory_note": {"file": "/home/ana/notes.md", "checksum": 1}}
    fact = laptop.store("A wombat draft", private=True, tags=["memory:codex", "ci"], meta=origin)
    laptop.call(ask.ReviseFact(id=fact.id, content=NOTE))
    laptop.call(ask.PinFact(id=fact.id))
    laptop.sync()
    assert hub.texts() == []

    (shared,) = laptop.call(ask.SharePrivate(ids=[fact.id[-8:], fact.id])).facts
    laptop.sync()

    assert hub.texts() == [NOTE]
    (shown,) = laptop.call(ask.ListFacts()).facts
    assert shown.id == shared.id
    assert shown.tags == ["ci"]
    assert shown.meta is None
    assert shown.pinned is True
    assert fact.valid_from == shown.valid_from
    assert laptop.call(ask.VerifyLedger()).ok


def test_nothing_is_shared_if_one_fact_cannot_be(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop").join(hub)
    fact = laptop.store(NOTE, private=True)
    gone = laptop.store("Gone", private=True)
    laptop.call(ask.RetractFact(id=gone.id))
    personal = laptop.store("I prefer tea", project="user")
    public = laptop.store("Lunch is at noon")

    for other, error in ((gone, Conflict), (personal, Conflict), (public, NotFound)):
        with pytest.raises(error):
            laptop.call(ask.SharePrivate(ids=[fact.id, other.id]))

    assert laptop.texts() == ["Lunch is at noon"]


def test_sharing_has_no_tool_and_no_route() -> None:
    assert BY_NAME["private.share"].mcp is None
    assert BY_NAME["private.share"].http == ()


def test_private_file_does_not_affect_other_stores(sites: Sites) -> None:
    laptop = sites("laptop")
    laptop.store(NOTE, private=True)

    laptop.store("I prefer tea", project="user")
    laptop.store("The port is 80", key="port")

    assert laptop.texts() == ["The port is 80"]
    assert laptop.call(ask.Diagnose()).ok


def test_hook_reads_past_a_private_file_that_is_being_created(sites: Sites) -> None:
    laptop = sites("laptop")
    laptop.store("Lunch is at noon")
    laptop.settings.private_db.touch()
    event = events.read("codex", "SessionStart", b"{}", {})._replace(folder=laptop.folder)

    with closing(recall.HookFiles(laptop.settings)) as files:
        found = recall._select(files, event, recall.HookQuery(project="work"))

    assert [fact.content for fact in found.facts] == ["Lunch is at noon"]


def test_mcp_recall_leaves_out_the_clients_own_notes(sites: Sites) -> None:
    laptop = sites("laptop", face="mcp")
    laptop.store(NOTE, private=True, tags=["memory:codex"])

    def recall_as(actor: str, **fields: Any) -> list[str]:
        context = replace(laptop.app.context, caller=replace(laptop.app.context.caller, actor=actor))
        return [fact.content for fact in asyncio.run(laptop.app.call(ask.Recall(**fields), context=context)).facts]

    assert recall_as("claude-code@laptop") == [NOTE]
    assert recall_as("codex@laptop") == []
    assert recall_as("codex-mcp-client", query="quokka tests") == []
    assert recall_as("codex@laptop", tags=["memory:codex"]) == [NOTE]
