"""After a month without votes, Cortex confirms the clock by itself, but only with the admin key and with evidence."""

from contextlib import closing
from pathlib import Path

import pytest

from cortex import backup
from cortex.base import limits, times
from cortex.base.progress import ignore_progress
from cortex.errors import ClockAhead
from cortex.ops.operation import Request
from cortex.ops.permissions import EVERYTHING
from cortex.requests import (
    AddAgent,
    Backup,
    CastVote,
    CastVotes,
    ConfirmClock,
    Diagnose,
    ReadStatus,
    ResolveFact,
    RotateAdmin,
    RotateAgentKey,
    SetPolicy,
    TrustAgent,
    VerifyVotes,
)
from cortex.trust.ops.agents.admin_key import ShowAdmin
from cortex.trust.ops.votes.vote_checker import NewVote
from memory_harness import Memory


@pytest.fixture
def vote(memory: Memory) -> CastVote:
    """A vote that the memory's vote ledger accepts before the gap."""
    memory.call(AddAgent(name="bob"))
    return CastVote(id=memory.store("Invoices leave on the 3rd").id, vote=1, agent="bob")


def return_after(memory: Memory, days: int) -> None:
    memory.clock.advance(days=days)
    memory.store(f"Back at work on {memory.clock.at}")


def count_confirmations(memory: Memory) -> int:
    with closing(memory.sql()) as tx:
        return int(tx.execute("SELECT count(*) FROM vote_ledger WHERE kind = 'policy'").get)


def assert_refused(memory: Memory, vote: CastVote) -> None:
    with pytest.raises(ClockAhead, match="more than 30 days after") as caught:
        memory.call(vote)
    assert "confirm-clock" in caught.value.hint
    assert count_confirmations(memory) == 0
    assert not memory.call(ReadStatus()).votes_log.takes_votes


@pytest.mark.parametrize("pauses", [[35], [limits.HOLIDAY_DAYS_MAX], [20] * 20])
def test_vote_after_a_holiday_confirms_the_clock(memory: Memory, vote: CastVote, pauses: list[int]) -> None:
    for days in pauses:
        return_after(memory, days)
    assert memory.call(ReadStatus()).votes_log.takes_votes
    assert next(check for check in memory.call(Diagnose()).checks if check.name == "votes").ok
    assert count_confirmations(memory) == 0

    counted = memory.call(vote)

    assert counted.at == memory.clock.at
    assert count_confirmations(memory) == 1
    assert memory.call(VerifyVotes()).findings == []


def test_other_events_confirm_the_clock_too(memory: Memory, vote: CastVote) -> None:
    requests: list[Request] = [
        AddAgent(name="cem"),
        TrustAgent(name="bob", level="trusted"),
        CastVotes(votes=[NewVote(id=vote.id, vote=1, agent="bob")]),
        ResolveFact(id=vote.id, truth="true"),
        RotateAgentKey(name="bob"),
        RotateAdmin(),
    ]
    for request in requests:
        return_after(memory, 35)
        memory.call(request)

    assert count_confirmations(memory) == len(requests)
    assert memory.call(VerifyVotes()).findings == []


def test_concurrent_votes_confirm_once(memory: Memory, vote: CastVote) -> None:
    return_after(memory, 35)

    results = memory.call_concurrently([CastVote(id=vote.id, vote=1, agent=name) for name in ("bob", "cem", "dov")])

    assert [result.vote for result in results] == [1, 1, 1]
    assert count_confirmations(memory) == 1


def test_caller_without_admin_rights_can_vote(memory: Memory, vote: CastVote) -> None:
    return_after(memory, 35)

    assert memory.call(vote, grant=EVERYTHING.confine_to("work")).vote == 1


def test_reads_confirm_nothing(memory: Memory, vote: CastVote) -> None:
    return_after(memory, 35)

    memory.call(SetPolicy())
    memory.call(ConfirmClock(preview=True))

    assert count_confirmations(memory) == 0


def test_jump_without_a_recent_fact_is_refused(memory: Memory, vote: CastVote) -> None:
    memory.clock.advance(days=35)

    assert_refused(memory, vote)


@pytest.mark.parametrize("days", [limits.HOLIDAY_DAYS_MAX + 1, 365, 36_500])
def test_wrong_clock_is_refused_despite_its_own_facts(memory: Memory, vote: CastVote, days: int) -> None:
    right_time = memory.clock.at
    return_after(memory, days)
    return_after(memory, 1)

    assert_refused(memory, vote)
    memory.clock.set(right_time)
    assert memory.call(vote).at == right_time


def test_holiday_without_the_admin_key_is_refused(memory: Memory, vote: CastVote) -> None:
    Path(memory.call(ShowAdmin()).path).unlink()
    return_after(memory, 35)

    assert_refused(memory, vote)


@pytest.mark.parametrize("has_recent_fact", [True, False])
def test_restore_resumes_a_quiet_log_only_with_evidence(memory: Memory, tmp_path: Path, has_recent_fact: bool) -> None:
    memory.clock.set(times.add_seconds(times.now(), seconds=-40 * 86_400))
    memory.call(AddAgent(name="bob"))
    if has_recent_fact:
        return_after(memory, 35)
    memory.call(Backup(target=str(tmp_path / "copy")))

    restored = backup.restore(memory.app.context.settings, tmp_path / "copy", ignore_progress)

    assert ("was resumed" in str(restored.votes_note)) == has_recent_fact
