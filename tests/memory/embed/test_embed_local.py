"""The local model: similar texts get close vectors, and modified files are not loaded."""

import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from tests.local_model import FOLDER, MODELS, needs_model

from cortex import settings
from cortex.errors import Corrupt, NotFound
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.embed import model_files
from cortex.memory.embed.embedder import Embedder, embed_texts
from cortex.memory.embed.local import LocalEmbedder
from cortex.memory.embed.quantize import compute_layout
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts
from memory_harness import Memory

TEXTS = [
    "Invoices are sent out on the third day of each month",
    "When do we bill our customers?",
    "The cat sleeps on the warm windowsill",
    "Deploy the service with a rolling restart",
]
# What the fp32 model gives for these: the cosines of each pair in turn.
COSINES = [0.5226, -0.0321, 0.1204, 0.0130, 0.1388, 0.0194]


@pytest.fixture(scope="module")
def local() -> Embedder:
    return LocalEmbedder(FOLDER)


@needs_model
def test_cosines_match_the_full_precision_model(local: Embedder) -> None:
    found = embed_texts(local, TEXTS)

    cosines = (found @ found.T)[np.triu_indices(len(TEXTS), 1)]
    assert cosines == pytest.approx(COSINES, abs=0.03)


@needs_model
def test_vector_is_the_same_alone_and_in_a_batch(local: Embedder) -> None:
    together = local.embed([*TEXTS, "word " * 500])

    assert (together[1] == local.embed(TEXTS[1:2])[0]).all()


@needs_model
@pytest.mark.parametrize(
    "text", ["", " ", "\0", "\ud800", "[SEP] [CLS] [MASK]", "é" * 100_000, "a " * 100_000, "🜁 明日"]
)
def test_odd_texts_have_a_vector_too(local: Embedder, text: str) -> None:
    found = embed_texts(local, [text])

    assert found.shape == (1, model_files.DIMENSION)


@needs_model
def test_loaded_model_reports_which_texts_it_can_read() -> None:
    handle = EmbedderHandle(settings.load(flags={"embedder_folder": MODELS}))
    readable = [*TEXTS, "is it up", "kubernetes rollout", "how do I run pytest"]
    unreadable = ["xyzzy plugh", "asdfghjkl", "Кошка спит", "发票每月三号寄出", "ปุ่มสีอะไร", "?!", ""]
    assert handle.knows_words("xyzzy plugh") is True
    assert handle.loaded is False

    handle.embed_texts(["one"])

    assert handle.loaded
    assert readable == list(filter(handle.knows_words, readable + unreadable))


@needs_model
def test_empty_input_gives_no_vectors(local: Embedder) -> None:
    assert local.embed([]).shape == (0, model_files.DIMENSION)


@needs_model
def test_vectors_are_the_same_across_threads(local: Embedder) -> None:
    expected = local.embed(TEXTS)
    found: list[bool] = []

    threads = [
        threading.Thread(target=lambda: found.extend((local.embed(TEXTS) == expected).all() for _ in range(10)))
        for _ in range(4)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert found == [True] * 40


@needs_model
@pytest.mark.parametrize("name", [file.name for file in model_files.ENGLISH.files])
@pytest.mark.parametrize("harm", ["cut", "changed", "gone"])
def test_incomplete_model_is_refused_with_a_hint(tmp_path: Path, name: str, harm: str) -> None:
    shutil.copytree(FOLDER, tmp_path / "model")
    file = tmp_path / "model" / name
    if harm == "gone":
        file.unlink()
    else:
        with file.open("rb+") as opened:
            if harm == "cut":
                opened.truncate(file.stat().st_size - 1)
            else:
                opened.seek(1_000)
                opened.write(b"\x55\xaa")

    with pytest.raises((Corrupt, NotFound)) as caught:
        LocalEmbedder(tmp_path / "model")

    assert type(caught.value) is (NotFound if harm == "gone" else Corrupt)
    assert caught.value.hint == "get it with `cortex model pull`"


@pytest.mark.parametrize("model", model_files.MODELS.values(), ids=model_files.MODELS)
def test_graph_matches_its_pin_and_references_every_tensor(model: model_files.LocalModel) -> None:
    model_files.check_file(model_files.locate_graph(model), model.graph)
    graph = model_files.locate_graph(model).read_bytes()

    assert [tensor.name for tensor in compute_layout(model) if tensor.name.encode() not in graph] == []
    assert model.weights.name.encode() in graph


@needs_model
def test_loading_the_model_leaves_no_file_and_opens_no_connection(tmp_path: Path) -> None:
    script = (
        "import socket, sys\n"
        "def refused(*given): raise SystemExit(7)\n"
        "socket.socket.connect = refused\n"
        "from pathlib import Path\n"
        "from cortex.memory.embed.local import LocalEmbedder\n"
        "LocalEmbedder(Path(sys.argv[1])).embed(['one'])\n"
    )
    kept = {name: value for name, value in os.environ.items() if name != "ORT_DISABLE_TELEMETRY"}
    home = {"HOME": str(tmp_path), "USERPROFILE": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path / "cache")}

    done = subprocess.run([sys.executable, "-c", script, str(FOLDER)], env=kept | home, timeout=60, check=False)

    assert done.returncode == 0
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []


@needs_model
def test_unrelated_query_finds_nothing(local: Embedder, memory_factory: Callable[..., Memory]) -> None:
    memory = memory_factory(embedder=local)
    for text in TEXTS:
        memory.store(text)
    memory.call(EmbedFacts())

    assert memory.call(SearchFacts(query="How do penguins breed?")).hits == []
    assert len(TEXTS) == len(memory.call(SearchFacts(query="How do penguins breed?", mode="semantic")).hits)
    assert TEXTS[1] == memory.call(SearchFacts(query="When do customers pay?")).hits[0].fact.content
