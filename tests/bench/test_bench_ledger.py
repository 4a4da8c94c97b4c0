"""The `ledger` suite measures everything on valid logs and cleans up."""

from pathlib import Path

import pytest
from probe_workers import fork_workers

from cortex.bench import suites
from cortex.bench.figures import Benchmark, Task
from cortex.bench.table import lines
from cortex.bench.votes import fixture, verify
from cortex.db.connect import connect, query_integer
from cortex.errors import Invalid
from cortex.trust.votes import log as logs

# One run, in one of the processes that the tests are shared by.
pytestmark = pytest.mark.xdist_group("bench ledger")
NAMES = [
    "vote one by one: CPU per vote",
    "plain insert of the same row: CPU",
    "vote one by one: CPU beyond a plain insert",
    "32 voters at once",
    "32 voters at once: acknowledged votes that are there once",
    "a batch of 40 votes",
    *(
        f"vote-ledger verify of 70 votes, {level}: {measure}"
        for level in ("first", "repeated", "hashes only", "incremental")
        for measure in ("whole command", "checks", "with resident", "with resident against without")
    ),
    "integrity of 70 votes: CPU",
    "hashing alone of 70 votes: CPU",
    "integrity of 70 votes: peak memory",
    "integrity and all signatures of 70 votes: CPU",
    "rules of 70 votes, replayed: CPU",
    "structure of 70 votes: CPU",
    "integrity of 70 votes, 1,000 later, incremental: CPU",
    "integrity and signatures of 70 votes, 1,000 later, incremental: CPU",
    "rules of 70 votes, 1,000 later, incremental: CPU",
    "append to 1 votes: CPU per vote",
    "append to 70 votes: CPU per vote",
    "append to 70 votes: times that of 1",
    "attacks on a votes ledger, each at every level",
    "attacks that nobody finds",
]


@pytest.fixture(scope="module")
def benchmark_run(tmp_path_factory: pytest.TempPathFactory) -> Benchmark:
    temporary = tmp_path_factory.mktemp("temporary")
    with pytest.MonkeyPatch.context() as patch, fork_workers():
        patch.setattr("tempfile.tempdir", str(temporary))
        found = suites.run(suites.Options(suite="ledger", quick=True, entries=(70,)))
    assert isinstance(found, Benchmark)
    assert list(temporary.iterdir()) == []
    return found


def test_a_quick_run_measures_everything(benchmark_run: Benchmark) -> None:
    assert [figure.name for figure in benchmark_run.figures] == NAMES
    assert [figure.note for figure in benchmark_run.figures if figure.verdict == "not measured"] == []


def test_acknowledged_votes_are_recorded_exactly_once(benchmark_run: Benchmark) -> None:
    kept = next(figure for figure in benchmark_run.figures if figure.name.endswith("there once"))

    assert kept.value == 160
    assert kept.verdict == "met"


def test_text_output_covers_the_json_result(benchmark_run: Benchmark) -> None:
    shown = "\n".join(lines(benchmark_run))

    assert all(figure.name in shown for figure in benchmark_run.figures)
    assert {code for row in benchmark_run.attacks for code in row.owner} <= set(shown.split())


def test_every_attack_is_listed_and_detected(benchmark_run: Benchmark) -> None:
    flipped = [row for row in benchmark_run.attacks if (row.attack, row.level) == ("a vote flipped", "witness keys")]

    assert [figure.value for figure in benchmark_run.figures if figure.name == "attacks that nobody finds"] == [0.0]
    assert [(row.memory, row.owner, row.outsider) for row in flipped[:2]] == [
        ("none", ["AGENT_SIG", "STATE_POLICY"], ["AGENT_SIG"]),
        ("remembered", ["AGENT_SIG", "HISTORY_REWRITTEN", "STATE_POLICY"], None),
    ]


def test_measuring_does_not_change_log_size(tmp_path: Path) -> None:
    for size in (1, 25):
        fixture.fill(Task(probe="fill votes", folder=str(tmp_path), quick=True, size=size))

    verify.verification(Task(probe="vote integrity", folder=str(tmp_path), quick=True, size=25))
    verify.appending(Task(probe="append votes", folder=str(tmp_path), quick=True))

    assert [votes_in(fixture.locate_votes_db(tmp_path, size)) for size in (1, 25)] == [1, 25]


def test_filled_logs_hold_votes_of_every_agent_on_each_fact(tmp_path: Path) -> None:
    fixture.make(tmp_path / "votes.db", 40)

    tx = connect(tmp_path / "votes.db", busy_timeout_ms=1_000)

    try:
        assert logs.require_log(tx).size == 40 + 1 + fixture.AGENTS
        assert query_integer(tx, "SELECT count(DISTINCT fact) FROM vote_tally") == 4
        assert 0 < query_integer(tx, "SELECT count(*) FROM vote_current WHERE vote = -1") < 20
    finally:
        tx.close()


def test_ledger_suite_refuses_the_facts_option() -> None:
    with pytest.raises(Invalid, match="the ledger suite does not accept --facts"):
        suites.run(suites.Options(suite="ledger", facts=(10,)))


def votes_in(path: Path) -> int:
    tx = connect(path, busy_timeout_ms=1_000)
    try:
        return logs.require_log(tx).votes
    finally:
        tx.close()
