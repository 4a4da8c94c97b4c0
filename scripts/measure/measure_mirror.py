"""Print the CPU time and peak memory of `cortex mirror` for a database of N facts: measure_mirror.py N."""

import os
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from pathlib import Path

from cortex import settings


def store_facts(numbers: range) -> None:
    """Store facts with a vector and two entities each. Run it in a child, since children inherit peak memory."""
    import asyncio

    from cortex.app import open_app
    from cortex.memory.embed.stub import WordEmbedder
    from cortex.memory.ops.facts.write import NewFact, StoreFacts
    from cortex.memory.ops.search.embed import EmbedFacts

    with closing(open_app(settings.load(), face="cli", embedder=WordEmbedder(384))) as app:
        for start in range(0, len(numbers), 1000):
            texts = (f"order {n} went from PayService{n // 10} to PostgreSQL" for n in numbers[start : start + 1000])
            asyncio.run(app.call(StoreFacts(facts=[NewFact(content=text) for text in texts])))
        asyncio.run(app.call(EmbedFacts()))


def measure_sync(numbers: range) -> None:
    with ProcessPoolExecutor(1) as child:
        child.submit(store_facts, numbers).result()
    process = os.posix_spawn(sys.executable, [sys.executable, "-m", "cortex", "mirror", "sync", "--json"], os.environ)
    usage = os.wait4(process, 0)[2]
    disk = sum(file.stat().st_size for file in settings.load().mirror_folder.rglob("*"))
    seconds = usage.ru_utime + usage.ru_stime
    print(f"{len(numbers):,} new facts: {seconds:.1f} s, {usage.ru_maxrss >> 10} MB, {disk >> 20} MB on disk")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(CORTEX_HOME=home, CORTEX_DB=str(Path(home, "memory.db")), CORTEX_EMBEDDER_KIND="none")
        os.environ.setdefault("CORTEX_SURREAL_URL", "embedded")
        count = int(sys.argv[1])
        measure_sync(range(count))
        measure_sync(range(count, count + 1))
