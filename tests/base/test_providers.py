"""The client for models and embedders, against a mock that fails as real providers do."""

import threading

import pytest
from tests.sessions.learning.mock_model import RawResponse, serve_replies

from cortex.base.providers.client import ProviderClient
from cortex.base.providers.retries import NO_RETRIES, BatchSplitter, ProviderError, ProviderLabel, RetryPolicy

LABEL = ProviderLabel("the mock", {})
REQUEST = {"messages": [{"role": "user", "content": "Hello"}]}
AT_ONCE = RetryPolicy(attempts=3, first_pause_seconds=0, pause_seconds_max=60)
QUOTA = "You exceeded your current quota, please check your plan and billing details."


def connect(server, retries=AT_ONCE, **options):
    return ProviderClient(f"{server.url}/chat/completions", "zebra", LABEL, max_bytes=9999, retries=retries, **options)


def fail(status, message="", **fields):
    return RawResponse(status, {"error": {"message": f"{message} zebra", **fields}})


FAILURES = {
    "openai key": (fail(401, "Incorrect API key provided:"), "bad_key"),
    "gemini key": (fail(400, "API key not valid."), "bad_key"),
    "openai region": (fail(403, "Country, region, or territory not supported"), "no_permission"),
    "openai credit": (fail(429, QUOTA, code="insufficient_quota"), "no_credit"),
    "anthropic credit": (fail(400, "Your credit balance is too low"), "no_credit"),
    "deepseek credit": (fail(402, "Insufficient Balance"), "no_credit"),
    "gemini rate": (fail(429, QUOTA, code=429), "rate_limit"),
    "bedrock rate": (fail(429, "Too many tokens, please wait"), "rate_limit"),
    "anthropic outage": (fail(529, "Overloaded"), "outage"),
    "outage of a filter": (fail(503, "The content filter is unavailable"), "outage"),
    "openrouter outage": (fail(200, "Provider returned error", code=502), "outage"),
    "request timeout": (fail(408), "outage"),
    "dropped connection": (RawResponse(200, {}, {"content-length": "999"}), "dropped"),
    "ollama model": (fail(404, 'model "small" not found, try pulling it first'), "unknown_model"),
    "azure model": (fail(404, code="DeploymentNotFound"), "unknown_model"),
    "mistral model": (RawResponse(400, {"message": "Invalid model: zebra"}), "unknown_model"),
    "vllm path": (RawResponse(404, {"detail": "Not Found"}), "wrong_url"),
    "redirect": (RawResponse(307, {}, {"location": "/zebra"}), "redirect"),
    "azure content": (fail(400, code="content_filter"), "content_refused"),
    "deepseek content": (fail(400, "Content Exists Risk"), "content_refused"),
    "openrouter content": (
        fail(403, "Your input was flagged", metadata={"flagged_input": "no credits"}),
        "content_refused",
    ),
    "openai size": (fail(400, code="context_length_exceeded"), "too_large"),
    "openai allowance": (fail(429, "Request too large for small", code="rate_limit_exceeded"), "too_large"),
    "groq allowance": (fail(413, "Request too large for model", code="rate_limit_exceeded"), "too_large"),
    "anthropic size": (fail(400, "prompt is too long: 9 tokens > 8 maximum"), "too_large"),
    "gemini size": (fail(400, "The input token count (9) exceeds the maximum"), "too_large"),
    "llama.cpp size": (fail(500, "input is too large to process", type="server_error"), "too_large"),
    "dashscope batch": (fail(400, "batch size is invalid, it should not be larger than 10"), "too_large"),
    "gemini json": (fail(400, "JSON mode is not enabled for models/small"), "unsupported_parameter"),
    "echoed request": (RawResponse(422, {"detail": [{"msg": "Bad", "input": "our content filter"}]}), "unknown"),
}


@pytest.mark.parametrize("name", FAILURES)
def test_failure_has_its_cause_and_is_retried_only_if_temporary(name):
    response, cause = FAILURES[name]
    with serve_replies(response) as server, pytest.raises(ProviderError) as failure:
        connect(server).post(REQUEST, 60)

    assert failure.value.cause == cause
    assert "zebra" not in str(failure.value)
    assert len(server.requests) == (3 if cause in {"rate_limit", "outage", "dropped"} else 1)


@pytest.mark.parametrize("pause", ["0", "0.01", "Wed, 21 Oct 2015 07:28:00 GMT"])
def test_retry_follows_a_short_pause(pause):
    replies = [RawResponse(429, {}, {"retry-after": pause}), "Hello"]
    with serve_replies(lambda _: replies.pop(0)) as server:
        assert b"Hello" in connect(server).post(REQUEST, 60)


@pytest.mark.parametrize(
    "response", [RawResponse(429, {}, {"retry-after": "900"}), fail(429, details=[{"retryDelay": "900s"}])]
)
def test_nothing_is_sent_during_a_long_pause(response):
    with serve_replies(response) as server:
        client = connect(server)
        for _ in range(2):
            with pytest.raises(ProviderError, match="asks for a pause"):
                client.post(REQUEST, 60)

    assert len(server.requests) == 1


def test_caller_can_ask_for_no_retries():
    with serve_replies(fail(503)) as server, pytest.raises(ProviderError):
        connect(server, NO_RETRIES).post(REQUEST, 60)

    assert len(server.requests) == 1


def test_cancelling_ends_a_request():
    cancelled = threading.Event()
    over = threading.Event()
    with serve_replies(lambda _: str(cancelled.set() or over.wait(60))) as server:
        with pytest.raises(ProviderError):
            connect(server).post(REQUEST, 600, cancelled)
        over.set()


def test_rejected_option_is_dropped_for_good():
    replies = [fail(400, "JSON mode is not enabled"), "{}", "{}"]
    with serve_replies(lambda _: replies.pop(0)) as server:
        client = connect(server, optional={"response_format": {}})
        client.post(REQUEST, 60)
        client.post(REQUEST, 60)

    assert server.requests[1:] == [REQUEST, REQUEST]


@pytest.mark.parametrize("cause", ["content_refused", "too_large"])
@pytest.mark.parametrize("refused", [0, 17, 64])
def test_splitter_isolates_one_item_and_keeps_the_order(cause, refused):
    splitter = BatchSplitter(range(65), 32)
    accepted = []
    for batch in splitter:
        if refused in batch:
            splitter.split(LABEL.make_error(cause))
        else:
            accepted += batch

    assert accepted == [number for number in range(65) if number != refused]
