"""A program that uses all three adapters, in any release. As a script, it fills a database and prints what it reads."""

import asyncio
import json
import sys
from typing import Any

from langgraph.store.base import PutOp

import cortex
from cortex.integrations.anthropic import CortexMemoryTool
from cortex.integrations.langgraph import CortexStore
from cortex.integrations.openai_agents import CortexSession

NAMESPACES = [("users", "zoe"), ("users", "Ana"), ("users", "ana", "food"), ("users", "ana"), ("é" * 40, "a/b")]
FILTERS = [None, {"n": 1}, {"n": {"$gt": 0, "$ne": 2}}, {"o": {"l": [1]}}, {"note": "a\nb\ud800"}, {"none": None}]
TURNS: list[Any] = [
    {"role": "user", "content": "I like\npizza"},
    {"type": "function_call", "call_id": "c1", "name": "order", "arguments": '{"size": 2}'},
    {"role": "assistant", "content": [{"type": "output_text", "text": "Ordered"}]},
    {"role": "user", "content": "Popped"},
]


def make_value(number: int, text: str) -> dict[str, Any]:
    return {"n": number, "text": text, "note": "a\nb\ud800" * number, "o": {"l": [number], "x": float("inf")}}


def write_data(memory: Any) -> None:
    store = CortexStore(memory)
    for number, index in enumerate([None, ["text"], False]):
        store.batch(PutOp(namespace, f"K/{9 - number}", make_value(number, "tea"), index) for namespace in NAMESPACES)
    store.put(NAMESPACES[3], "K/9", make_value(3, "pizza"), ttl=600)
    store.put(("expired",), "k", make_value(1, "pizza"), ttl=0)
    store.delete(NAMESPACES[0], "K/9")
    tool = CortexMemoryTool(memory, user="Ana")
    for name, text in [("Food/likes.md", "pizza\ntea"), ("blank", " ")]:
        tool.call({"command": "create", "path": f"/memories/{name}", "file_text": text})
    session = CortexSession("Ana", memory)
    asyncio.run(session.add_items(TURNS))
    asyncio.run(session.pop_item())


def read_data(memory: Any) -> dict[str, str]:
    store = CortexStore(memory)
    results: dict[str, Any] = {"namespaces": store.list_namespaces(), "get": store.get(NAMESPACES[1], "K/8")}
    for namespace in [(), ("users",), NAMESPACES[3], NAMESPACES[4][:1]]:
        for conditions in FILTERS:
            results[f"{namespace} {conditions}"] = store.search(namespace, filter=conditions, limit=20)
        results[f"{namespace} page"] = store.search(namespace, offset=2, limit=3)
        results[f"{namespace} query"] = [(hit.namespace, hit.key) for hit in store.search(namespace, query="pizza")]
    for path in ("/memories", "/memories/Food/likes.md", "/memories/blank"):
        results[path] = CortexMemoryTool(memory, user="Ana").call({"command": "view", "path": path})
    results["session"] = asyncio.run(CortexSession("Ana", memory).get_items())
    return {name: repr(result) for name, result in results.items()}


if __name__ == "__main__":
    with cortex.open(sys.argv[1], embedder_kind="none") as database:
        write_data(database)
        json.dump({"source": cortex.__file__, "results": read_data(database)}, sys.stdout)
