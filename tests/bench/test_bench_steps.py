"""`cortex benchmark --only` chooses steps, and a failed step fails the command."""

import json
import os
import sys

import forked


def run_benchmark(*arguments, **variables):
    command = [sys.executable, "-m", "cortex", "benchmark", "--quick", "--json", *arguments]
    return forked.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)


def test_only_runs_the_matching_step_on_prepared_data():
    done = run_benchmark("ledger", "--entries", "20", "--only", "APPEND")

    assert done.returncode == 0, done.stdout + done.stderr
    assert {figure["name"].split()[0] for figure in json.loads(done.stdout)["figures"]} == {"append"}


def test_text_that_matches_nothing_lists_the_steps():
    done = run_benchmark("ledger", "--only", "voting", "--only", "nothing")

    assert done.returncode != 0
    assert "no step matches --only 'nothing'" in done.stdout + done.stderr
    assert "the verify command" in done.stdout + done.stderr


def test_a_failed_step_exits_with_1(tmp_path):
    done = run_benchmark("cluster", "--only", "three nodes", CORTEX_ETCD_BIN=str(tmp_path / "missing"))

    assert done.returncode == 1
    [figure] = json.loads(done.stdout)["figures"]
    assert figure["failed"]
    assert "etcd" in figure["note"]
