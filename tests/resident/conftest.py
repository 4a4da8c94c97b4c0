import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.resident.machines import Machine

collect_ignore_glob = ["test_*.py"] if sys.platform == "win32" else []  # they use signals and pseudo-terminals

FACT = "Invoices are sent on the 3rd of each month"


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    """A memory with one fact and no embedder. No resident process runs yet."""
    with closing(Machine(tmp_path)) as machine:
        with machine.open() as memory:
            memory.store(FACT)
        yield machine
