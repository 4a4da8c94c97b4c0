"""Exports of facts have a format number. Those of earlier releases, which have none, are still read."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import cortex
from earlier_releases import COMMITS, use_release

FORMATS = ["jsonl", "csv", "markdown"]


def run_release(version: str, home: Path, *words: str) -> Any:
    variables = {"CORTEX_HOME": str(home), "CORTEX_PROJECT": "work", "CORTEX_EMBEDDER_KIND": "none"}
    variables |= {"CORTEX_RESIDENT": "off"} | use_release(COMMITS[version])
    command = [sys.executable, "-m", "cortex", "--json", *words]
    return json.loads(subprocess.check_output(command, env=os.environ | variables, cwd=home.parent))


def open_memory(home: Path) -> Any:
    home.mkdir()
    return cortex.open(home / "cortex.db", home=home, project="work", embedder_kind="none")


@pytest.mark.parametrize("form", FORMATS)
def test_later_format_is_refused(tmp_path: Path, form: str) -> None:
    export = tmp_path / f"facts.{form}"
    with open_memory(tmp_path / "from") as memory:
        memory.store("Deploys are on Monday")
        memory.export_facts(str(export), format=form)
    file = export / "work.md" if form == "markdown" else export
    file.write_bytes(re.sub(rb'(?<="cortex_format":)1|(?<=")1(?="\r\n)', b"2", file.read_bytes()))

    with open_memory(tmp_path / "to") as memory:
        [report] = memory.import_files([str(export)]).files

        assert "upgrade Cortex" in str(report.error)
        assert list(memory.list_facts()) == []


@pytest.mark.system
@pytest.mark.parametrize("version", COMMITS)
def test_exports_of_a_release_are_imported(tmp_path: Path, version: str) -> None:
    run_release(version, tmp_path / "old", "store", "Deploys are on Monday")

    for form in ["jsonl"] if version == "0.1.0" else FORMATS:
        export = str(tmp_path / f"facts.{form}")
        options = [] if form == "jsonl" else ["--format", form]
        run_release(version, tmp_path / "old", "export", "--output", export, *options)
        with open_memory(tmp_path / form) as memory:
            memory.import_files([export])

            assert [fact.content for fact in memory.list_facts()] == ["Deploys are on Monday"]
