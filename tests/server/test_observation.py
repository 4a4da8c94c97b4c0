"""Metrics for aborted requests and WebSockets."""

import asyncio
from typing import Any

import pytest
from starlette.requests import ClientDisconnect

from cortex.base import metrics
from cortex.server.observe.middleware import AccessLog, RequestObserver
from cortex.server.request_info import request_info


def ask(kind: str, route: str, *messages: dict[str, Any], error: BaseException | None = None) -> list[Any]:
    """Let an application that sends these messages answer one request; what reached the client."""
    sent: list[Any] = []

    async def site(scope: Any, receive: Any, send: Any) -> None:
        request_info(scope).route = route
        for message in messages:
            await send(message)
        if error is not None:
            raise error

    async def keep(message: Any) -> None:
        sent.append(message)

    asyncio.run(RequestObserver(site, AccessLog())({"type": kind, "method": "GET", "headers": []}, keep, keep))
    return sent


def count_requests(route: str) -> dict[tuple[str, ...], float]:
    return {labels[1:]: s.value for labels, s in metrics.REQUESTS.series.items() if labels[0] == route}


START: dict[str, Any] = {"type": "http.response.start", "status": 200, "headers": ()}


def test_request_id_does_not_modify_a_cached_response() -> None:
    first = ask("http", "/kept", START)
    second = ask("http", "/kept", START)

    assert START["headers"] == ()
    assert first[0]["headers"] != second[0]["headers"]


def test_aborted_response_is_an_error_but_a_disconnect_is_not() -> None:
    with pytest.raises(ValueError, match="broke"):
        ask("http", "/broken", START, error=ValueError("broke"))
    ask("http", "/left", error=ClientDisconnect())

    assert count_requests("/broken") == {("GET", "500"): 1}
    assert count_requests("/left") == {("GET", "499"): 1}


def test_a_websocket_is_counted_and_has_no_duration() -> None:
    ask("websocket", "/socket", {"type": "websocket.accept"}, {"type": "websocket.send", "text": "hello"})
    ask("websocket", "/socket", {"type": "websocket.close"})

    assert count_requests("/socket") == {("websocket", "101"): 1, ("websocket", "403"): 1}
    assert not [labels for labels in metrics.REQUEST_SECONDS.series if labels[0] == "/socket"]
