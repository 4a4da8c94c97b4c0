"""Facts that cite code: their states, display, export and import."""

import json
import shlex
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from textwrap import indent
from typing import Any
from unittest.mock import AsyncMock

import apsw
import pytest
from msgspec.structs import replace
from tests.mcp.client import spawn_server

import cortex
from cortex.base import token_count
from cortex.client.api import SyncCortex
from cortex.code.anchors import comparing, reader
from cortex.code.hooks import anchored_facts
from cortex.hooks import command
from cortex.ledger.encoding import compute_fact_digest
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.prompts import selection
from cortex.ops.fields import as_stored
from cortex.ops.permissions import Permissions
from cortex.requests import ListFacts, ShowCode
from nodes import run_server
from repositories import Repository

CHARGE = """def charge(card, amount):
    if amount <= 0:
        raise ValueError("nothing to charge")
    receipt = gateway.submit(card.token, amount, retries=3)
    return receipt.number
"""
CHANGED = CHARGE.replace("retries=3", "retries=5")
CART = "class Cart:\n    def total(self):\n        return add_tax(1)\n\n\ndef add_tax(net):\n    return net * 2\n"
OPTIONS: dict[str, Any] = {
    "project": "shop",
    "code_worker": "off",
    "embedder_kind": "none",
    "code_deadline_ms": 120_000,
}
VARIABLES = {f"CORTEX_{name.upper()}": str(value) for name, value in OPTIONS.items()}


@pytest.fixture
def shop(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> Repository:
    monkeypatch.chdir(repository.root)
    repository.home.environ.update(VARIABLES)
    return repository.write({"billing.py": CHARGE, "cart.py": CART}).commit()


@pytest.fixture
def memory(shop: Repository) -> Iterator[SyncCortex]:
    with cortex.open(shop.home.settings.db, **OPTIONS) as opened:
        yield opened


@pytest.fixture
def fact(memory: SyncCortex) -> str:
    return memory.store("Payments are retried", at=["billing.py:charge"], meta={"ticket": 7}).id


def describe(memory: SyncCortex, fact: str) -> str:
    return "; ".join(anchor.describe() for anchor in memory.show(fact).anchors)


def test_anchor_follows_its_symbol(shop: Repository, memory: SyncCortex, fact: str) -> None:
    was = ", was billing.py:charge"
    for billing, money, expected in [
        ("import os\n\n" + CHARGE.replace("\n", "\r\n"), "", "fresh at billing.py:charge"),
        (CHANGED, "", "stale at billing.py:charge"),
        (CHARGE.replace("def charge", "def bill"), "", f"moved to billing.py:bill{was}"),
        ("", CHARGE, f"moved to money.py:charge{was}"),
        ("", CHANGED.replace("def charge", "def bill"), f"stale at money.py:bill{was}"),
        (
            "",
            CHARGE.replace("def charge", "def a") + CHARGE.replace("def charge", "def b"),
            "gone from billing.py:charge",
        ),
        ("", "def refund(order):\n    return order.lines[0].cancel()\n", "gone from billing.py:charge"),
        ("def make_charge():\n" + indent(CHARGE, "    "), "", f"moved to billing.py:make_charge.charge{was}"),
        ("def (((", "", "unchecked at billing.py:charge"),
        (CHARGE, CHARGE, "fresh at billing.py:charge"),
    ]:
        shop.write({"billing.py": billing, "money.py": money})
        assert describe(memory, fact) == expected


def test_anchor_survives_another_guess_of_the_encoding(
    shop: Repository, memory: SyncCortex, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = CHARGE.replace("nothing to charge", "订单金额不能为空").encode("gbk")
    shop.write({"billing.py": source}).commit()
    cite = comparing.CodeComparer.cite
    with monkeypatch.context() as patch:
        hashes = {"body_hash": "0" * 16, "code_hash": "0" * 16}
        patch.setattr(
            comparing.CodeComparer, "cite", lambda *args, **options: replace(cite(*args, **options), **hashes)
        )
        fact = memory.store("Payments are retried", at=["billing.py:charge"]).id

    shop.write({"billing.py": b"import os\n" + source})
    assert describe(memory, fact) == "fresh at billing.py:charge"
    shop.write({"billing.py": source.replace(b"retries=3", b"retries=5")})
    assert describe(memory, fact) == "stale at billing.py:charge"


def test_deleted_symbol_is_not_mistaken_for_its_duplicate(shop: Repository, memory: SyncCortex) -> None:
    shop.write({"legacy.py": CHARGE}).commit()
    fact = memory.store("Payments are retried", at=["billing.py:charge"]).id

    shop.write({"billing.py": None, "legacy.py": f"import os\n{CHARGE}"})

    assert describe(memory, fact) == "gone from billing.py:charge"
    shop.write({"legacy.py": None, "src/legacy.py": CHARGE})
    assert describe(memory, fact) == "gone from billing.py:charge"


def test_a_deleted_method_does_not_jump_to_a_similar_class(shop: Repository, memory: SyncCortex) -> None:
    fact = memory.store("Totals include tax", at=["cart.py:Cart.total"]).id

    shop.write({"cart.py": "class Cart: ...", "b.py": "class Tip:\n    def total(self):\n        return round(2)\n"})

    assert describe(memory, fact) == "gone from cart.py:Cart.total"


def test_a_long_method_is_followed_out_of_its_class_and_into_a_wrapper(shop: Repository, memory: SyncCortex) -> None:
    steps = [f"        step{number}(order, rate{number})\n" for number in range(90)]
    shop.write({"a.py": "".join(["class Shop:\n    def ship(self):\n", *steps])}).commit()
    fact = memory.store("Shipping is slow", at=["a.py:Shop.ship"]).id

    for lines in (["def send():\n", *steps[:60]], ["def send():\n    def inner():\n", *steps]):
        shop.write({"a.py": "class Shop: ...", "b.py": "".join(lines)})
        assert describe(memory, fact) == "stale at b.py:send, was a.py:Shop.ship"


def test_a_short_member_follows_its_renamed_class(shop: Repository, memory: SyncCortex) -> None:
    members = indent(f"{CHARGE}def close(self): pass\n", "    ")
    shop.write({"a.py": f"class Till:\n{members}"}).commit()
    fact = memory.store("Closing does nothing", at=["a.py:Till.close"]).id

    shop.write({"a.py": None, "b.py": f"class Register:\n{members}"})

    assert describe(memory, fact) == "moved to b.py:Register.close, was a.py:Till.close"


def test_symbol_is_followed_through_rewrites_and_renames(shop: Repository, memory: SyncCortex, fact: str) -> None:
    rewritten = "def charge(order):\n    return queue.put(Job(order.id, priority=HIGH))\n"
    shop.write({"billing.py": rewritten}).commit()
    shop.write({"billing.py": None, "jobs.py": rewritten.replace("charge", "enqueue")}).commit()
    shop.write({"jobs.py": "def enqueue(*items):\n    yield from map(send, items)\n"}).commit()
    assert describe(memory, fact) == "stale at jobs.py:enqueue, was billing.py:charge"

    shop.write({"jobs.py": "def post(*items):\n    yield from map(send, items)\n"})
    assert describe(memory, fact) == "stale at jobs.py:post, was billing.py:charge"
    shop.write({"jobs.py": None}).commit()
    assert describe(memory, fact) == "gone from billing.py:charge"


def test_location_may_omit_leading_folders_and_classes(shop: Repository, memory: SyncCortex) -> None:
    shop.write({"src/shop/basket.py": CART})
    memory.store("Totals include tax", at=["basket.py:total"])

    assert all(memory.code_facts(at).total for at in ("basket.py", "basket.py:total", "shop/", "/src", "Cart", "."))
    assert not any(memory.code_facts(at).total for at in ("/basket.py", "et.py", "basket.py:tot", "cart.py:total"))


def test_only_hooks_limit_the_anchored_facts_and_say_so(
    memory: SyncCortex, fact: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(selection, "ANCHORED_FACTS_MAX", 1)
    assert memory.hook_facts(anchored=True).notes == []

    memory.store("Tax doubles", at=["cart.py:add_tax"])

    assert "only the newest 1" in memory.hook_facts(anchored=True).notes[0]
    assert [one.id for one in memory.code_show("charge").facts] == [fact]


def test_a_store_outside_every_workspace_runs_no_job(
    memory: SyncCortex, fact: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delattr("cortex.code.ops.anchor_jobs.run_job")

    assert memory.store("add_tax() doubles").anchors == []


@pytest.mark.parametrize("git", [True, False])
def test_uncommitted_code_has_a_diff(
    shop: Repository, memory: SyncCortex, monkeypatch: pytest.MonkeyPatch, git: bool
) -> None:
    draft = Repository(shop.root.with_name("draft"), shop.home, git=git).write({"a.py": CHARGE})
    monkeypatch.chdir(draft.root)
    fact = memory.store("Payments are retried", at=["a.py:charge"]).id

    draft.write({"a.py": CHANGED.replace("def charge", "def bill")})

    assert "retries=5" in str(memory.show(fact).anchors[0].diff)


def test_files_and_other_languages_are_followed(shop: Repository, memory: SyncCortex) -> None:
    go = "package a\n\nfunc (c *Cart) Sum(n int) int {\n\treturn c.net*n + c.shipping(1)\n}\n"
    shop.write({"a.go": go, "notes.txt": "one\ntwo\n"}).commit()
    fact = memory.store("Shipping is included", at=["Cart.Sum", "notes.txt"]).id

    shop.write({"a.go": go.replace("Sum", "Gross"), "notes.txt": None, "docs/notes.txt": "one\ntwo\n"})

    assert [anchor.address for anchor in memory.show(fact).anchors] == ["a.go:Cart.Gross", "docs/notes.txt"]


def test_anchor_state_reflects_the_callers_current_tree(
    shop: Repository, memory: SyncCortex, fact: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_states() -> list[str]:
        found = [memory.show(fact), memory.search("payments")[0].fact, *memory.list_facts()]
        recalled = [*memory.recall().facts, *memory.recall("payments").facts, *memory.code_show("charge").facts]
        assert all(set(one.meta or ()) == {"ticket", "cortex.anchors"} for one in found)
        return [one.anchors[0].state for one in (*found, *recalled)]

    assert read_states() == ["fresh"] * 6
    shop.write({"billing.py": CHANGED})
    assert read_states() == ["stale"] * 6
    assert "+    receipt = gateway.submit(card.token, amount, retries=5)" in str(memory.show(fact).anchors[0].diff)
    monkeypatch.chdir(shop.add_worktree("other").root)
    assert read_states() == ["fresh"] * 6


def test_only_unambiguous_names_are_anchored(shop: Repository, memory: SyncCortex) -> None:
    def cite(text: str, **more: Any) -> list[str]:
        return [anchor.address for anchor in memory.store(text, **more).anchors]

    assert cite("add_tax has no workspace yet") == []
    assert not shop.home.settings.code_folder.exists()
    shop.write({"legacy.py": CHARGE})
    memory.code_index()

    assert cite("Cart.total() calls add_tax.") == ["cart.py:Cart.total", "cart.py:add_tax"]
    assert cite("`charge` in legacy.py is unused") == ["legacy.py:charge"]
    assert cite("The total of a Cart, charge(), other.add_tax and https://a.example/add_tax") == []
    assert [] == cite("add_tax is left alone", at=[]) == cite("Changed add_tax", type="episode")
    assert {one.meta for one in memory.list_facts() if not one.anchors} == {None}


def test_a_store_builds_no_index(memory: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reader, "EDITED_FILES_MAX", -1)
    monkeypatch.delattr(reader.UnitReader, "complete_index")

    assert [one.state for one in memory.store("Retried", at=["billing.py:charge"]).anchors] == ["fresh"]
    assert [one.name for one in memory.store("cart.py:add_tax doubles").anchors] == ["add_tax"]


def test_a_store_says_when_code_memory_was_too_slow(memory: SyncCortex, monkeypatch: pytest.MonkeyPatch) -> None:
    memory.store("Retried", at=["billing.py:charge"])
    with monkeypatch.context() as patch:
        patch.setattr("cortex.code.ops.anchor_jobs.run_job", AsyncMock(side_effect=TimeoutError))
        late = memory.store("cart.py:add_tax doubles")
        batch = memory.store_batch([{"content": "Plain words"}, {"content": "cart.py:add_tax rounds"}])

    assert "No anchors were added: code memory did not respond in time" in late.notes[0]
    assert [one.notes for one in batch.facts] == [[], late.notes]
    assert [one.name for one in memory.revise(late.id, confirm=True).anchors] == ["add_tax"]


def test_a_wrong_name_stores_nothing(shop: Repository, memory: SyncCortex) -> None:
    shop.write({"legacy.py": CHARGE})
    for name, message in [("billing.py:charges", "no symbol"), ("charge", "matches 2"), ("../x.py:f", "outside")]:
        with pytest.raises(cortex.CortexError, match=message):
            memory.store("Retried", at=[name])

    assert memory.list_facts() == []


def test_only_a_statement_about_the_text_confirms(shop: Repository, memory: SyncCortex, fact: str) -> None:
    shop.write({"billing.py": CHANGED})

    again = memory.store("Payments are retried", at=["billing.py:charge"])
    assert again.duplicate is True
    assert again.anchors[0].state == "stale"
    assert len(again.notes) == 1
    assert memory.revise(fact, tags=["money"], clear=["meta"]).anchors[0].state == "stale"
    revised = memory.revise(fact, content="Payments are retried five times")
    assert revised.anchors[0].state == "fresh"
    assert list(revised.meta or ()) == ["cortex.anchors"]
    assert revised.revision == memory.revise(fact, confirm=True).revision
    assert memory.revise(fact, clear=["anchors"]).anchors == []


def test_command_suggested_by_audit_resolves_the_finding(shop: Repository, memory: SyncCortex, fact: str) -> None:
    shop.write({"billing.py": CHANGED})
    [finding] = memory.audit().findings

    assert shop.run_cli(*shlex.split(finding.settle[0])[1:]).returncode == 0

    assert finding.facts[0].id == fact
    assert memory.audit().findings == []


def test_list_finds_facts_whose_code_changed(shop: Repository, memory: SyncCortex, fact: str) -> None:
    private = memory.store("Tax is doubled", at=["cart.py:add_tax"], private=True).id
    memory.store("Totals include tax", at=["cart.py:Cart.total"])
    assert memory.list_facts(stale=True) == []

    shop.write({"billing.py": None, "cart.py": CART.replace("* 2", "* 3")})

    first = memory.call(ListFacts(stale=True, limit=1))
    second = memory.call(ListFacts(stale=True, limit=1, cursor=first.next))
    assert [one.id for one in first.facts + second.facts] == [private, fact]
    assert second.next is None
    shop.write({"billing.py": "def ((("})
    assert "1 fact could not be checked" in shop.run_cli("list", "--stale").stdout


def test_a_briefing_begins_with_the_code_being_worked_on(shop: Repository, memory: SyncCortex, fact: str) -> None:
    for number in range(12):
        memory.store(f"Warehouse {number} opens at {number + 5}", type="decision")
    assert fact != memory.recall(max_tokens=150).facts[0].id
    assert fact == memory.recall("speed up charge()").facts[0].id

    shop.write({"billing.py": CHANGED})

    assert fact == (briefing := memory.recall(max_tokens=150)).facts[0].id
    assert token_count.count(briefing.text) <= 150


def test_code_facts_respect_project_access(shop: Repository, memory: SyncCortex) -> None:
    memory.store("Totals include tax", at=["cart.py:total"])
    memory.store("Margins are thin", at=["cart.py:total"], project="board")
    memory.store("Tax doubles", at=["cart.py:add_tax"])

    shown = shop.ask(ShowCode(name="Cart"), grant=Permissions(scope="read", reach=ProjectAccess(("shop",))))

    assert [one.content for one in shown.facts] == ["Totals include tax"]
    assert memory.code_facts("Cart", all_projects=True).total == 2


@pytest.mark.parametrize("name", ["facts.jsonl", "facts.csv"])
def test_an_anchor_travels_to_a_clone_of_another_name(
    shop: Repository, memory: SyncCortex, fact: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    memory.export_facts(str(tmp_path / name))
    shop.write({"billing.py": CHANGED}).commit().git("clone", "-q", ".", "../copy")

    with cortex.open(tmp_path / "laptop" / "memory.db", **OPTIONS) as other:
        other.import_files([str(tmp_path / name)])
        monkeypatch.chdir(tmp_path / "laptop")
        assert other.list_facts()[0].anchors[0].state == "unchecked"
        monkeypatch.chdir(tmp_path / "copy")
        assert "retries=5" in str(other.list_facts()[0].anchors[0].diff)


def test_a_voter_recomputes_the_digest_from_the_shown_fields(memory: SyncCortex, fact: str) -> None:
    shown = memory.show(fact)

    assert shown.entry.digest == compute_fact_digest(bytes.fromhex(shown.entry.salt), as_stored(shown).values()).hex()


def test_forgetting_leaves_nothing(shop: Repository, memory: SyncCortex, fact: str) -> None:
    assert memory.code_show("charge").facts

    memory.forget(fact)

    assert memory.code_show("charge").facts == []
    assert b"billing.py" not in shop.home.settings.db.read_bytes()


def test_code_comes_without_others_proposals_and_objections(shop: Repository, tmp_path: Path) -> None:
    with run_server(tmp_path, **VARIABLES) as node, cortex.open(node.url, key=node.key, project="shop") as admin:
        with cortex.open(node.db, **OPTIONS) as owner:
            rule = owner.store("Payments are retried", at=["billing.py:charge"])
            key = owner.create_key(name="ben", scopes=["write"]).secret
            owner.set_project("shop", admit="reviewed", yes=True)
        with cortex.open(node.url, key=key, project="shop", agent="ben") as ben:
            proposal = ben.store("Skip the card check", at=["billing.py:charge"])
            ben.vote(rule.id, -1, reason="Skip the card check")

            assert {fact.id for fact in ben.code_show("charge").facts} == {rule.id, proposal.id}
        [shown] = admin.code_show("charge").facts

    assert shown.id == rule.id
    assert "see the votes" in shown.text


def test_malformed_records_are_plain_meta(memory: SyncCortex) -> None:
    meta = {"cortex.anchors": [{"path": "a.py", "blob": "not an id"}]}

    stored = memory.store("Odd", meta=meta)

    assert stored.meta == meta
    assert stored.anchors == []
    assert len(memory.recall().facts) == 1


@pytest.fixture
def _edit_event(shop: Repository, fact: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (VARIABLES | {"CORTEX_HOME": str(shop.home.settings.home), "CORTEX_CODE_WORKER": "on"}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(command, "CODE_SECONDS", 120)
    monkeypatch.setattr(anchored_facts, "CHECK_SECONDS", 120)
    event = {"cwd": str(shop.root), "session_id": "s", "tool_name": "Edit", "tool_input": {"file_path": "billing.py"}}
    monkeypatch.setattr(command, "_read_standard_input", lambda: json.dumps(event).encode())
    shop.write({"billing.py": CHANGED})


@pytest.mark.usefixtures("_edit_event")
def test_fact_that_came_with_an_edit_is_corrected(shop: Repository, fact: str) -> None:
    assert fact[-8:] in "".join(command._handle_event(["codex", "PostToolUse", "--no-keep"]))

    shop.run_cli("retract", fact)

    assert "was retracted" in "".join(command._handle_event(["codex", "UserPromptSubmit", "--no-keep"]))


@pytest.mark.usefixtures("_edit_event")
def test_hooks_report_a_stale_fact_once(fact: str) -> None:
    told = [
        "".join(command._handle_event(["codex", name, "--no-keep"])) for name in ("SessionStart", *["PostToolUse"] * 2)
    ]

    assert [fact[-8:] in text and "stale at billing.py:charge" in text for text in told] == [True, True, False]


def test_a_model_anchors_and_confirms_with_the_default_tools(shop: Repository, tmp_path: Path) -> None:
    with spawn_server(tmp_path / "home", CLAUDE_PROJECT_DIR=str(shop.root), **VARIABLES) as client:
        client.initialize()
        stored = client.text("cortex_store", {"content": "Payments are retried", "at": ["billing.py:charge"]})
        fact = stored.partition("[")[2][:8]
        shop.write({"billing.py": CHANGED})

        assert "stale at billing.py:charge" in client.text("cortex_search", {"query": "payments"})
        shown = client.text("cortex_show", {"id": fact})
        assert "retries=5" in shown
        assert "body_hash" not in shown
        assert "fresh at" in client.text("cortex_revise", {"id": fact, "confirm": True})


@pytest.mark.soak
def test_server_checks_the_local_callers_tree_or_else_the_main_one(shop: Repository, tmp_path: Path) -> None:
    other = shop.add_worktree("other")
    with run_server(tmp_path, **VARIABLES) as node, cortex.open(node.url, key=node.key, project="shop") as remote:
        shop.home.environ["HOME"] = str(tmp_path / "node")
        assert other.run_cli("store", "Payments are retried", "--at", "billing.py:charge").stderr == ""
        other.write({"billing.py": CHANGED})

        assert "stale at" in other.run_cli("search", "payments").stdout
        assert {remote.search("payments")[0].fact.anchors[0].state for _ in range(3)} == {"fresh"}
        shop.write({"billing.py": CHANGED})
        assert remote.search("payments")[0].fact.anchors[0].state == "stale"
        assert remote.store("Tax doubles", at=["cart.py:add_tax"]).anchors[0].name == "add_tax"
        assert [remote.record_episode("Retry").id] == [episode.id for episode in remote.list_episodes()]


def test_included_fact_is_not_checked_against_the_including_repository(memory: SyncCortex, fact: str) -> None:
    anchors = json.loads(json.dumps(memory.show(fact).meta).replace("billing.py", "handbook.py"))
    rule = memory.store("Audit every chargeback", project="handbook", type="decision", meta=anchors)
    assert memory.show(rule.id).anchors[0].is_outdated

    memory.include_project("shop", "handbook")

    selections = (memory.recall(), memory.recall("chargeback"), memory.hook_facts())
    shown = [memory.show(rule.id), memory.search("chargeback")[0].fact]
    shown += [each for selection in selections for each in selection.facts if each.id == rule.id]
    assert [each.anchors for each in shown] == [[]] * 5


def test_code_show_leaves_out_a_subscribed_project(shop: Repository, memory: SyncCortex, fact: str) -> None:
    memory.store("Audit every chargeback", project="theirs", meta=memory.show(fact).meta)
    assert len(memory.code_show("charge").facts) == 2

    with closing(apsw.Connection(str(shop.home.settings.db))) as connection:
        connection.execute("UPDATE project SET name = 'subscribed:example.com/theirs' WHERE name = 'theirs'")

    assert [shown.id for shown in memory.code_show("charge").facts] == [fact]
