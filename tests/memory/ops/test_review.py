"""The review queue: its items, actions, undo and permissions."""

import asyncio
from contextlib import closing
from dataclasses import replace

import pytest

from cortex.base import times
from cortex.errors import Forbidden, Invalid, NotFound
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView
from cortex.memory.ops.facts.commands import FactRetracted
from cortex.memory.ops.facts.copying import FactRestored
from cortex.memory.ops.review.files import ReviewFiles
from cortex.memory.ops.review.model import ReviewItem, ReviewOutcome
from cortex.memory.review import updates, waiting
from cortex.memory.updates import reading
from cortex.ops.permissions import Permissions
from cortex.requests import (
    AddAgent,
    CastVote,
    DecideReview,
    EnablePrivate,
    ForgetFact,
    ListFacts,
    ListReview,
    PinFact,
    ProposeReview,
    ReadStatus,
    ReadVotes,
    Recall,
    Reindex,
    ResolveFact,
    ReviseFact,
    SearchFacts,
    SelectHookFacts,
    ShowFact,
    StoreFact,
    UndoReview,
    VerifyLedger,
    VerifyVotes,
)
from cortex.sessions.kept import captured
from embedders import MemoryFactory
from memory_harness import Memory

OLD = "The nightly backup runs on Tuesday from the Frankfurt host"
MIDDLE = "The nightly backup moved to Thursday"
NEW = "The nightly backup moved to Saturday evening"
PLAIN = "Invoices are numbered per customer"
STATUS = "Next step: wire up the router"
WRITE_KEY = Permissions(scope="write", key="k1")


@pytest.fixture
def recent(memory: Memory) -> Memory:
    """The private file has the real clock, so the shared one must be near it."""
    memory.clock.set(times.add_seconds(times.now(), seconds=-86_400))
    return memory


def store(memory: Memory, text: str, actor: str = "codex", **fields) -> str:
    memory.clock.advance(hours=1)
    return memory.call(StoreFact(content=text, **fields), actor=actor).id


def queue(memory: Memory, *kinds: str, **caller) -> list[ReviewItem]:
    return memory.call(ListReview(kinds=list(kinds)), **caller).items


def link(memory: Memory, *pairs: tuple[str, str]) -> None:
    """Make these the only inferred links."""
    memory.call(Reindex())
    memory.hold_background()
    with closing(memory.sql()) as tx:
        tx.execute("DELETE FROM fact_link WHERE score < 100")
        tx.executemany("INSERT INTO fact_link VALUES (?, ?, 1, 0)", pairs)


def texts(item: ReviewItem) -> list[str]:
    return [shown.fact.content for shown in item.facts]


def decide(memory: Memory, kind: str, action: str, text: str | None = None) -> ReviewOutcome:
    """Decide all items of a kind."""
    memory.clock.advance(minutes=1)
    result = memory.call(DecideReview(items=[item.id for item in queue(memory, kind)], action=action, text=text))
    assert result.ok, result
    return result


def undo(memory: Memory) -> None:
    memory.clock.advance(minutes=1)
    result = memory.call(UndoReview())
    assert result.ok, result
    assert memory.call(VerifyLedger()).ok


def current(memory: Memory) -> set[str]:
    return {fact.content for fact in memory.call(ListFacts(as_of=times.add_seconds(memory.clock.at, seconds=1))).facts}


def votes(memory: Memory, fact_id: str) -> dict[str, int]:
    return {vote.agent: vote.vote for vote in memory.call(ReadVotes(id=fact_id)).votes if vote.vote}


def test_most_harmful_first_and_each_fact_once(recent: Memory) -> None:
    memory = recent
    for text in (OLD, MIDDLE, STATUS, "Tests run in Docker images", "Note: Tests run in Docker images"):
        store(memory, text)
    memory.call(CastVote(id=store(memory, PLAIN), vote=-1, reason="per year, says the contract", agent="auditor"))
    store(memory, "The root cause was a stale lock file", tags=[captured.LESSON_TAG], private=True)
    listed = memory.call(ListReview())
    assert [item.kind for item in listed.items] == ["disputed", "update", "unconfirmed", "duplicates", "junk", "new"]
    assert [texts(listed.items[1]), texts(listed.items[-1])] == [[OLD, MIDDLE], [MIDDLE]]
    assert listed.items[0].facts[0].fact.objection.reason == "per year, says the contract"
    assert listed.items[2].facts[0].private
    assert listed.waiting == memory.call(ReadStatus()).review_waiting == 6
    assert [item.kind for item in listed.items if item.optional] == ["update", "unconfirmed", "new"]
    assert listed.pending == 3
    memory.call(ProposeReview(items=[listed.items[1].id], action="replace"))
    assert memory.call(ReadStatus()).review_pending == 4
    assert memory.call(ListReview(offset=4, limit=1)).items == listed.items[4:5]
    for item in listed.items:
        keys = [action.key for action in item.actions]
        assert len(set(keys) - set("suq")) == len(keys)


def test_replace_ends_every_wording_and_undo_brings_them_back(memory: Memory) -> None:
    old = store(memory, OLD)
    store(memory, f"Note: {OLD}")
    new = store(memory, MIDDLE)
    decide(memory, "update", "replace")
    assert current(memory) == {MIDDLE}
    assert [one.id for one in memory.call(ShowFact(id=old)).replaced_by] == [new]
    assert [texts(item) for item in queue(memory)] == [[MIDDLE]]
    undo(memory)
    assert current(memory) == {OLD, f"Note: {OLD}", MIDDLE}
    assert memory.call(ShowFact(id=old)).actor == "codex"
    assert [item.kind for item in queue(memory)] == ["update", "new"]


def test_undo_removes_an_inherited_anchor(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(code_worker="off")
    record = {"workspace": "w", "path": "backup.py", "name": "", "kind": "file", "body_hash": "0", "blob": "0" * 40}
    store(memory, OLD, meta={"cortex.anchors": [record]})
    new = store(memory, MIDDLE, actor=memory.app.context.caller.actor)
    decide(memory, "update", "replace")
    assert [anchor.path for anchor in memory.call(ShowFact(id=new)).anchors] == ["backup.py"]
    undo(memory)
    assert memory.call(ShowFact(id=new)).anchors == []
    assert current(memory) == {OLD, MIDDLE}


def test_prompt_matching_a_replaced_fact_gets_its_successor(memory: Memory) -> None:
    store(memory, OLD)
    store(memory, MIDDLE)
    decide(memory, "update", "replace")
    memory.clock.advance(minutes=1)
    shown = memory.call(SelectHookFacts(prompt="What does the Frankfurt host do on Tuesday?")).facts
    assert [fact.content for fact in shown] == [MIDDLE]


@pytest.mark.parametrize("order", [1, -1])
def test_chain_of_updates_can_be_decided_in_any_order(memory: Memory, order: int) -> None:
    for text in (OLD, MIDDLE, NEW):
        store(memory, text)
    items = queue(memory, "update")
    assert len(items) >= 2
    for item in items[::order]:
        memory.clock.advance(minutes=1)
        assert memory.call(DecideReview(items=[item.id], action="replace")).ok
    assert current(memory) == {NEW}


def test_dismissed_link_is_gone_from_queue_and_search(memory: Memory) -> None:
    store(memory, OLD)
    store(memory, MIDDLE)

    def list_later_facts() -> list[str]:
        return [fact.content for fact in memory.call(SearchFacts(query="Frankfurt", mode="text")).hits[0].later]

    assert list_later_facts() == [MIDDLE]
    decide(memory, "update", "both")
    store(memory, f"Note: {OLD}")
    assert queue(memory, "update") == []
    assert MIDDLE not in list_later_facts()
    undo(memory)
    assert MIDDLE in list_later_facts()


def test_doubly_linked_pair_is_one_item_and_stays_dismissed(memory: Memory) -> None:
    old, middle, new = (store(memory, text) for text in (OLD, MIDDLE, NEW))
    link(memory, (old, middle), (old, new), (middle, new))
    [last] = [item for item in queue(memory, "update") if texts(item) == [MIDDLE, NEW]]
    assert memory.call(DecideReview(items=[last.id], action="replace")).ok
    memory.clock.advance(minutes=1)
    link(memory, (old, middle), (old, new))
    assert [texts(item) for item in queue(memory, "update")] == [[OLD, NEW]]
    decide(memory, "update", "both")
    assert queue(memory, "update") == []


@pytest.mark.parametrize("action", ["replace", "both"])
def test_second_update_of_a_fact_that_was_just_replaced_changes_nothing(memory: Memory, action: str) -> None:
    old, middle, plain = (store(memory, text) for text in (OLD, MIDDLE, PLAIN))
    link(memory, (old, middle), (old, plain))
    first, second = sorted(queue(memory, "update"), key=lambda item: texts(item)[-1] == PLAIN)
    assert memory.call(DecideReview(items=[first.id], action="replace")).ok
    memory.clock.advance(minutes=1)
    link(memory, (old, plain))
    result = memory.call(DecideReview(items=[second.id], action=action))
    assert result.ok is True
    assert "already replaced" in result.outcomes[0].summary
    assert current(memory) == {MIDDLE, PLAIN}
    assert queue(memory, "update") == []


def test_bulk_replace_leaves_guesses_and_says_why(memory: Memory) -> None:
    for text in (OLD, MIDDLE, NEW):
        store(memory, text)
    items = queue(memory, "update")
    assert [item.allows_bulk("replace") for item in items] == [False, False]

    result = memory.call(DecideReview(items=[item.id for item in items], action="replace"))

    assert not result.ok
    assert all("only possibly related" in outcome.summary for outcome in result.outcomes)
    assert current(memory) == {OLD, MIDDLE, NEW}
    decide(memory, "update", "both")
    assert queue(memory, "update") == []


def test_links_of_older_rules_are_rebuilt_and_decisions_stay(memory: Memory) -> None:
    old, _, plain = (store(memory, text) for text in (OLD, MIDDLE, PLAIN))
    decide(memory, "update", "both")
    store(memory, NEW)
    link(memory, (old, plain))
    memory.close()
    with closing(memory.sql()) as tx:
        tx.execute("DELETE FROM link_progress WHERE name = 'link_rules'")
        view = TimeView(as_of=None)
        sources = [reading.Source(tx, Filters(reader=SYSTEM_READER, projects=None))]
        assert reading.find_later(sources, view, [lookup.get_current(tx, old)]) == {}

    with memory.reopen() as upgraded:
        assert [texts(item) for item in queue(upgraded, "update")] == [[MIDDLE, NEW]]


def test_a_common_verb_is_no_update(memory: Memory) -> None:
    for text in ("Deploys moved to Thursday afternoon", "We moved to PostgreSQL", "Parcels take nine days"):
        store(memory, text)
    store(memory, "Refunds take a week")
    assert queue(memory, "update") == []


def test_keep_is_a_trusted_vote_and_undo_withdraws_it(memory: Memory) -> None:
    fact = store(memory, PLAIN)
    assert any("trusted" in note for note in decide(memory, "new", "keep").notes)
    [vote] = memory.call(ReadVotes(id=fact)).votes
    assert vote.agent == "tester"
    assert vote.vote == 1
    assert vote.weight > 2
    assert queue(memory) == []
    undo(memory)
    assert votes(memory, fact) == {}
    assert len(queue(memory, "new")) == 1
    assert memory.call(VerifyVotes()).ok
    with pytest.raises(NotFound, match="no decision to undo"):
        memory.call(UndoReview())


def test_edit_and_pin_and_their_undo(memory: Memory) -> None:
    fact = store(memory, PLAIN)
    decide(memory, "new", "edit", "Invoices are numbered per year")
    assert current(memory) == {"Invoices are numbered per year"}
    assert votes(memory, fact) == {"tester": 1}
    assert queue(memory) == []
    undo(memory)
    assert current(memory) == {PLAIN}
    assert memory.call(ShowFact(id=fact)).actor == "codex"
    decide(memory, "new", "pin")
    assert memory.call(ShowFact(id=fact)).pinned
    undo(memory)
    assert not memory.call(ShowFact(id=fact)).pinned


def test_bulk_retraction_is_undone_as_a_whole(memory: Memory) -> None:
    junk = {STATUS, "Thanks, looks good", "212 passed"}
    for text in junk:
        store(memory, text)
    store(memory, "Write the onboarding guide for new vets", type="task")
    assert {texts(item)[0] for item in queue(memory, "junk")} == junk
    memory.clock.advance(days=15)
    before = {(fact.content, fact.actor, fact.valid_from) for fact in memory.call(ListFacts()).facts}
    assert len(decide(memory, "junk", "retract").outcomes) == 4
    assert current(memory) == set()
    undo(memory)
    assert {(fact.content, fact.actor, fact.valid_from) for fact in memory.call(ListFacts()).facts} == before


def test_undo_reads_two_snapshots_for_any_number_of_items(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    for text in (STATUS, "Thanks, looks good", "212 passed"):
        store(memory, text)
    decide(memory, "junk", "retract")
    reads = []
    read = ReviewFiles.read
    monkeypatch.setattr(ReviewFiles, "read", lambda *arguments: reads.append(1) or read(*arguments))

    outcomes = memory.call(UndoReview()).outcomes

    assert len(outcomes) == 3
    assert len(reads) == 2
    assert sum("Thanks, looks good" in outcome.summary for outcome in outcomes) == 1


def test_duplicates_with_and_without_meta(memory: Memory) -> None:
    store(memory, PLAIN, meta={"page": 1})
    store(memory, f"Note: {PLAIN}")
    assert [texts(item) for item in queue(memory)] == [[f"Note: {PLAIN}", PLAIN]]


def test_many_wordings_shorten_the_window(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting.scan_files, "__defaults__", (None, 3))
    monkeypatch.setattr("cortex.memory.review.rows.WORDINGS_MAX", 2)
    statements = [PLAIN, OLD, "Lunch is served on the roof"]
    for text in (*statements, *(f"Note: {text}" for text in statements)):
        store(memory, text)
    first = memory.call(ListReview())
    second = memory.call(ListReview(before=first.older))
    assert [texts(item)[1] for item in (*first.items, second.items[0])] == statements[::-1]


def test_duplicates_keep_the_wording_with_votes(memory: Memory) -> None:
    first = store(memory, PLAIN)
    memory.call(AddAgent(name="auditor"))
    memory.call(CastVote(id=first, vote=1, agent="auditor"))
    store(memory, f"Note: {PLAIN}")
    decide(memory, "duplicates", "keep")
    assert len(current(memory)) == 2
    assert queue(memory) == []
    undo(memory)
    decide(memory, "duplicates", "merge")
    assert current(memory) == {PLAIN}
    assert votes(memory, first) == {"auditor": 1, "tester": 1}
    assert queue(memory) == []


@pytest.mark.parametrize(("action", "verdict"), [("true", "verified"), ("false", "disputed")])
def test_dispute_is_resolved(memory: Memory, action: str, verdict: str) -> None:
    fact = store(memory, PLAIN)
    memory.call(CastVote(id=fact, vote=-1, reason="per year", agent="auditor"))
    decide(memory, "disputed", action)
    shown = memory.call(ShowFact(id=fact))
    assert shown.verdict == verdict
    assert shown.resolved is True
    assert queue(memory) == []
    undo(memory)
    assert [item.kind for item in queue(memory)] == ["disputed"]


def test_agent_changes_are_queued_and_can_be_reverted(memory: Memory) -> None:
    fact = store(memory, PLAIN)
    decide(memory, "new", "keep")
    for text in ("Invoices have no numbers", "Invoices are never numbered"):
        memory.call(ReviseFact(id=fact, content=text), actor="gemini")
    [item] = queue(memory)
    assert item.kind == "changed"
    assert item.why == "gemini changed it."
    assert texts(item) == ["Invoices are never numbered", PLAIN]
    decide(memory, "changed", "revert")
    assert current(memory) == {PLAIN}
    assert votes(memory, fact) == {"tester": 1}
    assert queue(memory) == []
    store(memory, "Receipts replace all billing documents", replaces=[fact])
    [item] = queue(memory, "changed")
    assert [shown.role for shown in item.facts] == ["ended", "replaced by"]
    decide(memory, "changed", "revert")
    assert PLAIN in current(memory)
    undo(memory)
    assert PLAIN not in current(memory)
    decide(memory, "changed", "keep")
    assert queue(memory, "changed") == []


def test_candidate_is_recalled_only_once_accepted(memory: Memory) -> None:
    rule = "Always run the linter before a commit"
    start = memory.clock.at
    fields = {"valid_from": start, "valid_until": times.add_seconds(start, seconds=1e-6), "private": True}
    fact = store(memory, rule, type="preference", tags=[captured.CANDIDATE_TAG], **fields)
    assert rule not in memory.call(Recall()).text
    decide(memory, "unconfirmed", "accept")
    assert rule in memory.call(Recall()).text
    assert memory.call(ShowFact(id=fact)).tags == [captured.RULE_TAG]
    assert queue(memory) == []
    undo(memory)
    assert rule not in memory.call(Recall()).text
    decide(memory, "unconfirmed", "discard")
    assert queue(memory) == []


def test_update_across_the_private_and_the_shared_file(recent: Memory) -> None:
    memory = recent
    store(memory, OLD, private=True, valid_from=memory.clock.at)
    store(memory, MIDDLE)
    assert queue(memory, "update", grant=Permissions(key="k1")) == []
    decide(memory, "update", "both")
    assert queue(memory, "update") == []
    undo(memory)
    decide(memory, "update", "replace")
    assert current(memory) == {MIDDLE}
    undo(memory)
    assert current(memory) == {OLD, MIDDLE}


@pytest.mark.parametrize("caller", [{"face": "mcp"}, {"grant": WRITE_KEY, "face": "rest"}])
def test_agents_only_propose(memory: Memory, caller: dict) -> None:
    store(memory, STATUS)
    listed = memory.call(ListReview(), actor="helper", **caller)
    assert not listed.may_decide
    for request in (DecideReview, ProposeReview):
        result = memory.call(request(items=[listed.items[0].id], action="retract"), actor="helper", **caller)
        assert result.ok is True
        assert result.proposed is True
        assert current(memory) == {STATUS}
    [item] = queue(memory)
    assert item.proposal.agent == "helper"
    assert item.proposal.action == "retract"
    decide(memory, "junk", "retract")
    with pytest.raises(Forbidden):
        memory.call(UndoReview(), actor="helper", **caller)


def test_api_key_reviews_only_accessible_projects(memory: Memory) -> None:
    store(memory, STATUS, project="secret")
    [item] = memory.call(ListReview(all_projects=True)).items
    limited = Permissions(reach=ProjectAccess(("work",)), key="k1")
    assert memory.call(ListReview(all_projects=True), grant=limited).waiting == 0
    assert not memory.call(DecideReview(items=[item.id], action="retract"), grant=limited).ok
    [outcome] = memory.call(DecideReview(items=[item.id], action="retract")).outcomes
    with pytest.raises(NotFound):
        memory.call(UndoReview(decisions=[outcome.undo]), grant=limited)


def test_outdated_item_fails_and_the_others_are_decided(memory: Memory) -> None:
    changed = store(memory, PLAIN)
    store(memory, "Deploys need a green build on main")
    items = [item.id for item in queue(memory)]
    memory.call(ReviseFact(id=changed, content="Invoices are numbered per year"))
    result = memory.call(DecideReview(items=items, action="retract"))
    assert result.ok is False
    assert [outcome.error for outcome in result.outcomes] == [None, "conflict"]
    assert current(memory) == {"Invoices are numbered per year"}
    [wrong] = memory.call(DecideReview(items=[queue(memory)[0].id], action="merge")).outcomes
    assert wrong.error == "invalid"
    assert "keep or edit" in wrong.summary
    with pytest.raises(Invalid, match="not the id of a review item"):
        memory.call(DecideReview(items=[changed], action="keep"))


def test_undo_keeps_a_later_change_and_a_forgotten_fact_stays_gone(memory: Memory) -> None:
    first = store(memory, PLAIN)
    decide(memory, "new", "edit", "Invoices are numbered per year")
    junk = store(memory, STATUS)
    decide(memory, "junk", "retract")
    memory.call(ForgetFact(id=junk))
    memory.call(ReviseFact(id=first, content="Invoices are numbered per month"), actor="codex")
    assert [memory.call(UndoReview()).outcomes[0].error for _ in range(2)] == ["not_found", "conflict"]
    assert current(memory) == {"Invoices are numbered per month"}
    assert memory.call(ListReview()).latest_decision is None


def test_facts_are_new_since_the_last_review(memory: Memory) -> None:
    store(memory, "Deploys need a green build on main")
    memory.clock.advance(days=waiting.NEW_DAYS + 1)
    store(memory, STATUS)
    decide(memory, "junk", "retract")
    store(memory, PLAIN)
    memory.clock.advance(days=waiting.NEW_DAYS + 1)
    assert [texts(item) for item in queue(memory)] == [[PLAIN]]


def test_older_facts_are_paged_with_a_cursor(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting.scan_files, "__defaults__", (None, 2))
    stored = [f"{count} passed" for count in range(100, 105)]
    for text in stored:
        store(memory, text, private=text == stored[0])
    seen = []
    before = None
    for _ in range(2):
        listed = memory.call(ListReview(before=before))
        seen = [*seen, *(texts(item)[0] for item in listed.items)]
        before = listed.older
    assert sorted(seen) == stored
    assert before is None


@pytest.mark.parametrize(("pause_days", "is_cast"), [(20, True), (40, True), (100, False)])
def test_vote_after_an_idle_month_needs_clock_evidence(memory: Memory, pause_days: int, is_cast: bool) -> None:
    memory.call(AddAgent(name="auditor"))
    for text in ("Deploys need a green build on main", PLAIN):
        memory.clock.advance(days=pause_days)
        fact = store(memory, text)
    result = memory.call(DecideReview(items=[queue(memory)[0].id], action="keep"))
    assert result.ok == is_cast
    assert bool(votes(memory, fact)) == is_cast
    assert is_cast or "confirm-clock" in result.notes[0]


@pytest.mark.parametrize(("kind", "action"), [("duplicates", "merge"), ("update", "replace")])
def test_wording_in_another_project_does_not_block_a_decision(memory: Memory, kind: str, action: str) -> None:
    memory.call(EnablePrivate(share_user=True))
    store(memory, OLD, project="user")
    store(memory, f"Note: {OLD}")
    elsewhere = store(memory, f"{OLD}.", project="other")
    if kind == "update":
        store(memory, MIDDLE, project="user")
    decide(memory, kind, action)
    shown = memory.call(ShowFact(id=elsewhere))
    assert f"Note: {OLD}" not in current(memory)
    assert shown.valid_until is None
    assert shown.retired_at is None


def test_value_of_a_key_is_never_retracted_as_a_duplicate(memory: Memory) -> None:
    """The key's previous value would hold again."""
    store(memory, "Receipts have no numbers", key="numbering")
    store(memory, PLAIN, key="numbering")
    memory.call(PinFact(id=store(memory, f"Note: {PLAIN}")))
    store(memory, f"{PLAIN}.")
    decide(memory, "duplicates", "merge")
    assert current(memory) == {PLAIN, f"Note: {PLAIN}"}
    assert queue(memory, "duplicates") == []


def test_keeping_more_wordings_than_fit_an_item_terminates(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(updates, "CASE_FACTS_MAX", 2)
    for text in (PLAIN, f"Note: {PLAIN}", f"{PLAIN}."):
        store(memory, text)
    decide(memory, "duplicates", "keep")
    decide(memory, "duplicates", "keep")
    assert queue(memory) == []


def test_reviewers_own_replacement_is_not_queued_for_others(memory: Memory) -> None:
    store(memory, OLD)
    store(memory, MIDDLE)
    decide(memory, "update", "replace")
    assert queue(memory, "changed", actor="colleague") == []


def test_revert_reports_that_the_key_keeps_its_newer_value(memory: Memory) -> None:
    old = store(memory, OLD, key="backup")
    new = store(memory, MIDDLE, key="backup", replaces=[old])
    assert f"cortex retract {new[-8:]}" in decide(memory, "changed", "revert").notes[0]


def test_undoing_two_decisions_on_one_fact_brings_it_back(memory: Memory) -> None:
    fact = store(memory, PLAIN)
    decide(memory, "new", "keep")
    memory.call(ReviseFact(id=fact, content="Invoices have no numbers"), actor="gemini")
    decide(memory, "changed", "keep")
    undo(memory)
    memory.call(UndoReview())
    assert [item.kind for item in queue(memory)] == ["changed"]


def test_undo_casts_no_vote_for_a_text_that_changed_since(memory: Memory) -> None:
    fact = store(memory, PLAIN)
    memory.call(CastVote(id=fact, vote=1))
    decide(memory, "new", "keep")
    memory.call(ReviseFact(id=fact, content="Invoices have no numbers"), actor="gemini")
    assert memory.call(UndoReview()).outcomes[0].error == "conflict"
    assert memory.call(ShowFact(id=fact)).consensus_score == 1


def test_undo_keeps_a_later_vote_and_a_later_resolution(memory: Memory) -> None:
    fact = store(memory, PLAIN)
    decide(memory, "new", "keep")
    memory.call(CastVote(id=fact, vote=-1, reason="per year"))
    decide(memory, "disputed", "true")
    memory.call(ResolveFact(id=fact, truth=False))
    assert [memory.call(UndoReview()).outcomes[0].error for _ in range(2)] == ["conflict", "conflict"]
    shown = memory.call(ShowFact(id=fact))
    assert shown.resolved is True
    assert shown.verdict == "disputed"
    assert votes(memory, fact) == {"tester": -1}


def test_interrupted_decision_and_undo_lose_no_fact(memory: Memory) -> None:
    junk = {STATUS, "Thanks, looks good", "212 passed"}
    for text in junk:
        store(memory, text)
    own = memory.app.context

    async def interrupt(request: DecideReview | UndoReview) -> None:
        class InterruptedJournal:
            async def commit(self, command):
                result = await own.journal.commit(command)
                if isinstance(command, FactRetracted | FactRestored) and not task.cancelling():
                    task.cancel()  # as Ctrl-C does
                    await asyncio.sleep(0)
                return result

        task = asyncio.create_task(memory.app.call(request, context=replace(own, journal=InterruptedJournal())))
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(interrupt(DecideReview(items=[item.id for item in queue(memory)], action="retract")))
    asyncio.run(interrupt(UndoReview()))
    assert current(memory) == junk
    assert memory.call(ListReview()).latest_decision is None


def test_an_edit_with_a_secret_names_the_command_that_allows_it(memory: Memory) -> None:
    fact = store(memory, PLAIN)
    text = "The database is at postgres://shop:Zq81xT4vLm29@db.internal/shop"

    (outcome,) = memory.call(DecideReview(items=[queue(memory)[0].id], action="edit", text=text)).outcomes

    assert outcome.error == "sensitive"
    assert outcome.summary.endswith(f"run `cortex revise {fact[-8:]} TEXT --allow-secret`")
    assert text == memory.call(ReviseFact(id=fact[-8:], content=text, allow_secret=True)).content
