"""Up to schema 21, dialogue windows had vectors of their own, which mix the texts of neighbouring messages."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import apsw
import numpy as np

import cortex
from cortex.memory.embed.stub import WordEmbedder
from earlier_releases import use_release

PROGRAM = """
import sys
import cortex
from cortex.retrieval.embed.stub import WordEmbedder
from cortex.retrieval.index import vector_store

vector_store.SEGMENT_VECTORS = 4
with cortex.open(sys.argv[1], embedder=WordEmbedder(384)) as memory:
    memory.for_user("ana").add(["Shall we take the zeppelin", "Yes please", "My secret is zebrafever", "Goodbye now"])
    memory.embed()
with cortex.open(sys.argv[1], embedder_kind="none") as memory:
    memory.for_user("ana").add(["Hello again", "I like tea"], thread="later")
"""


def test_window_vectors_of_an_old_release_leave_no_trace(tmp_path: Path) -> None:
    path = tmp_path / "memory.db"
    environment = os.environ | use_release("2f9b56ae") | {"CORTEX_HOME": str(tmp_path / "home")}
    subprocess.run([sys.executable, "-c", PROGRAM, path], env=environment, check=True)
    with closing(apsw.Connection(str(path))) as connection:
        windows = connection.execute("SELECT codes FROM vector WHERE kind = 2").get
    signs = [np.packbits(np.frombuffer(codes, np.int8) > 0).tobytes() for codes in windows]
    assert len(windows) == 4
    assert all(trace in path.read_bytes() for trace in (*windows, *signs))
    graph = tmp_path / "memory.db.hnsw-2"
    graph.write_bytes(b"".join(signs))

    with cortex.open(path, embedder=WordEmbedder(384), home=tmp_path / "home") as memory:
        ana = memory.for_user("ana")
        hits = ana.search("zeppelin", mode="semantic", top_k=2)
        ana.forget(ana.search("zebrafever")[0].fact.id)

        assert [hit.fact.content for hit in hits] == ["user: Shall we take the zeppelin", "user: Yes please"]
        assert ana.search("tea", mode="semantic")[0].fact.content == "user: I like tea"
        assert memory.status().pending == 0
    assert [trace for trace in (*windows, *signs) if trace in path.read_bytes()] == []
    assert not graph.exists()
    with closing(apsw.Connection(str(path))) as connection:
        assert connection.execute("SELECT count(*) FROM pending WHERE task = 2").get == 0
