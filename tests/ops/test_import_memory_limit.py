"""A small file needs little memory, however large its format's size limit is."""

import json
import os
import subprocess
import sys
import tracemalloc
from pathlib import Path

import pytest
from format_writers import WRITERS, Note

from cortex.base import limits
from cortex.base.system.files import read_start
from cortex.importers import files, readers

ADDRESS_SPACE_KIB = 2_000_000
NOTE = Note(1, "Backups", "They run at two.", "ops", None, "open", "ana", "decision")
# The address makes a page an article, so that the library for articles is loaded too.
ARTICLE_LINK = '<link rel="canonical" href="https://a.example/blog/b">'


def write_sample(folder: Path, form: str) -> Path:
    assert form in WRITERS, f"add a writer for the format {form}"
    name, write = WRITERS[form]
    path = folder / name
    write(path, [NOTE])
    if form == "html":
        path.write_text(path.read_text().replace("<body>", f"{ARTICLE_LINK}<body>"))
    return path


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces a limit on the address space")
@pytest.mark.parametrize("form", readers.FORMATS)
def test_each_format_imports_within_2_gb(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    command = [sys.executable, "-m", "cortex", "import", str(write_sample(tmp_path, form)), "--format", form]
    # With many cores, thread pools are larger, and glibc reserves an arena of 64 MiB for every thread.
    many_cores = {"MALLOC_ARENA_MAX": "1024", "PYTHON_CPU_COUNT": "128"}

    result = subprocess.run(
        ["sh", "-c", f'ulimit -v {ADDRESS_SPACE_KIB} && exec "$@"', "sh", *command, "--project", "shop", "--json"],
        env=os.environ | many_cores,
        cwd=tmp_path,
        capture_output=True,
        check=False,
    )

    assert result.returncode == 0, result.stderr + result.stdout
    assert json.loads(result.stdout)["stored"] > 0


def test_reading_does_not_reserve_the_limit(tmp_path: Path) -> None:
    path = write_sample(tmp_path, "text")
    tracemalloc.start()
    try:
        for read in (files.read_text, files.read_whole, read_start):
            assert read(path, limits.IMPORT_FILE_BYTES_MAX)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak_bytes < 8 << 20


@pytest.mark.parametrize("limit", [0, 1, 1 << 20, (1 << 20) + 1, 2 << 20, 3 << 20])
def test_reading_stops_at_the_limit(tmp_path: Path, limit: int) -> None:
    content = bytes(range(256)) * (8 << 10)
    (tmp_path / "data").write_bytes(content)

    assert read_start(tmp_path / "data", limit) == content[:limit]
