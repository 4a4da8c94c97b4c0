"""A revision that only ends a fact takes over the derived data of the one before."""

from collections.abc import Callable
from contextlib import closing

from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.graph import tables
from cortex.memory.ops.facts.write import ReviseFact
from memory_harness import Memory

GRAPH = "SELECT revision_id, place FROM mention UNION ALL SELECT revision_id, predicate FROM relation ORDER BY 1, 2"


def test_ending_a_fact_computes_nothing_again(memory_factory: Callable[..., Memory]) -> None:
    memory = memory_factory(embedder=WordEmbedder())
    memory.hold_background()
    fact = memory.store("Alice works at Acme")
    ctx = memory.app.context
    memory.run(ctx.semantic_index.try_embed_pending(ctx.progress))

    memory.call(ReviseFact(id=fact.id, valid_until="2030-01-01T00:00:00Z"))

    with closing(memory.sql()) as tx:
        assert tx.execute("SELECT * FROM pending").fetchall() == []
        assert tx.execute("SELECT revision_id, retired FROM vector ORDER BY id").fetchall() == [(1, 1), (2, 0)]
        graph = tx.execute(GRAPH).fetchall()
        assert graph
        tables.rebuild(tx)
        assert graph == tx.execute(GRAPH).fetchall()
