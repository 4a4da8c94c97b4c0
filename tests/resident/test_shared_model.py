"""MCP servers and the embedding of code get their vectors from the resident process, and do without it if they must."""

import os
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import numpy as np
import pytest
from tests.mcp.client import Client
from tests.resident.conftest import FACT
from tests.resident.machines import Machine, is_gone, wait_until
from tests.resident.test_resident_lifetime import NO_SOCKETS

import local_model
from cortex import settings
from cortex.base import resident
from cortex.errors import Corrupt
from cortex.memory.embed import choose, model_files, shared
from embedding_server import Server

pytestmark = local_model.needs_model

# A loaded machine must not make the server give up waiting for the resident process.
PATIENT = "from cortex.memory.embed import shared; shared.ANSWER_SECONDS = 100\n"


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with closing(Machine(tmp_path, model=True)) as machine:
        with machine.open() as memory:
            memory.store(FACT)
        machine.run_alone("embed")
        yield machine


@contextmanager
def serve_mcp(machine: Machine, before: str = "", **env: str) -> Iterator[Client]:
    with machine.start(
        "mcp", "start", env={"BEFORE": PATIENT + before, "CORTEX_MCP_STRUCTURED": "on", **env}
    ) as process:
        client = Client(process)
        client.initialize()
        yield client


def search(client: Client, query: str) -> list[str]:
    return [
        hit["fact"]["content"] for hit in client.call("cortex_search", {"query": query, "mode": "semantic"})["hits"]
    ]


def has_model(client: Client) -> bool:
    """Whether the server has imported the runtime, and not only looked for it. An argument names the record."""
    return "onnxruntime.capi" in Path(client.process.args[4]).read_text().split()


def test_prompt_hook_calls_an_http_embedder_from_its_own_process(machine: Machine) -> None:
    with closing(Server()) as server:
        env = {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": server.url, "CORTEX_EMBEDDER_MODEL": "small"}
        machine.run_alone("embed", env=env)
        machine.start_resident()

        outcome = machine.hook("UserPromptSubmit", env=env, prompt="when are bills sent?")

    assert not outcome.was_forwarded


def test_two_servers_share_one_model_and_outlive_its_process(machine: Machine) -> None:
    with serve_mcp(machine) as one, serve_mcp(machine) as other:
        assert [FACT] == search(one, "bills") == search(other, "bills")
        os.kill(pid := wait_until(machine.find_pid), signal.SIGKILL)
        wait_until(lambda: is_gone(pid))

        assert search(one, "payment requests") == [FACT]
        assert not has_model(one)
        assert not has_model(other)


@pytest.mark.parametrize(
    ("before", "env"), [(NO_SOCKETS, {}), ("", {"CORTEX_RESIDENT": "off"})], ids=["no sockets", "turned off"]
)
def test_a_server_loads_the_model_itself_if_it_must(machine: Machine, before: str, env: dict[str, str]) -> None:
    machine.start_resident()

    with serve_mcp(machine, before, **env) as client:
        assert search(client, "bills") == [FACT]
        assert has_model(client)


def open_shared(machine: Machine, folder: Path, monkeypatch: pytest.MonkeyPatch) -> shared.SharedEmbedder:
    monkeypatch.setattr(shared, "ANSWER_SECONDS", 100)
    machine.start_resident()
    return shared.SharedEmbedder(settings.load(environ=machine.environ), folder, model_files.ENGLISH, choose.load_model)


def test_shared_vectors_equal_those_of_an_own_model(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    own = choose.load_model(local_model.FOLDER, model_files.ENGLISH)
    monkeypatch.setattr(choose, "load_model", None)
    texts = [f"text {number}" for number in range(2 * shared.TEXTS_MAX + 1)] + ["", "lone \udcff", "zxqv jjkq"]

    embedder = open_shared(machine, local_model.FOLDER, monkeypatch)

    assert np.array_equal(own.embed(texts), embedder.embed(texts))
    assert [embedder.knows_words(text) for text in ("plain words", "zxqv jjkq")] == [True, False]


def test_a_damaged_model_is_reported_as_without_the_process(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "damaged"
    folder.mkdir()
    for file in model_files.ENGLISH.files:
        (folder / file.name).write_bytes(bytes(file.bytes))

    with pytest.raises(Corrupt, match="was altered"):
        open_shared(machine, folder, monkeypatch)


@local_model.needs_reranker
def test_a_deep_search_keeps_the_reranker_out_of_it(machine: Machine) -> None:
    machine.start_resident()

    outcome = machine.run("search", "bills", "--mode", "deep", "--json")

    assert outcome.was_forwarded is False
    assert outcome.read_json()["mode"] == "deep"


def test_a_background_embedder_does_not_start_it(machine: Machine) -> None:
    chosen = settings.load(environ=machine.environ)

    embedder = shared.SharedEmbedder(
        chosen, local_model.FOLDER, model_files.ENGLISH, choose.load_model, may_start=False
    )

    assert len(embedder.embed(["text"])) == 1
    assert not resident.locate_files(machine.home).log.exists()
