"""Saved receipts: ballots that share an id, concurrent forgetting, and unreadable files."""

import json
import threading
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs
from vote_backups import make_backup, restore_backup

from cortex.base import limits, times
from cortex.base.system import file_lock, files, private_files
from cortex.errors import Corrupt, TooLarge
from cortex.ledger.findings import Findings
from cortex.ledger.verified_state import ReceiptsPosition
from cortex.memory.ops.facts.write import ForgetFact
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.verification import receipts, run
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.verification.votes_log import VoteTask
from cortex.trust.ops.votes.ballots import CastVote, CountedVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.log import AcceptVotes, InitVoteLog, VerifyVotes
from cortex.trust.ops.votes.resubmit import ResubmitVotes
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.receipts import comparison, receipt_file
from cortex.trust.votes.receipts.receipt import AgentReceipt
from cortex.trust.votes.receipts.receipt_file import ReceiptsReading
from memory_harness import Clock, Memory

V = "0198f3a2-6c1e-7b44-9d0e-5f2a7c81b936"
ORIGIN = "cortex/votes/0123456789abcdef/fedcba9876543210"


@pytest.fixture
def voting_memory(memory: Memory) -> Memory:
    """A memory whose vote ledger has the agents ann and bob, with keys of their own; at the time of the machine."""
    memory.clock.set(times.now())
    for name in ("ann", "bob"):
        memory.call(AddAgent(name=name))
    return memory


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Where the agents of a log keep their files under the home `tmp_path`."""
    return agent_keys.get_receipts_path(tmp_path, ORIGIN, "ann").parent


def place_of(memory: Memory, name: str = "ann") -> Path:
    return agent_keys.get_receipts_path(memory.home, memory.call(InitVoteLog()).origin, name)


def vote(memory: Memory, fact: str, name: str = "ann", vote_id: str | None = V, reason: str = "seen") -> CountedVote:
    """A vote, a second after what was done before."""
    memory.clock.advance(seconds=1)
    return memory.call(CastVote(id=fact, vote=1, agent=name, vote_id=vote_id, reason=reason))


def gone_back(memory: Memory, backup: Path) -> Memory:
    """The memory after a backup took its place, which the log says; what was open of it is closed."""
    restore_backup(memory, backup)
    again = memory.reopen()
    again.call(InitVoteLog())
    return again


def lose_vote(memory: Memory) -> Memory:
    """A memory that was put back to before a vote of ann."""
    fact = memory.store("one")
    backup = make_backup(memory)
    vote(memory, fact.id)
    return gone_back(memory, backup)


def codes(report: VotesReport) -> set[str]:
    return {finding.code for finding in report.findings}


def make_receipt(ballot: str = "a", idx: int = 0, fact: str = "f", **given: str | None) -> AgentReceipt:
    told = {"id": ballot, "fact": fact}
    leaf = json.dumps({"event": told, "idx": idx, "sigs": ["ab" * 64]})
    return AgentReceipt(ballot=told, sig="ab" * 64, idx=idx, leaf=leaf, **given)


# Two ballots of one id.


def test_vote_retried_after_a_restore_leaves_two_distinct_ballots(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    vote(voting_memory, fact.id)
    with gone_back(voting_memory, backup) as again:
        place = place_of(again)
        second = vote(again, fact.id)

        missed = again.call(VerifyVotes())
        done = again.call(ResubmitVotes())
        accepted = again.call(AcceptVotes())
        after = again.call(VerifyVotes())
        aside = next(place.parent.glob("*.before-*"))
        once_more = again.call(ResubmitVotes(receipts=[str(aside)]))

    assert codes(missed) == {"PROMISE_BROKEN"}
    assert len(missed.findings) == 1
    assert missed.exit_code == 1
    assert done.present == 1
    assert done.taken == 0
    assert [left.vote_id for left in done.outdated] == [V]
    assert done.exit_code == 0
    assert accepted.ok is True
    assert after.ok is True
    assert [[second.entry], [V]] == [
        [each.idx for each in receipt_file.read(place)],
        [*receipt_file.read_latest(aside)],
    ]
    assert [left.vote_id for left in once_more.outdated] == [V]


def test_newest_lost_ballot_of_an_id_is_resubmitted(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    vote(voting_memory, fact.id, reason="the first time")
    again = gone_back(voting_memory, backup)
    vote(again, fact.id, reason="the second time")
    with gone_back(again, backup) as last:
        missed = last.call(VerifyVotes())
        done = last.call(ResubmitVotes())
        reasons = [shown.reason for shown in last.call(ReadVotes(id=fact.id)).votes]

        assert [finding.code for finding in missed.findings] == ["PROMISE_BROKEN"] * 2
        assert done.taken == 1
        assert len(done.outdated) == 1
        assert done.exit_code == 0
        assert reasons == ["the second time"]
        assert last.call(AcceptVotes()).ok is True
        assert last.call(VerifyVotes()).ok is True


def test_a_ballot_whose_id_another_agent_has_taken_is_refused(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    vote(voting_memory, fact.id)
    with gone_back(voting_memory, backup) as again:
        vote(again, fact.id, "bob")

        done = again.call(ResubmitVotes(receipts=[str(place_of(again))]))

    assert done.outdated == []
    assert [(left.agent, left.kind) for left in done.refused] == [("ann", "id_conflict")]
    assert done.exit_code == 1


def test_receipt_of_another_ballot_does_not_count_as_present(tmp_path: Path) -> None:
    path = tmp_path / "ann.receipts"
    kept = make_receipt(idx=3)
    other = make_receipt(idx=3, fact="g")
    receipt_file.append(path, kept)

    lacking = [receipt_file.lacks_ballot(path, "a", 3, leaf) for leaf in (kept.leaf, other.leaf, None)]

    assert lacking == [False, True, False]


def test_only_one_of_two_ballots_with_one_id_is_set_aside(tmp_path: Path) -> None:
    path = tmp_path / "ann.receipts"
    first = make_receipt(idx=3)
    second = make_receipt(idx=3, fact="g")
    for each in (first, second, make_receipt("b")):
        receipt_file.append(path, each)

    count = receipt_file.put_aside(path, tmp_path / "aside", {first.key: first})

    assert count == 1
    assert [second, make_receipt("b")] == list(receipt_file.read(path))
    assert list(receipt_file.read(tmp_path / "aside")) == [first]


def test_all_lines_of_a_lost_ballot_are_set_aside(voting_memory: Memory) -> None:
    facts = [voting_memory.store("one"), voting_memory.store("two")]
    backup = make_backup(voting_memory)
    for fact in facts:
        vote(voting_memory, fact.id, vote_id=None)
    with gone_back(voting_memory, backup) as again:
        place = place_of(again)
        first, second = receipt_file.read(place)
        receipt_file.append(place, structs.replace(first, idx=limits.SEQ_MAX, promise=None))

        accepted = again.call(AcceptVotes())
        aside = next(place.parent.glob("*.before-*"))

    assert accepted.ok is True
    assert list(receipt_file.read(place)) == []
    assert [found.id for found in receipt_file.read(aside)] == [first.id, second.id, first.id]


# What a file can be made to say.


def far_away(last: AgentReceipt, _: list[AgentReceipt]) -> AgentReceipt:
    return structs.replace(last, idx=limits.SEQ_MAX, promise=None)


def with_junk_for_a_promise(last: AgentReceipt, _: list[AgentReceipt]) -> AgentReceipt:
    return structs.replace(last, promise="junk")


def with_junk_for_a_proof(last: AgentReceipt, _: list[AgentReceipt]) -> AgentReceipt:
    return structs.replace(last, proof="junk")


def with_the_leaf_of_another(last: AgentReceipt, held: list[AgentReceipt]) -> AgentReceipt:
    return structs.replace(last, idx=held[0].idx, leaf=held[0].leaf)


def with_the_id_of_one_that_stands(last: AgentReceipt, held: list[AgentReceipt]) -> AgentReceipt:
    return structs.replace(held[0], ballot={**held[0].ballot, "id": last.id})


@pytest.mark.parametrize(
    "line",
    [
        far_away,
        with_junk_for_a_promise,
        with_junk_for_a_proof,
        with_the_leaf_of_another,
        with_the_id_of_one_that_stands,
    ],
)
def test_no_receipt_line_cancels_another(
    voting_memory: Memory, line: Callable[[AgentReceipt, list[AgentReceipt]], AgentReceipt]
) -> None:
    kept = voting_memory.store("kept")
    fact = voting_memory.store("one")
    vote(voting_memory, kept.id, vote_id=None)
    backup = make_backup(voting_memory)
    vote(voting_memory, fact.id)
    with gone_back(voting_memory, backup) as again:
        place = place_of(again)
        *before, last = receipt_file.read(place)
        receipt_file.append(place, line(last, before))

        report = again.call(VerifyVotes())
        done = again.call(ResubmitVotes())

    assert "PROMISE_BROKEN" in codes(report)
    assert any(V in finding.what for finding in report.findings)
    assert done.taken == 1


@pytest.mark.parametrize(
    "spoilt",
    [
        lambda whole: b"junk\n" + whole,
        lambda whole: whole + b"junk\n",
        lambda whole: whole + b"junk",
        lambda whole: b"x" * (3 * limits.RECEIPT_LINE_BYTES_MAX) + b"\n" + whole,
        lambda whole: whole + b"x" * (3 * limits.RECEIPT_LINE_BYTES_MAX),
        lambda whole: b"\n" * 100 + whole,
    ],
    ids=["first", "last", "tail", "long", "long-tail", "blank"],
)
def test_invalid_line_does_not_hide_other_receipts(voting_memory: Memory, spoilt: Callable[[bytes], bytes]) -> None:
    with lose_vote(voting_memory) as again:
        place = place_of(again)
        place.write_bytes(spoilt(place.read_bytes()))

        report = again.call(VerifyVotes())
        with pytest.raises(Corrupt):
            again.call(VerifyVotes(receipts=[str(place)]))

    assert codes(report) == {"PROMISE_BROKEN"}
    assert report.exit_code == 1
    assert [told.split(" (")[0] for told in report.unchecked] == ["receipts ann.receipts: cannot be read"]


def test_overlong_line_is_not_read_as_a_receipt(tmp_path: Path) -> None:
    path = tmp_path / "ann.receipts"
    for name in "ab":
        receipt_file.append(path, make_receipt(name))
    first, second = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"x" * (limits.RECEIPT_LINE_BYTES_MAX + 1) + first + second)
    reading = ReceiptsReading(path, lenient=True)
    reading.open()

    found = [placed.receipt.id for part in iter(reading.read_chunk, []) for placed in part]
    reading.close()

    assert found == ["b"]
    assert len(reading.odd) == 1


def test_file_with_too_many_invalid_lines_is_reported_once(
    voting_memory: Memory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(receipt_file, "RECEIPTS_ODD_MAX", 2)
    with lose_vote(voting_memory) as again:
        place = place_of(again)
        place.write_bytes(b"junk\n" * 3 + place.read_bytes())

        report = again.call(VerifyVotes())

    assert report.ok is True
    assert report.exit_code == 3
    assert len(report.unchecked) == 1


def test_too_many_unmatched_receipts_are_reported(voting_memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    with lose_vote(voting_memory) as again:
        place = place_of(again)
        (last,) = receipt_file.read(place)
        for idx in (100, 101):
            receipt_file.append(place, structs.replace(last, idx=idx))
        at_the_limit = []
        beyond = []
        for most, reports in ((3, at_the_limit), (2, beyond)):
            monkeypatch.setattr(limits, "RECEIPTS_MAX", most)
            reports.append(again.call(VerifyVotes()))
        with pytest.raises(TooLarge, match="RECEIPTS_MAX"):
            again.call(VerifyVotes(receipts=[str(place)]))

    assert [codes(report) for report in at_the_limit] == [{"PROMISE_BROKEN"}]
    assert [(report.ok, report.exit_code) for report in beyond] == [(True, 3)]
    assert "RECEIPTS_MAX" in beyond[0].unchecked[0]


@pytest.mark.parametrize("kind", ["genesis", "restored"])
def test_malformed_key_events_do_not_abort_the_report(voting_memory: Memory, kind: str) -> None:
    with lose_vote(voting_memory) as again:
        tx = again.sql()
        for (name,) in tx.execute("SELECT name FROM sqlite_schema WHERE type = 'trigger'").fetchall():
            tx.execute(f"DROP TRIGGER {name}")
        tx.execute("UPDATE vote_ledger SET event = CAST(x'7bff' AS TEXT) WHERE kind = ?", (kind,))

        report = again.call(VerifyVotes())

    assert {"LEAF_FORM", "PROMISE_BROKEN"} <= codes(report)


def test_unexpected_error_in_one_receipt_becomes_a_finding(voting_memory: Memory) -> None:
    with lose_vote(voting_memory) as again:
        (last,) = receipt_file.read(place_of(again))
        strange = structs.replace(last, promise=["no", "text"])  # type: ignore[arg-type]
        findings = Findings()
        checked = comparison.ReceiptsChecked()
        side = comparison.OutsideEvidence(findings, {place_of(again)}, checked)
        doubtful = comparison.SuspectReceipts(place_of(again))

        tx = again.sql()
        log = comparison.logs.require_log(tx)
        side.collect_claims(tx, log, [strange, last], doubtful)
        side.compare_claims(tx, log, doubtful, list(doubtful.claims))

    assert [finding.code for finding in findings.list] == ["LEAF_FORM", "PROMISE_BROKEN"]


# How far was compared.


def test_mark_stops_before_receipts_of_unverified_entries(voting_memory: Memory) -> None:
    one = voting_memory.store("one")
    two = voting_memory.store("two")
    vote(voting_memory, one.id, vote_id=None)
    report = voting_memory.call(VerifyVotes())
    place = place_of(voting_memory)
    size = place.stat().st_size
    vote(voting_memory, two.id, vote_id=None)
    ctx = voting_memory.app.context
    task = run.build_task(ctx, VoteTask, incremental=False, nice=0)

    held = voting_memory._runner.run(receipts.compare(ctx, task, report, None, [], wanted=False))
    later = voting_memory.call(VerifyVotes())
    whole = voting_memory._runner.run(receipts.compare(ctx, task, later, None, [], wanted=False))

    assert held.checked.compared == 2
    assert held.findings.list == []
    assert whole.checked.compared == 2
    assert whole.findings.list == []
    assert [[size], [place.stat().st_size]] == [
        [position.offset for position in each.positions or []] for each in (held, whole)
    ]


def test_receipt_of_another_log_does_not_block_the_mark(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    vote(voting_memory, fact.id)
    place = place_of(voting_memory)
    (kept,) = receipt_file.read(place)
    receipt_file.append(place, structs.replace(kept, ballot={**kept.ballot, "log": "other"}, idx=limits.SEQ_MAX))
    before = voting_memory.call(VerifyVotes(incremental=True))

    after = voting_memory.call(VerifyVotes(incremental=True))

    assert before.ok is True
    assert after.ok is True
    assert [any("belong to other logs" in told for told in report.outside) for report in (before, after)] == [
        True,
        False,
    ]


def test_receipt_is_reread_at_its_offset_after_a_mark_and_an_append(tmp_path: Path) -> None:
    path = tmp_path / "ann.receipts"
    for name in "abc":
        receipt_file.append(path, make_receipt(name))
    begun = ReceiptsReading(path)
    begun.open()
    places = [placed.place for part in iter(begun.read_chunk, []) for placed in part]
    mark = begun.make_position(places[1])
    begun.close()
    assert isinstance(mark, ReceiptsPosition)
    reading = ReceiptsReading(path, mark)

    reading.open()
    receipt_file.append(path, make_receipt("later"))
    seen = [placed for part in iter(reading.read_chunk, []) for placed in part]
    reading.reread_at(places[1:])
    again = [placed for part in iter(reading.read_chunk, []) for placed in part]
    reading.close()

    assert reading.start == places[1]
    assert [placed.receipt.id for placed in seen] == ["b", "c"]
    assert seen == again


@given(st.lists(st.tuples(st.sampled_from(["a", 'a"', "a\n", "ä", "a\\"]), st.integers(0, 1)), max_size=6))
def test_single_ballot_lookup_matches_a_full_read(
    tmp_path_factory: pytest.TempPathFactory, lines: list[tuple[str, int]]
) -> None:
    path = tmp_path_factory.mktemp("receipts") / "ann.receipts"
    for name, idx in lines:
        receipt_file.append(path, make_receipt(name, idx))

    known = receipt_file.read_latest(path)

    assert known == {name: each for name in known for each in receipt_file.read_latest(path, name).values()}
    assert receipt_file.read_latest(path, "none") == {}


# What is forgotten.


def test_temporary_file_of_another_process_is_not_read_as_receipts(
    tmp_path: Path, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = folder / "ann.receipts"
    for number in range(3):
        receipt_file.append(path, make_receipt(f"{number}", fact="f").with_reason("because", b"s" * 16))
    whole = path.read_bytes()
    monkeypatch.setattr(file_lock, "LOCK_SECONDS", 0)

    with private_files.open_locked(path, 0, "") as _, files.replace_file(path) as file:
        file.write(whole)
        file.flush()
        told = comparison.drop_reasons(tmp_path, ORIGIN, "f")
        begun = next(folder.glob(".ann.*"))
        during = begun.read_bytes()
    after = comparison.drop_reasons(tmp_path, ORIGIN, "f")

    assert during == whole
    assert len(told) == 2
    assert all("locked" in each for each in told)
    assert after == []
    assert [found.id for found in receipt_file.read(path)] == ["0", "1", "2"]
    assert b"because" not in path.read_bytes()


@pytest.mark.parametrize(
    "name", [f".{name}.cortex-a1_b2c3d" for name in ("ann.receipts", "ann.receipts.before-20261121", "gone.receipts")]
)
def test_forgetting_removes_leftovers_of_a_killed_process(tmp_path: Path, folder: Path, name: str) -> None:
    receipt_file.append(folder / "ann.receipts", make_receipt(fact="g").with_reason("because", b"s" * 16))
    left = folder / name
    left.write_bytes((folder / "ann.receipts").read_bytes())

    told = comparison.drop_reasons(tmp_path, ORIGIN, "f")

    assert told == []
    assert not left.exists()
    assert b"because" in (folder / "ann.receipts").read_bytes()


def test_dot_named_agent_has_receipts_and_other_hidden_files_are_left(tmp_path: Path, folder: Path) -> None:
    kept = [".ann.receipts", ".ann.receipts.before-1", ".ann.receipts.receipts", "ann.receipts", "ann.receipts.bak"]
    others = [".ann.receipts.swp", ".ann.receipts.a1_b2c3d", "ann.key.cortex-a1_b2c3d", ".ann.receipts.key"]
    for name in kept + others:
        receipt_file.append(folder / name, make_receipt(fact="f").with_reason("because", b"s" * 16))

    told = comparison.drop_reasons(tmp_path, ORIGIN, "f")

    assert told == []
    assert sorted(path.name for path in folder.iterdir()) == sorted(kept + others)
    assert others == [name for name in others if b"because" in (folder / name).read_bytes()]
    assert [name for name in kept if b"because" in (folder / name).read_bytes()] == []


def test_concurrent_forgetting_loses_no_receipt(tmp_path: Path, folder: Path) -> None:
    path = folder / "ann.receipts"
    facts = [f"f{number}" for number in range(8)]
    for number in range(400):
        receipt_file.append(
            path, make_receipt(f"{number}", fact=facts[number % 8], promise="x" * 500).with_reason("y", b"s" * 16)
        )
    told: list[str] = []

    def forget(some: list[str]) -> None:
        for fact in some:
            told.extend(comparison.drop_reasons(tmp_path, ORIGIN, fact))

    threads = [threading.Thread(target=forget, args=(facts[number::4],)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    found = list(receipt_file.read(path))
    assert told == []
    assert list(folder.iterdir()) == [path]
    assert [f"{number}" for number in range(400)] == [each.id for each in found]
    assert not any(each.has_reason_for(fact) for each in found for fact in facts)


def test_vote_resubmitted_during_a_forget_keeps_no_reason(voting_memory: Memory, tmp_path: Path, clock: Clock) -> None:
    first = voting_memory.store("one")
    second = voting_memory.store("two")
    backup = make_backup(voting_memory)
    for fact, reason in ((first, "I was there"), (second, "I heard it")):
        vote(voting_memory, fact.id, vote_id=None, reason=reason)
    elsewhere = tmp_path / "elsewhere.receipts"
    elsewhere.write_bytes(place_of(voting_memory).read_bytes())
    gone_back(voting_memory, backup).close()
    waiting = ExitStack()
    threads = []

    def forget() -> None:
        """Once the second vote is in the log, before its receipt can be written."""
        with waiting, voting_memory.reopen() as other:
            counted = "SELECT 1 FROM vote_ledger WHERE kind = 'vote' AND fact_id = ?"
            found = None
            while found is None:
                found = other.sql().execute(counted, (second.id,)).fetchone()
            other.call(ForgetFact(id=second.id))

    def progress(done: int, _: int, label: str) -> None:
        if (done, label) == (1, "ballots"):
            waiting.enter_context(private_files.open_locked(elsewhere, 2, ""))
            threads.append(threading.Thread(target=forget))
            threads[0].start()

    with Memory(voting_memory.path, voting_memory.home, clock, progress) as again:
        done = again.call(ResubmitVotes(receipts=[str(elsewhere)]))
    threads[0].join()

    assert done.taken == 2
    assert len(elsewhere.read_bytes().splitlines()) == 4
    assert tuple(text in elsewhere.read_text() for text in ("I was there", "I heard it")) == (True, False)


@pytest.mark.parametrize("lenient", [False, True])
def test_file_truncated_during_a_read_is_reported(tmp_path: Path, lenient: bool) -> None:
    path = tmp_path / "ann.receipts"
    receipt_file.append(path, make_receipt())
    reading = ReceiptsReading(path, lenient=lenient)
    reading.open()

    path.write_bytes(b"")

    with pytest.raises(Corrupt):
        reading.read_chunk()
    reading.close()
