"""Cortex never sends a user to an unrelated package, and survives an upgrade over its former name."""

import json
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from cortex.base.version import DISTRIBUTION

ROOT = Path(__file__).parents[2]
BY_NAME = re.compile(r"(?:\binstall|upgrade|uvx|pipx run)(?: -\S+)* ['\"]?cortex[-\[]")


def test_no_hint_installs_cortex_by_name():
    sources = (ROOT / "src").rglob("*.py")

    assert [path for path in sources if BY_NAME.search(path.read_text(encoding="utf-8"))] == []


def test_the_distribution_keeps_both_commands():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]

    assert project["name"] == DISTRIBUTION
    assert {"cortex", "cortex-memory"} <= set(project["scripts"])
    assert project["scripts"]["cortex"] == project["scripts"]["cortex-server"]


def test_leftovers_of_the_former_package_are_ignored_and_reported(tmp_path, monkeypatch):
    packages = tmp_path / "site-packages"
    shutil.copytree(ROOT / "src/cortex", packages / "cortex", ignore=shutil.ignore_patterns("*.pyc.*", "bench"))
    (packages / "cortex/ops/transfer/import_request.py").write_text("raise SystemExit('an outdated file was loaded')")
    former = packages / "cortex_memory-0.1.0.dist-info"
    former.mkdir()
    (former / "RECORD").write_text("cortex/__init__.py,,")
    monkeypatch.setenv("PYTHONPATH", str(packages))

    subprocess.run([sys.executable, "-c", "from cortex.ops.transfer.import_request import ImportFiles"], check=True)
    doctor = subprocess.run([sys.executable, "-m", "cortex", "doctor", "--json"], capture_output=True, check=False)

    (check,) = (check for check in json.loads(doctor.stdout)["checks"] if check["name"] == "package")
    assert check["ok"]
    assert check["warning"]
    assert "pip uninstall cortex-memory " in check["hint"]
