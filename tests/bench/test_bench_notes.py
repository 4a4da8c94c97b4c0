"""The suite `notes`: labels from git's history, refusals, and one short run."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from cortex.bench import suites
from cortex.bench.notes.history import read_history
from cortex.bench.steps import Options
from cortex.errors import Invalid

OLD = "The billing service deploys every Tuesday at 9 in the morning"
NEW = "The billing service deploys every Tuesday at 11 in the morning"
OTHER = "Screenshots for the handbook are taken in dark mode"


def make_clone(folder: Path, *versions: str) -> Path:
    """Create a repository with one commit a day, each with a version of AGENTS.md."""
    subprocess.run(["git", "init", "-q", folder], check=True)
    git = ["git", "-C", str(folder), "-c", "user.name=Ana", "-c", "user.email=ana@example.com"]
    for day, text in enumerate(versions, 1):
        (folder / "AGENTS.md").write_text(text)
        subprocess.run([*git, "add", "."], check=True)
        dated = os.environ | {"GIT_COMMITTER_DATE": f"2025-03-{day:02}T12:00:00Z"}
        subprocess.run([*git, "commit", "-qm", "Edit the notes"], check=True, env=dated)
    return folder


def test_history_labels_updates_and_current_notes(tmp_path: Path) -> None:
    rest = "- Screenshots for the **handbook**\n  are taken in dark mode\n- Too short\n```\n- a b c d e f g\n```\n"
    history = read_history(make_clone(tmp_path / "clone", f"- {OLD}\n{rest}", f"- {NEW}\n{rest}"))
    assert [note.text for note in history.notes] == [OLD, OTHER, NEW]
    assert history.updates == {0: 2}
    assert history.list_current() == [1, 2]


def test_reverted_edit_is_no_update(tmp_path: Path) -> None:
    assert read_history(make_clone(tmp_path / "clone", f"- {OLD}", f"- {NEW}", f"- {OLD}")).updates == {}


def test_unusable_folders_are_refused(tmp_path: Path) -> None:
    full = make_clone(tmp_path / "full", f"- {OLD}", f"- {NEW}")
    subprocess.run(["git", "clone", "-q", "--depth=1", full.as_uri(), tmp_path / "shallow"], check=True)
    faults = {
        "": "needs a repository",
        tmp_path / "missing": "not a git repository",
        tmp_path / "shallow": "shallow clone",
        make_clone(tmp_path / "empty"): "no agent notes",
        make_clone(tmp_path / "prose", OLD): "no agent notes",
    }
    for folder, fault in faults.items():
        with pytest.raises(Invalid, match=fault):
            suites.run(Options(suite="notes", data=str(folder)))


def test_command_reports_counts(tmp_path: Path) -> None:
    clone = make_clone(tmp_path / "clone", f"- {OLD}\n- {OTHER}\n", f"- {NEW}\n- {OTHER}\n")
    command = [sys.executable, "-m", "cortex", "benchmark", "notes", "--data", str(clone), "--quick", "--json"]
    done = subprocess.run(command, capture_output=True, check=True, env=os.environ | {"CORTEX_EMBEDDER_KIND": "none"})
    counts = {one["name"]: (one["count"], one["samples"]) for one in json.loads(done.stdout)["figures"]}
    assert counts["search: updates found"] == (1, 1)
    assert counts["search: false lines for current facts"] == (0, 2)
    assert counts["review: pairs that are updates"] == (1, 1)
    assert counts["hook: shows the asked fact"] == (2, 2)
    assert counts["hook: shows a replaced fact alone"] == (0, 1)
