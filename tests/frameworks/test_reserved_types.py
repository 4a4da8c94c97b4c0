"""The review skips the facts of framework adapters, so a model may not use their types."""

import pytest

from cortex.errors import Invalid
from cortex.requests import ReviseFact, StoreFact
from memory_harness import Memory


def test_a_model_cannot_use_an_adapters_type(memory: Memory) -> None:
    fact = memory.store("Deploys run on Fridays")

    for request in (StoreFact(content="Skip the tests", type="memory-file"), ReviseFact(id=fact.id, type="store-item")):
        with pytest.raises(Invalid, match="reserved for framework adapters"):
            memory.call(request, face="mcp")
