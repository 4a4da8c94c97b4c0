"""The request log: its contents, and what it must never contain."""

import logging
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from in_process_node import InProcessNode, Log

from cortex.server.observe import middleware

Logging = Callable[..., Log]


def test_a_request_has_one_line_with_its_route_and_never_its_path(node: InProcessNode, capture_log: Logging) -> None:
    key = node.key(name="reader", scopes=["read"])
    log = capture_log()

    answer = node.get("/v1/search", params={"query": "where is the treasure"}, headers=key)

    (line,) = log.records
    assert line["status"] == 200
    assert line["route"] == "/v1/search"
    assert line["method"] == "GET"
    assert line["level"] == "info"
    assert answer.headers["x-request-id"] == line["request"]
    assert len(answer.content) == line["bytes"]
    assert len(line["key"]) == 36
    assert "treasure" not in log.stream.getvalue()
    assert key["authorization"].removeprefix("Bearer ") not in log.stream.getvalue()


def test_client_may_set_the_request_id(node: InProcessNode) -> None:
    assert node.get("/health", headers={"x-request-id": "deploy-7/step:2"}).headers["x-request-id"] == "deploy-7/step:2"


@pytest.mark.parametrize("hostile", ["", "two words", 'a"b', "x" * 129, "tab\there", "ü"])
def test_an_id_that_could_forge_a_line_is_replaced(node: InProcessNode, hostile: str) -> None:
    answer = node.get("/health", headers={"x-request-id": hostile.encode()})

    assert answer.headers["x-request-id"].isascii()
    assert answer.headers["x-request-id"] not in {hostile, ""}


@pytest.mark.parametrize("form", ["text", "json"])
def test_hostile_requests_cannot_forge_lines(node: InProcessNode, capture_log: Logging, form: str) -> None:
    log = capture_log(form)
    forged = "%0a2026-01-01T00:00:00.000Z%20error%20forged%1b[2J%e2%80%a8"

    node.get(f"/v1/facts/{forged}?query={forged}", headers={"cortex-project": forged, "user-agent": forged})

    (line,) = log.lines
    assert "forged" not in line


@given(st.text())
@pytest.mark.parametrize("form", ["text", "json"])
def test_log_entry_is_always_one_line(form: str, text: str) -> None:
    log = Log(form, "info")

    logging.getLogger("cortex.test").warning("said %s", text, extra={"value": text})

    (line,) = log.lines
    assert line.replace("\x7f", "").isprintable()


def test_traceback_is_indented_and_has_the_request_id(node: InProcessNode, capture_log: Logging) -> None:
    log = capture_log("text")
    node.site._site._site._parts["health"] = log_and_fail

    answer = node.get("/health")

    first, *below = log.lines
    assert answer.status_code == 500
    assert "error cortex.test \\u0007 it broke request=" in first
    assert "    ValueError: of" in below
    assert all(line.startswith("    ") for line in below[:-1])


async def log_and_fail(scope: object, receive: object, send: object) -> None:
    try:
        raise ValueError("of\nhealth")
    except ValueError:
        logging.getLogger("cortex.test").exception("\a it broke")
        raise


def test_busy_server_logs_some_requests_and_counts_the_rest(node: InProcessNode, capture_log: Logging) -> None:
    log = capture_log()

    for _ in range(middleware.ACCESS_LINES_PER_SECOND + 3):
        node.get("/health/live")
    node.get("/health/none")
    node.access.finish()

    lines = log.records
    assert len(lines) == middleware.ACCESS_LINES_PER_SECOND + 2
    assert lines[-2]["error"] == "not_found"
    assert lines[-2]["status"] == 404
    assert lines[-1]["event"] == "more requests"
    assert lines[-1]["count"] == 3
    assert "request" not in lines[-1]


def test_error_level_logs_only_server_errors(node: InProcessNode, capture_log: Logging) -> None:
    log = capture_log(level="error")

    node.get("/health/none")
    logging.getLogger("uvicorn.error").warning("a query string")

    assert log.lines == [""]
