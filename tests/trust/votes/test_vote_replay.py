"""Replaying a log reproduces its tables, and changed weights or tables are found."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import apsw
import pytest
import vote_replay
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from vote_kit import VoteLog, build_varied_log, codes, digest_of, fact_id, forge, public, relink

from cortex.base.progress import ignore_progress
from cortex.errors import CortexError
from cortex.ledger import verified_state
from cortex.ledger.findings import Findings
from cortex.trust.votes import events
from cortex.trust.votes.policy import LINEAR, WEIGHTED, Policy
from cortex.trust.votes.verification import replay, replay_copy
from sampling import examples


@pytest.fixture(scope="module")
def original_log(tmp_path_factory: pytest.TempPathFactory) -> VoteLog:
    return build_varied_log(tmp_path_factory.mktemp("built"))


@pytest.fixture
def log(original_log: VoteLog, tmp_path: Path) -> VoteLog:
    return original_log.copy(tmp_path)


def list_findings(log: VoteLog, **options: Any) -> list[tuple[str, int | None]]:
    return [(finding.code, finding.entry) for finding in log.verify(**options).findings]


def test_replay_reproduces_the_tables_byte_for_byte(log: VoteLog) -> None:
    again = vote_replay.replay(vote_replay.read_events(log.tx, log.origin))

    assert vote_replay.dump(log.tx) == vote_replay.dump(again)


def test_dump_labels_every_table(log: VoteLog) -> None:
    before = vote_replay.dump(log.tx)

    log.tx.execute("UPDATE vote_agent SET for_e6 = for_e6 + 1 WHERE name = 'a0'")

    assert before != vote_replay.dump(log.tx)
    for table in ("vote_log", "vote_ledger", "vote_agent", "vote_key", "vote_current", "vote_tally", "vote_judged"):
        assert f'["{table}",'.encode() in before


def test_replay_does_not_depend_on_the_hash_seed(log: VoteLog) -> None:
    told = (
        "import apsw, sys; sys.path.append(sys.argv[3]); import vote_replay; tx = apsw.Connection(sys.argv[1]);"
        "sys.stdout.buffer.write(vote_replay.dump(vote_replay.replay(vote_replay.read_events(tx, sys.argv[2]))))"
    )

    folder = str(Path(__file__).parent)
    done = subprocess.run(
        [sys.executable, "-c", told, str(log.path), log.origin, folder], capture_output=True, check=True, timeout=60
    )

    assert vote_replay.dump(log.tx) == done.stdout


ACTIONS = st.lists(
    st.tuples(
        st.sampled_from(
            ["vote"] * 12 + ["wait", "wait", "trust", "rotate", "add", "revoke", "resolve", "policy", "admin"]
        ),
        st.integers(0, 4),
        st.integers(0, 2),
        st.sampled_from([1, 1, -1, 0]),
    ),
    max_size=40,
)
QUICK = Policy(settle_s=3_600, quorum=1, threshold_e6=900_000, judge_e6=500_000)


def play(log: VoteLog, action: str, who: int, what: int, vote: int) -> None:
    """One step of a random history; what the rules refuse is not in it."""
    name = f"a{who}"
    levels = ["untrusted", "standard", "trusted", "revoked"]
    steps: dict[str, Any] = {
        "vote": lambda: log.vote(name, what, vote),
        "wait": lambda: log.wait(hours=5 * (who + 1) ** 3),
        "trust": lambda: log.trust(name, levels[(who + what + vote) % 4]),
        "rotate": lambda: log.rotate(name, log.value("SELECT count(*) FROM vote_ledger")),
        "add": lambda: log.add_key(name, log.value("SELECT count(*) FROM vote_ledger")),
        "revoke": lambda: log.revoke_key(name),
        "resolve": lambda: log.resolve(what, vote),
        "policy": lambda: log.policy([QUICK, WEIGHTED, LINEAR][what]),
        "admin": lambda: log.rotate_admin(log.value("SELECT count(*) FROM vote_ledger")),
    }
    keys = dict(log.keys)
    admin = log.admin
    try:
        steps[action]()
    except CortexError:
        log.keys = keys
        log.admin = admin


@settings(max_examples=examples(8, 100), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(actions=ACTIONS, later=ACTIONS)
def test_any_history_replays_the_same_in_one_or_two_steps(
    tmp_path_factory: pytest.TempPathFactory, actions: list[Any], later: list[Any]
) -> None:
    log = VoteLog(tmp_path_factory.mktemp("any"), policy=QUICK)
    log.agents(4)
    log.agents(1, "untrusted", "a4")
    log.keys["a4"] = log.keys["a40"]
    for action in actions:
        play(log, *action)
    first = log.verify()
    for action in later:
        play(log, *action)

    second = log.verify(incremental=True)
    full = log.verify()

    assert [] == first.findings == second.findings == full.findings
    assert vote_replay.dump(log.tx) == vote_replay.dump(vote_replay.replay(vote_replay.read_events(log.tx, log.origin)))
    log.close()


def test_weight_that_violates_the_rules_is_found(log: VoteLog) -> None:
    log.edit("UPDATE vote_ledger SET weight_e6 = 3000000, vote_weight = 3.0 WHERE id = 40")
    relink(log, 39)

    # A leaf by the admin key says which root the log was restored to.
    assert list_findings(log) == [("WEIGHT_POLICY", 39), ("HISTORY_REWRITTEN", 82)]


def test_a_forged_weight_that_was_counted_is_found_in_the_tables_too(log: VoteLog) -> None:
    log.edit("UPDATE vote_ledger SET weight_e6 = 3000000, vote_weight = 3.0 WHERE id = 40")
    relink(log, 39)
    log.tx.execute("UPDATE vote_current SET weight_e6 = 3000000 WHERE leaf = (SELECT max(leaf) FROM vote_current)")

    assert {code for code, _ in list_findings(log)} == {"WEIGHT_POLICY", "HISTORY_REWRITTEN", "STATE_POLICY"}


@pytest.mark.parametrize(
    "sql",
    [
        "UPDATE vote_agent SET level = 'trusted' WHERE name = 'a3'",
        "UPDATE vote_agent SET for_e6 = 9000000 WHERE name = 'a0'",
        "DELETE FROM vote_agent WHERE name = 'a0'",
        "INSERT INTO vote_agent VALUES ('zed', 'trusted', 0, 0, 0, '')",
        "UPDATE vote_key SET until_idx = NULL, ended = NULL WHERE ended = 'revoked'",
        "INSERT INTO vote_key VALUES (zeroblob(32), 'a0', 'agent', '*', 3, NULL, NULL)",
        "UPDATE vote_key SET projects = 'secret' WHERE agent = 't0'",
        "DELETE FROM vote_current WHERE agent = 'a0'",
        "UPDATE vote_tally SET verdict = 'verified'",
        "UPDATE vote_tally SET resolved = 1",
        "DELETE FROM vote_tally",
        "DELETE FROM vote_judged",
    ],
)
def test_table_that_disagrees_with_the_votes_is_found(log: VoteLog, sql: str) -> None:
    log.tx.execute(sql)

    assert {code for code, _ in list_findings(log)} == {"STATE_POLICY"}


def test_a_finding_names_table_and_row(log: VoteLog) -> None:
    log.tx.execute("UPDATE vote_agent SET for_e6 = 9000000 WHERE name = 'a0'")

    what = log.verify().findings[0].what

    assert re.fullmatch("vote_agent a0 has for_e6 9000000, but replaying the votes gives [0-9]{1,7}", what)


def test_a_finding_names_each_column_that_differs_and_no_other(log: VoteLog) -> None:
    row = "FROM vote_tally WHERE fact = ?"
    sigma, verdict = log.tx.execute(f"SELECT sigma_e6, verdict {row}", (fact_id(5),)).fetchone()
    log.tx.execute("UPDATE vote_tally SET verdict = 'perhaps', sigma_e6 = 7 WHERE fact = ?", (fact_id(5),))

    what = log.verify().findings[0].what

    told = f"has sigma_e6 7, but replaying the votes gives {sigma}; verdict perhaps, but replaying the votes gives {verdict}"
    assert f"vote_tally {fact_id(5)}, {digest_of(5)} {told}" == what


def test_missing_and_extra_rows_are_reported(log: VoteLog) -> None:
    log.tx.execute("DELETE FROM vote_agent WHERE name = 'a0'")
    log.tx.execute("INSERT INTO vote_agent SELECT 'zoe', level, for_e6, against_e6, day, since FROM vote_agent LIMIT 1")

    found = [finding.what for finding in log.verify().findings]

    assert found == [
        "vote_agent a0 is missing, but replaying the votes gives a row",
        "vote_agent zoe is present, but replaying the votes gives no row",
    ]


def test_unauthorized_event_does_not_affect_the_tables(log: VoteLog) -> None:
    idx = forge(log, log.ballot("t0", 1, agent="a1"))

    assert list_findings(log) == [("KEY_NOT_VALID", idx)]


def test_reused_old_key_is_found_without_the_signature_pass(log: VoteLog) -> None:
    log.tx.execute("UPDATE vote_key SET until_idx = NULL, ended = NULL WHERE ended = 'revoked' AND agent = 'a2'")
    idx = log.vote("a2", 3).idx

    assert set(list_findings(log, signatures=False)) == {("KEY_NOT_VALID", idx), ("STATE_POLICY", None)}


def test_wrong_restore_root_and_time_jump_are_found(log: VoteLog) -> None:
    event = log.event(
        events.LogRestored, key=public(log.admin), root=digest_of(7), size=3, vkey=log.node_key.vkey(log.origin)
    )
    idx = forge(log, log.sign_event(event, log.admin))

    assert list_findings(log) == [("HISTORY_REWRITTEN", idx)]
    log.wait(days=50)
    log.tx.execute("UPDATE vote_log SET ts = ?", (log.at,))
    late = forge(log, log.ballot("t0", 1))
    assert set(list_findings(log)) == {("HISTORY_REWRITTEN", idx), ("TIME_ORDER", late)}


@pytest.mark.parametrize("change", ["vote = 9", "fact_id = 'x'", "at = 'yesterday'", "agent_id = 'a b'"])
def test_malformed_ballot_is_found_and_replay_continues(log: VoteLog, change: str) -> None:
    log.edit(f"UPDATE vote_ledger SET {change} WHERE id = 40")
    relink(log, 39)

    assert ("LEAF_FORM", 39) in list_findings(log, signatures=False)


def test_invalid_time_is_found_and_replay_continues(log: VoteLog) -> None:
    log.edit("UPDATE vote_ledger SET timestamp = '2026-03-99T09:00:00.000000Z' WHERE id = 40")
    relink(log, 39)

    assert {("LEAF_FORM", 39), ("TIME_ORDER", 40)} <= set(list_findings(log))


# Resuming.


def copy_of(log: VoteLog) -> Path:
    return replay_copy.get_copy_path(log.home, log.path)


def test_incremental_run_resumes_the_copy_and_compares_touched_rows(log: VoteLog) -> None:
    assert log.verify().ok
    size = apsw.Connection(str(copy_of(log))).execute("SELECT size FROM vote_log").fetchone()
    log.wait(days=3)
    for name in ("t0", "a0", "u0"):
        log.vote(name, 6)
    log.trust("t0", "standard")

    report = log.verify(incremental=True)

    assert report.findings == []
    assert size == (report.checked_from,)
    assert [file.suffix for file in sorted(copy_of(log).parent.iterdir())] == [".json", ".votes"]
    log.vote("a0", 6, -1)
    log.tx.execute("UPDATE vote_tally SET sigma_e6 = sigma_e6 + 1 WHERE fact = ?", (fact_id(6),))
    assert codes(log.verify(incremental=True)) == {"STATE_POLICY"}
    log.tx.execute("UPDATE vote_tally SET sigma_e6 = sigma_e6 - 1 WHERE fact = ?", (fact_id(6),))
    assert log.verify(incremental=True).ok


@pytest.mark.parametrize("damage", ["gone", "junk", "cut", "empty", "other log", "edited", "longer", "older schema"])
def test_unusable_copy_is_replaced_without_a_finding(log: VoteLog, tmp_path: Path, damage: str) -> None:
    assert log.verify().ok
    file = copy_of(log)
    log.vote("a0", 3)
    match damage:
        case "gone":
            file.unlink()
        case "junk":
            file.write_bytes(b"junk" * 5_000)
        case "cut":
            file.write_bytes(file.read_bytes()[:9_000])
        case "empty":
            file.write_bytes(b"")
        case "other log":
            other = VoteLog(tmp_path / "other", origin="cortex/votes/x/y")
            assert other.verify().ok
            copy_of(other).replace(file)
        case "edited" | "older schema":
            connection = apsw.Connection(str(file))
            connection.execute("UPDATE vote_agent SET for_e6 = 7; UPDATE vote_tally SET verdict = 'none'")
            if damage == "older schema":
                connection.execute("PRAGMA user_version = 3")
            connection.close()
        case "longer":
            ahead = log.copy(tmp_path / "ahead")
            ahead.vote("a0", 4)
            ahead.vote("a0", 5)
            assert ahead.verify().ok
            copy_of(ahead).replace(file)

    assert log.verify(incremental=True).findings == []
    log.vote("a0", 4, -1)
    report = log.verify(incremental=True)
    assert report.findings == []
    assert report.not_remembered is None


def test_copy_in_use_by_another_verification_is_left_alone(log: VoteLog) -> None:
    assert log.verify().ok
    log.vote("a0", 3)
    other = apsw.Connection(str(copy_of(log)))
    other.execute("BEGIN EXCLUSIVE")

    report = log.verify(incremental=True)

    assert report.findings == []
    assert "must start from the beginning" in (report.not_remembered or "")
    other.execute("ROLLBACK")
    other.close()
    assert None is log.verify(incremental=True).not_remembered


def test_leftover_journal_is_not_applied_to_a_new_copy(log: VoteLog) -> None:
    assert log.verify().ok
    journal = copy_of(log).with_name(f"{copy_of(log).name}-journal")
    journal.write_bytes(b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7" + b"\x00" * 2_000)

    assert log.verify().ok

    assert not journal.exists()


def test_unsavable_copy_leaves_no_files_and_verification_completes(log: VoteLog) -> None:
    (copy_of(log) / "in the way").mkdir(parents=True)

    report = log.verify()

    assert report.findings == []
    assert "must start from the beginning" in (report.not_remembered or "")
    assert [verified_state.get_state_path(log.home, log.path), copy_of(log)] == sorted(copy_of(log).parent.iterdir())


def test_run_with_findings_saves_neither_state_nor_copy(log: VoteLog) -> None:
    assert log.verify().ok
    kept = copy_of(log).read_bytes()
    forge(log, log.ballot("t0", 1, agent="a1"))

    assert not log.verify(incremental=True).ok
    assert not log.verify().ok

    assert kept == copy_of(log).read_bytes()


def test_leftovers_of_killed_runs_are_removed_but_live_files_are_not(log: VoteLog) -> None:
    folder = copy_of(log).parent
    folder.mkdir(parents=True)
    left, junk, live = (folder / f".{copy_of(log).name}.{name}" for name in ("left", "junk", "live"))
    replay_copy.open_blank(str(left)).close()
    junk.write_bytes(b"junk")
    other = replay_copy.open_blank(str(live))

    assert log.verify().ok

    assert sorted([live, verified_state.get_state_path(log.home, log.path), copy_of(log)]) == sorted(folder.iterdir())
    other.close()


def test_full_disk_does_not_block_replay(log: VoteLog) -> None:
    tx = log.tx
    size = log.value("SELECT size FROM vote_log")
    with replay_copy.open_copy(copy_of(log), tx, log.origin, size, b"", resume=False) as copy:
        copy.tx.execute("PRAGMA max_page_count = 60")
        findings = Findings()

        replay.check(tx, log.origin, findings, copy, size=size, void=set(), progress=ignore_progress)

        assert findings.list == []
        assert None is copy.keep()
    assert not copy_of(log).exists()
