"""Splitting long texts into passages for the embedder."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.base import limits
from cortex.memory.search import passages

MOST = passages.PASSAGE_CHARS

# Long texts of few kinds of pieces, so that every kind of cut comes about.
PIECES = st.sampled_from(
    [
        "word ",
        "A sentence. ",
        "\n\n",
        "\n",
        "x" * 40,
        "y" * 950,
        "東京へ行く。",
        " " * 30,
        "\r\n \r\n",
        "e\u0301",
        "…” ",
    ]
)
TEXTS = st.lists(st.tuples(PIECES, st.integers(1, 60)), max_size=30).map(
    lambda runs: "".join(piece * times for piece, times in runs)
)


def texts_of(content: str) -> list[str]:
    return [content[start:end] for start, end in passages.split_passages(content)]


def ink(content: str) -> str:
    return "".join(content.split())


@given(TEXTS)
def test_every_visible_character_is_in_exactly_one_passage(content: str) -> None:
    spans = passages.split_passages(content)

    assert ink(content) == ink("".join(content[start:end] for start, end in spans))
    edges = [edge for span in spans for edge in span]
    assert sorted(edges) == edges
    assert all(0 <= start <= end <= len(content) for start, end in spans)


@given(TEXTS)
def test_passages_fit_the_embedder_limit(content: str) -> None:
    assert all(len(passage) <= MOST for passage in texts_of(content))
    if len(content) > MOST:
        assert all(passage and passage == passage.strip() for passage in texts_of(content))


@given(TEXTS)
def test_the_same_text_has_the_same_passages(content: str) -> None:
    assert passages.split_passages(content) == passages.split_passages(content)


@pytest.mark.parametrize("content", ["short", " padded ", "x" * MOST, "a\n\nb"])
def test_a_short_text_is_one_passage(content: str) -> None:
    assert passages.split_passages(content) == [(0, len(content))]


def test_splitting_prefers_paragraphs_then_sentences_then_words() -> None:
    sentence = "Four words stand here. "
    paragraph = sentence * 20

    assert [paragraph.strip()] * 3 == texts_of("\n\n".join([paragraph] * 3))
    assert all(passage.endswith("here.") for passage in texts_of(sentence * 100))
    assert all(passage.endswith("word") for passage in texts_of("word " * 1_000))
    assert texts_of("x" * 2 * MOST) == ["x" * MOST, "x" * MOST]


def test_lines_of_a_list_are_not_cut_apart() -> None:
    lines = [f"- item {number} of a list without full stops" for number in range(100)]

    cut = [passage.split("\n") for passage in texts_of("\n".join(lines))]

    assert lines == [line for passage in cut for line in passage]


def test_headings_and_short_tails_are_not_separate_passages() -> None:
    section = "Guide:\n\n" + "word " * 170 + "end of the text"

    assert all(len(passage) >= MOST // 4 for passage in texts_of(section))


def test_longest_text_has_a_bounded_number_of_passages() -> None:
    hostile = ("a " + "x" * (MOST - 1) + "\n") * (limits.CONTENT_BYTES_MAX // (MOST + 2))

    for content in (hostile, "word " * (limits.CONTENT_BYTES_MAX // 5), ".\n\n" * (limits.CONTENT_BYTES_MAX // 3)):
        spans = passages.split_passages(content)
        assert len(spans) <= passages.PASSAGES_MAX
        assert ink(content) == ink("".join(content[start:end] for start, end in spans))


def test_long_whitespace_runs_are_dropped() -> None:
    blank = " \n" * 400_000

    assert texts_of(blank + "a" + blank) == ["a"]


def test_later_passages_of_a_section_repeat_its_heading() -> None:
    content = "Guide > Set-up:\n\n" + "\n\n".join(["A paragraph of some length about it. " * 10] * 6)

    embedded = [passages.format_passage(content, span) for span in passages.split_passages(content)]

    assert len(embedded) >= 3
    assert all(text.startswith("Guide > Set-up:") for text in embedded)
    assert "Guide > Set-up: A paragraph" in embedded[1]
    assert embedded[0].count("Guide") == 1


@pytest.mark.parametrize(
    ("content", "heading"),
    [
        ("Guide > Set-up:\n\nRun it.", "Guide > Set-up"),
        ("Guide > Set-up: Run it.", "Guide > Set-up"),
        ("\n# Guide\n\n## Set-up ##\nRun it.", "Guide > Set-up"),
        ("#\n\nRun it.", ""),
        ("#tag and words\n", ""),
        ("Ann said: run it.", ""),
        ("Steps:\n- one\n- two", ""),
        ("No heading here.\n\nBut: this", ""),
        (f"{'long ' * 60}:\n\nRun it.", ""),
        ("", ""),
        (":\n\nx", ""),
    ],
)
def test_heading_is_taken_from_the_start_of_the_text(content: str, heading: str) -> None:
    assert heading == passages.extract_heading(content)


@given(TEXTS)
def test_embedded_text_ends_with_the_passage(content: str) -> None:
    for start, end in passages.split_passages(content):
        embedded = passages.format_passage(content, (start, end))
        assert embedded.endswith(content[start:end])
        assert len(embedded) <= MOST + passages.HEADING_CHARS_MAX + 2
