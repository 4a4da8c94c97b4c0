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
from cortex.documents.formats import files, readers
from sampling import mark_cases

ADDRESS_SPACE_KIB = 2_000_000
NOTE = Note(1, "Backups", "They run at two.", "ops", None, "open", "ana", "decision")
# The address makes a page an article, so that the library for articles is loaded too.
ARTICLE_LINK = '<link rel="canonical" href="https://a.example/blog/b">'
RUN_COMMANDS = """
import json, sys
from cortex.cli.main import main
for words in json.loads(sys.argv[1]):
    assert main(words) == 0, words
    print(end="\\0", flush=True)
"""

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces a limit on the address space")


def write_sample(folder: Path, form: str) -> Path:
    assert form in WRITERS, f"add a writer for the format {form}"
    name, write = WRITERS[form]
    path = folder / name
    write(path, [NOTE])
    if form == "html":
        path.write_text(path.read_text().replace("<body>", f"{ARTICLE_LINK}<body>"))
    return path


def build_import(folder: Path, form: str) -> list[str]:
    (folder / form).mkdir()
    return ["import", str(write_sample(folder / form, form)), "--format", form, "--project", form, "--json"]


def run_within_limit(folder: Path, *arguments: str) -> bytes:
    """Run Python with a limited address space, and return its output."""
    settings = {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_HOME": str(folder / "home")}
    # With many cores, thread pools are larger, and glibc reserves an arena of 64 MiB for every thread.
    many_cores = {"MALLOC_ARENA_MAX": "1024", "PYTHON_CPU_COUNT": "128"}

    result = subprocess.run(
        ["sh", "-c", f'ulimit -v {ADDRESS_SPACE_KIB} && exec "$@"', "sh", sys.executable, *arguments],
        env=os.environ | settings | many_cores,
        cwd=folder,
        capture_output=True,
        check=False,
    )

    assert result.returncode == 0, result.stderr + result.stdout
    return result.stdout


@needs_linux
@pytest.mark.parametrize("form", mark_cases([(form,) for form in readers.FORMATS], lambda form: form == "html"))
def test_each_format_imports_within_2_gb(tmp_path: Path, form: str) -> None:
    output = run_within_limit(tmp_path, "-m", "cortex", *build_import(tmp_path, form))

    assert json.loads(output)["stored"] > 0


@needs_linux
def test_one_process_imports_all_formats_within_2_gb(tmp_path: Path) -> None:
    commands = [build_import(tmp_path, form) for form in readers.FORMATS]

    output = run_within_limit(tmp_path, "-c", RUN_COMMANDS, json.dumps(commands))

    reports = dict(zip(readers.FORMATS, map(json.loads, output.split(b"\0")[:-1]), strict=True))
    assert [form for form, report in reports.items() if report["stored"] == 0] == []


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
