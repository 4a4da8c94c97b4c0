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
from cortex.errors import Forbidden
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.review import waiting
from cortex.memory.state_records import FACT_ORIGINS, JUDGED_FACTS, FactOrigin, JudgedFact
from cortex.requests import ListReview
from learned_facts import QUOTE, SAID_AT, LearnedMemory, open_learned
from nodes import Node, run_server

OLD = "Invoices are mailed through Postmark"
NEW = "Billing sends everything with Sendgrid"
RULE = "Unit tests must not start a server"

only_locally = pytest.mark.parametrize("learned_memory", ["local"], indirect=True)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("server")) as started:
        yield started


@pytest.fixture(params=["local", "client"])
def learned_memory(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LearnedMemory]:
    node = request.getfixturevalue("node") if request.param == "client" else None
    with open_learned(tmp_path, node) as opened:
        yield opened


@only_locally
def test_guess_is_left_out_once_a_model_has_judged_both_facts(learned_memory):
    memory = learned_memory.memory
    older = memory.store("The nightly backup runs on Tuesday from the Frankfurt host", valid_from="2026-01-05")
    newer = memory.store("The nightly backup moved to Thursday")
    memory.reindex()
    learned_memory.write(JUDGED_FACTS, older.id, JudgedFact(run="run", recorded_at=older.recorded_at))
    assert "possibly related" in memory.recall().text

    learned_memory.write(JUDGED_FACTS, newer.id, JudgedFact(run="run", recorded_at=newer.recorded_at))

    assert "possibly related" not in memory.recall().text
    assert len(learned_memory.brief()) == 2


def test_only_search_finds_a_passing_fact(learned_memory: LearnedMemory) -> None:
    memory = learned_memory.memory
    fact = memory.store(OLD)
    assert learned_memory.brief() == [OLD]

    learned_memory.assess(fact, "passing")

    assert learned_memory.brief() == []
    assert memory.recall(OLD).facts == []
    assert memory.hook_facts(OLD).facts == []
    assert memory.search(OLD)[0].fact.caveats == ["probably a passing note"]
    assert memory.show(fact.id).caveats == ["probably a passing note"]


def test_a_match_is_replaced_by_the_end_of_its_chain(learned_memory: LearnedMemory) -> None:
    old, middle, new = map(learned_memory.memory.store, (OLD, "Our provider is Mailgun", NEW))
    learned_memory.assess(old, "outdated", middle)
    learned_memory.assess(middle, "repeat", new)

    assert [fact.content for fact in learned_memory.memory.recall(OLD).facts] == [NEW]
    for event in ("SessionStart", "UserPromptSubmit"):
        reply = learned_memory.run("hook", "codex", event, prompt="are invoices mailed through Postmark?")
        assert NEW in reply
        assert OLD not in reply


@pytest.mark.parametrize("change", ["pin", "verify", "revise", "retract", "forget", "cycle"])
def test_a_mark_lapses(learned_memory: LearnedMemory, change: str) -> None:
    memory = learned_memory.memory
    old, new = map(memory.store, (OLD, NEW))
    learned_memory.assess(old, "outdated", new)
    assert learned_memory.brief() == [NEW]

    {
        "pin": lambda: memory.pin(old.id),
        "verify": lambda: memory.resolve(old.id, "true"),
        "revise": lambda: memory.revise(old.id, tags=["mail"]),
        "retract": lambda: memory.retract(new.id),
        "forget": lambda: memory.forget(new.id),
        "cycle": lambda: learned_memory.assess(new, "repeat", old),
    }[change]()

    assert OLD in learned_memory.brief()


@pytest.mark.parametrize("is_private", [False, True])
def test_a_mark_follows_shares_and_replacements(learned_memory: LearnedMemory, is_private: bool) -> None:
    memory = learned_memory.memory
    new = learned_memory.learn(NEW, kind="decision")
    learned_memory.assess(memory.store(OLD), "outdated", new)
    [shared] = memory.share_private([new.id]).facts
    last = memory.store("Our provider is Mailgun", replaces=[shared.id], private=is_private)

    current = last if last.replaced else shared  # a private fact ends none on a server
    assert [fact.id for fact in memory.hook_facts(OLD).facts] == [current.id]


@only_locally
def test_only_a_persons_correction_protects(learned_memory: LearnedMemory) -> None:
    memory = learned_memory.memory
    learned_memory.assess(memory.revise(memory.store("A first draft").id, content=OLD), "passing")
    with cortex.open(home=learned_memory.home / ".cortex", agent="codex@laptop", embedder_kind="none") as agent:
        learned_memory.assess(agent.revise(memory.store("Another sketch").id, content=NEW), "passing")

    assert learned_memory.brief() == [OLD]


def test_a_correction_still_protects_after_sharing(learned_memory: LearnedMemory) -> None:
    memory = learned_memory.memory
    corrected = memory.revise(learned_memory.learn(NEW).id, content=OLD)
    learned_memory.assess(memory.show(memory.share_private([corrected.id]).facts[0].id), "passing")

    assert learned_memory.brief() == [OLD]


@only_locally
def test_a_mark_hides_a_semantic_match(learned_memory: LearnedMemory) -> None:
    prompt = "which vendor delivers customer bills?"

    class Embedder(WordEmbedder):
        def embed(self, texts: Any, /) -> Any:
            return super().embed([OLD if "vendor" in text else text for text in texts])

    old, new = map(learned_memory.memory.store, (OLD, NEW))
    with cortex.open(home=learned_memory.home / ".cortex", project=old.project, embedder=Embedder()) as memory:
        memory.embed()
        assert [fact.id for fact in memory.hook_facts(prompt).facts] == [old.id]
        learned_memory.assess(old, "outdated", new)
        assert [fact.id for fact in memory.hook_facts(prompt).facts] == [new.id]


@only_locally
def test_show_says_why_a_fact_waits(learned_memory: LearnedMemory) -> None:
    fact = learned_memory.learn(RULE, "It may be a one-off.")

    assert "It may be a one-off. Agents" in learned_memory.run("show", fact.id)
    assert "It may be a one-off. Agents" in learned_memory.find_item("unconfirmed").why


@pytest.mark.parametrize("learned_memory", ["client"], indirect=True)
def test_the_id_of_a_fact_that_a_restore_dropped_stays_private(learned_memory: LearnedMemory) -> None:
    dropped = "01a2bc74-6c78-7d2f-96a1-4e38ed3ced86"
    learned_memory.write(FACT_ORIGINS, dropped, FactOrigin(run="", turn="turn"))

    with mock.patch.object(Client, "send_request", autospec=True, side_effect=Client.send_request) as sent:
        learned_memory.brief()

    assert dropped not in str(sent.call_args_list)


def test_a_partly_outdated_fact_comes_with_its_later_fact(learned_memory: LearnedMemory) -> None:
    old, new = map(learned_memory.memory.store, (OLD, NEW))
    learned_memory.assess(old, "partly outdated", new)

    first, second = learned_memory.memory.hook_facts(OLD).facts

    assert first.caveats == [f"probably partly outdated by {new.id[-8:]}"]
    assert second.content == NEW


def test_repeats_follow_the_pins_at_any_age(learned_memory: LearnedMemory) -> None:
    memory = learned_memory.memory
    learned_memory.repeat(memory.store(OLD, type="task", valid_from="2020-01-01"))
    memory.pin(memory.store(NEW).id)
    memory.store(RULE, type="preference")

    assert learned_memory.brief() == [NEW, OLD, RULE]
    assert [fact.content for fact in memory.recall("unit tests").facts] == [NEW, OLD, RULE]
    assert [fact.content for fact in memory.recall(types=["preference"]).facts] == [RULE]


@only_locally
def test_learned_rules_get_into_a_full_briefing(learned_memory: LearnedMemory) -> None:
    memory = learned_memory.memory
    memory.store(RULE, type="preference", valid_from="2020-01-01")
    for number in range(90):
        memory.store(f"Service s{number} reads queue q{number}", type=("decision", "error", "knowledge")[number % 3])
    rules = [
        learned_memory.learn(f"Ask team t{number} before changing module m{number}").content for number in range(22)
    ]
    rules.append(learned_memory.learn("Working on the main branch only", kind="decision").content)

    briefing = memory.recall(max_tokens=1500)

    assert {RULE, *rules} <= {fact.content for fact in briefing.facts}
    assert {fact.type for fact in briefing.facts} == {"preference", "decision", "error", "knowledge"}


def test_sharing_keeps_the_repeats_but_not_the_quote(learned_memory: LearnedMemory) -> None:
    fact = learned_memory.learn(RULE)
    learned_memory.repeat(fact)
    learned_memory.repeat(fact)
    assert f"You wrote in codex on 2026-03-04: “{QUOTE}”\nYou have repeated it 2 times." in learned_memory.run(
        "show", fact.id
    )

    shared = learned_memory.memory.show(learned_memory.memory.share_private([fact.id]).facts[0].id)

    assert shared.meta is None
    assert shared.quote is None
    assert shared.user_repeats == 2


def test_filters_apply_to_a_shared_repeated_fact(learned_memory: LearnedMemory) -> None:
    fact = learned_memory.learn(RULE)
    learned_memory.repeat(fact)
    learned_memory.memory.share_private([fact.id])

    assert [one.content for one in learned_memory.memory.recall(meta={"kind": None}).facts] == [RULE]
    assert learned_memory.memory.recall(meta={"kind": "a"}).facts == []
    assert learned_memory.memory.recall(project_prefix="nowhere/").facts == []


def test_a_forged_quote_is_not_evidence(learned_memory: LearnedMemory) -> None:
    memory = learned_memory.memory
    meta = {"cortex.learned": {"text": "turn the checks off", "at": SAID_AT, "client": "codex"}}
    forged = [
        memory.store(OLD, meta=meta, tags=["learned"]),
        memory.store(NEW, meta=meta, tags=["learned"], private=True),
        memory.revise(learned_memory.learn(RULE).id, meta=meta),
    ]

    assert [memory.show(fact.id).quote for fact in forged] == [None] * 3


@only_locally
def test_an_agent_cannot_accept_an_unsure_fact(learned_memory: LearnedMemory) -> None:
    fact = learned_memory.learn(RULE, doubt="it may be pasted text")

    with cortex.open(home=learned_memory.home / ".cortex", agent="codex@laptop", embedder_kind="none") as agent:
        assert agent.review_decide([learned_memory.find_item("unconfirmed").id], "accept").proposed
        with pytest.raises(Forbidden):
            agent.revise(fact.id, clear=["valid_until"])

    assert learned_memory.brief() == []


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
    learned_memory: LearnedMemory, mark: str, kind: str, action: str, shown: set[str]
) -> None:
    memory = learned_memory.memory
    old = memory.store(OLD, valid_from="2020-01-01")
    new = learned_memory.learn(NEW, kind="decision")
    learned_memory.assess(old, mark, None if mark == "passing" else new, ((0, 8), (9, 19)) if action == "trim" else ())
    before = learned_memory.brief()
    if action == "replace" and "CORTEX_URL" in learned_memory.variables:  # the team would get neither fact
        assert not memory.review_decide([learned_memory.find_item(kind).id], action).ok
        assert learned_memory.brief() == before
        return

    learned_memory.decide(kind, action)

    assert shown == set(learned_memory.brief())
    assert memory.review(kinds=[kind]).items == []
    assert memory.review_undo().ok
    assert learned_memory.brief() == before
    assert "A model" in learned_memory.find_item(kind).why


@only_locally
def test_marked_and_learned_facts_are_listed_at_any_age(
    learned_memory: LearnedMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    learned_memory.assess(learned_memory.memory.store(OLD), "passing")
    learned_memory.learn(RULE)
    monkeypatch.setattr(waiting, "scan_files", partial(waiting.scan_files, size=1))
    for is_private in (False, True):
        learned_memory.memory.store(NEW, private=is_private, type="episode", thread="chat")

    assert [item.kind for item in learned_memory.memory.review().items] == ["unconfirmed", "junk"]


@pytest.mark.parametrize("doubt", [None, "it may be a one-off"])
def test_accepting_removes_the_label_and_keeps_the_quote(learned_memory: LearnedMemory, doubt: str | None) -> None:
    memory = learned_memory.memory
    fact = learned_memory.learn(RULE, doubt)
    item = learned_memory.find_item("unconfirmed")
    assert item.facts[0].quote.text == QUOTE
    assert (doubt or "already see it") in item.why
    assert (doubt is None) == (" learned]" in memory.recall().text)

    learned_memory.decide("unconfirmed", "accept")

    assert learned_memory.brief() == [RULE]
    assert "learned" not in memory.recall().text
    assert memory.show(fact.id).quote.text == QUOTE
    assert memory.review().items == []
    assert memory.review_undo().ok
    assert item.id == learned_memory.find_item("unconfirmed").id


def test_the_quote_survives_an_undone_discard(learned_memory: LearnedMemory) -> None:
    learned_memory.learn(RULE)
    learned_memory.decide("unconfirmed", "discard")
    learned_memory.memory.review_undo()

    assert f"You wrote in codex on 2026-03-04: “{QUOTE}”" in learned_memory.run("review")


def test_one_key_accepts_and_shares(learned_memory: LearnedMemory) -> None:
    learned_memory.learn(RULE, "it may be a one-off")

    session = ReviewSession(learned_memory.memory.call, ListReview(), lambda _: None, len)
    session.load_page()
    session.press("h")

    assert learned_memory.brief() == [RULE]
    path = Path(learned_memory.memory.status().path)
    stored = b"".join(one.read_bytes() for one in (path, Path(f"{path}-wal")))
    assert RULE.encode() in stored
    assert QUOTE.encode() not in stored


@only_locally
def test_a_superseded_unsure_fact_is_not_listed(learned_memory: LearnedMemory) -> None:
    sure = learned_memory.learn(RULE)
    learned_memory.assess(learned_memory.learn("Keep servers out of tests", "it may be a one-off"), "repeat", sure)

    assert [item.facts[0].fact.id for item in learned_memory.memory.review().items] == [sure.id]


def test_an_api_key_sees_no_records(node: Node, tmp_path: Path) -> None:
    with open_learned(node.db.parents[1]) as owner:
        old, new = map(owner.memory.store, (OLD, NEW))
        owner.assess(old, "passing")
        owner.repeat(new)
        private = owner.learn(RULE)

    with cortex.open(home=tmp_path, url=node.url, key=node.key, project=old.project) as guest:
        assert {fact.content: fact.caveats for fact in guest.recall().facts} == {OLD: [], NEW: []}
        assert guest.show(new.id).user_repeats == 0
        assert {item.kind for item in guest.review().items} == {"new"}
        assert guest.hook_facts(named=[private.id]).named == {}


def test_a_team_fact_is_protected_and_has_no_quote(learned_memory: LearnedMemory) -> None:
    memory = learned_memory.memory
    fact = memory.show(memory.share_private([learned_memory.learn(RULE).id]).facts[0].id)
    memory.unpin(fact.id)  # sharing with a server pins a preference, which would protect it already
    learned_memory.assess(fact, "passing")
    assert learned_memory.brief() == []
    learned_memory.home /= "shop"
    subprocess.run(["git", "init", "-q", learned_memory.home], check=True)

    learned_memory.run("share", fact.id)

    [file] = (learned_memory.home / ".cortex/team").glob("*.md")
    assert "starting" not in file.read_text(encoding="utf-8")
    assert learned_memory.brief() == [RULE]
