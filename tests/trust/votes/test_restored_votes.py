"""The vote ledger after a restore: which keys still work, what is reported as lost, and what is resubmitted."""

from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from admitted_facts import admit_voted_proposal
from vote_backups import make_backup, restore_backup

from cortex import backup as maintenance
from cortex import settings
from cortex.admin import restore_diff
from cortex.admin.database_file import Backup, InitNode
from cortex.base import limits, times
from cortex.base.progress import ignore_progress
from cortex.errors import KeyNotValid
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, ReviseFact
from cortex.trust.ops.agents.admin_key import LockAdmin, RotateAdmin, ShowAdmin
from cortex.trust.ops.agents.agents import AddAgent, ShowAgent
from cortex.trust.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.trust.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.trust.ops.ledger.ledger import ProveFact
from cortex.trust.ops.ledger.verify_external import VerifyExternal
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.log import AcceptVotes, InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from cortex.trust.ops.votes.policies import SetPolicy
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.resubmit import ResubmitVotes
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.admin_key import KdfCost
from cortex.trust.votes.receipts import receipt_file
from memory_harness import Memory

MemoryFactory = Callable[..., Memory]


@pytest.fixture
def voting_memory(memory: Memory) -> Memory:
    """A memory whose vote ledger has an agent, ann, with a key of its own; at the time of the machine."""
    memory.clock.set(times.now())
    memory.call(AddAgent(name="ann"))
    return memory


def replace_database(memory: Memory, backup: Path) -> None:
    """Put a copy in the place of the file without a word; the memory is closed first."""
    memory.close()
    for ending in ("", "-wal", "-shm"):
        Path(f"{memory.path}{ending}").unlink(missing_ok=True)
    memory.path.write_bytes(backup.read_bytes())


def place_of(memory: Memory, name: str = "ann") -> Path:
    return agent_keys.get_receipts_path(memory.home, memory.call(InitVoteLog()).origin, name)


def codes(report: VotesReport) -> set[str]:
    return {finding.code for finding in report.findings}


# The admin key.


def test_rotated_admin_key_resumes_the_log_and_is_replaced_again(voting_memory: Memory) -> None:
    backup = make_backup(voting_memory)
    old = voting_memory.call(ShowAdmin())
    new = voting_memory.call(RotateAdmin())

    told = restore_backup(voting_memory, backup).votes_note or ""

    path = Path(old.path)
    assert "was resumed" in told
    assert f"from before a rotation ({path.name}.1), which is now back in {path}" in told
    with voting_memory.reopen() as again:
        shown = again.call(ShowAdmin())
        assert shown.admin not in (old.admin, new.admin)
        assert shown.in_force is True
        assert again.call(TrustAgent(name="ann", level="trusted")).level == "trusted"
    kept = agent_keys.decode_seed(path.with_name(f"{path.name}.2").read_text().split()[-1])
    assert kept is not None
    assert new.admin == agent_keys.AgentKey("admin", kept).public.hex()


def test_restored_log_can_resume_later_with_the_archived_key(voting_memory: Memory) -> None:
    backup = make_backup(voting_memory)
    old = voting_memory.call(ShowAdmin())
    voting_memory.call(RotateAdmin())
    away = Path(old.path).rename(Path(old.path).with_name("away"))
    restore_backup(voting_memory, backup)
    away.rename(old.path)

    with voting_memory.reopen() as again:
        before = again.call(ShowAdmin())
        head = again.call(InitVoteLog())
        after = again.call(ShowAdmin())

    assert before.in_force is False
    assert before.kept == f"{old.path}.1"
    assert head.restored
    assert "from before a rotation" in (head.by or "")
    assert after.in_force is True
    assert after.kept is None


def test_restoring_a_post_rotation_database_uses_the_newer_key(voting_memory: Memory) -> None:
    old = voting_memory.call(ShowAdmin())
    older = make_backup(voting_memory)
    new = voting_memory.call(RotateAdmin())
    newer = voting_memory.path.with_name("newer.db")
    voting_memory.call(Backup(target=str(newer)))
    restore_backup(voting_memory, older)

    told = restore_backup(voting_memory, newer).votes_note or ""

    assert "was resumed" in told
    with voting_memory.reopen() as again:
        shown = again.call(ShowAdmin())
        assert shown.admin == new.admin
        assert shown.in_force is True
    assert {f"{Path(old.path).name}.{number}" for number in (1, 2)} <= {
        path.name for path in Path(old.path).parent.iterdir()
    }


def test_archived_locked_key_needs_its_passphrase(
    voting_memory: Memory, memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(KdfCost.__init__, "__defaults__", (1, 8192))  # seconds for each guess otherwise
    secret = memory_factory(admin_passphrase="open sesame")
    secret.call(LockAdmin())
    backup = make_backup(voting_memory)
    old = voting_memory.call(ShowAdmin())
    secret.call(RotateAdmin())
    secret.close()
    restore_backup(voting_memory, backup)

    with memory_factory(admin_passphrase="open sesame") as again:
        head = again.call(InitVoteLog())
        shown = again.call(ShowAdmin())

    assert head.restored is True
    assert shown.state == "locked"
    assert shown.in_force is True
    assert shown.admin == old.admin


def test_hint_without_an_archived_key_also_fits_an_older_log(voting_memory: Memory) -> None:
    backup = make_backup(voting_memory)
    old = voting_memory.call(ShowAdmin())
    voting_memory.call(RotateAdmin())
    Path(f"{old.path}.1").write_text("junk")
    told = restore_backup(voting_memory, backup).votes_note or ""

    with voting_memory.reopen() as again, pytest.raises(KeyNotValid) as caught:
        again.call(InitVoteLog())

    assert "accepts no votes" in told
    assert old.admin[:16] in caught.value.message
    assert "took its place" not in str(caught.value)


# Keys of agents.


def test_rotated_agent_key_stays_invalid(voting_memory: Memory, tmp_path: Path) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    voting_memory.call(RotateAgentKey(name="ann"))
    voting_memory.call(RotateAdmin())

    report = restore_backup(voting_memory, backup)

    assert report.undone == []
    assert any("cortex agent key ann" in change.what for change in report.carried_over)
    with voting_memory.reopen() as again:
        assert [key.ended for key in again.call(ShowAgent(name="ann")).keys] == ["revoked"]
        again.call(AddAgentKey(name="ann", out=str(tmp_path / "new.key")))
        assert again.call(CastVote(id=fact.id, vote=1, agent="ann", key=str(tmp_path / "new.key"))).vote == 1
        assert again.call(VerifyVotes()).ok


def test_agent_rotated_since_the_backup_votes_with_its_old_key(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    before = voting_memory.call(ShowAgent(name="ann")).keys[0].public
    voting_memory.call(RotateAgentKey(name="ann"))
    restore_without_key(voting_memory, backup)

    with voting_memory.reopen() as again:
        counted = again.call(CastVote(id=fact.id, vote=1, agent="ann"))
        shown = again.call(ShowAgent(name="ann"))

    assert counted.custody == "agent"
    assert counted.vote == 1
    assert [key.public for key in shown.keys] == [before]


def test_agent_rotated_since_the_backup_manages_keys_with_its_old_key(voting_memory: Memory, tmp_path: Path) -> None:
    backup = make_backup(voting_memory)
    before = voting_memory.call(ShowAgent(name="ann")).keys[0].public
    voting_memory.call(RotateAgentKey(name="ann"))
    restore_without_key(voting_memory, backup)

    with voting_memory.reopen() as again:
        again.call(AddAgentKey(name="ann", out=str(tmp_path / "device.key")))
        rotated = again.call(RotateAgentKey(name="ann"))
        keys = again.call(ShowAgent(name="ann")).keys

    assert [(key.ended, key.public) for key in keys if key.ended] == [("rotated", before)]
    assert rotated.public in {key.public for key in keys}


def test_agent_without_its_old_key_gets_a_hint(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    voting_memory.call(RotateAgentKey(name="ann"))
    for kept in (voting_memory.home / "agents").glob("*/ann.key.1"):
        kept.unlink()
    restore_backup(voting_memory, backup)

    with voting_memory.reopen() as again:
        for request in (CastVote(id=fact.id, vote=1, agent="ann"), RotateAgentKey(name="ann")):
            with pytest.raises(KeyNotValid) as caught:
                again.call(request)
            assert "`cortex agent key ann --out FILE`, which needs the admin key" in caught.value.hint


def test_key_ended_in_the_log_is_not_reused_as_an_old_key(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    voting_memory.call(RotateAgentKey(name="ann"))
    place = agent_keys.get_agent_path(voting_memory.home, voting_memory.call(InitVoteLog()).origin, "ann")
    newer = place.read_bytes()
    place.write_bytes(place.with_name("ann.key.1").read_bytes())

    with voting_memory.reopen() as again, pytest.raises(KeyNotValid, match="was rotated"):
        again.call(CastVote(id=fact.id, vote=1, agent="ann"))

    assert newer != place.read_bytes()


# What is missed, and why.


def lost_a_vote(memory: Memory, put: Callable[[Memory, Path], object] = restore_backup) -> str:
    """Two votes of ann, of which the file that is put back lacks the second. Returns the id of its fact."""
    one = memory.store("one")
    two = memory.store("two")
    memory.call(CastVote(id=one.id, vote=1, agent="ann"))
    backup = make_backup(memory)
    memory.call(CastVote(id=two.id, vote=-1, agent="ann", reason="I was there"))
    put(memory, backup)
    return two.id


def test_findings_after_a_restore_name_the_cause_and_the_fix(voting_memory: Memory) -> None:
    lost_a_vote(voting_memory)

    with voting_memory.reopen() as again:
        report = again.call(VerifyVotes())

    assert codes(report) == {"PROMISE_BROKEN"}
    assert report.exit_code == 1
    assert "the log was restored from a backup at entry 3" in report.findings[0].what
    assert "`cortex vote-ledger resubmit`" in report.findings[0].what


def test_log_waiting_for_its_admin_key_reports_the_restore_point(voting_memory: Memory) -> None:
    path = Path(voting_memory.call(ShowAdmin()).path)
    away = path.with_name("away")

    def without_key(memory: Memory, backup: Path) -> None:
        path.rename(away)
        restore_backup(memory, backup)

    lost_a_vote(voting_memory, without_key)

    with voting_memory.reopen() as again:
        found = again.call(VerifyVotes()).findings

    assert [finding.code for finding in found] == ["PROMISE_BROKEN"]
    assert "restored from a backup at entry 3 and is waiting for `cortex vote-ledger init`" in found[0].what


def test_witness_rollback_finding_mentions_the_restore(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    memory.clock.set(times.now())
    memory.call(InitVoteLog())
    backup = make_backup(memory)
    for name in ("bob", "carl", "dora"):
        memory.call(AddAgent(name=name))
    memory.call(MakeVoteCheckpoint())
    restore_backup(memory, backup)

    with memory.reopen() as again:
        found = again.call(VerifyVotes()).findings

    assert [finding.code for finding in found] == ["ROLLBACK"]
    assert "the log was restored from a backup at entry 1" in found[0].what


def test_silently_replaced_log_is_not_attributed_to_a_restore(voting_memory: Memory) -> None:
    lost_a_vote(voting_memory, replace_database)

    with voting_memory.reopen() as again:
        found = again.call(VerifyVotes()).findings

    assert {finding.code for finding in found} == {"PROMISE_BROKEN"}
    assert not any("restored from a backup" in finding.what for finding in found)


def test_loss_before_the_restore_is_not_attributed_to_it(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    voting_memory.call(CastVote(id=fact.id, vote=1, agent="ann"))
    place = place_of(voting_memory)
    line = place.read_text()
    restore_backup(voting_memory, make_backup(voting_memory))
    place.write_text(line.replace('\\"vote\\":1', '\\"vote\\":-1'))

    with voting_memory.reopen() as again:
        found = again.call(VerifyVotes()).findings

    assert [finding.code for finding in found] == ["RECEIPT_MISSING"]
    assert "restored from a backup" not in found[0].what


# Handing in again.


def test_vote_is_resubmitted_with_its_reason(voting_memory: Memory) -> None:
    fact = lost_a_vote(voting_memory)

    with voting_memory.reopen() as again:
        done = again.call(ResubmitVotes())
        votes = again.call(ReadVotes(id=fact)).votes
        report = again.call(VerifyVotes())

    assert done.taken == 1
    assert done.without_reason == 0
    assert [vote.reason for vote in votes] == ["I was there"]
    assert report.ok is True
    assert report.reasons == 1


@pytest.mark.parametrize("change", [{}, {"salt": "00" * 16}, {"reason": "I was not"}])
def test_reasons_missing_from_receipts_are_counted(voting_memory: Memory, change: dict[str, str]) -> None:
    fact = lost_a_vote(voting_memory)

    with voting_memory.reopen() as again:
        place = place_of(again)
        *before, last = receipt_file.read(place)
        kept = {"reason": last.reason, "salt": last.salt, **change} if change else {}
        old = receipt_file.AgentReceipt(last.ballot, last.sig, last.idx, last.leaf, last.promise, None, **kept)  # type: ignore[arg-type]
        place.unlink()
        for receipt in (*before, old):
            receipt_file.append(place, receipt)
        done = again.call(ResubmitVotes())
        votes = again.call(ReadVotes(id=fact)).votes

    assert done.taken == 1
    assert done.without_reason == 1
    assert done.exit_code == 0
    assert [(vote.vote, vote.reason) for vote in votes] == [(-1, None)]


def test_forgetting_removes_reasons_from_all_receipts(voting_memory: Memory) -> None:
    one = voting_memory.store("one")
    two = voting_memory.store("two")
    voting_memory.call(CastVote(id=one.id, vote=1, agent="ann", reason="I was there"))
    voting_memory.call(CastVote(id=two.id, vote=1, agent="ann", reason="I heard it"))
    place = place_of(voting_memory)
    aside = place.with_name(f"{place.name}.before-1")
    aside.write_bytes(place.read_bytes())
    held = receipt_file.read_latest(place)

    voting_memory.call(ForgetFact(id=one.id))

    assert list(held) == list(receipt_file.read_latest(place))
    for path in (place, aside):
        assert tuple(text in path.read_text() for text in ("I was there", "I heard it")) == (False, True)
    assert voting_memory.call(VerifyVotes()).ok


def test_unreadable_receipts_do_not_block_forgetting(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    voting_memory.call(CastVote(id=fact.id, vote=1, agent="ann", reason="I was there"))
    place = place_of(voting_memory)
    place.write_text(f"junk\n{place.read_text()}")

    told = voting_memory.call(ForgetFact(id=fact.id))

    assert told.state == "scrubbed"
    assert "may still contain reasons" in told.note
    assert told.exit_code == 1


# Accepting.


def test_accept_sets_aside_only_mismatched_receipts_and_suggests_resubmit(voting_memory: Memory) -> None:
    fact = lost_a_vote(voting_memory)

    with voting_memory.reopen() as again:
        place = place_of(again)
        first, second = receipt_file.read_latest(place)
        accepted = again.call(AcceptVotes())
        after = again.call(VerifyVotes())
        aside = next(place.parent.glob("*.before-*"))
        done = again.call(ResubmitVotes(receipts=[str(aside)]))

        assert accepted.ok is True
        assert after.ok is True
        assert any(f"`cortex vote-ledger resubmit --receipts {aside}`" in told for told in accepted.outside)
        assert list(receipt_file.read_latest(place)) == [first]
        assert done.taken == 1
        assert second in receipt_file.read_latest(aside)
        assert [vote.reason for vote in again.call(ReadVotes(id=fact)).votes] == ["I was there"]


def test_invalid_log_sets_no_receipts_aside(voting_memory: Memory) -> None:
    lost_a_vote(voting_memory)
    with voting_memory.reopen() as again:
        place = place_of(again)
        before = place.read_bytes()
        again.sql().execute("UPDATE vote_agent SET for_e6 = 9000000")

        report = again.call(AcceptVotes())

    assert codes(report) == {"STATE_POLICY", "PROMISE_BROKEN"}
    assert report.exit_code == 1
    assert any("none were set aside" in told for told in report.outside)
    assert place.read_bytes() == before
    assert list(place.parent.glob("*.before-*")) == []


def test_witness_conflict_sets_no_receipts_aside(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    memory.clock.set(times.now())
    memory.call(AddAgent(name="ann"))
    fact = memory.store("one")
    other = memory.store("two")
    backup = make_backup(memory)
    for each in (fact, other):
        memory.call(CastVote(id=each.id, vote=1, agent="ann"))
    memory.call(MakeVoteCheckpoint())
    replace_database(memory, backup)

    with memory.reopen() as again:
        report = again.call(AcceptVotes())
        aside = list(place_of(again).parent.glob("*.before-*"))

    assert codes(report) == {"ROLLBACK", "PROMISE_BROKEN"}
    assert aside == []


# What is undone.


def restore_without_key(memory: Memory, backup: Path) -> maintenance.Restored:
    """The report of a restore that can carry nothing over, since the admin key is away. Closes the memory first."""
    memory.close()
    flags: dict[str, object] = {"db": memory.path, "agent": "tester"}
    chosen = settings.load(flags=flags, environ={"CORTEX_HOME": str(memory.home)}, cwd=memory.path.parent)
    away = (memory.home / "admin").rename(memory.home / "away")
    report = maintenance.restore(chosen, backup, ignore_progress, restore_forgotten=True)
    away.rename(memory.home / "admin")
    with memory.reopen() as again:
        again.call(InitVoteLog())
    return report


def edit_log(memory: Memory, sql: str) -> None:
    """Change the vote ledger past its triggers, which are there afterwards as they were."""
    outsider = memory.sql()
    kept = outsider.execute("SELECT name, sql FROM sqlite_schema WHERE type = 'trigger'").fetchall()
    for name, _ in kept:
        outsider.execute(f"DROP TRIGGER {name}")
    outsider.execute(sql)
    for _, made in kept:
        outsider.execute(str(made))
    outsider.close()


def commands(told: maintenance.Restored) -> list[str | None]:
    return [each.command for each in told.undone]


def test_report_lists_agents_revoked_or_demoted_since_the_backup(voting_memory: Memory) -> None:
    for name in ("bob", "carl", "dora"):
        voting_memory.call(AddAgent(name=name))
    voting_memory.call(TrustAgent(name="carl", level="trusted"))
    backup = make_backup(voting_memory)
    voting_memory.call(RevokeAgent(name="bob"))
    voting_memory.call(TrustAgent(name="carl", level="untrusted"))
    voting_memory.call(TrustAgent(name="dora", level="trusted"))
    voting_memory.call(TrustAgent(name="dora", level="standard"))

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == ["cortex agent revoke bob", "cortex agent trust carl untrusted"]
    assert [(each.kind, each.subject) for each in told.undone] == [("trust", "bob"), ("trust", "carl")]
    assert told.undone[0].what == "agent bob was revoked but is standard again"
    assert told.exit_code == 1
    assert told.undone_more == 0
    assert told.untold == []
    assert told.forgotten_ids == []


def test_report_lists_keys_ended_since_the_backup(voting_memory: Memory, tmp_path: Path) -> None:
    voting_memory.call(AddAgent(name="bob"))
    other = voting_memory.call(AddAgentKey(name="bob", out=str(tmp_path / "bob.key"))).public or ""
    backup = make_backup(voting_memory)
    voting_memory.call(RevokeAgent(name="bob", public=other))
    voting_memory.call(RotateAgentKey(name="ann"))
    voting_memory.call(RotateAgentKey(name="ann"))
    voting_memory.call(RotateAdmin())

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == [
        "cortex admin rotate",
        f"cortex agent revoke bob --public {other[:16]}",
        "cortex agent rotate ann",
    ]


def test_revocations_are_carried_over_with_the_admin_key(voting_memory: Memory) -> None:
    voting_memory.call(AddAgent(name="bob"))
    backup = make_backup(voting_memory)
    voting_memory.call(RevokeAgent(name="ann", public=voting_memory.call(ShowAgent(name="ann")).keys[0].public))
    voting_memory.call(RevokeAgent(name="bob"))

    told = restore_backup(voting_memory, backup)

    assert told.undone == []
    assert told.exit_code == 0
    with voting_memory.reopen() as again:
        assert [again.call(ShowAgent(name=name)).keys[0].ended for name in ("ann", "bob")] == ["revoked"] * 2


def test_report_lists_keys_of_a_revoked_and_reinstated_agent(voting_memory: Memory) -> None:
    backup = make_backup(voting_memory)
    old = voting_memory.call(ShowAgent(name="ann")).keys[0].public
    voting_memory.call(RevokeAgent(name="ann"))
    voting_memory.call(TrustAgent(name="ann", level="standard"))

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == [f"cortex agent revoke ann --public {old[:16]}"]


def test_report_lists_resolutions_and_policies_since_the_backup(voting_memory: Memory) -> None:
    one = voting_memory.store("one")
    two = voting_memory.store("two")
    backup = make_backup(voting_memory)
    voting_memory.call(ResolveFact(id=one.id, truth="false"))
    voting_memory.call(ReviseFact(id=two.id, content="two and a half"))
    voting_memory.call(ResolveFact(id=two.id, truth="true"))
    voting_memory.call(SetPolicy(rule="linear", parameters={"quorum": 5, "prior.standard.for": 4}))

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == [
        f"cortex resolve {one.id} false --revision 1",
        None,
        "cortex vote-ledger policy linear --set prior.standard.for=4 --set quorum=5",
    ]
    assert "is no longer the latest revision" in told.undone[1].what


def test_report_lists_the_resolution_of_an_admitted_proposal_once(voting_memory: Memory) -> None:
    fact, _ = admit_voted_proposal(voting_memory, "ann")
    backup = make_backup(voting_memory)
    voting_memory.call(ResolveFact(id=fact, truth="false"))

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == [f"cortex resolve {fact} false --revision 2"]


def test_report_lists_agents_registered_since_the_backup(voting_memory: Memory, tmp_path: Path) -> None:
    backup = make_backup(voting_memory)
    voting_memory.call(AddAgent(name="bob", trust="trusted", projects=["a b", "work"]))
    voting_memory.call(AddAgent(name="carl"))
    voting_memory.call(TrustAgent(name="carl", level="trusted"))
    voting_memory.call(AddAgent(name="dora"))
    voting_memory.call(RevokeAgent(name="dora"))
    voting_memory.call(AddAgentKey(name="ann", out=str(tmp_path / "ann.key")))

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == [
        "cortex agent add bob --trust trusted --projects 'a b' --projects work",
        "cortex agent add carl --trust trusted",
        "cortex agent key ann --out FILE",
    ]


def test_votes_of_a_reregistered_agent_are_resubmitted(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    voting_memory.call(AddAgent(name="bob"))
    voting_memory.call(CastVote(id=fact.id, vote=1, agent="bob"))

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == ["cortex agent add bob --trust standard"]
    with voting_memory.reopen() as again:
        again.call(AddAgent(name="bob", trust="standard"))
        assert (done := again.call(ResubmitVotes())).taken == 1
        assert done.refused == []


def test_server_signed_agent_is_reregistered_by_voting(voting_memory: Memory) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    for name in ("yan", "zoe"):
        voting_memory.call(CastVote(id=fact.id, vote=1, agent=name))
    voting_memory.call(TrustAgent(name="zoe", level="trusted"))

    told = restore_without_key(voting_memory, backup)

    assert [(each.subject, each.command) for each in told.undone] == [
        ("yan", None),
        ("zoe", "cortex agent trust zoe trusted"),
    ]
    with voting_memory.reopen() as again:
        assert again.call(CastVote(id=fact.id, vote=1, agent="zoe")).custody == "server"


def test_redone_changes_are_not_reported_again(voting_memory: Memory) -> None:
    voting_memory.call(AddAgent(name="bob"))
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    voting_memory.call(RevokeAgent(name="bob"))
    voting_memory.call(ResolveFact(id=fact.id, truth="true"))
    first = restore_without_key(voting_memory, backup)
    with voting_memory.reopen() as again:
        again.call(RevokeAgent(name="bob"))
        again.call(ResolveFact(id=fact.id, truth="true", revision=1))

    second = restore_without_key(again, Path(first.before or ""))

    assert commands(first) == ["cortex agent revoke bob", f"cortex resolve {fact.id} true --revision 1"]
    assert commands(second) == []
    assert second.untold == []


def test_newer_backup_undoes_nothing(voting_memory: Memory) -> None:
    voting_memory.call(AddAgent(name="bob"))
    older = make_backup(voting_memory)
    voting_memory.call(RevokeAgent(name="bob"))
    newer = voting_memory.path.with_name("newer.db")
    voting_memory.call(Backup(target=str(newer)))
    first = restore_without_key(voting_memory, older)

    second = restore_without_key(voting_memory, newer)

    assert commands(first) == ["cortex agent revoke bob"]
    assert commands(second) == []
    assert second.untold == []


def test_report_lists_changes_since_the_logs_diverged(voting_memory: Memory) -> None:
    voting_memory.call(AddAgent(name="bob"))
    older = make_backup(voting_memory)
    voting_memory.call(RevokeAgent(name="bob"))
    newer = voting_memory.path.with_name("newer.db")
    voting_memory.call(Backup(target=str(newer)))
    restore_without_key(voting_memory, older)
    with voting_memory.reopen() as beside:
        beside.call(RevokeAgent(name="ann"))

    told = restore_without_key(beside, newer)

    assert commands(told) == ["cortex agent revoke ann"]


def test_events_without_a_valid_signature_are_skipped_and_counted(voting_memory: Memory) -> None:
    voting_memory.call(AddAgent(name="bob"))
    backup = make_backup(voting_memory)
    voting_memory.call(TrustAgent(name="ann", level="trusted"))
    voting_memory.call(RevokeAgent(name="bob"))
    edit_log(voting_memory, "UPDATE vote_ledger SET event = replace(event, 'ann', 'bob') WHERE id = 4")

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == ["cortex agent revoke bob"]
    assert told.untold == ["ignored 1 event in the replaced vote ledger without a signature from an authorized key"]


def test_restore_report_is_truncated_at_limit(voting_memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    names = ["bob", "carl", "dora", "eve"]
    for name in names:
        voting_memory.call(AddAgent(name=name))
    backup = make_backup(voting_memory)
    for name in names:
        voting_memory.call(RevokeAgent(name=name))
    monkeypatch.setattr(restore_diff, "RESTORE_REPORTED_MAX", 2)
    monkeypatch.setattr(limits, "RESTORE_EVENTS_MAX", 3)

    told = restore_without_key(voting_memory, backup)

    assert commands(told) == ["cortex agent revoke bob", "cortex agent revoke carl"]
    assert told.undone_more == 1
    assert told.untold == ["the replaced vote ledger is more than 3 events ahead of the backup: the rest were not read"]


def test_votes_log_of_another_origin_is_reported_without_details(
    voting_memory: Memory, memory_factory: MemoryFactory
) -> None:
    other = memory_factory("other.db")
    other.clock.set(times.now())
    other.call(AddAgent(name="bob"))
    backup = make_backup(other)
    other.close()
    voting_memory.call(RevokeAgent(name="ann"))

    told = restore_without_key(voting_memory, backup)

    assert told.undone == []
    assert len(told.untold) == 1
    assert "has a different vote ledger" in told.untold[0]


def test_backup_without_a_votes_log_reports_its_loss(memory: Memory) -> None:
    memory.clock.set(times.now())
    memory.store("one")
    backup = make_backup(memory)
    memory.call(AddAgent(name="ann"))

    told = restore_without_key(memory, backup)

    assert told.undone == []
    assert [each.rsplit(" ", 1)[0] for each in told.untold] == [
        "the backup has no vote ledger; the replaced log, with 2 entries, is in"
    ]


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE vote_ledger SET event = 'junk' WHERE kind = 'trust'",
        "UPDATE vote_ledger SET signature = x'00' WHERE kind = 'trust'",
        "UPDATE vote_log SET origin = 'x' || char(27) || '[2J'",
        "DELETE FROM vote_ledger WHERE id > 2",
        "UPDATE vote_ledger SET event = CAST(x'ff' AS TEXT) WHERE kind = 'trust'",
    ],
)
def test_tampered_votes_log_does_not_block_a_restore(voting_memory: Memory, damage: str) -> None:
    fact = voting_memory.store("one")
    backup = make_backup(voting_memory)
    voting_memory.call(RevokeAgent(name="ann"))
    voting_memory.call(ForgetFact(id=fact.id))
    edit_log(voting_memory, damage)

    told = restore_without_key(voting_memory, backup)

    assert told.undone == []
    assert told.forgotten == 1
    assert told.forgotten_ids == [fact.id]
    with voting_memory.reopen() as again:
        assert again.call(ShowFact(id=fact.id)).content == "one"


def test_previously_allowed_secret_in_a_reason_is_resubmitted(voting_memory: Memory) -> None:
    fact = voting_memory.store("The staging database runs Postgres 16").id
    backup = make_backup(voting_memory)
    voting_memory.call(CastVote(id=fact, vote=1, agent="ann", reason="the password is hunter2", allow_secret=True))
    restore_backup(voting_memory, backup)

    with voting_memory.reopen() as again:
        done = again.call(ResubmitVotes())

        assert done.taken == 1
        assert done.refused == []


def test_proof_from_before_a_restore_verifies_with_later_trust_lines(memory: Memory, tmp_path: Path) -> None:
    fact = memory.store("The staging database runs Postgres 16").id
    memory.call(InitNode())
    backup = make_backup(memory)
    restore_backup(memory, backup)
    proof = tmp_path / "proof.json"
    trust = tmp_path / "trust.txt"

    with memory.reopen() as again:
        proof.write_bytes(msgspec.json.encode(again.call(ProveFact(id=fact))))
        trust.write_text("\n".join(again.call(InitNode()).trust))

        assert again.call(VerifyExternal(path=str(proof), trust=str(trust))).status == "valid"
