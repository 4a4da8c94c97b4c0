"""Properties of all formats: detection, file limits, and robustness against arbitrary bytes."""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from format_samples import SAMPLES
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from import_entries import read, write

from cortex.base import limits
from cortex.documents.formats import files, readers
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item, check_item
from cortex.documents.formats.records import json_records
from cortex.errors import CortexError, Invalid, NotFound, TooLarge
from sampling import examples

FACT = '{"content": "x", "meta": {"memory": 1, "role": "a", "results": [{"memory": 1}]}}'
ENTITY = '{"type":"entity","name":"Ann","entityType":"person","observations":["x"]}'
RELATION = '{"type":"relation","from":"Ann","to":"Acme","relationType":"knows"}'
MESSAGE = '{"role": "user", "content": [{"type": "text", "text": "hi"}]}'
MEMORY = '{"id": "1", "memory": "x", "metadata": {"role": "r", "content": "c"}}'


@pytest.mark.parametrize(
    ("name", "content", "expected"),
    [
        ("README.md", "# A", "markdown"),
        ("rules.MDC", "---\na: b\n---\n", "markdown"),
        (".cursorrules", "Use tabs.", "markdown"),
        ("notes.md", '{"content": "x"}', "markdown"),
        ("a.jsonl", FACT, "jsonl"),
        ("a.ndjson", "", "jsonl"),
        ("a.json", f"[\n{FACT}\n]", "jsonl"),
        ("a", "\ufeff" + FACT, "jsonl"),
        ("memory.jsonl", ENTITY, "mcp-memory"),
        ("memory.json", RELATION, "mcp-memory"),
        ("graph.json", '{"entities": [' + ENTITY + '], "relations": []}', "mcp-memory"),
        ("chat.jsonl", MESSAGE, "dialogue"),
        ("chat.json", f"[{MESSAGE}]", "dialogue"),
        ("chat.json", '{"messages": [' + MESSAGE + "]}", "dialogue"),
        ("m.json", '{"results": [' + MEMORY + "]}", "mem0"),
        ("m.json", '{"memories": [' + MEMORY + "]}", "mem0"),
        ("m.json", f"[{MEMORY}]", "mem0"),
        ("long.json", '[{"memory": "' + "x" * files.IMPORT_SNIFF_BYTES, "mem0"),
        ("a.txt", "Ann: hi\nBob: ho\n", "text"),
        ("a.txt", "[10:00] Ann: hi", "text"),
        ("a.txt", "[1] a footnote", "text"),
        ("empty.txt", "", "text"),
        ("empty.md", "", "markdown"),
    ],
)  # fmt: skip
def test_the_format_is_found_from_name_and_content(tmp_path: Path, name: str, content: str, expected: str) -> None:
    path = write(tmp_path, content, name)

    assert detect(path) == expected


@pytest.mark.parametrize(
    ("content", "found"),
    [
        (b"%PDF-1.7\n", "a PDF document"),
        (b"PK\x03\x04\x14\0", "a damaged or truncated ZIP archive"),
        (b"\xd0\xcf\x11\xe0", "Excel or Word"),
        (b"\x89PNG\r\n\x1a\n", "a PNG image"),
        (b"abc\0def", "binary data that begins with 61 62 63 00"),
        (bytes(range(1, 32)), "binary data"),
    ],
)
def test_binary_data_is_named_and_refused(tmp_path: Path, content: bytes, found: str) -> None:
    path = write(tmp_path, content, "notes.md")

    with pytest.raises(Invalid, match=found):
        detect(path)


def test_unterminated_string_is_scanned_once(tmp_path: Path) -> None:
    path = write(tmp_path, '{"a' + '\\"' * files.IMPORT_SNIFF_BYTES, "a.txt")

    assert {detect(path) for _ in range(50)} == {"jsonl"}


def test_latin1_text_is_text(tmp_path: Path) -> None:
    path = write(tmp_path, "déjà vu\n".encode("latin-1"))

    assert detect(path) == "text"


@pytest.mark.parametrize("format_name", readers.FORMATS)
def test_missing_file_raises_before_reading(tmp_path: Path, format_name: str) -> None:
    with pytest.raises(NotFound, match=r"none\.md"):
        readers.read(tmp_path / "none.md", format_name, name="none.md")


def test_only_regular_files_are_opened(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)

    for path in (pipe, tmp_path):
        with pytest.raises(Invalid, match="not a regular file"):
            detect(path)


def test_a_file_over_the_limit_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "huge.jsonl"
    with path.open("wb") as file:
        file.truncate(limits.IMPORT_FILE_BYTES_MAX + 1)

    with pytest.raises(TooLarge, match=str(limits.IMPORT_FILE_BYTES_MAX)):
        detect(path)


def test_a_json_value_over_the_limit_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_records, "IMPORT_VALUE_CHARS_MAX", 100)

    first, rest = read(write(tmp_path, json.dumps(["a", "b" * 101])), "jsonl")

    assert first.content == "a"
    assert rest.loss is True
    assert "more than 100 characters" in rest.reason


def test_every_format_is_documented() -> None:
    page = (Path(__file__).parents[3] / "docs" / "reference" / "import-formats.md").read_text()

    assert [name for name in readers.FORMATS if f"`{name}`" not in page] == []


def test_unknown_format_suggests_the_closest(tmp_path: Path) -> None:
    path = write(tmp_path, b"")

    with pytest.raises(Invalid, match="did you mean mem0"):
        readers.read(path, "memo", name="a")


@pytest.mark.parametrize("name", ["", " ", "a\nb", "a\0", "x" * (limits.KEY_CHARS_MAX + 1), "\udcff"])
def test_a_name_that_cannot_be_part_of_a_key_is_refused(tmp_path: Path, name: str) -> None:
    path = write(tmp_path, b"x")

    with pytest.raises(Invalid, match="cannot be used in fact keys"):
        readers.read(path, "text", name=name)


def test_reading_is_lazy(tmp_path: Path) -> None:
    path = write(tmp_path, FACT + "\n" + "x" * 1_000_000)

    found = readers.read(path, "jsonl", name="a")

    assert isinstance(next(found), Item)


@pytest.mark.parametrize(
    "format_name", [name for name in readers.FORMATS if not name.startswith(("cortex", "xlsx", "obsidian"))]
)
def test_an_empty_file_has_no_entries(tmp_path: Path, format_name: str) -> None:
    for content in (b"", b"\xef\xbb\xbf", b"\r\n\r\n"):
        assert read(write(tmp_path, content), format_name) == []


SYNTAX = [
    *["{", "}", "[", "]", ":", ",", '"', "\\", "null", "1e999", '"content"', '"role"', '"memory"', '"type":"entity"'],
    *[
        "\n",
        "\r",
        "\0",
        "\ufeff",
        "\u2028",
        "\x85",
        "\x1b[2J",
        "é",
        "# ",
        "---",
        "```",
        "> ",
        "- ",
        "    ",
        "<!--",
        "`",
    ],
    *["*", "[a](b)", "[a]: b\n", "&amp;", "Ann: ", '"observations":', '"results":'],
]
HOSTILE = st.one_of(
    st.binary(max_size=300),
    st.lists(st.one_of(st.sampled_from(SYNTAX).map(str.encode), st.binary(max_size=3)), max_size=60).map(b"".join),
)


@pytest.mark.parametrize("format_name", readers.FORMATS)
@given(content=HOSTILE)
@settings(max_examples=examples(20, 200), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_no_bytes_break_a_reader(tmp_path: Path, format_name: str, content: bytes) -> None:
    path = write(tmp_path, content)

    try:
        found = read(path, format_name)
        assert detect(path) in readers.FORMATS
    except CortexError:
        return

    for entry in found:
        assert entry.where.isprintable()
        assert entry == check_item(entry) if isinstance(entry, Item) else entry.reason.isprintable()


def damage(value: object) -> Iterator[object]:
    """The value with each of its parts in turn replaced by something of another shape."""
    yield from (None, 7, "", [[]], {"a": {}})
    if isinstance(value, dict):
        yield from (value | {key: other} for key in value for other in damage(value[key]))
    elif isinstance(value, list | tuple) and value:
        yield from ([other, *value[1:]] for other in damage(value[0]))


@pytest.mark.parametrize("form", [form for form, sample in SAMPLES.items() if "json" in sample[0]])
def test_no_json_values_break_a_reader(tmp_path: Path, form: str) -> None:
    for value in damage(json.JSONDecoder().raw_decode(SAMPLES[form][1])[0]):
        for entry in read(write(tmp_path, json.dumps(value)), form):
            assert entry == check_item(entry) if isinstance(entry, Item) else entry.reason.isprintable()


@pytest.mark.parametrize("form", ["text", "markdown", "dialogue", "csv"])
@pytest.mark.parametrize(
    "unit", [".", ")", "#", "[", "`", "*", "> ", "- ", "![", "<", "A:", "[a", "a b ", "((", "&", "\\", "a.) "]
)
def test_long_repetitions_take_linear_time(tmp_path: Path, form: str, unit: str) -> None:
    path = write(tmp_path, "# " + unit * (60_000 // len(unit)))

    found = read(path, form)

    assert len(found) <= 64
