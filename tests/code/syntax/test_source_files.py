"""Languages are recognised, files decoded as they were saved, and parsing is bounded."""

import pytest

from cortex.code.syntax import decoding, detection, parsing
from cortex.errors import ParseError

TEXT = "def größe():\n    return 1\n"


@pytest.mark.parametrize(
    ("path", "head", "language"),
    [
        ("a/b.d.ts", b"", "typescript"),
        ("SCHEMA.SQL", b"", "sql"),
        ("lib/Rakefile", b"", "ruby"),
        ("v1.2/run", b"#!/usr/bin/env -S A=1 python3.12 -u\r\n", "python"),
        ("run", b"#! /bin/sh\n", "shell"),
        ("run", b"#!/usr/bin/perl sh\n", None),
        ("notes.txt", b"#!/bin/sh\n", None),
        ("go", b"", None),
    ],
)
def test_the_language_follows_from_the_name_or_the_first_line(path: str, head: bytes, language: str | None) -> None:
    assert language == detection.detect_language(path, head)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "latin-1"])
def test_every_encoding_and_line_end_gives_the_same_text(encoding: str) -> None:
    for line_end in ("\n", "\r\n", "\r"):
        data = TEXT.replace("\n", line_end).encode(encoding)

        assert decoding.decode_source(data) == TEXT
        assert not decoding.is_binary(data)


def test_a_coding_cookie_is_followed() -> None:
    text = "#!/usr/bin/python\n# -*- coding: koi8-r -*-\nимя = 1\n"

    assert text == decoding.decode_source(text.encode("koi8-r"))


@pytest.mark.parametrize("codec", ["nonsense", "zlib", "ascii", "utf-16", "unicode_escape", "undefined"])
def test_a_cookie_that_cannot_be_right_is_ignored(codec: str) -> None:
    text = f"# coding: {codec}\n{TEXT}"

    assert text == decoding.decode_source(text.encode())


def test_an_image_is_binary() -> None:
    assert decoding.is_binary(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR")


def test_every_language_has_a_grammar() -> None:
    languages = [name for name in detection.LANGUAGES if name not in detection.COMPONENT_LANGUAGES]

    assert [name for name in languages if parsing.parse_source(b"\n", name).root_node.has_error] == []


def test_characters_of_several_bytes_are_read_across_chunks() -> None:
    source = ("名" * 5_000 + " = 1").encode()

    root = parsing.parse_source(source, "python").root_node

    assert root.has_error is False
    assert root.text == source


def test_parsing_stops_at_its_limits() -> None:
    with pytest.raises(ParseError, match="took more than"):
        parsing.parse_source(b"f(a)\n" * 1_000, "python", seconds_max=-1)
    with pytest.raises(ParseError, match="too large to parse"):
        parsing.parse_source(b" " * (parsing.PARSE_BYTES_MAX + 1), "python")
