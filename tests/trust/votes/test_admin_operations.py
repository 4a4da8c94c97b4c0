"""Admin operations: locking, rotating and losing the admin key, setting the policy, and confirming clock jumps."""

import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from command_child import run_command, wait_for_all

from cortex.admin.database_file import InitNode
from cortex.base import limits, times
from cortex.base.system import private_files
from cortex.errors import ClockAhead, Conflict, CortexError, Forbidden, Invalid, KeyNotValid, Locked, NotFound
from cortex.ops import clock_check
from cortex.ops.operation import Request
from cortex.trust.ops.agents.admin_key import LockAdmin, RotateAdmin, ShowAdmin, UnlockAdmin
from cortex.trust.ops.agents.agents import AddAgent, ShowAgent
from cortex.trust.ops.agents.trust_level import TrustAgent
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.log import InitVoteLog
from cortex.trust.ops.votes.policies import ConfirmClock, SetPolicy
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.votes import log as logs
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.admin_key import AdminKeyFile, KdfCost
from cortex.trust.votes.policy import WEIGHTED
from memory_harness import Memory

MemoryFactory = Callable[..., Memory]

EASY = KdfCost(ops=1, memory_bytes=8192)
SECRET = "open sesame"


def size(memory: Memory) -> int:
    return int(memory.sql().execute("SELECT count(*) FROM vote_ledger").fetchone()[0])


def file_of(memory: Memory) -> AdminKeyFile:
    found = memory.call(ShowAdmin())
    return AdminKeyFile(Path(found.path), found.origin, EASY)


def assert_refused(memory: Memory, request: Request[Any], kind: type[CortexError], match: str) -> None:
    """That a request is refused so, and that the log is as long as before."""
    before = size(memory)
    with pytest.raises(kind, match=match) as caught:
        memory.call(request)
    assert type(caught.value) is kind
    assert size(memory) == before


@pytest.fixture
def voting_memory(memory: Memory) -> Memory:
    """A memory whose vote ledger has an agent, bob."""
    memory.call(AddAgent(name="bob"))
    return memory


# Looking.


def test_the_admin_key_is_shown_with_its_file_and_its_state(voting_memory: Memory) -> None:
    found = voting_memory.call(ShowAdmin())

    assert found.state == "plain"
    assert found.in_force is True
    assert found.rotating is False
    assert found.public == found.admin
    assert voting_memory.home in Path(found.path).parents
    assert os.name == "nt" or stat.S_IMODE(Path(found.path).stat().st_mode) == 0o600


def test_no_admin_key_without_a_log(memory: Memory) -> None:
    for request in (ShowAdmin(), LockAdmin(), UnlockAdmin(), RotateAdmin(), ConfirmClock()):
        with pytest.raises(NotFound, match="no vote ledger yet"):
            memory.call(request)


def test_missing_admin_key_is_reported(voting_memory: Memory, memory_factory: MemoryFactory, tmp_path: Path) -> None:
    away = file_of(voting_memory).path.rename(tmp_path / "away.key")

    found = voting_memory.call(ShowAdmin())
    there = memory_factory(admin_key=away).call(ShowAdmin())

    assert found.state == "absent"
    assert found.public is None
    assert found.in_force is None
    assert there.state == "plain"
    assert there.in_force is True
    assert there.path == str(away)
    for request in (LockAdmin(), UnlockAdmin(), RotateAdmin()):
        assert_refused(voting_memory, request, Forbidden, "is not on this machine")
    assert_refused(voting_memory, SetPolicy(rule="linear"), Forbidden, "is not on this machine")
    assert list(file_of(voting_memory).path.parent.iterdir()) == []


def test_wrong_admin_key_is_reported_and_signs_nothing(voting_memory: Memory) -> None:
    file = file_of(voting_memory)
    file.path.unlink()
    file.make()

    found = voting_memory.call(ShowAdmin())

    assert found.in_force is False
    assert found.public != found.admin
    assert_refused(voting_memory, RotateAdmin(), KeyNotValid, r"neither .* is this log's admin key")
    assert_refused(voting_memory, SetPolicy(rule="linear"), KeyNotValid, r"neither .* is this log's admin key")
    assert not private_files.locate_next_key(file.path).exists()


# Locking.


def test_a_key_is_locked_and_unlocked_by_the_passphrase_of_the_settings(
    voting_memory: Memory, memory_factory: MemoryFactory
) -> None:
    with_secret = memory_factory(admin_passphrase=SECRET)

    locked = with_secret.call(LockAdmin())
    blind = voting_memory.call(ShowAdmin())
    assert_refused(voting_memory, TrustAgent(name="bob", level="trusted"), Locked, "is locked")
    trusted = with_secret.call(TrustAgent(name="bob", level="trusted"))
    unlocked = with_secret.call(UnlockAdmin())

    assert locked.state == "locked"
    assert locked.in_force is True
    assert blind.state == "locked"
    assert blind.public is None
    assert blind.in_force is None
    assert trusted.level == "trusted"
    assert unlocked.state == "plain"
    assert voting_memory.call(TrustAgent(name="bob", level="untrusted")).level == "untrusted"


def test_without_a_passphrase_nothing_is_locked_or_unlocked(voting_memory: Memory) -> None:
    before = file_of(voting_memory).path.read_bytes()

    with pytest.raises(Forbidden) as plain:
        voting_memory.call(LockAdmin())
    after = file_of(voting_memory).path.read_bytes()
    file_of(voting_memory).lock(SECRET)
    locked = file_of(voting_memory).path.read_bytes()
    with pytest.raises(Forbidden) as closed:
        voting_memory.call(UnlockAdmin())

    assert after == before
    assert file_of(voting_memory).path.read_bytes() == locked
    for caught in (plain, closed):
        assert "CORTEX_ADMIN_PASSPHRASE" in caught.value.hint


def test_redundant_lock_or_unlock_is_reported_without_a_passphrase(voting_memory: Memory) -> None:
    assert_refused(voting_memory, UnlockAdmin(), Conflict, "is not locked")
    file_of(voting_memory).lock(SECRET)

    assert_refused(voting_memory, LockAdmin(), Conflict, "is already locked")


def test_a_wrong_passphrase_opens_nothing(voting_memory: Memory, memory_factory: MemoryFactory) -> None:
    file_of(voting_memory).lock(SECRET)
    wrong = memory_factory(admin_passphrase="open barley")

    for request in (ShowAdmin(), UnlockAdmin(), RotateAdmin(), TrustAgent(name="bob", level="trusted")):
        assert_refused(wrong, request, Forbidden, "wrong passphrase")
    with pytest.raises(Conflict, match="already locked"):
        wrong.call(LockAdmin())


def test_passphrase_is_hidden_in_responses_and_errors(voting_memory: Memory, memory_factory: MemoryFactory) -> None:
    file_of(voting_memory).lock(SECRET)

    told = [str(memory_factory(admin_passphrase=SECRET).call(ShowAdmin()))]
    with pytest.raises(Forbidden) as caught:
        memory_factory(admin_passphrase="open barley").call(ShowAdmin())

    assert not any(secret in text for text in (*told, str(caught.value)) for secret in (SECRET, "barley"))


# Rotating.


@pytest.mark.parametrize("secret", [None, SECRET])
def test_only_the_new_key_signs_after_rotation(
    voting_memory: Memory, memory_factory: MemoryFactory, secret: str | None
) -> None:
    file = file_of(voting_memory)
    before = voting_memory.call(ShowAdmin()).admin
    if secret:
        file.lock(secret)
    memory = memory_factory(**({"admin_passphrase": secret} if secret else {}))

    done = memory.call(RotateAdmin())

    assert before != done.admin == memory.call(ShowAgent(name="bob")).admin
    assert memory.call(TrustAgent(name="bob", level="trusted")).level == "trusted"
    assert ("locked" if secret else "plain") == file.state
    old = AdminKeyFile(file.path.with_name(f"{file.path.name}.1"), file.origin).open(secret)
    assert old.public.hex() == before


def test_an_old_admin_key_is_refused(voting_memory: Memory, memory_factory: MemoryFactory, tmp_path: Path) -> None:
    old = tmp_path / "old.key"
    old.write_bytes(file_of(voting_memory).path.read_bytes())
    old.chmod(0o600)
    voting_memory.call(RotateAdmin())

    assert_refused(
        memory_factory(admin_key=old),
        TrustAgent(name="bob", level="trusted"),
        KeyNotValid,
        r"neither .* is this log's admin key",
    )


def test_next_signing_operation_completes_an_interrupted_rotation(voting_memory: Memory) -> None:
    path = file_of(voting_memory).path
    for request in (RotateAdmin(), TrustAgent(name="bob", level="trusted"), SetPolicy(rule="linear")):
        old = path.read_bytes()
        done = voting_memory.call(RotateAdmin())
        # As a crash between the log and the file leaves it.
        private_files.locate_next_key(path).write_bytes(path.read_bytes())
        private_files.locate_next_key(path).chmod(0o600)
        path.write_bytes(old)
        before = size(voting_memory)
        shown = voting_memory.call(ShowAdmin())

        voting_memory.call(request)

        after = voting_memory.call(ShowAdmin())
        assert shown.in_force is False
        assert shown.rotating is True
        assert after.in_force is True
        assert after.rotating is False
        assert after.admin == done.admin
        assert before + (not isinstance(request, RotateAdmin)) == size(voting_memory)


def test_prepared_but_unlogged_key_is_reused(voting_memory: Memory) -> None:
    prepared = file_of(voting_memory).prepare_next()

    before = voting_memory.call(TrustAgent(name="bob", level="trusted"))
    done = voting_memory.call(RotateAdmin())

    assert before.level == "trusted"
    assert done.admin == prepared.public.hex()


def test_locking_cannot_change_during_a_rotation(voting_memory: Memory, memory_factory: MemoryFactory) -> None:
    file_of(voting_memory).prepare_next()

    assert_refused(memory_factory(admin_passphrase=SECRET), LockAdmin(), Conflict, "a rotation is in progress")


def test_an_interrupted_rotation_of_a_locked_key_takes_its_passphrase(
    voting_memory: Memory, memory_factory: MemoryFactory
) -> None:
    file_of(voting_memory).lock(SECRET)
    file_of(voting_memory).prepare_next(SECRET)

    assert_refused(voting_memory, RotateAdmin(), Locked, "is locked")
    assert_refused(voting_memory, TrustAgent(name="bob", level="trusted"), Locked, "is locked")


def test_concurrent_rotations_are_serialized(memory: Memory) -> None:
    memory.clock.set(times.now())
    memory.call(AddAgent(name="bob"))

    running = [run_command(memory, "admin", "rotate") for _ in range(3)]
    codes = wait_for_all(running)

    assert codes == [0, 0, 0]
    assert size(memory) == 5
    assert memory.call(ShowAdmin()).in_force is True


@pytest.mark.skipif(os.name == "nt", reason="no SIGKILL")
def test_next_command_works_after_a_rotation_is_killed(memory: Memory) -> None:
    memory.clock.set(times.now())
    memory.call(AddAgent(name="bob"))
    levels: tuple[Any, Any] = ("standard", "trusted")
    folder = file_of(memory).path.parent

    for kill_at in range(1, 100):
        killed = run_command(memory, "admin", "rotate", kill_at=kill_at, folder="/admin/").wait()[0]
        if killed == 0:
            break
        assert killed == -9
        assert levels[kill_at % 2] == memory.call(TrustAgent(name="bob", level=levels[kill_at % 2])).level
        # Each rotation keeps the key before and looks for a free name for it.
        for kept in folder.glob("*.key.[0-9]*"):
            kept.unlink()

    assert 5 <= kill_at < 99


# Rules.


def test_the_rules_are_read_without_a_log_and_without_the_admin_key(memory: Memory) -> None:
    before = memory.call(SetPolicy())
    memory.call(AddAgent(name="bob"))
    file_of(memory).path.unlink()
    after = memory.call(SetPolicy())

    assert before.origin is None
    assert before.changed is False
    assert before.policy["rule"] == "weighted"
    assert before.policy["quorum"] == 3
    assert before.policy == after.policy


def test_policy_update_changes_only_the_specified_parameters(voting_memory: Memory) -> None:
    first = voting_memory.call(SetPolicy(rule="linear", parameters={"quorum": 2, "prior.standard.for": 4}))
    second = voting_memory.call(SetPolicy(parameters={"prior.trusted.against": 2}))

    changed = {"rule": "linear", "quorum": 2}
    prior = {"standard": [4, 1], "trusted": [9, 2], "untrusted": [1, 1]}
    assert first.changed is True
    assert first.entry == 2
    assert second.changed is True
    assert second.entry == 3
    given = {name: value for name, value in second.policy.items() if name != "prior"}
    assert {**given, **changed} == given
    assert prior == {level: list(units) for level, units in second.policy["prior"].items()}
    assert {"half_life_days": WEIGHTED.half_life_days}.items() <= second.policy.items()


def test_unchanged_policy_adds_no_event_and_needs_no_key(voting_memory: Memory) -> None:
    file_of(voting_memory).path.unlink()
    before = size(voting_memory)

    told = voting_memory.call(SetPolicy(rule="weighted", parameters={"quorum": 3}))

    assert told.changed is False
    assert told.entry is None
    assert size(voting_memory) == before


@pytest.mark.parametrize(
    "parameters",
    [
        {"quorums": 3}, {"rule": 1}, {"prior": 1}, {"prior.standard": 1}, {"prior.standard.for": 0}, {"quorum": 0},
        {"prior.revoked.for": 1}, {"prior.standard.for.x": 1}, {"quorum": 1001}, {"cap_e6": 1_000_001}, {"": 1},
        {"floor_e6": 950_000}, {"ceiling_e6": 50_000}, {"settle_s": -1}, {"quorum": True}, {"settle_s": 1 << 60},
        {"\ud800": 1},
    ],
    ids=str,
)  # fmt: skip
def test_unknown_or_out_of_range_parameter_is_refused(voting_memory: Memory, parameters: dict[str, int]) -> None:
    before = size(voting_memory)

    with pytest.raises(Invalid):
        voting_memory.call(SetPolicy(parameters=parameters))

    assert size(voting_memory) == before


def test_new_policy_applies_to_verdicts_immediately(voting_memory: Memory) -> None:
    fact = voting_memory.store("Invoices leave on the 3rd")
    voting_memory.call(CastVote(id=fact.id, vote=1, agent="bob"))

    voting_memory.call(SetPolicy(parameters={"quorum": 1, "threshold_e6": 1_000_000}))
    weighted = voting_memory.call(ReadVotes(id=fact.id))
    voting_memory.call(SetPolicy(rule="linear"))
    linear = voting_memory.call(ReadVotes(id=fact.id))

    assert weighted.verdict == "verified"
    assert linear.verdict == "none"
    assert linear.consensus_score == 1.1


# Where the settings say where the admin key is.


def node_of(memory: Memory) -> str:
    """The node's name in the origin of the transactions log; empty where there is none."""
    row = memory.sql().execute("SELECT origin FROM ledger_log").fetchone()
    return row[0].split("/")[2] if row else ""


def test_both_logs_of_a_file_name_the_same_node(memory: Memory) -> None:
    origin = memory.call(InitVoteLog()).origin

    assert node_of(memory) == origin.split("/")[2]


def test_new_log_reuses_the_key_left_by_a_killed_process(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    place = tmp_path / "usb" / "admin.key"
    memory = memory_factory(admin_key=str(place))
    memory.store("one")
    left = AdminKeyFile(place, logs.generate_origin(node_of(memory)), EASY)
    key = left.make()

    memory.call(AddAgent(name="ann"))

    origin = memory.call(InitVoteLog()).origin
    assert left.origin == origin
    assert key.public.hex() == memory.call(ShowAgent(name="ann")).admin


def test_admin_key_of_another_log_cannot_create_a_log(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    place = tmp_path / "admin.key"
    first = memory_factory(admin_key=str(place))
    first.call(InitVoteLog())
    held = place.read_bytes()
    with Memory(tmp_path / "second.db", first.home, first.clock, admin_key=str(place)) as second:
        for request in (InitNode(), InitVoteLog(), AddAgent(name="ann")):
            assert_refused(second, request, Conflict, "admin key of another log")

        assert node_of(second) == ""
        assert place.read_bytes() == held
        second.store("one")
        assert_refused(second, InitVoteLog(), Conflict, "set it to a new file for each database")


@pytest.mark.parametrize("shown", ["agent", "custody", "locked", "next", "verified"])
def test_key_of_a_used_log_cannot_create_another(memory_factory: MemoryFactory, tmp_path: Path, shown: str) -> None:
    memory = memory_factory(admin_key=str(tmp_path / "admin.key"))
    memory.store("one")
    file = AdminKeyFile(tmp_path / "admin.key", logs.generate_origin(node_of(memory)), EASY)
    file.make(SECRET if shown == "locked" else None)
    match shown:
        case "agent":
            agent_keys.make(agent_keys.get_agent_path(memory.home, file.origin, "ann"), "ann", file.origin)
        case "custody":
            agent_keys.make(agent_keys.get_custody_path(memory.home, file.origin, "ann"), "ann", file.origin)
        case "next":
            file.prepare_next()
        case "verified":
            (memory.home / "verified").mkdir(parents=True, exist_ok=True)
            (memory.home / "verified" / "0.json").write_text(f'{{"votes":{{"origin":"{file.origin}"}}}}')

    assert_refused(memory, InitVoteLog(), Conflict, "admin key of another log")


def test_concurrent_requests_create_one_log(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    memory = memory_factory(admin_key=str(tmp_path / "admin.key"))

    done = memory.call_concurrently([AddAgent(name=name) for name in "abcd"])

    assert [each.change for each in done] == ["registered"] * 4
    assert [count for (count,) in memory.sql().execute("SELECT count(*) FROM vote_log")] == [1]


def test_only_the_request_that_created_the_log_shows_the_key_path(memory_factory: MemoryFactory) -> None:
    by_agent, by_word, by_init = (memory_factory(f"{name}.db") for name in ("agent", "word", "init"))
    fact = by_word.store("Invoices leave on the 3rd")
    by_init.call(InitVoteLog())

    notes = [
        by_agent.call(AddAgent(name="ann")).notes,
        by_agent.call(AddAgent(name="bob")).notes,
        by_word.call(ResolveFact(id=fact.id, truth="true")).notes,
        by_word.call(ResolveFact(id=fact.id, truth="open")).notes,
        by_init.call(AddAgent(name="ann")).notes,
    ]

    assert ["Created an admin key" in " ".join(told) for told in notes] == [True, False, True, False, False]
    assert str(file_of(by_agent).path) in notes[0][0]


def test_one_concurrent_request_reports_creating_the_log(memory: Memory) -> None:
    done = memory.call_concurrently([AddAgent(name=name) for name in "abcd"])

    assert sum("Created an admin key" in " ".join(each.notes) for each in done) == 1


def test_refused_request_that_created_the_log_shows_the_key_path(memory: Memory) -> None:
    fact = memory.store("Invoices leave on the 3rd")
    with pytest.raises(NotFound) as caught:
        memory.call(CastVote(id="00000000", vote=1))

    later = memory.call(CastVote(id=fact.id, vote=1)).notes

    assert f"Created an admin key at {file_of(memory).path}" in caught.value.hint
    assert not any("Created an admin key" in note for note in later)


# A clock that jumped.


def test_clock_jump_blocks_votes_until_the_admin_confirms(voting_memory: Memory) -> None:
    fact = voting_memory.store("Invoices leave on the 3rd")
    before = voting_memory.clock.at
    voting_memory.clock.advance(days=limits.CLOCK_JUMP_DAYS, microseconds=1)
    vote = CastVote(id=fact.id, vote=1, agent="bob")

    assert_refused(voting_memory, vote, ClockAhead, "more than 30 days after")
    assert_refused(voting_memory, TrustAgent(name="bob", level="trusted"), ClockAhead, "more than 30 days after")
    confirmed = voting_memory.call(ConfirmClock())
    cast = voting_memory.call(vote)

    assert confirmed.before == before
    assert confirmed.at == voting_memory.clock.at
    assert confirmed.entry == 2
    assert cast.entry == 3
    assert_refused(voting_memory, ConfirmClock(), Conflict, "no gap to confirm")


def test_settlement_waits_for_clock_confirmation(voting_memory: Memory) -> None:
    fact = voting_memory.store("Invoices leave on the 3rd")
    for name in ("cem", "dov", "eva"):
        voting_memory.call(AddAgent(name=name, trust="trusted"))
        voting_memory.call(CastVote(id=fact.id, vote=1, agent=name))
    before = voting_memory.call(ShowAgent(name="cem")).evidence_for
    voting_memory.clock.advance(days=40)

    with pytest.raises(ClockAhead):
        voting_memory.call(CastVote(id=fact.id, vote=1, agent="bob"))
    between = voting_memory.call(ReadVotes(id=fact.id)).due
    voting_memory.call(ConfirmClock())
    voting_memory.call(CastVote(id=fact.id, vote=1, agent="bob"))
    after = voting_memory.call(ReadVotes(id=fact.id)).due

    assert before == 0.0
    assert between is not None
    assert after is None
    assert voting_memory.call(ShowAgent(name="cem")).evidence_for > 0.0


def test_within_thirty_days_there_is_nothing_to_confirm(voting_memory: Memory) -> None:
    voting_memory.clock.advance(days=limits.CLOCK_JUMP_DAYS)

    assert_refused(voting_memory, ConfirmClock(), Conflict, "no gap to confirm")
    assert voting_memory.call(TrustAgent(name="bob", level="trusted")).level == "trusted"


def test_clock_confirmation_can_be_previewed(voting_memory: Memory) -> None:
    before = voting_memory.clock.at
    assert_refused(voting_memory, ConfirmClock(preview=True), Conflict, "no gap to confirm")
    voting_memory.clock.advance(days=60)

    shown = voting_memory.call(ConfirmClock(preview=True))

    assert shown.before == before
    assert shown.at == voting_memory.clock.at
    assert shown.entry is None
    assert shown.hash is None
    assert_refused(voting_memory, TrustAgent(name="bob", level="trusted"), ClockAhead, "more than 30 days after")
    assert voting_memory.call(ConfirmClock()).entry == 2


@pytest.mark.parametrize("at", [clock_check.CLOCK_END, "9999-12-31T23:59:59.5Z"])
def test_a_clock_centuries_ahead_is_never_confirmed_and_signs_nothing(voting_memory: Memory, at: str) -> None:
    fact = voting_memory.store("Invoices leave on the 3rd")
    now = voting_memory.clock.at
    voting_memory.clock.set(at)

    for request in (ConfirmClock(), ConfirmClock(preview=True), SetPolicy(rule="linear")):
        assert_refused(voting_memory, request, ClockAhead, "on are rejected")
    assert_refused(voting_memory, CastVote(id=fact.id, vote=1, agent="bob"), ClockAhead, "on are rejected")

    voting_memory.clock.set(now)
    assert voting_memory.call(CastVote(id=fact.id, vote=1, agent="bob")).entry == 2


def test_clock_centuries_ahead_creates_no_log(memory: Memory) -> None:
    memory.clock.set(clock_check.CLOCK_END)

    assert_refused(memory, InitVoteLog(), ClockAhead, "on are rejected")

    assert not (memory.home / "admin").exists()


def test_a_jump_is_confirmed_with_the_admin_key_only(voting_memory: Memory) -> None:
    file_of(voting_memory).path.unlink()
    voting_memory.clock.advance(days=365)

    assert_refused(voting_memory, ConfirmClock(), Forbidden, "is not on this machine")


def test_rotated_key_can_resolve_a_fact(voting_memory: Memory) -> None:
    fact = voting_memory.store("Invoices leave on the 3rd")
    voting_memory.call(RotateAdmin())

    assert voting_memory.call(ResolveFact(id=fact.id, truth="true")).verdict == "verified"
