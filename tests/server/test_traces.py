"""Opt-in traces from a request down to SQLite. Nothing is imported while tracing is off."""

import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest
from in_process_node import InProcessNode
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import StoreFact
from cortex.server.observe import traces
from memory_harness import Memory

TRACE = "0af7651916cd43dd8448eb211c80319c"
PARENT = f"00-{TRACE}-b7ad6b7169203331-01"


class TracedNode:
    """A node whose spans are kept in memory."""

    def __init__(self, node: InProcessNode, kept: InMemorySpanExporter) -> None:
        self.node = node
        self._kept = kept

    def spans(self) -> dict[str, ReadableSpan]:
        return {span.name: span for span in self._kept.get_finished_spans()}

    def parents(self, name: str) -> set[str]:
        """The names of what spans are within, or that they are within one of the caller's."""
        spans = self._kept.get_finished_spans()
        names = {span.context.span_id: span.name for span in spans}
        return {names.get(span.parent.span_id, "the caller's") for span in spans if span.name == name and span.parent}


@pytest.fixture
def traced_node(memory_factory: Callable[..., Memory]) -> Iterator[TracedNode]:
    kept = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(kept))
    memory = memory_factory(embedder=WordEmbedder())
    with traces.use_tracer_provider(provider) as wrap:
        yield TracedNode(InProcessNode(memory, wrap), kept)


def test_search_continues_the_callers_trace(traced_node: TracedNode) -> None:
    key = traced_node.node.key(name="reader", scopes=["read"])

    answer = traced_node.node.get("/v1/search", params={"query": "treasure"}, headers={**key, "traceparent": PARENT})

    spans = traced_node.spans()
    assert answer.status_code == 200
    assert {f"{span.context.trace_id:032x}" for span in spans.values()} == {TRACE}
    assert traced_node.parents("GET /v1/search") == {"the caller's"}
    assert traced_node.parents("memory.search") == {"GET /v1/search"}
    assert {"memory.search"} == traced_node.parents("database.read") == traced_node.parents("embedder.embed")
    assert "treasure" not in "".join(span.to_json() for span in spans.values())


def test_a_commit_belongs_to_every_write_in_it(traced_node: TracedNode) -> None:
    key = traced_node.node.key(name="writer", scopes=["write"])

    assert traced_node.node.ask("POST", "/v1/facts", json={"content": "one"}, headers=key).status_code == 201

    spans = traced_node.spans()
    assert "database.write" in traced_node.parents("database.commit")
    assert "fact.store" in traced_node.parents("database.write")
    assert spans["database.commit"].attributes["operations"] >= 1  # type: ignore[index, operator]


def test_span_records_only_the_error_kind(traced_node: TracedNode) -> None:
    key = traced_node.node.key(name="reader", scopes=["read"])

    traced_node.node.get("/v1/facts/ffffffff", headers=key)

    spans = traced_node.spans()
    assert spans["fact.show"].attributes["error.type"] == "not_found"  # type: ignore[index]
    assert spans["fact.show"].events == ()
    assert spans["GET /v1/facts/{id}"].attributes["http.response.status_code"] == 404  # type: ignore[index]


def test_background_work_is_not_traced(traced_node: TracedNode) -> None:
    traced_node.node.memory.call(StoreFact(content="one"))

    assert traced_node.spans() == {}


def test_without_otel_variables_nothing_of_opentelemetry_is_imported() -> None:
    code = (
        "import sys; from cortex.server.observe import traces\n"
        "with traces.enable_tracing({}) as wrap: assert wrap(1) == 1\n"
        "assert not [name for name in sys.modules if name.startswith('opentelemetry')]"
    )

    subprocess.run([sys.executable, "-c", code], check=True)
