"""The dashboard's pages of the ledger, of an agent's reputation and of the graph."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlencode

import pytest
from dashboard_client import Visitor, list_links

from cortex import requests as r
from cortex.memory.ops.users.requests import AddUserMessages
from cortex.trust.ops.agents import agents
from cortex.trust.ops.ledger import browse
from memory_harness import Memory

VOTERS = ("first", "second", "third")


def add_voters(memory: Memory) -> None:
    memory.call(r.InitNode())
    for name in VOTERS:
        memory.call(r.AddAgent(name=name, trust="trusted"))


def test_entries_say_who_changed_which_text(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("Invoices go out on the 3rd")
    memory.call(r.ReviseFact(id=fact.id, content="Invoices go out on the 5th"))
    memory.call(r.PinFact(id=fact.id))
    memory.call(r.RetractFact(id=fact.id))

    shown = visitor.read("/ledger?project=work")

    assert "tester stored Invoices go out on the 3rd" in shown
    assert "tester revised Invoices go out on the 5th" in shown
    assert "tester pinned Invoices go out on the 5th" in shown
    assert "tester retracted Invoices go out on the 5th" in shown


def test_paging_reaches_each_entry_of_a_key_once(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(browse, "ENTRIES_SHOWN", 2)
    monkeypatch.setattr(browse, "ENTRIES_EXAMINED_MAX", 4)
    for number, project in enumerate(["shop"] * 5 + ["payroll"] * 9 + ["shop"]):
        memory.store(f"Note {project}-{number}.", project=project)
    visitor = Visitor(memory).enter(projects=["shop"])
    shown = ""
    path: str | None = "/ledger"

    while path:
        shown += visitor.read(path)
        path = next((link for link in list_links(visitor.get(path).text) if "before=" in link), None)

    assert [shown.count(f"shop-{number}.") for number in (0, 1, 2, 3, 4, 14)] == [1] * 6
    assert "payroll" not in shown


def test_limited_key_gets_no_page_about_all_projects(memory: Memory) -> None:
    memory.store("Salaries are paid monthly", project="payroll")
    visitor = Visitor(memory).enter(projects=["shop"])

    for path in ("/ledger?project=payroll", "/ledger/votes", "/ledger/checkpoints", "/graph?project=payroll"):
        assert visitor.get(path).status_code == 403, path


def test_limited_key_lists_the_agents_of_its_projects(memory: Memory) -> None:
    add_voters(memory)
    memory.call(r.CastVote(id=memory.store("Carts expire after 30 days", project="shop").id, vote=1, agent="second"))
    visitor = Visitor(memory).enter(projects=["shop"])

    shown = visitor.read("/agents")

    assert "second" in shown
    assert "third" not in shown
    assert "/agents/second" not in list_links(visitor.get("/agents").text)


def test_entries_follow_a_renamed_project(memory: Memory) -> None:
    memory.call(r.PinFact(id=memory.store("Salaries are paid monthly", project="shop").id))
    memory.call(r.RenameProject(old="shop", new="payroll"))

    old = Visitor(memory).enter(name="old", projects=["shop"]).read("/ledger")
    new = Visitor(memory).enter(name="new", projects=["payroll"]).read("/ledger")

    assert "Salaries" not in old
    assert "pinned" not in old
    assert "stored payroll Salaries" in new
    assert "pinned payroll Salaries" in new


def test_unknown_log_is_not_replaced_by_another(memory: Memory, visitor: Visitor) -> None:
    memory.store("The sky is blue")

    assert visitor.get("/ledger?origin=elsewhere").status_code == 404


def test_forgotten_private_and_users_texts_and_prompts_stay_hidden(memory: Memory) -> None:
    add_voters(memory)
    memory.store("Checkout uses Redis")
    forgotten = memory.store("Checkout uses Redis for secret doors")
    episode = memory.store("Checkout uses Redis, said a secret prompt", type="episode", key="session 12345678")
    [message] = memory.call(AddUserMessages(user="maria", messages=["My secret allergy"])).facts
    for fact in (forgotten, episode, message):
        for name in VOTERS:
            memory.call(r.CastVote(id=fact.id, vote=1, agent=name, reason="A secret reason"))
    memory.clock.advance(days=2)
    memory.call(r.CastVote(id=memory.store("The sky is blue").id, vote=1, agent="first"))
    memory.call(r.ForgetFact(id=forgotten.id))
    memory.store("Checkout uses Redis for my secret diary", private=True)
    visitor = Visitor(memory).enter()

    for path in ("/ledger", "/ledger/votes", "/agents/first", "/graph?project=work&entity=Redis"):
        assert "secret" not in visitor.read(path), path
    for path in ("/ledger", "/ledger/votes", "/agents/first"):
        assert "The record of an agent session" in visitor.read(path), path
    assert "A fact that has been erased" in visitor.read("/ledger")
    assert message.id not in visitor.get("/ledger").text


def test_facts_page_links_to_its_entry(memory: Memory, visitor: Visitor) -> None:
    fact = memory.store("The contract ends in June")
    memory.store("The sky is blue")
    [link] = [link for link in list_links(visitor.get(f"/facts/{fact.id}").text) if "#entry-" in link]

    page = visitor.get(link).text

    assert f'id="{link.partition("#")[2]}"' in page
    assert "ends in June" in page
    assert "The sky is blue" not in page


def test_each_proof_passes_the_offline_verifier(memory: Memory, visitor: Visitor, tmp_path: Path) -> None:
    add_voters(memory)
    fact = memory.store("The contract ends in June")
    memory.call(r.ReviseFact(id=fact.id, content="The contract ends in July"))
    memory.call(r.CastVote(id=fact.id, vote=1, agent="first", reason="It was signed in May"))
    pages = visitor.get("/ledger").text + visitor.get("/ledger/votes").text
    links = [link for link in list_links(pages) if "proof.json" in link]
    for name in ("trust.txt", "verify.py"):
        assert f"/ledger/{name}" in list_links(pages)
        (tmp_path / name).write_bytes(visitor.get(f"/ledger/{name}").content)
    command = [sys.executable, "-I", "verify.py", "proof.json", "--trust", "trust.txt"]

    for link, month in zip(links, ("July", "June", "May"), strict=True):
        proof = visitor.get(link).text
        (tmp_path / "proof.json").write_text(proof)

        assert month in proof
        assert subprocess.run(command, cwd=tmp_path, capture_output=True, check=False).returncode == 0


def test_reader_is_not_offered_a_proof(memory: Memory) -> None:
    memory.store("The contract ends in June")

    assert "proof.json" not in Visitor(memory).enter(scopes=["read"]).get("/ledger").text


def test_proof_of_a_read_only_project_downloads(memory: Memory) -> None:
    memory.store("The contract ends in June", project="handbook")
    visitor = Visitor(memory).enter(projects=["shop"], read_projects=["handbook"])

    [link] = [link for link in list_links(visitor.get("/ledger").text) if "proof.json" in link]

    assert visitor.get(link).status_code == 200


def test_witness_is_compared_with_the_latest_checkpoint(memory_factory: Callable[..., Memory], tmp_path: Path) -> None:
    witness = tmp_path / "witness.jsonl"
    memory = memory_factory(witnesses=[f"file:{witness}"])
    visitor = Visitor(memory).enter()
    memory.store("The sky is blue")
    memory.call(r.MakeCheckpoint())
    assert "It has the latest checkpoint of the changes, with 2 entries" in visitor.read("/ledger/checkpoints")

    memory.store("The sea is grey")
    memory.call(r.MakeCheckpoint(witness=False))
    assert "behind Its last checkpoint of the changes has 2 entries" in visitor.read("/ledger/checkpoints")

    witness.write_text("not a checkpoint\n")
    assert "unreadable" in visitor.read("/ledger/checkpoints")


def test_agent_page_lists_the_votes_that_moved_its_reputation(memory: Memory) -> None:
    add_voters(memory)
    wrong = memory.store("The sky is green")
    memory.call(r.CastVote(id=wrong.id, vote=1, agent="first", reason="I saw it"))
    memory.call(r.ResolveFact(id=wrong.id, truth="false"))
    memory.clock.advance(days=2)
    memory.call(r.CastVote(id=memory.store("The sea is grey").id, vote=1, agent="first"))
    visitor = Visitor(memory).enter()

    shown = visitor.read("/agents/first")

    assert "The sky is green wrong Voted for it, and it turned out false. I saw it" in shown
    assert "The sea is grey" not in shown
    assert "An admin resolved as false The sky is green" in visitor.read("/ledger/votes")
    assert "The sea is grey" in visitor.read("/ledger/votes?agent=first")
    assert "The sea is grey" not in visitor.read("/ledger/votes?agent=second")


def test_agents_with_votes_come_first(memory: Memory) -> None:
    add_voters(memory)
    memory.call(r.CastVote(id=memory.store("The sea is grey").id, vote=1, agent="third"))

    voters, _, others = Visitor(memory).enter().read("/agents").partition("Without current votes")

    assert "third trusted" in voters
    assert others.endswith("first trusted second trusted")


def test_only_the_dashboard_stops_counting_votes(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agents, "DASHBOARD_VOTES_MAX", 2)
    add_voters(memory)
    for number in range(4):
        memory.call(r.CastVote(id=memory.store(f"Shelf {number} is full").id, vote=1, agent="first"))
    visitor = Visitor(memory).enter()

    assert "More than 2 votes" in visitor.read("/agents")
    assert "More than 2 votes" in visitor.read("/agents/first")
    assert memory.call(r.ShowAgent(name="first")).votes == 4


def test_graph_leaves_out_false_evidence(memory: Memory) -> None:
    memory.call(r.InitNode())
    fact = memory.call(r.RelateEntities(subject="Checkout", predicate="uses", object="Redis"))
    memory.call(r.RelateEntities(subject="Basket", predicate="uses", object="Redis"))
    memory.call(r.ResolveFact(id=fact.id, truth="false"))

    shown = Visitor(memory).enter().read("/graph?entity=Redis")

    assert "Basket" in shown.partition("Relations")[2]
    assert "Checkout" not in shown


def test_graph_and_review_show_nothing_of_an_applications_user(memory: Memory) -> None:
    add_voters(memory)
    [message] = memory.call(AddUserMessages(user="maria", messages=["My shop uses Redis for sesame"])).facts
    fact = memory.store("The bakery uses Redis for sesame", project=message.project)
    memory.call(r.CastVote(id=fact.id, vote=-1, agent="first", reason="It is not sesame"))
    visitor = Visitor(memory).enter()

    for path in ("/graph?", "/graph?entity=Redis", "/review?", "/review?kind=disputed", "/review?kind=new"):
        assert message.project not in visitor.get(path).text.partition("<main")[2], path
        assert "sesame" not in visitor.get(path).text, path
        assert "sesame" not in visitor.get(f"{path}&{urlencode({'project': message.project})}").text, path


def test_graph_shows_facts_as_text(memory: Memory, visitor: Visitor) -> None:
    texts = [f"Checkout uses Redis for {purpose}" for purpose in ("carts", "locks", "sessions", "quotas", "coupons")]
    for text in texts:
        memory.store(text)
    memory.store("Payroll uses Redis for salaries", project="payroll")

    shown = visitor.read("/graph?entity=Redis")

    assert [text for text in texts if text not in shown] == []
    assert "salaries" not in shown
