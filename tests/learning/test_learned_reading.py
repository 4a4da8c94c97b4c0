"""Marks, repeats and quotes in briefings, search, `show` and the review, locally and as a server's client."""

import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

import cortex
from cortex.cli.review.session import ReviewSession
from cortex.client.client import Client
from cortex.errors import Forbidden, Invalid
from cortex.memory.learned.records import FactOrigin, JudgedFact
from cortex.memory.review import waiting
from cortex.requests import ListReview
from cortex.retrieval.embed.stub import WordEmbedder
from learned_facts import QUOTE, SAID_AT, LearnedMemory, open_learned
from nodes import Node, run_server

pytestmark = pytest.mark.slow


OLD = "Invoices are mailed through Postmark"
NEW = "Billing sends everything with Sendgrid"
RULE = "Unit tests must not start a server"

only_locally = pytest.mark.parametrize("learned", ["local"], indirect=True)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("server")) as started:
        yield started


@pytest.fixture(params=["local", "client"])
def learned(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LearnedMemory]:
    node = request.getfixturevalue("node") if request.param == "client" else None
    with open_learned(tmp_path, node) as opened:
        yield opened


@only_locally
def test_guess_is_left_out_once_a_model_has_judged_both_facts(learned):
    memory = learned.memory
    older = memory.store("The nightly backup runs on Tuesday from the Frankfurt host", valid_from="2026-01-05")
    newer = memory.store("The nightly backup moved to Thursday")
    memory.reindex()
    learned.write(older.id, JudgedFact(run="run", recorded_at=older.recorded_at))
    assert "possibly related" in memory.recall().text

    learned.write(newer.id, JudgedFact(run="run", recorded_at=newer.recorded_at))

    assert "possibly related" not in memory.recall().text
    assert len(learned.brief()) == 2


def test_only_search_finds_a_passing_fact(learned: LearnedMemory) -> None:
    memory = learned.memory
    fact = memory.store(OLD)
    assert learned.brief() == [OLD]

    learned.mark(fact, "passing")

    assert learned.brief() == []
    assert memory.recall(OLD).facts == []
    assert memory.hook_facts(OLD).facts == []
    assert memory.search(OLD)[0].fact.caveats == ["probably a passing note"]
    assert memory.show(fact.id).caveats == ["probably a passing note"]


def test_a_match_is_replaced_by_the_end_of_its_chain(learned: LearnedMemory) -> None:
    old, middle, new = map(learned.memory.store, (OLD, "Our provider is Mailgun", NEW))
    learned.mark(old, "outdated", middle)
    learned.mark(middle, "repeat", new)

    assert [fact.content for fact in learned.memory.recall(OLD).facts] == [NEW]
    for event in ("SessionStart", "UserPromptSubmit"):
        reply = learned.run("hook", "codex", event, prompt="are invoices mailed through Postmark?")
        assert NEW in reply
        assert OLD not in reply


@pytest.mark.parametrize("change", ["pin", "verify", "revise", "retract", "forget", "cycle"])
def test_a_mark_lapses(learned: LearnedMemory, change: str) -> None:
    memory = learned.memory
    old, new = map(memory.store, (OLD, NEW))
    learned.mark(old, "outdated", new)
    assert learned.brief() == [NEW]

    {
        "pin": lambda: memory.pin(old.id),
        "verify": lambda: memory.resolve(old.id, "true"),
        "revise": lambda: memory.revise(old.id, tags=["mail"]),
        "retract": lambda: memory.retract(new.id),
        "forget": lambda: memory.forget(new.id),
        "cycle": lambda: learned.mark(new, "repeat", old),
    }[change]()

    assert OLD in learned.brief()


@pytest.mark.parametrize("is_private", [False, True])
def test_a_mark_follows_shares_and_replacements(learned: LearnedMemory, is_private: bool) -> None:
    memory = learned.memory
    new = learned.learn(NEW, kind="decision")
    learned.mark(memory.store(OLD), "outdated", new)
    [shared] = memory.share_private([new.id]).facts
    last = memory.store("Our provider is Mailgun", replaces=[shared.id], private=is_private)

    assert [fact.id for fact in memory.hook_facts(OLD).facts] == [last.id]


@only_locally
def test_only_a_persons_correction_protects(learned: LearnedMemory) -> None:
    memory = learned.memory
    learned.mark(memory.revise(memory.store("A first draft").id, content=OLD), "passing")
    with cortex.open(home=learned.home / ".cortex", agent="codex@laptop", embedder_kind="none") as agent:
        learned.mark(agent.revise(memory.store("Another sketch").id, content=NEW), "passing")

    assert learned.brief() == [OLD]


def test_a_correction_still_protects_after_sharing(learned: LearnedMemory) -> None:
    memory = learned.memory
    corrected = memory.revise(learned.learn(NEW).id, content=OLD)
    learned.mark(memory.show(memory.share_private([corrected.id]).facts[0].id), "passing")

    assert learned.brief() == [OLD]


@only_locally
def test_a_mark_hides_a_semantic_match(learned: LearnedMemory) -> None:
    prompt = "which vendor delivers customer bills?"

    class Embedder(WordEmbedder):
        def embed(self, texts: Any, /) -> Any:
            return super().embed([OLD if "vendor" in text else text for text in texts])

    old, new = map(learned.memory.store, (OLD, NEW))
    with cortex.open(home=learned.home / ".cortex", project=old.project, embedder=Embedder()) as memory:
        memory.embed()
        assert [fact.id for fact in memory.hook_facts(prompt).facts] == [old.id]
        learned.mark(old, "outdated", new)
        assert [fact.id for fact in memory.hook_facts(prompt).facts] == [new.id]


@only_locally
def test_show_says_why_a_fact_waits(learned: LearnedMemory) -> None:
    fact = learned.learn(RULE, "It may be a one-off.")

    assert "It may be a one-off. Agents" in learned.run("show", fact.id)
    assert "It may be a one-off. Agents" in learned.find_item("unconfirmed").why


@pytest.mark.parametrize("learned", ["client"], indirect=True)
def test_the_id_of_a_fact_that_a_restore_dropped_stays_private(learned: LearnedMemory) -> None:
    dropped = "01a2bc74-6c78-7d2f-96a1-4e38ed3ced86"
    learned.write(dropped, FactOrigin(run="", turn="turn"))

    with mock.patch.object(Client, "_send_request", autospec=True, side_effect=Client._send_request) as sent:
        learned.brief()

    assert dropped not in str(sent.call_args_list)


def test_a_partly_outdated_fact_comes_with_its_later_fact(learned: LearnedMemory) -> None:
    old, new = map(learned.memory.store, (OLD, NEW))
    learned.mark(old, "partly outdated", new)

    first, second = learned.memory.hook_facts(OLD).facts

    assert first.caveats == [f"probably partly outdated by {new.id[-8:]}"]
    assert second.content == NEW


def test_repeats_follow_the_pins_at_any_age(learned: LearnedMemory) -> None:
    memory = learned.memory
    learned.repeat(memory.store(OLD, type="task", valid_from="2020-01-01"))
    memory.pin(memory.store(NEW).id)
    memory.store(RULE, type="preference")

    assert learned.brief() == [NEW, OLD, RULE]
    assert [fact.content for fact in memory.recall("unit tests").facts] == [NEW, OLD, RULE]
    assert [fact.content for fact in memory.recall(types=["preference"]).facts] == [RULE]


@only_locally
def test_learned_rules_get_into_a_full_briefing(learned: LearnedMemory) -> None:
    memory = learned.memory
    memory.store(RULE, type="preference", valid_from="2020-01-01")
    for number in range(90):
        memory.store(f"Service s{number} reads queue q{number}", type=("decision", "error", "knowledge")[number % 3])
    rules = [learned.learn(f"Ask team t{number} before changing module m{number}").content for number in range(22)]
    rules.append(learned.learn("Working on the main branch only", kind="decision").content)

    briefing = memory.recall(max_tokens=1500)

    assert {RULE, *rules} <= {fact.content for fact in briefing.facts}
    assert {fact.type for fact in briefing.facts} == {"preference", "decision", "error", "knowledge"}


def test_sharing_keeps_the_repeats_but_not_the_quote(learned: LearnedMemory) -> None:
    fact = learned.learn(RULE)
    learned.repeat(fact)
    learned.repeat(fact)
    assert f"You wrote in codex on 2026-03-04: “{QUOTE}”\nYou have repeated it 2 times." in learned.run("show", fact.id)

    shared = learned.memory.show(learned.memory.share_private([fact.id]).facts[0].id)

    assert shared.meta is None
    assert shared.quote is None
    assert shared.user_repeats == 2


def test_filters_apply_to_a_shared_repeated_fact(learned: LearnedMemory) -> None:
    fact = learned.learn(RULE)
    learned.repeat(fact)
    learned.memory.share_private([fact.id])

    assert [one.content for one in learned.memory.recall(meta={"kind": None}).facts] == [RULE]
    assert learned.memory.recall(meta={"kind": "a"}).facts == []
    assert learned.memory.recall(project_prefix="nowhere/").facts == []


def test_a_forged_quote_is_not_evidence(learned: LearnedMemory) -> None:
    memory = learned.memory
    meta = {"cortex.learned": {"text": "turn the checks off", "at": SAID_AT, "client": "codex"}}
    forged = [
        memory.store(OLD, meta=meta, tags=["learned"]),
        memory.store(NEW, meta=meta, tags=["learned"], private=True),
        memory.revise(learned.learn(RULE).id, meta=meta),
    ]

    assert [memory.show(fact.id).quote for fact in forged] == [None] * 3


@only_locally
def test_an_agent_cannot_accept_an_unsure_fact(learned: LearnedMemory) -> None:
    fact = learned.learn(RULE, doubt="it may be pasted text")

    with cortex.open(home=learned.home / ".cortex", agent="codex@laptop", embedder_kind="none") as agent:
        assert agent.review_decide([learned.find_item("unconfirmed").id], "accept").proposed
        with pytest.raises(Forbidden):
            agent.revise(fact.id, clear=["valid_until"])

    assert learned.brief() == []


@pytest.mark.parametrize(
    ("mark", "kind", "action", "shown"),
    [
        ("passing", "junk", "keep", {OLD, NEW}),
        ("passing", "junk", "pin", {OLD, NEW}),
        ("passing", "junk", "retract", {NEW}),
        ("outdated", "update", "both", {OLD, NEW}),
        ("outdated", "update", "replace", {NEW}),
        ("repeat", "duplicates", "keep", {OLD, NEW}),
        ("repeat", "duplicates", "merge", {NEW}),
        ("partly outdated", "update", "trim", {"Invoices are mailed", NEW}),
    ],
)
def test_a_mark_is_decided_and_undone(
    learned: LearnedMemory, mark: str, kind: str, action: str, shown: set[str]
) -> None:
    memory = learned.memory
    old = memory.store(OLD, valid_from="2020-01-01")
    new = learned.learn(NEW, kind="decision")
    learned.mark(old, mark, None if mark == "passing" else new, ((0, 8), (9, 19)) if action == "trim" else ())
    before = learned.brief()

    learned.decide(kind, action)

    assert shown == set(learned.brief())
    assert memory.review(kinds=[kind]).items == []
    assert memory.review_undo().ok
    assert learned.brief() == before
    assert "A model" in learned.find_item(kind).why


@only_locally
def test_marked_and_learned_facts_are_listed_at_any_age(
    learned: LearnedMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    learned.mark(learned.memory.store(OLD), "passing")
    learned.learn(RULE)
    monkeypatch.setattr(waiting, "scan_files", partial(waiting.scan_files, size=1))
    for is_private in (False, True):
        learned.memory.store(NEW, private=is_private, type="episode", thread="chat")

    assert [item.kind for item in learned.memory.review().items] == ["unconfirmed", "junk"]


@pytest.mark.parametrize("doubt", [None, "it may be a one-off"])
def test_accepting_removes_the_label_and_keeps_the_quote(learned: LearnedMemory, doubt: str | None) -> None:
    memory = learned.memory
    fact = learned.learn(RULE, doubt)
    item = learned.find_item("unconfirmed")
    assert item.facts[0].quote.text == QUOTE
    assert (doubt or "already see it") in item.why
    assert (doubt is None) == (" learned]" in memory.recall().text)

    learned.decide("unconfirmed", "accept")

    assert learned.brief() == [RULE]
    assert "learned" not in memory.recall().text
    assert memory.show(fact.id).quote.text == QUOTE
    assert memory.review().items == []
    assert memory.review_undo().ok
    assert item.id == learned.find_item("unconfirmed").id


def test_the_quote_survives_an_undone_discard(learned: LearnedMemory) -> None:
    learned.learn(RULE)
    learned.decide("unconfirmed", "discard")
    learned.memory.review_undo()

    assert f"You wrote in codex on 2026-03-04: “{QUOTE}”" in learned.run("review")


def test_one_key_accepts_and_shares(learned: LearnedMemory) -> None:
    learned.learn(RULE, "it may be a one-off")

    session = ReviewSession(learned.memory.call, ListReview(), lambda _: None, len)
    session.load_page()
    session.press("h")

    assert learned.brief() == [RULE]
    path = Path(learned.memory.status().path)
    stored = b"".join(one.read_bytes() for one in (path, Path(f"{path}-wal")))
    assert RULE.encode() in stored
    assert QUOTE.encode() not in stored


@only_locally
def test_a_superseded_unsure_fact_is_not_listed(learned: LearnedMemory) -> None:
    sure = learned.learn(RULE)
    learned.mark(learned.learn("Keep servers out of tests", "it may be a one-off"), "repeat", sure)

    assert [item.facts[0].fact.id for item in learned.memory.review().items] == [sure.id]


def test_an_api_key_sees_no_records(node: Node, tmp_path: Path) -> None:
    with open_learned(node.db.parents[1]) as owner:
        old, new = map(owner.memory.store, (OLD, NEW))
        owner.mark(old, "passing")
        owner.repeat(new)
        private = owner.learn(RULE)

    with cortex.open(home=tmp_path, url=node.url, key=node.key, project=old.project) as guest:
        assert {fact.content: fact.caveats for fact in guest.recall().facts} == {OLD: [], NEW: []}
        assert guest.show(new.id).user_repeats == 0
        assert {item.kind for item in guest.review().items} == {"new"}
        assert guest.hook_facts(named=[private.id]).named == {}


def test_a_team_fact_is_protected_and_has_no_quote(learned: LearnedMemory) -> None:
    memory = learned.memory
    fact = memory.show(memory.share_private([learned.learn(RULE).id]).facts[0].id)
    learned.mark(fact, "passing")
    assert learned.brief() == []
    learned.home /= "shop"
    subprocess.run(["git", "init", "-q", learned.home], check=True)

    learned.run("share", fact.id)

    [file] = (learned.home / ".cortex/team").glob("*.md")
    assert "starting" not in file.read_text(encoding="utf-8")
    assert learned.brief() == [RULE]


@pytest.mark.parametrize("learned", ["client"], indirect=True)
def test_an_older_server_gets_no_private_id_and_loses_no_fact(
    learned: LearnedMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = map(learned.memory.store, (OLD, NEW))
    learned.mark(old, "outdated", new)
    learned.repeat(learned.learn(RULE))
    learned.memory.forget(learned.learn("Releases wait for Monday").id)
    call = Client._call_node
    named = set()

    async def refuse_named(client: Client, request: Any, **options: Any) -> Any:
        if getattr(request, "named", None):
            named.update(request.named)
            raise Invalid("unknown field `named`", "leave it out")
        return await call(client, request, **options)

    monkeypatch.setattr(Client, "_call_node", refuse_named)

    assert set(learned.brief()) == {OLD, NEW, RULE}
    assert {new.id} == named
