"""Older servers refuse unknown fields, so the client omits fields that have their default value."""

from typing import Any

import pytest

from cortex.dispatch.catalog import BY_REQUEST
from cortex.ops.client.http import to_http
from cortex.ops.facts.write import NewFact
from cortex.ops.operation import Request
from cortex.requests import Recall, ReviseFact, SearchFacts, StoreFacts


@pytest.mark.parametrize(
    ("asked", "sent"),
    [
        (SearchFacts(query="a"), {"query": "a"}),
        (SearchFacts(query="a", use_cache=False), {"query": "a", "use_cache": False}),
        (Recall(), {}),
        (
            StoreFacts(facts=[NewFact(content="a", meta={"b": None})]),
            {"facts": [{"content": "a", "meta": {"b": None}}]},
        ),
        (ReviseFact(id="4f3a9c2e", tags=[]), {"tags": []}),
    ],
)
def test_fields_with_their_default_are_not_sent(asked: Request[Any], sent: dict[str, Any]) -> None:
    assert sent == to_http(BY_REQUEST[type(asked)], asked).fields
