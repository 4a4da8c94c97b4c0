"""Checkpoint timestamps from a real authority."""

from collections.abc import Callable
from pathlib import Path

from tests.trust.witnesses.test_timestamp import Authority, made_authority
from tests.trust.witnesses.test_timestamp import serve_http as serving_stamps

from cortex.trust.ops.ledger.ledger import MakeCheckpoint
from cortex.trust.ops.votes.log import InitVoteLog, MakeVoteCheckpoint
from memory_harness import Memory
from suites import needs_program
from witness_process import run_witness

__all__ = ["made_authority"]

MemoryFactory = Callable[..., Memory]


@needs_program("openssl", "apt-get install openssl")
def test_timestamp_is_stored_and_stays_valid_after_cosigning(
    authority: Authority, memory_factory: MemoryFactory, tmp_path: Path
) -> None:
    roots = tmp_path / "roots.pem"
    roots.write_bytes(authority.root())
    asked = serving_stamps(
        lambda question: (200, "Content-Type: application/timestamp-reply", authority.answer(question))
    )
    with asked as (url, seen):
        memory = memory_factory(timestamp_url=url, timestamp_roots=str(roots))
        vkey = memory.call(InitVoteLog()).vkey
        first = memory.call(MakeVoteCheckpoint(timestamp=True)).timestamp
        with run_witness(tmp_path / "witness", vkey) as target:
            memory_factory(witnesses=target).call(MakeVoteCheckpoint())
        again = memory.call(MakeVoteCheckpoint(timestamp=True)).timestamp

    assert first is not None
    assert first == again
    assert len(seen) == 1
    assert first.by == "CN=stämper"


@needs_program("openssl", "apt-get install openssl")
def test_timestamp_without_roots_is_stored_but_unchecked(authority: Authority, memory_factory: MemoryFactory) -> None:
    kind = "Content-Type: application/timestamp-reply"
    with serving_stamps(lambda question: (200, kind, authority.answer(question))) as (url, _):
        memory = memory_factory(timestamp_url=url)
        memory.store("one")
        stamp = memory.call(MakeCheckpoint(timestamp=True)).timestamp

    assert stamp is not None
    assert stamp.at is None
    assert stamp.by is None
    assert "not checked" in (stamp.told or "")
