"""Facts as `cortex export` writes them."""

import json
from pathlib import Path
from typing import Any

import pytest
from import_entries import items, notices, read, skip, write

from cortex.base import limits
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item, ReadOptions, Skip
from cortex.documents.formats.records import json_records


def line(**fields: Any) -> str:
    return json.dumps(fields) + "\n"


def test_every_field_of_a_fact_comes_back(tmp_path: Path) -> None:
    path = write(
        tmp_path,
        line(
            content="Invoices go out on the 3rd",
            type="decision",
            tags=["dates", "billing"],
            key="invoice-day",
            source="CLAUDE.md",
            meta={"why": ["banks", 3]},
            confidence="inferred",
            thread="standup",
            seq=4,
            valid_from="2026-03-01T10:00:00+01:00",
            valid_until="2026-04-01T00:00:00Z",
            project="billing",
        ),
    )

    found = items(path, "jsonl")

    expected = Item(
        content="Invoices go out on the 3rd",
        where="line 1",
        type="decision",
        tags=("dates", "billing"),
        key="invoice-day",
        source="CLAUDE.md",
        meta={"why": ["banks", 3]},
        confidence="inferred",
        thread="standup",
        seq=4,
        valid_from="2026-03-01T09:00:00.000000Z",
        valid_until="2026-04-01T00:00:00.000000Z",
        project="billing",
    )
    assert [expected] == found


def test_provenance_is_preserved_and_computed_fields_are_dropped(tmp_path: Path) -> None:
    path = write(
        tmp_path,
        line(
            id="0197", recorded_at="2026-01-01T00:00:00Z", actor="ann", content="x", meta={"a": 1}, key=None,
            revision=2, retired_at=None, verdict="verified", consensus_score=1.9, similar_to=[], anchors=[],
        ),
    )  # fmt: skip

    (found,) = items(path, "jsonl")

    imported = {"id": "0197", "recorded_at": "2026-01-01T00:00:00Z", "actor": "ann"}
    assert found.meta == {"a": 1, "imported": imported}
    assert found.key is None


def test_original_provenance_is_preserved(tmp_path: Path) -> None:
    path = write(tmp_path, line(content="x", id="second", meta={"imported": {"id": "first"}}))

    (found,) = items(path, "jsonl")

    assert found.meta == {"imported": {"id": "first"}}


def test_a_retired_fact_is_not_revived(tmp_path: Path) -> None:
    path = write(tmp_path, line(content="x", retired_at="2026-01-01T00:00:00Z"))

    found = skip(path, "jsonl")

    assert Skip("line 1", "it was retired at 2026-01-01T00:00:00Z", loss=False) == found


@pytest.mark.parametrize(
    "extra", [{"score": 3}, {"mapping": {"score": 1}}, {"confidence": 0.9}, {"seq": True}, {"meta": [1]}]
)
def test_unknown_key_goes_into_meta_and_is_reported(tmp_path: Path, extra: dict[str, Any]) -> None:
    path = write(tmp_path, line(content="x", tag="a, b", **extra))

    (found,) = items(path, detect(path))

    assert found.content == "x"
    assert found.tags == ("a", "b")
    assert found.meta == extra
    assert f"'{next(iter(extra))}" in notices(path, "jsonl")


@pytest.mark.parametrize(
    "text",
    [
        '["a", "b"]',
        '{"version": 1, "notes": [{"Text": "a"}, "b"]}',
        '{"data": [{"note": "a"}, {"note": "b"}, {"note": "c", "isTrashed": true}]}',
        '{"content": "a"}{"content": "b"}',
        '{\n"content": "a"\n}\n{\n"content": "b"\n}',
        '{"content": "a"}\r{"content": "b"}\r',
    ],
)
def test_notes_are_found_in_every_arrangement(tmp_path: Path, text: str) -> None:
    found = read(write(tmp_path, text), "jsonl")

    assert [entry.content for entry in found if isinstance(entry, Item)] == ["a", "b"]
    assert not any(isinstance(entry, Skip) and entry.loss for entry in found)


def test_content_key_is_configurable(tmp_path: Path) -> None:
    path = write(tmp_path, line(wisdom="a") * 2)

    assert "--column content=" in read(path, "jsonl")[0].reason
    assert read(path, "jsonl", ReadOptions(columns=("wisdom",)))[0].content == "a"


def test_parsing_does_not_depend_on_buffer_boundaries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    values = [{"a": "é\N{GRINNING FACE}\\" * 9, "b": [True, None]}, 12345.678e9, "x" * 70]
    path = write(tmp_path, json.dumps({"count": 1234, "notes": values}, indent=1))

    for chars in range(1, 60):
        monkeypatch.setattr(json_records, "_CHUNK_CHARS", chars)
        found = list(json_records.read_values(path, None, ("notes",)))

        assert [record.value for record in found] == [*values, {"count": 1234}]
        assert found[2].where == "line 12, notes item 3"


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({}, "content"),
        ({"content": None}, "content"),
        ({"content": 3}, "not a string"),
        ({"content": " \n"}, "empty"),
        ({"content": "x", "tags": ["a\nb"]}, "contains the unprintable character U+000A"),
        ({"content": "x", "project": "-p"}, "the project name begins with a dash"),
        ({"content": "x" * (limits.CONTENT_BYTES_MAX + 1)}, "bytes"),
        ({"content": "x", "type": "t" * (limits.TYPE_CHARS_MAX + 1)}, "the type has 65 characters"),
        ({"content": "x", "key": "k" * (limits.KEY_CHARS_MAX + 1)}, "the key has"),
        ({"content": "x", "source": "s" * (limits.SOURCE_CHARS_MAX + 1)}, "the source has"),
        ({"content": "x", "project": "p" * (limits.NAME_CHARS_MAX + 1)}, "the project has"),
        ({"content": "x", "tags": ["t" * (limits.TAG_CHARS_MAX + 1)]}, "the tag"),
        ({"content": "x", "tags": [f"t{n}" for n in range(limits.TAGS_MAX + 1)]}, "65 tags"),
        ({"content": "x", "seq": -1}, "the seq"),
        ({"content": "x", "meta": {"a": "b" * limits.META_BYTES_MAX}}, "the meta has"),
        ({"content": "x", "valid_from": "2026-01-01T00:00:00"}, "no offset"),
        ({"content": "x", "valid_from": "2026-01-02T00:00:00Z", "valid_until": "2026-01-01T00:00:00Z"}, "is not after valid_from"),
    ],
)  # fmt: skip
def test_invalid_fact_is_skipped_with_a_reason(tmp_path: Path, fields: dict[str, Any], reason: str) -> None:
    path = write(tmp_path, line(**fields))

    found = skip(path, "jsonl")

    assert found.where == "line 1"
    assert reason in found.reason


def test_content_comes_back_as_it_was_exported(tmp_path: Path) -> None:
    content = "  a\0b\r\n\u2028 \N{GRINNING FACE}\n"
    path = write(tmp_path, line(content=content))

    (found,) = items(path, "jsonl")

    assert content == found.content


def test_meta_may_be_as_deep_as_the_limit_and_no_deeper(tmp_path: Path) -> None:
    def nest_objects(levels: int) -> dict[str, Any]:
        return {} if levels == 1 else {"a": nest_objects(levels - 1)}

    path = write(
        tmp_path,
        line(content="x", meta=nest_objects(limits.META_DEPTH_MAX))
        + line(content="y", meta=nest_objects(limits.META_DEPTH_MAX + 1)),
    )

    found = read(path, "jsonl")

    assert [type(entry) for entry in found] == [Item, Skip]


def test_a_bad_line_does_not_stop_the_next(tmp_path: Path) -> None:
    bad = [b"{", b"[1]", b"7", b'{"content": "caf\xc3\xa9 \xff"}', b'{"a":' + b"[" * 5_000, b"null"]
    path = write(tmp_path, b'{"content": "first"}\n' + b"\n".join(bad) + b'\n\r\n{"content": "last"}')

    first, *skipped, last = read(path, "jsonl")

    assert isinstance(first, Item)
    assert [f"line {number}" for number in range(2, 8)] == [entry.where for entry in skipped]
    assert all(isinstance(entry, Skip) for entry in skipped)
    assert (last.content, last.where) == ("last", "line 9") if isinstance(last, Item) else None


def test_oversized_line_is_skipped_without_buffering(tmp_path: Path) -> None:
    path = write(tmp_path, b'{"content": "a"}\n' + b"x" * (2 * limits.IMPORT_LINE_BYTES_MAX) + b'\n{"content": "b"}\n')

    first, skipped, last = read(path, "jsonl")

    assert Skip("line 2", f"the line has more than {limits.IMPORT_LINE_BYTES_MAX} bytes") == skipped
    assert [first.where, last.where] == ["line 1", "line 3"]


def test_a_byte_order_mark_and_crlf_are_not_content(tmp_path: Path) -> None:
    path = write(tmp_path, b'\xef\xbb\xbf{"content": "a"}\r\n{"content": "b"}\r\n')

    found = items(path, "jsonl")

    assert [item.content for item in found] == ["a", "b"]


def test_an_array_is_read_like_lines(tmp_path: Path) -> None:
    path = write(tmp_path, '[\n {"content": "a"},\n {"content": 3},\n {"content": "b"}\n]')

    found = read(path, "jsonl")

    assert [(e.where, type(e)) for e in found] == [
        ("line 2, item 1", Item),
        ("line 3, item 2", Skip),
        ("line 4, item 3", Item),
    ]


def test_one_object_over_several_lines_is_one_fact(tmp_path: Path) -> None:
    path = write(tmp_path, '{\n  "content": "a"\n}\n')

    found = items(path, "jsonl")

    assert [item.content for item in found] == ["a"]


def test_truncated_array_is_read_up_to_the_cut(tmp_path: Path) -> None:
    path = write(tmp_path, '[{"content": "a"}, {"con')

    first, found = read(path, "jsonl")

    assert first.content == "a"
    assert found.where == "line 1"
    assert "truncated" in found.reason
