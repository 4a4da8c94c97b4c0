"""A process that runs one search and exits.

    python -m cortex.bench.memory.first_answer FILE

It prints the milliseconds that it spent loading the model.
"""

import asyncio
import sys
import time
from pathlib import Path

from cortex.bench import fixture
from cortex.memory.ops.search.search import SearchFacts

_QUESTION = "when do we deploy the server"


def main() -> None:
    with fixture.open_with_embedder(Path(sys.argv[1])) as app, asyncio.Runner() as loop:
        started = time.perf_counter()
        loop.run(app.context.semantic_index.embedder.embed_query(_QUESTION))
        loaded_ms = (time.perf_counter() - started) * 1e3
        result = loop.run(app.call(SearchFacts(query=_QUESTION, all_projects=True)))
        assert result.mode == "hybrid", f"expected a hybrid search, got {result.mode}: {result.notes}"
        sys.stdout.write(f"{loaded_ms:.3f}\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
