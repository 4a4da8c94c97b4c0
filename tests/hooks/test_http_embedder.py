"""`embed`, hooks and `doctor` with an HTTP embedder, against a mock."""

import json
import os
from collections.abc import Iterator
from contextlib import chdir, closing
from typing import Any
from unittest import mock

import pytest
from tests.cli.argv import drive
from tests.hooks.homes import Home

from cortex.base import limits, urls
from cortex.hooks import recall_by_endpoint
from cortex.memory.embed.stub import WordEmbedder
from embedding_server import Server

FACT = "Pictures are shrunk to thumbnails"
PROMPT = "how do we resize images?"
FILTERED = (400, b'{"error": {"code": "content_filter"}}')
TOO_LONG = (400, b'{"error": {"message": "This model\'s maximum context length is 512 tokens"}}')
UNEXPLAINED = (400, b"{}")


def embed_words(body: dict[str, Any]) -> bytes:
    """Give FACT and PROMPT the same vector. As with e5, unrelated texts have a cosine of about 0.8."""
    rows = WordEmbedder(256).embed([FACT if PROMPT in text else text for text in body["input"]])
    data = [{"embedding": [*row.tolist(), 2 * float(row @ row) ** 0.5]} for row in rows]
    return json.dumps({"data": data}).encode()


@pytest.fixture
def server(home: Home, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setattr(limits, "HOOK_SECONDS", 60)
    with closing(Server()) as running:
        running.reply = embed_words
        home.environ |= {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": running.url}
        home.environ |= {"CORTEX_EMBEDDER_MODEL": "small", "no_proxy": "*"}
        yield running


@pytest.fixture
def provider(home: Home, server: Server) -> Server:
    home.store(FACT)
    home.store("Invoices go out on the 3rd")
    run(home, "embed")
    server.asked.clear()
    return server


@pytest.fixture
def remote(provider: Server, monkeypatch: pytest.MonkeyPatch) -> Server:
    """The mock, taken for a server on another machine."""
    monkeypatch.setattr(urls, "is_loopback_url", lambda url: False)
    return provider


def run(home: Home, *words: str) -> tuple[int, str]:
    with mock.patch.dict(os.environ, home.environ, clear=True), chdir(home.work):
        code, out, err = drive(list(words))
    return code, " ".join((out + err).decode().split())


def ask(home: Home, prompt: str = PROMPT) -> str:
    return home.answer("claude-code", "UserPromptSubmit", "--no-keep", prompt=prompt, session_id="new")


def store_boxes(home: Home, count: int = 65) -> None:
    with home.open() as memory:
        memory.store_batch([{"content": f"Box {number} is full"} for number in range(count)])


def save_session(home: Home) -> None:
    edit = {"type": "tool_use", "name": "Edit", "input": {"file_path": str(home.work / "pay.py")}}
    answer = {"type": "text", "text": "The tax of each line was truncated, and is now summed before rounding. " * 8}
    home.end_session(
        {"type": "user", "message": {"role": "user", "content": "Why are totals a cent short?"}},
        {"type": "assistant", "message": {"role": "assistant", "content": [edit, answer]}},
    )


@pytest.mark.parametrize(
    ("refusal", "requests"),
    [((400, b"batch size is invalid, it should not be larger than 10"), 12), ((413, b""), 12), (UNEXPLAINED, 14)],
)
def test_batch_limit_is_learned_once(home: Home, server: Server, refusal: tuple[int, bytes], requests: int) -> None:
    store_boxes(home)
    server.reply = lambda body: refusal if len(body["input"]) > 10 else embed_words(body)

    assert run(home, "embed") == (0, "embedder small vectors 65 pending 0")
    assert len(server.asked) == requests


@pytest.mark.parametrize(
    ("refusal", "cause"), [(FILTERED, "refused the content"), (TOO_LONG, "too long"), (UNEXPLAINED, "unknown reason")]
)
def test_refused_facts_are_set_aside(home: Home, server: Server, refusal: tuple[int, bytes], cause: str) -> None:
    store_boxes(home, 200)
    refused = {"Box 0 is full", "Box 199 is full"}
    server.reply = lambda body: refusal if refused.intersection(body["input"]) else embed_words(body)

    code, output = run(home, "embed")

    assert code == 1
    assert "vectors 198 pending 2" in output
    assert cause in output
    assert len(server.asked) < 60


def test_refused_private_fact_is_reported(home: Home, provider: Server) -> None:
    run(home, "store", "--private", "Kill all the children")
    provider.reply = lambda body: FILTERED if "Kill" in str(body) else embed_words(body)

    code, output = run(home, "embed")

    assert code == 1
    assert "refused the content" in output


@pytest.mark.parametrize(("status", "cause"), [(401, "credentials"), (402, "no credit"), (503, "outage")])
def test_failing_provider_splits_nothing(home: Home, server: Server, status: int, cause: str) -> None:
    store_boxes(home)
    server.extra = {"Retry-After": "0"}
    server.reply = lambda body: (status, b"") if len(server.asked) > 2 else embed_words(body)

    code, output = run(home, "embed")

    assert code == 1
    assert "33 facts not embedded" in output
    assert cause in output
    assert {len(body["input"]) for body in server.asked[1:]} == {limits.EMBED_BATCH}


def test_provider_that_refuses_every_text_sets_nothing_aside(home: Home, server: Server) -> None:
    store_boxes(home)
    server.reply = lambda body: FILTERED if len(server.asked) > 1 else embed_words(body)

    assert run(home, "embed")[0] == 3
    assert len(server.asked) < 10


def test_rejected_encoding_format_is_left_out(home: Home, server: Server) -> None:
    rejection = b"""{"detail": "Value 'float' supplied for argument 'encoding_format' is not valid"}"""
    server.reply = lambda body: (400, rejection) if "encoding_format" in body else embed_words(body)
    home.store(FACT)

    assert run(home, "embed")[0] == 0
    assert len(server.asked) == 3
    assert FACT in ask(home)


def test_document_prefix_needs_new_vectors(home: Home, provider: Server) -> None:
    run(home, "config", "set", "embedder.query_prefix", "query: ")
    assert "cortex embed" not in run(home, "search", "photos")[1]

    run(home, "config", "set", "embedder.document_prefix", "passage: ")
    assert "cortex embed" in run(home, "search", "photos")[1]
    assert ask(home) == ""

    run(home, "embed")
    assert FACT in ask(home)
    home.store("Cats purr")
    run(home, "search", "Cats purr")
    sent = {text for body in provider.asked for text in body["input"]}
    assert sent >= {f"passage: {FACT}", f"query: {PROMPT}", "query: Cats purr", "passage: Cats purr"}


def test_hook_matches_semantically_on_loopback(home: Home, provider: Server) -> None:
    assert ask(home, "write a haiku about autumn") == ""
    assert FACT in ask(home)
    assert len(provider.asked) == 2
    assert "on, with small" in run(home, "doctor")[1]


def test_hook_matches_private_facts_with_one_text_a_request(home: Home, server: Server) -> None:
    server.reply = lambda body: (413, b"") if len(body["input"]) > 1 else embed_words(body)
    home.store("Invoices go out on the 3rd")
    run(home, "store", "--private", FACT)
    run(home, "embed")

    assert FACT in ask(home)


@pytest.mark.usefixtures("provider")
def test_high_cosine_of_unrelated_texts_brings_no_session(home: Home) -> None:
    save_session(home)

    assert ask(home, "write a haiku about autumn") == ""
    assert "truncated" not in run(home, "hook-facts", "--json", "--prompt", "write a haiku about autumn")[1]
    assert "summed before" in ask(home, "is the tax of each line truncated before rounding?")


def test_hook_sends_no_private_text_or_secret(home: Home, provider: Server) -> None:
    token = "ghp_" + "aB3dE5fG7hJ9kL1mN2pQ4rS6tU8vW0xYz1Cd"

    assert FACT in ask(home, f"{PROMPT} Use {token}. <private>Ask Zelda</private>")
    assert FACT in run(home, "hook-facts", "--json", "--prompt", f"{PROMPT} Use {token}.")[1]
    assert token not in str(provider.asked)
    assert "Zelda" not in str(provider.asked)


def test_hooks_call_another_machine_only_with_consent(home: Home, remote: Server) -> None:
    save_session(home)
    assert ask(home) == ""
    assert "no consent" in run(home, "hook-facts", "--prompt", PROMPT)[1]
    assert "off: the embedder is on another machine" in run(home, "doctor")[1]
    assert remote.asked == []

    run(home, "config", "set", "embedder.hooks_consent", remote.url)
    assert FACT in ask(home)


def test_consent_counts_only_in_the_users_file_and_for_its_url(home: Home, remote: Server) -> None:
    run(home, "config", "set", "embedder.hooks_consent", f"{remote.url}/other")
    home.environ["CORTEX_EMBEDDER_HOOKS_CONSENT"] = remote.url
    ask(home)
    (home.work / ".cortex.toml").write_text(f'[embedder]\nhooks_consent = "{remote.url}"\n')
    ask(home)

    assert remote.asked == []


def test_hanging_embedder_delays_only_one_prompt(home: Home, provider: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HOOK_SECONDS", 0.2)
    monkeypatch.setattr(recall_by_endpoint, "_HANG_SECONDS", 0)
    provider.reply = lambda body: (provider.released.wait(60), b"")[1]

    assert "Invoices" in ask(home, "When do invoices go out?")
    assert FACT in ask(home, "Are pictures shrunk to thumbnails?")
    assert home.read_error_log().count("did not reply in time") == 1
    assert len(provider.asked) <= 1


def test_doctor_names_why_the_embedder_fails(home: Home, provider: Server) -> None:
    provider.reply = lambda body: (401, b"")

    assert "rejected the credentials" in run(home, "doctor")[1]


def test_search_embeds_what_hooks_saved_without_consent(home: Home, remote: Server) -> None:
    save_session(home)
    assert "for the next search to embed" in run(home, "doctor")[1]

    run(home, "search", "taxes")

    assert "truncated" in str(remote.asked)
