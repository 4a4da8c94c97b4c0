"""Receipts for client-signed votes allow resubmitting them after an old backup is restored."""

from pathlib import Path
from typing import Any

from tests.trust.votes.vote_backups import make_backup, restore_backup

from cortex.base import times
from cortex.client import signing
from cortex.client.signing import resubmit_receipts
from cortex.memory.ops.facts.write import ReviseFact
from cortex.ops.client import vote_signing
from cortex.ops.client.vote_signing import LocalSigner
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.resubmit import ResubmitVotes
from cortex.trust.votes.receipts.receipt_file import read_latest
from memory_harness import Memory


def make_signer(memory: Memory, home: Path) -> LocalSigner:
    """Another machine, whose folder is `home`."""

    async def call(request: Any) -> Any:
        return await memory.app.call(request)

    return LocalSigner(home, "clerk", call)


def run(memory: Memory, work: Any) -> Any:
    return memory._runner.run(work)


def test_votes_missing_from_a_backup_are_resubmitted_remotely(memory: Memory, tmp_path: Path) -> None:
    memory.clock.set(times.now())
    home = tmp_path / "away"
    here = make_signer(memory, home)
    kept = memory.store("one")
    changed = memory.store("two")
    added = run(memory, signing.add_agent_key(here, AddAgent(name="clerk")))
    run(memory, vote_signing.cast(here, CastVote(id=kept.id, vote=-1)))
    backup = make_backup(memory)
    run(memory, vote_signing.cast(here, CastVote(id=kept.id, vote=1, reason="I was there")))
    run(memory, vote_signing.cast(here, CastVote(id=changed.id, vote=1)))
    receipts = [str(Path(added.key_path).with_suffix(".receipts"))]
    restore_backup(memory, backup)

    with memory.reopen() as again:
        again.call(ReviseFact(id=changed.id, content="three"))
        here = make_signer(again, home)
        first = run(again, resubmit_receipts(here, ResubmitVotes(receipts=receipts)))
        second = run(again, resubmit_receipts(here, ResubmitVotes(receipts=receipts)))
        votes = again.call(ReadVotes(id=kept.id)).votes

    assert first.present == 1
    assert first.taken == 1
    assert [left.fact for left in first.outdated] == [changed.id]
    assert second.present == 2
    assert second.taken == 0
    assert [(vote.vote, vote.reason) for vote in votes] == [(1, "I was there")]
    held = read_latest(Path(receipts[0]))[votes[0].vote_id]
    assert held.idx == votes[0].entry
    assert held.reason == "I was there"
    assert held.promise
    assert held.proof
