"""Cortex never sends a user to an unrelated package."""

import re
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
