"""The adapters keep an application's customers apart, and away from the team and its coding agents."""

import asyncio
from pathlib import Path

import pytest

import cortex
from cortex.client.api import SyncCortex
from cortex.errors import Forbidden, NotFound
from cortex.integrations.anthropic import CortexMemoryTool
from cortex.integrations.langgraph import CortexStore
from cortex.integrations.openai_agents import CortexSession
from cortex.requests import AddPerson, ListFacts, NewFact, SearchFacts, StoreFacts
from memory_harness import Memory
from nodes import run_server
from suites import needs_package

pytestmark = needs_package("langgraph")

CUSTOMERS = ["ana", "Ana", "Bo", "José", "auth0|7"]
PREFIXES = ["langgraph/users", "anthropic", "openai-agents"]


def write_with_each_adapter(memory: SyncCortex, customer: str) -> None:
    text = f"Diagnosis of <{customer}>"
    CortexStore(memory).put(("users", customer), "note", {"text": text})
    CortexMemoryTool(memory, user=customer).call({"command": "create", "path": "/memories/note", "file_text": text})
    asyncio.run(CortexSession(customer, memory).add_items([{"role": "user", "content": text}]))


def list_customers(memory: SyncCortex, prefix: str) -> set[str]:
    facts = memory.call(ListFacts(project_prefix=prefix)).facts
    return {fact.content.partition("<")[2].partition(">")[0] for fact in facts}


@pytest.mark.parametrize(("typed", "erased"), [*zip(CUSTOMERS, CUSTOMERS, strict=True), ("^ana", "Ana"), ("ANA", None)])
def test_tag_erases_only_the_customer_as_spelled(local: SyncCortex, typed: str, erased: str | None) -> None:
    for customer in CUSTOMERS:
        write_with_each_adapter(local, customer)

    for _ in range(2):  # a second run must not move on to another customer
        local.forget_tagged([f"langgraph/users/{typed}"], all_projects=True, yes=True)

    assert list_customers(local, "langgraph") == set(CUSTOMERS) - {erased}


def test_tag_of_a_note_does_not_select_a_store(local: SyncCortex) -> None:
    write_with_each_adapter(local, "ana")
    note = local.store("Graphs need a checkpointer", tags=["langgraph"])

    assert local.forget_tagged(["LangGraph"], all_projects=True, yes=True).erased == [note.id]


@pytest.mark.parametrize("prefix", PREFIXES)
def test_project_erases_only_the_customer_as_spelled(local: SyncCortex, prefix: str) -> None:
    for customer in CUSTOMERS:
        write_with_each_adapter(local, customer)

    for customer in ("Ana", "Ana", "ANA", "José"):
        local.forget_many(project=f"{prefix}/{customer}", whole_project=True, yes=True)
    local.delete_project(f"{prefix}/Bo", yes=True)
    with pytest.raises(NotFound):
        local.delete_project(f"{prefix}/Ana", yes=True)

    assert list_customers(local, prefix) == {"ana", "auth0|7"}


def test_customers_who_differ_in_unicode_form_stay_apart(local: SyncCortex) -> None:
    store = CortexStore(local)
    for customer in ("Jos\u00e9", "Jose\u0301"):
        store.put(("users", customer), "note", {"text": "Prefers tea"})

    local.delete_project("langgraph/users/Jose\u0301", yes=True)

    assert store.list_namespaces() == [("users", "Jos\u00e9")]


def test_tag_finds_an_item_that_no_adapter_wrote(local: SyncCortex) -> None:
    fact = local.store("Order more tea", type="store-item", tags=["Urgent"])

    assert [each.id for each in local.list_facts(tags=["Urgent"])] == [fact.id]


@pytest.mark.parametrize("team", ["shop", "acme/shop"])
def test_many_customers_do_not_hide_a_team_with_their_prefix(memory: Memory, team: str) -> None:
    memory.store("Checkout failed for the team", project=team)
    items = [NewFact(content="Checkout failed", project=f"acme/u{number}", type="store-item") for number in range(150)]
    memory.call(StoreFacts(facts=items))

    facts = memory.call(ListFacts(all_projects=True), face="mcp").facts

    assert [fact.project for fact in facts] == [team]


def test_contributor_cannot_read_customers(tmp_path: Path) -> None:
    people = {"contributor": {}, "support": {"projects": ["anthropic/*"]}, "maintainer": {"role": "maintainer"}}
    with run_server(tmp_path) as node, cortex.open(node.url, key=node.key, home=tmp_path / "owner") as owner:
        keys = {name: owner.call(AddPerson(person=name, **fields)).secret for name, fields in people.items()}
        keys["app"] = owner.create_key(name="app", scopes=["write"]).secret
        owner.store("Deploys run on Fridays", project="shop")
        owner.store("An item does not hide a team's project", project="shop", type="store-item")
        with cortex.open(node.url, key=keys["app"], home=tmp_path / "app") as app:
            write_with_each_adapter(app, "ana")

        found = {}
        for name, key in keys.items():
            with cortex.open(node.url, key=key, home=tmp_path / name) as memory:
                found[name] = {fact.project for fact in memory.call(ListFacts(all_projects=True)).facts}
        with cortex.open(node.url, key=keys["contributor"], home=tmp_path / "contributor") as contributor:
            assert {hit.fact.project for hit in contributor.search("Diagnosis", all_projects=True)} <= {"shop"}
            with pytest.raises(Forbidden, match="an application's users"):
                contributor.call(ListFacts(project="anthropic/ana"))

    everything = {"shop", *(f"{prefix}/ana" for prefix in PREFIXES)}
    assert found == {"contributor": {"shop"}, "support": {"anthropic/ana"}, "maintainer": everything, "app": everything}


def test_agent_finds_customers_only_by_naming_their_project(memory: Memory) -> None:
    user = "users/id=" + "0" * 32
    memory.store("Checkout failed for the team", project="shop")
    memory.store("Checkout failed for a user", project=user)
    memory.store("Checkout failed for a customer", project="langgraph/users/ana", type="store-item")

    def search(face: str, **fields: object) -> set[str]:
        return {hit.fact.project for hit in memory.call(SearchFacts(query="checkout", **fields), face=face).hits}

    assert search("cli", all_projects=True) == {"shop", user, "langgraph/users/ana"}
    assert search("mcp", all_projects=True) == {"shop"}
    assert search("mcp", project="langgraph/users/ana") == {"langgraph/users/ana"}
