"""The background watch of a long-running process: scheduled verification, alerts and witnessing."""

import json
import logging
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
from scheduled_checks import list_runs, run_checks_once, webhook

import forked
from cortex.admin.database_file import ReadStatus
from cortex.base import metrics
from cortex.ledger import chain, checkpoint
from cortex.ledger.checkpoint import Checkpoint
from cortex.memory.runtime import alerts as runtime_alerts
from cortex.memory.runtime.alerts import Alerts
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.verification.schedule import claim
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from memory_harness import Memory
from witness_process import run_witness

MemoryFactory = Callable[..., Memory]


def read_metric(metric: metrics.Metric[metrics.MetricValue], *labels: str) -> float:
    return metric.labels(*labels).value


@pytest.fixture
def voted_memory(memory: Memory) -> Memory:
    fact = memory.store("one")
    memory.call(CastVote(id=fact.id, vote=1))
    return memory


# When.


def test_watch_verifies_fully_then_incrementally_then_fully_after_a_day(voted_memory: Memory) -> None:
    run_checks_once(voted_memory, workers=True)
    run_checks_once(voted_memory, workers=True)
    voted_memory.clock.advance(hours=1)
    run_checks_once(voted_memory, workers=True)
    voted_memory.clock.advance(hours=23)
    run_checks_once(voted_memory, workers=True)

    both = [("transactions", 1), ("votes", 1)]
    assert [(*log, part) for part in (0, 1, 0) for log in both] == list_runs(voted_memory)


def test_a_run_of_another_process_counts(voted_memory: Memory) -> None:
    run_checks_once(voted_memory)

    with voted_memory.reopen() as other:
        run_checks_once(other)

    assert len(list_runs(voted_memory)) == 2


def test_manual_run_counts(voted_memory: Memory) -> None:
    voted_memory.call(VerifyVotes())

    run_checks_once(voted_memory)

    assert list_runs(voted_memory) == [("votes", 1, 0), ("transactions", 1, 0)]


@pytest.mark.parametrize("left_out", ["signatures", "policy", "text"])
def test_manual_run_that_skips_a_pass_does_not_count(voted_memory: Memory, left_out: str) -> None:
    voted_memory.call(VerifyVotes(**{left_out: False}))
    voted_memory.call(VerifyLedger(text=left_out != "text"))

    run_checks_once(voted_memory)

    counted = [("transactions", 1, 0), ("votes", 1, 0)] if left_out == "text" else [("votes", 1, 0)]
    assert counted == list_runs(voted_memory)[2:]


def test_changed_schema_is_not_reverified_on_every_poll(voted_memory: Memory) -> None:
    with voted_memory.sql() as connection:
        connection.execute("ALTER TABLE vote_reason ADD COLUMN more TEXT")

    run_checks_once(voted_memory)
    run_checks_once(voted_memory)

    assert list_runs(voted_memory) == [("transactions", 0, 0), ("votes", 0, 0)]


def test_run_with_junk_passes_does_not_count(voted_memory: Memory) -> None:
    run_checks_once(voted_memory)
    with voted_memory.sql() as connection:
        connection.execute("UPDATE vote_integrity_checks SET passes = 'junk'")

    run_checks_once(voted_memory)

    assert len(list_runs(voted_memory)) == 4


def test_watch_can_be_disabled(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(verify_every_seconds=0, verify_full_seconds=0)
    memory.store("one")

    run_checks_once(memory)

    assert list_runs(memory) == []


def test_clock_set_back_does_not_delay_verification(voted_memory: Memory) -> None:
    run_checks_once(voted_memory)
    voted_memory.clock.advance(days=-3)

    run_checks_once(voted_memory)
    run_checks_once(voted_memory)

    assert len(list_runs(voted_memory)) == 4


def test_only_one_process_verifies_at_a_time(voted_memory: Memory) -> None:
    place = voted_memory.home / "verified"
    place.mkdir(parents=True)
    code = (
        "import sys\nfrom pathlib import Path\nfrom cortex.trust.ops.verification.schedule import claim\n"
        "with claim(Path(sys.argv[1])) as mine:\n    print(mine, flush=True); sys.stdin.readline()\n"
    )
    with forked.Popen(
        [sys.executable, "-c", code, str(place / "claim")], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == "True\n"

        with claim(place / "claim") as during:
            pass
        other.communicate("\n")
    with claim(place / "claim") as after:
        pass

    assert during is False
    assert after is True


def test_an_empty_file_has_nothing_to_verify(memory: Memory) -> None:
    run_checks_once(memory)

    assert list_runs(memory) == []


# What is found.


def test_a_finding_is_counted_logged_and_shown_by_status(
    voted_memory: Memory, caplog: pytest.LogCaptureFixture
) -> None:
    before = read_metric(metrics.VERIFICATION_FINDINGS, "votes", "LEAF_HASH")
    with voted_memory.sql() as connection:
        connection.execute("DROP TRIGGER vote_ledger_keep")
        connection.execute("UPDATE vote_ledger SET vote = -1 WHERE kind = 'vote'")

    with caplog.at_level(logging.ERROR, "cortex.ledger"):
        run_checks_once(voted_memory)

    logged = [json.loads(record.message) for record in caplog.records if record.name == "cortex.ledger"]
    assert before + 1 == read_metric(metrics.VERIFICATION_FINDINGS, "votes", "LEAF_HASH")
    assert {"event": "verification", "log": "votes", "code": "LEAF_HASH", "count": 1} in logged
    shown = {run.log: run for run in voted_memory.call(ReadStatus()).verified}
    assert not shown["votes"].ok
    assert "LEAF_HASH" in shown["votes"].codes


def test_runs_and_times_are_exported_as_metrics(voted_memory: Memory) -> None:
    before = read_metric(metrics.VERIFICATION_RUNS, "votes", "valid")

    run_checks_once(voted_memory)

    assert before + 1 == read_metric(metrics.VERIFICATION_RUNS, "votes", "valid")
    assert read_metric(metrics.LAST_VERIFICATION, "votes") == 1_772_442_000.0


def test_completely_removed_log_is_a_rollback(voted_memory: Memory) -> None:
    run_checks_once(voted_memory)
    with voted_memory.sql() as connection:
        connection.execute("DROP TRIGGER vote_ledger_stay")
        for table in ("vote_ledger", "vote_log", "vote_seal", "vote_checkpoints", "vote_integrity_checks"):
            connection.execute(f"DELETE FROM {table}")

    run_checks_once(voted_memory)

    assert "ROLLBACK" in {run.log: run for run in voted_memory.call(ReadStatus()).verified}["votes"].codes


# The webhook.


def test_a_finding_is_sent_to_the_webhook_without_contents(memory_factory: MemoryFactory) -> None:
    with webhook(200) as (url, got):
        alerts = Alerts(memory_factory(alert_webhook=url).app.context.settings.alert_webhook)

        alerts.report_findings("verification", "votes", "cortex/votes/a/b", ["LEAF_HASH", "LEAF_HASH", "GAP"])
        alerts.flush(10)

    ((path, kind, body),) = got
    assert path == "/hook?key=s3cret"
    assert kind == "application/json"
    assert body["findings"] == {"LEAF_HASH": 2, "GAP": 1}
    assert set(body) == {"event", "log", "origin", "at", "findings"}


def test_temporarily_failing_webhook_is_retried(memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runtime_alerts, "ALERT_PAUSE_SECONDS", 0.01)
    with webhook(503, 200) as (url, got):
        alerts = Alerts(memory_factory(alert_webhook=url).app.context.settings.alert_webhook)

        alerts.report_findings("verification", "votes", None, ["GAP"])
        alerts.flush(10)

    assert len(got) == 2


def test_refusing_webhook_is_not_retried_and_its_url_is_not_logged(
    memory_factory: MemoryFactory, caplog: pytest.LogCaptureFixture
) -> None:
    with webhook(404) as (url, got), caplog.at_level(logging.WARNING, "cortex.ledger"):
        alerts = Alerts(memory_factory(alert_webhook=url).app.context.settings.alert_webhook)

        alerts.report_findings("verification", "votes", None, ["GAP"])
        alerts.flush(10)

    assert len(got) == 1
    assert "the webhook returned HTTP 404" in caplog.text
    assert "s3cret" not in caplog.text


def test_reporting_does_not_wait_for_the_webhook(memory_factory: MemoryFactory) -> None:
    asked = threading.Event()
    answer = threading.Event()
    with webhook(200, arrived=asked, release=answer) as (url, got):
        alerts = Alerts(memory_factory(alert_webhook=url).app.context.settings.alert_webhook)

        alerts.report_findings("verification", "votes", None, ["GAP"])

        assert asked.wait(60)
        assert got == []
        answer.set()
        alerts.flush(60)

    assert len(got) == 1  # a caller that had waited would have timed out and tried again


def test_an_unreachable_webhook_is_logged_once(
    memory_factory: MemoryFactory, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runtime_alerts, "ALERT_PAUSE_SECONDS", 0.01)
    with webhook(200) as (url, _):
        alerts = Alerts(memory_factory(alert_webhook=url).app.context.settings.alert_webhook)

    alerts.report_findings("verification", "votes", None, ["GAP"])
    alerts.flush(60)

    assert caplog.text.count("(unreachable)") == 1


def test_alerts_beyond_the_queue_limit_are_dropped_and_logged(
    memory_factory: MemoryFactory, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runtime_alerts, "ALERTS_WAITING_MAX", 1)
    asked = threading.Event()
    answer = threading.Event()
    with webhook(200, arrived=asked, release=answer) as (url, got):
        alerts = Alerts(memory_factory(alert_webhook=url).app.context.settings.alert_webhook)
        alerts.report_findings("verification", "votes", None, ["GAP"])
        assert asked.wait(60)

        for _ in range(2):
            alerts.report_findings("verification", "votes", None, ["GAP"])
        answer.set()
        alerts.flush(10)

    assert len(got) == 2
    assert "the webhook queue is full" in caplog.text


# Witnesses.


def test_witness_receives_each_checkpoint_of_both_logs_once(
    memory: Memory, memory_factory: MemoryFactory, tmp_path: Path
) -> None:
    fact = memory.store("one")
    vkeys = [memory.call(InitVoteLog()).vkey]
    with memory.sql() as connection:
        vkeys += [state.vkey for state in chain.list_logs(connection)]
    memory.call(CastVote(id=fact.id, vote=1))
    memory.call(MakeVoteCheckpoint())

    with run_witness(tmp_path / "witness", *vkeys) as target:
        watched = memory_factory(witnesses=target)
        run_checks_once(watched)
        first = notes(watched)
        run_checks_once(watched)

        assert first == notes(watched)
        assert [note.count("\n— ") for note in first] == [2, 2]
        assert watched.call(MakeVoteCheckpoint(witness=True)).witnesses[0].outcome == "cosigned"


def notes(memory: Memory) -> list[str]:
    with memory.sql() as connection:
        last = [
            connection.execute("SELECT note FROM ledger_checkpoint ORDER BY seq DESC LIMIT 1"),
            connection.execute("SELECT note FROM vote_checkpoints ORDER BY id DESC LIMIT 1"),
        ]
        return [str(found.fetchone()[0]) for found in last]


def test_a_witness_that_has_seen_another_history_raises_an_alarm(
    memory_factory: MemoryFactory, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    memory = memory_factory(witnesses=f"file:{tmp_path / 'witness'}")
    fact = memory.store("one")
    origin = memory.call(InitVoteLog()).origin
    forged = checkpoint.sign(Checkpoint(origin, 1, bytes(32)), memory.app.context.node_key.load_signer(origin))
    (tmp_path / "witness").write_text(json.dumps({"note": forged}) + "\n")
    memory.call(CastVote(id=fact.id, vote=-1))
    memory.call(MakeVoteCheckpoint(witness=False))

    with caplog.at_level(logging.ERROR, "cortex.ledger"):
        run_checks_once(memory)

    told = [json.loads(record.message) for record in caplog.records]
    assert {"event": "witness", "log": "votes", "code": "HISTORY_REWRITTEN", "count": 1} in told
    assert {"event": "verification", "log": "votes", "code": "SPLIT_VIEW", "count": 1} in told


# Ending.


def test_watch_stops_promptly_with_its_application(tmp_path: Path, memory_factory: MemoryFactory) -> None:
    memory = memory_factory()
    before = {thread.name for thread in threading.enumerate()}

    memory.close()

    assert "cortex-watch" in before
    assert "cortex-watch" not in {thread.name for thread in threading.enumerate() if thread.is_alive()}


@pytest.mark.skipif(os.name == "nt", reason="needs signals")
def test_process_can_exit_during_a_verification(tmp_path: Path) -> None:
    code = (
        "import sys, threading\nfrom pathlib import Path\nimport cortex\n"
        "from cortex.trust.ops.verification import runner, schedule\nschedule.WATCH_LOOK_SECONDS = 0.01\n"
        "begun, real = threading.Event(), runner.run_in_worker\n"
        "async def in_worker(*given):\n    begun.set()\n    return await real(*given)\n"
        "runner.run_in_worker = in_worker\n"
        "schedule.VerificationScheduler.__init__.__defaults__ = (0.01,)\n"
        "with cortex.open(sys.argv[1]) as memory:\n    memory.store('one'); assert begun.wait(60)\n"
        "print('ended')\n"
    )
    ended = subprocess.run(
        [sys.executable, "-c", code, str(tmp_path / "memory.db")],
        capture_output=True,
        text=True,
        timeout=60,
        env={**os.environ, "HOME": str(tmp_path), "CORTEX_EMBEDDER_KIND": "none"},
        check=True,
    )

    assert ended.stdout == "ended\n"
