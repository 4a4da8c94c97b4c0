"""Recorded durations divide the tests into two tiers, which together run each test once."""

import json

from tests.tiers import durations

MEMORY_TESTS = """
import time, pytest

def test_quick(): pass
def test_slow(): time.sleep(0.5)
def test_promise(): time.sleep(0.5)
@pytest.mark.soak
def test_soak(): pass
@pytest.mark.parametrize("store", ["sqlite", pytest.param("postgres", marks=pytest.mark.system("PostgreSQL"))])
def test_store(store): pass
"""
HEAVY_TESTS = ["test_cluster", "test_code", "test_images", "test_postgres", "test_votes"]


def record_slow(checkout, file, *functions):
    checkout.write({durations.RECORD: json.dumps({file: {"slow": dict.fromkeys(functions, 1)}})})


def test_tiers_divide_the_tests(checkout):
    checkout.write({"tests/memory/test_memory.py": MEMORY_TESTS})
    record_slow(checkout, "tests/memory/test_memory.py", "test_slow", "test_promise")

    quick = checkout.list_passing("--tier", "quick")
    slow = checkout.list_passing("--tier", "slow")

    assert quick == sorted([*HEAVY_TESTS, "test_promise", "test_quick", "test_store[sqlite]"])
    assert slow == ["test_page", "test_slow", "test_store[postgres]"]


def test_new_test_is_quick_until_it_is_measured_as_slow(checkout):
    checkout.write({"tests/memory/test_memory.py": MEMORY_TESTS})
    assert "test_slow" in checkout.list_passing("--tier", "quick")

    assert checkout.run("tests.tiers", "record").returncode == 0

    assert "test_slow" in checkout.list_passing("--tier", "slow")


def test_recording_moves_tests_both_ways_and_drops_deleted_ones(checkout):
    file = "tests/memory/test_memory.py"
    checkout.write({file: MEMORY_TESTS})
    record_slow(checkout, file, "test_quick", "test_deleted")
    seconds = {"test_quick": 0.01, "test_slow": 0.3, "test_store": 0.01, "test_store (system)": 0.01}
    measured = {name: durations.Measurement(value, cases=1) for name, value in seconds.items()}
    durations.save_measurements(checkout.root, {file: measured})

    durations.update_record(checkout.root)

    assert durations.read_record(checkout.root)[file].slow == {"test_slow": 0.3, "test_store (system)": 0.01}


def test_users_of_a_module_fixture_share_its_time(checkout):
    source = """
import time, pytest
@pytest.fixture(scope="module")
def index(): time.sleep(0.4)
def test_first(index): pass
def test_second(index): pass
"""
    checkout.write({"tests/code/test_code.py": source})

    checkout.run_tests("--groups", "code")

    measured = durations.read_measurements(checkout.root)["tests/code/test_code.py"]
    assert measured["test_second"].seconds >= 0.2


def test_system_test_belongs_to_the_group_of_its_program(checkout):
    checkout.write({"tests/memory/test_memory.py": MEMORY_TESTS})

    assert checkout.list_passing("--groups", "postgres") == ["test_postgres", "test_store[postgres]"]
    assert "test_store[postgres]" not in checkout.list_passing("--groups", "core")


def test_quick_run_imports_each_needed_file_once(checkout, tmp_path):
    log = tmp_path / "imports"
    for name in ("code", "votes", "images"):
        source = f"with open({str(log)!r}, 'a') as log: log.write('{name} ')\ndef test_{name}(): pass\n"
        checkout.write({f"tests/{name}/test_{name}.py": source})
    record_slow(checkout, "tests/images/test_images.py", "test_images")

    passed = checkout.list_passing("--tier", "quick", "-n", "2", "--dist", "each")

    assert passed == ["test_cluster", "test_code", "test_postgres", "test_promise", "test_votes"]
    assert sorted(log.read_text().split()) == ["code", "votes"]


def test_quick_run_does_not_import_a_file_of_system_tests(checkout):
    source = "import pytest, no_such_package\npytestmark = pytest.mark.system('Redis')\ndef test_code(): pass\n"
    checkout.write({"tests/code/test_code.py": source})

    assert checkout.run_tests("--tier", "quick").returncode == 0
    assert "no_such_package" in checkout.run_tests("--tier", "slow").stdout


def test_named_file_runs_in_only_one_worker(checkout):
    passed = checkout.list_passing("--tier", "quick", "-n", "2", "--dist", "each", "tests/code/test_code.py")

    assert passed == ["test_code"]


def test_run_passes_if_the_last_worker_to_collect_has_no_tests(checkout):
    conftest = "import time\ndef pytest_collection_modifyitems(items): time.sleep(0 if items else 0.5)\n"
    checkout.write({"tests/conftest.py": conftest})

    done = checkout.run_tests("--tier", "quick", "-n", "2", "--dist", "each", "tests/code")

    assert done.returncode == 0


def test_run_fails_if_a_worker_crashes_while_it_collects(checkout):
    checkout.write({"tests/code/test_code.py": "import os, time\ntime.sleep(0.5)\nos._exit(1)\ndef test_code(): pass"})

    done = checkout.run_tests("--tier", "quick", "-n", "2", "--dist", "each", "--max-worker-restart", "0")

    assert done.returncode == 1


def test_named_test_runs_although_it_is_slow(checkout):
    record_slow(checkout, "tests/code/test_code.py", "test_code")
    names = ["tests/code/test_code.py::test_code", "tests/votes"]

    assert checkout.list_passing("--tier", "quick", "-n", "2", "--dist", "each", *names) == ["test_code", "test_votes"]


def test_both_of_pytests_file_names_are_collected(checkout):
    checkout.write({"tests/code/other_test.py": "def test_other(): pass\n"})

    assert checkout.list_passing("--groups", "code") == ["test_code", "test_other"]


def test_skipped_and_failed_tests_are_not_measured(checkout):
    source = "import pytest\ndef test_skips(): pytest.skip()\ndef test_fails(): assert 0\ndef test_passes(): pass\n"
    checkout.write({"tests/code/test_code.py": source})

    checkout.run_tests("--groups", "code")

    assert list(durations.read_measurements(checkout.root)["tests/code/test_code.py"]) == ["test_passes"]


def test_unknown_group_is_refused(checkout):
    done = checkout.run_tests("--groups", "clusters")

    assert done.returncode != 0
    assert "unknown group 'clusters'" in done.stderr
