"""`cortex mirror` on one memory file, run in the test's own process."""

import json
import os
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.cli import argv

from cortex.backup.mirror.records import EDGE_TABLES, NODE_TABLES

DOCS = (Path(__file__).parents[2] / "docs" / "guides" / "surrealdb.md").read_text()
SIMILAR_FACTS, SIMILAR_CODE, IMPACT = re.findall(r"```surql\n(.*?)```", DOCS, re.DOTALL)


class Mirror:
    """`options` are settings."""

    def __init__(self, db: Path, **options: object) -> None:
        self.folder = Path(f"{db}.mirror")
        config = {"db": db, "surreal_url": "embedded", "embedder_kind": "none", "code_worker": "off", **options}
        self.variables = {f"CORTEX_{name.upper()}": str(value) for name, value in config.items()}

    def run(self, *words: str) -> Any:
        code, result = self._drive(words)
        assert code == 0, result
        return result

    def fail(self, *words: str) -> dict[str, str]:
        code, result = self._drive(words)
        assert code != 0, result
        return result["error"]

    def query(self, text: str, **parameters: str) -> Any:
        return self.run("query", text, *(f"--param={name}={value}" for name, value in parameters.items()))

    def list_contents(self) -> list[str]:
        return sorted(self.query("SELECT VALUE content FROM fact"))

    def dump(self) -> list[Any]:
        """All records, each with the edges that a traversal finds."""
        return self.query(f"SELECT *, <->? AS edges FROM {', '.join(NODE_TABLES + EDGE_TABLES)}")

    def assert_equals_rebuilt(self) -> None:
        self.run("sync")
        followed = self.dump()
        status = self.run("status")
        self.run("rebuild")
        assert self.dump() == followed
        assert status["up_to_date"] is True
        assert sum(status["records"].values()) == len(followed)

    def _drive(self, words: tuple[str, ...]) -> tuple[int, Any]:
        with patch.dict(os.environ, self.variables):
            code, out, err = argv.drive(["mirror", *words, "--json"])
        return code, json.loads(out or err)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.2)
