"""`.ci/run` runs the groups that a change can affect, and all of them when in doubt."""

import re
import shutil

import pytest
from tests.tiers import durations, passes
from tests.tiers.groups import Groups, matches
from tests.tiers.sample_checkout import HEAVY_GROUPS, ROOT
from tests.tiers.selection import TURNS, advance_rotation, choose_groups


def list_needed(checkout):
    """List the heavy groups that run for a reason other than the rotation."""
    choices = choose_groups(Groups(checkout.root))
    return [name for name in HEAVY_GROUPS if choices[name].runs and "rotation" not in choices[name].reason]


@pytest.mark.parametrize("is_committed", [False, True])
@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("src/memory/facts.py", []),
        ("docs/facts.md", []),
        ("docs/deploy.md", ["images"]),
        ("src/cluster/members.py", ["cluster"]),
        ("src/cluster/new file é.py", ["cluster"]),
        ("Dockerfile.edge", ["images"]),
        ("tests/code/test_code.py", ["code"]),
        ("tests/code/samples/shop.txt", ["code"]),
        ("tests/memory/test_memory.py", ["postgres"]),
        ("tests/conftest.py", list(HEAVY_GROUPS)),
        ("tests/code/new_test.py", ["code"]),
        ("constraints.txt", list(HEAVY_GROUPS)),
        ("src/new_package/module.py", list(HEAVY_GROUPS)),
    ],
)
def test_change_runs_the_groups_that_depend_on_it(checkout, path, expected, is_committed):
    checkout.write({path: "# changed\n"})
    if is_committed:
        checkout.commit()

    assert list_needed(checkout) == expected


def test_deleted_input_runs_its_group(checkout):
    (checkout.root / "src/cluster/members.py").unlink()

    assert list_needed(checkout) == ["cluster"]


@pytest.mark.parametrize("statement", ["from tests.code.helper import x", "from tests.code import (\n  helper,\n)"])
def test_helper_is_an_input_of_the_groups_that_import_it(checkout, statement):
    checkout.write({"tests/votes/test_votes.py": statement, "tests/code/helper.py": "import inner\n"})
    checkout.write({"tests/code/inner.py": ""})
    checkout.git("update-ref", "refs/remotes/origin/main", checkout.commit())

    checkout.write({"tests/code/inner.py": "x = 1\n"})

    assert list_needed(checkout) == ["code", "votes"]


@pytest.mark.parametrize(
    ("path", "source", "expected"),
    [
        ("tests/provider.mjs", "SCRIPT = 'provider.mjs'", ["votes"]),
        ("tests/helper.py", "import helper", ["votes"]),
        ("tests/temporary_files.py", "", list(HEAVY_GROUPS)),
    ],
)
def test_shared_file_is_an_input_of_its_users(checkout, path, source, expected):
    checkout.write({"tests/votes/test_votes.py": source, "tests/test_tidy.py": "", path: ""})
    checkout.git("update-ref", "refs/remotes/origin/main", checkout.commit())

    checkout.write({path: "# changed\n"})

    assert list_needed(checkout) == expected


def test_deleted_helper_runs_the_groups_that_still_import_it(checkout):
    checkout.write({"tests/votes/test_votes.py": "import helper", "tests/test_tidy.py": "", "tests/helper.py": ""})
    checkout.git("update-ref", "refs/remotes/origin/main", checkout.commit())

    (checkout.root / "tests/helper.py").unlink()

    assert list_needed(checkout) == ["votes"]


def test_everything_runs_outside_a_repository(checkout):
    shutil.rmtree(checkout.root / ".git")

    assert list_needed(checkout) == list(HEAVY_GROUPS)


def test_everything_runs_if_git_lacks_the_commit_that_passed(checkout):
    checkout.git("update-ref", "-d", "refs/remotes/origin/main")
    checkout.write({passes.PASSED_COMMIT: "1" * 40})

    assert list_needed(checkout) == list(HEAVY_GROUPS)


def test_ci_does_not_take_the_newest_commit_of_main_for_passed(checkout, monkeypatch):
    monkeypatch.setenv("CI", "true")
    base = checkout.git("rev-parse", "HEAD")
    checkout.write({"src/cluster/members.py": "# changed\n"})
    checkout.git("update-ref", "refs/remotes/origin/main", checkout.commit())
    assert list_needed(checkout) == list(HEAVY_GROUPS)

    monkeypatch.setenv("CI_BASE_COMMIT", base)
    assert list_needed(checkout) == ["cluster"]


def test_recorded_commit_serves_a_clone_without_a_remote(checkout):
    checkout.git("update-ref", "-d", "refs/remotes/origin/main")
    checkout.write({"tests/tiers/test_tiers.py": "def test_tiers(): pass\n"})
    checkout.write({passes.PASSED_COMMIT: checkout.commit(), "Dockerfile": "FROM scratch\n"})

    assert list_needed(checkout) == ["images"]


def test_rotation_reaches_every_group_once(checkout):
    runs = []
    for _ in range(TURNS):
        runs.append(choose_groups(Groups(checkout.root)))
        advance_rotation(checkout.root)

    assert {name: sum(run[name].runs for run in runs) for name in HEAVY_GROUPS} == dict.fromkeys(HEAVY_GROUPS, 1)
    assert all(run["core"].runs for run in runs)


def test_choosing_does_not_use_up_a_turn(checkout):
    first = choose_groups(Groups(checkout.root))

    assert choose_groups(Groups(checkout.root)) == first


def test_group_runs_until_it_has_passed_with_its_new_inputs(checkout):
    checkout.write({"src/cluster/members.py": "# changed\n"})
    checkout.run_tests("--groups", "cluster", "-k", "cluster")
    assert list_needed(checkout) == ["cluster"]

    checkout.run_tests("--groups", "cluster")
    assert list_needed(checkout) == []

    checkout.write({"src/cluster/members.py": "# changed again\n"})
    assert list_needed(checkout) == ["cluster"]


@pytest.mark.parametrize(
    "source",
    ["import pytest\n@pytest.mark.system('etcd')\ndef test_cluster(): pytest.skip()\n", "import no_such_package\n"],
    ids=["missing program", "import error"],
)
def test_incomplete_run_is_no_pass(checkout, source):
    checkout.write({"tests/cluster/test_cluster.py": source})

    checkout.run_tests("--groups", "cluster")

    assert list_needed(checkout) == ["cluster"]


def test_failed_group_runs_again_although_its_inputs_are_unchanged(checkout):
    checkout.write({"tests/code/test_code.py": "def test_code(): assert False\n"})
    checkout.git("update-ref", "refs/remotes/origin/main", checkout.commit())

    done = checkout.run_tests("--groups", "code votes")

    assert re.search(r"1 tests  code failed", done.stdout)
    assert list_needed(checkout) == ["code"]


@pytest.mark.parametrize(
    "source", ["import no_such_package\n", "import os\ndef test_code(): os._exit(1)\n"], ids=["import error", "crash"]
)
def test_broken_group_runs_again_although_its_inputs_are_unchanged(checkout, source):
    checkout.write({"tests/code/test_code.py": source})
    checkout.git("update-ref", "refs/remotes/origin/main", checkout.commit())

    checkout.run_tests("--groups", "code votes", "-n", "1", "--max-worker-restart", "0")

    assert list_needed(checkout) == ["code"]


def test_run_whose_input_was_edited_is_no_pass(checkout):
    source = "from pathlib import Path\ndef test_cluster(): Path('src/cluster/members.py').write_text('fixed')\n"
    checkout.write({"tests/cluster/test_cluster.py": source, "src/cluster/members.py": "broken"})
    assert checkout.run_tests("--groups", "cluster").returncode == 0

    checkout.write({"src/cluster/members.py": "broken"})

    assert list_needed(checkout) == ["cluster"]


def test_listing_the_fixtures_is_no_pass(checkout):
    checkout.write({"src/cluster/members.py": "# changed\n"})

    checkout.run_tests("--groups", "cluster", "--fixtures")

    assert list_needed(checkout) == ["cluster"]


@pytest.mark.parametrize("text", ["", "[]", '{"unknown": 1}'])
def test_damaged_history_is_reported_and_ignored(checkout, capsys, text):
    passes.locate_history().parent.mkdir(parents=True)
    passes.locate_history().write_text(text)
    checkout.write({"src/cluster/members.py": "# changed\n"})

    assert list_needed(checkout) == ["cluster"]
    assert "warning: cannot read" in capsys.readouterr().err


def test_unwritable_history_is_reported(checkout, capsys):
    passes.locate_history().parents[1].write_text("a file in place of the cache folder")

    advance_rotation(checkout.root)

    assert "warning: cannot write" in capsys.readouterr().err


def test_command_prints_the_groups_and_explains_each(checkout):
    checkout.write({"src/cluster/members.py": "# changed\n"})

    done = checkout.run("tests.tiers", "choose")

    assert {"core", "cluster"} <= set(done.stdout.split())
    assert re.search(r"run +cluster +src/cluster/members.py has changed since", done.stderr)
    assert re.search(r"skip +\w+ +its inputs are the same as in", done.stderr)


@pytest.fixture(scope="module")
def cortex_groups():
    return Groups(ROOT)


@pytest.mark.parametrize(
    ("path", "group"),
    [
        ("Dockerfile", "images"),
        ("src/cortex/postgres/tables.py", "postgres"),
        ("src/cortex/cluster/sync/loop.py", "cluster"),
        ("src/cortex/code/model.py", "code"),
    ],
)
def test_cortex_declares_the_inputs_of_its_groups(cortex_groups, path, group):
    assert group in cortex_groups.find_dependents(path)


@pytest.mark.parametrize("path", ["pyproject.toml", "constraints.txt", "Makefile"])
def test_no_group_claims_the_dependencies(cortex_groups, path):
    assert cortex_groups.find_dependents(path) == set()


def test_every_pattern_of_cortex_matches_a_file(cortex_groups):
    files = (passes.run_git(ROOT, "ls-files", "--cached", "--others", "--exclude-standard") or "").splitlines()
    if not files:
        pytest.skip("not a git repository")
    groups = cortex_groups.by_name.values()
    patterns = {pattern for group in groups for pattern in (*group.tests, *group.inputs, *group.also_in)}

    assert [pattern for pattern in patterns if not any(matches(file, [pattern]) for file in files)] == []


def test_every_promise_of_cortex_has_a_quick_test(cortex_groups):
    for test in cortex_groups.promises.values():
        file, function = test.split("::")

        assert function in durations.list_test_functions(ROOT / file)
        assert cortex_groups.find_group(file).quick
