"""How the failures of real SDKs are read and charged. Every client talks to a mock on loopback."""

import asyncio
import json
import urllib.request

import httpx2
import pytest
from learning_hosts import open_host
from mock_model import RawResponse, serve_replies

from cortex.errors import Unavailable
from cortex.sessions.learning.models.function import FunctionModel
from postgres_servers import wait_until
from suites import needs_package

MESSAGES = [{"role": "user", "content": "Hello"}]
OPTIONS = {"api_key": "dummy", "max_retries": 0}


def ask_openai(url):
    with pytest.importorskip("openai").OpenAI(base_url=url, **OPTIONS) as client:
        return client.chat.completions.create(model="mock", messages=MESSAGES)


async def ask_async_openai(url):
    async with pytest.importorskip("openai").AsyncOpenAI(base_url=url, **OPTIONS) as client:
        return await client.chat.completions.create(model="mock", messages=MESSAGES)


def ask_anthropic(url):
    with pytest.importorskip("anthropic").Anthropic(base_url=url, **OPTIONS) as client:
        return client.messages.create(model="mock", max_tokens=9, messages=MESSAGES)


async def ask_async_anthropic(url):
    async with pytest.importorskip("anthropic").AsyncAnthropic(base_url=url, **OPTIONS) as client:
        return await client.messages.create(model="mock", max_tokens=9, messages=MESSAGES)


def ask_httpx(url):
    return httpx2.post(f"{url}/chat/completions", json={"messages": MESSAGES}, trust_env=False).raise_for_status()


def ask_urllib(url):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return opener.open(f"{url}/chat/completions", b'{"messages": [{"role": "user", "content": "Hello"}]}')
    except urllib.error.HTTPError as error:
        error.close()
        raise


def ask_through_wrapper(url):
    try:
        return ask_httpx(url)
    except httpx2.HTTPError as error:
        raise RuntimeError("the model failed") from error


CLIENTS = [
    pytest.param(ask_openai, marks=needs_package("openai")),
    pytest.param(ask_async_openai, marks=needs_package("openai")),
    pytest.param(ask_anthropic, marks=needs_package("anthropic")),
    pytest.param(ask_async_anthropic, marks=needs_package("anthropic")),
    ask_httpx,
    ask_through_wrapper,
]


def read_failure(function):
    with pytest.raises(Unavailable) as caught:
        asyncio.run(FunctionModel(function).ask("Hello"))
    return caught.value


@pytest.mark.parametrize("client", [*CLIENTS, ask_urllib])
def test_a_failure_is_read_from_its_status_or_its_causes(client):
    expected = {None: "dropped", 400: "unknown", 401: "bad_key", 413: "too_large", 429: "rate_limit", 502: "outage"}
    causes = {}
    with serve_replies() as mock:
        for status in expected:
            mock.reply = status and RawResponse(status, {"error": {"message": "no"}})
            causes[status] = read_failure(lambda _: client(mock.url)).cause

    assert causes == expected
    assert read_failure(lambda _: client(mock.url)).cause == "unreachable"


@pytest.mark.parametrize("client", CLIENTS)
def test_a_body_names_a_refusal(client):
    with serve_replies(RawResponse(400, {"error": {"code": "content_filter"}})) as mock:
        assert read_failure(lambda _: client(mock.url)).cause == "content_refused"


def test_a_bug_that_mentions_an_outage_is_not_taken_for_one():
    assert type(read_failure(lambda _: {}["status 503: overloaded"])) is Unavailable


@pytest.mark.parametrize("status", [400, 413, 502])
def test_an_error_status_costs_nothing(tmp_path, status):
    with serve_replies(RawResponse(status)) as mock:
        assert measure_turn(tmp_path, lambda _: ask_httpx(mock.url)) == 0


def test_a_refused_connection_costs_nothing(tmp_path):
    with serve_replies() as mock:
        pass

    assert measure_turn(tmp_path, lambda _: ask_httpx(mock.url)) == 0


@pytest.mark.parametrize("status", [429, None], ids=["rate limit", "refused connection"])
def test_an_error_after_a_fallback_is_charged(tmp_path, status):
    def ask(_):
        try:
            return ask_httpx(mock.url if status else closed.url)
        except httpx2.HTTPError:
            return json.loads("a paid reply of another model")

    with serve_replies(RawResponse(429)) as mock:
        with serve_replies() as closed:
            pass

        assert measure_turn(tmp_path, ask) > 0


def measure_turn(folder, function):
    """Return the tokens that are spent once a turn has failed."""
    with open_host(str(folder / "chat.db"), folder, learn=function, learn_pause_seconds=1) as memory:
        memory.for_user("ana").add("I own kite")
        wait_until(lambda: (status := memory.status().message_learning) and status.users_failing)
        return memory.status().message_learning.tokens
