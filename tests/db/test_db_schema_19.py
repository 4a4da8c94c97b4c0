"""A database that the release 2f9b56ae wrote opens intact, and its projects can become reviewed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import cortex
from cortex import requests as r
from earlier_releases import use_release

_PROGRAM = """
import cortex
with cortex.open() as memory:
    fact = memory.store("Deploy on Tuesdays")
    memory.revise(fact.id, content="Deploy on Thursdays")
    memory.vote(fact.id, 1)
    memory.store("I like tea", private=True)
"""


@pytest.mark.system
def test_released_database_is_migrated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"HOME": str(tmp_path), "PROJECT": "shop", "EMBEDDER_KIND": "none"}.items():
        monkeypatch.setenv(f"CORTEX_{name}", value)
    environ = os.environ | use_release("2f9b56ae")
    subprocess.run([sys.executable, "-c", _PROGRAM], env=environ, check=True)

    with cortex.open() as memory:
        assert sorted(fact.content for fact in memory.list_facts()) == ["Deploy on Thursdays", "I like tea"]
        assert not any(project.reviewed for project in memory.projects())
        assert memory.set_project("shop", admit="reviewed", yes=True).projects[0].facts == 1
        assert "Deploy on Thursdays" in memory.recall().text
        assert memory.call(r.VerifyLedger()).findings == []
        assert memory.call(r.VerifyVotes()).findings == []

    assert (tmp_path / "cortex.db.schema-19.bak").exists()
    older = subprocess.run([sys.executable, "-m", "cortex", "list"], env=environ, capture_output=True, check=False)
    assert b"written by a newer Cortex" in older.stderr
