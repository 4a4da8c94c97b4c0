"""Markdown sections as facts."""

from pathlib import Path

import pytest
from import_entries import items, read, write
from markdown_it import MarkdownIt

from cortex.base import limits
from cortex.documents.formats.items import DETECT_ALL, Item, Skip
from cortex.documents.formats.notes import markdown, outline, sections
from cortex.errors import TooLarge

DOCUMENT = """\
Written for agents.

# Guide

Read this first.

## Set-up

Run `make`.

- one
- two

### Windows *only* `now`

Use the [other](https://example.org/a_b) script.

## Empty

Team
====

Ann leads.
"""


def test_each_section_with_text_is_a_fact_with_its_path(tmp_path: Path) -> None:
    path = write(tmp_path, DOCUMENT)

    found = items(path, "markdown")

    assert [(item.content, item.key, item.where) for item in found] == [
        ("Written for agents.", "notes/given#", "line 1 (before the first heading)"),
        ("Guide: Read this first.", "notes/given#guide", "line 3 (# Guide)"),
        ("Guide > Set-up:\n\nRun `make`.\n\n- one\n- two", "notes/given#guide/set-up", "line 7 (# Guide > ## Set-up)"),
        (
            "Guide > Set-up > Windows only now: Use the [other](https://example.org/a_b) script.",
            "notes/given#guide/set-up/windows-only-now",
            "line 14 (# Guide > ## Set-up > ### Windows only now)",
        ),
        ("Guide > Empty", "notes/given#guide/empty", "line 18 (# Guide > ## Empty)"),
        ("Team: Ann leads.", "notes/given#team", "line 20 (# Team)"),
    ]
    assert found[2].meta == {"path": ["Guide", "Set-up"], "line": 7}
    assert all(item.source == item.key for item in found)


@pytest.mark.parametrize(
    "block",
    [
        "```\n# no\n```",
        "~~~ sh\n# no\n```\n# no\n~~~",
        "````\n```\n# no\n````",
        "<pre>\n# no\n</pre>",
        "    # no",
        "> # no",
        "- # no\n\n  # no",
        "1. one\n   ```\n   # no\n   ```",
        "#no",
        "####### no",
        "\\# no",
        "- a\n---",
    ],
)
def test_commonmark_non_headings_are_text(tmp_path: Path, block: str) -> None:
    path = write(tmp_path, f"# Yes\n\nA.\n\n{block}\n\nB.\n")

    (found,) = items(path, "markdown")

    assert found.content == f"Yes:\n\nA.\n\n{block}\n\nB."


def test_equal_headings_get_numbered_keys(tmp_path: Path) -> None:
    path = write(tmp_path, "# A\n1\n## B\n2\n## B\n3\n### C\n4\n## B-1\n5\n# A\n6\n## B\n7\n")

    found = items(path, "markdown")

    keys = ["a", "a/b", "a/b-1", "a/b-1/c", "a/b-1-1", "a-1", "a-1/b"]
    assert [f"notes/given#{key}" for key in keys] == [item.key for item in found]


def test_many_equal_headings_take_linear_time(tmp_path: Path) -> None:
    path = write(tmp_path, "# H\nx\n" * 20_000)

    found = items(path, "markdown")

    assert len({item.key for item in found}) == 20_000


@pytest.mark.parametrize(
    ("heading", "expected"),
    [
        ("Set-up & Tests!", "set-up--tests"),
        ("snake_case", "snake_case"),
        ("Über uns", "über-uns"),
        ("メモ", "メモ"),
        ("!!!", "section"),
        ("x" * 200, "x" * sections.IMPORT_SLUG_CHARS_MAX),
    ],
)
def test_slugs_look_like_anchors_on_github(heading: str, expected: str) -> None:
    assert sections.slugify(heading) == expected


FRONT = """\
---
description: "How we write: TypeScript"   # for people
globs: *.ts, *.tsx
alwaysApply: false
paths:
  - src/**
  - 'lib/**'
tags: [style, "strict"]
metadata:
  type: feedback
empty:
summary: >
  two
  lines
---
# A

text
"""


def test_front_matter_goes_into_meta_without_shifting_line_numbers(tmp_path: Path) -> None:
    path = write(tmp_path, FRONT)

    comment, described, item = (entry for entry in read(path, "markdown") if isinstance(entry, Item | Skip))

    assert Skip("line 2", "a comment in the front matter", loss=False) == comment
    assert described.content == "for *.ts, *.tsx > A:\n\nHow we write: TypeScript\ntwo lines"
    assert isinstance(item, Item)
    assert item.content == "for *.ts, *.tsx > A: text"
    assert {k: item.meta[k] for k in ("path", "line")} == {"path": ["A"], "line": 16}
    assert item.meta["front_matter"] == {
        "description": "How we write: TypeScript",
        "globs": "*.ts, *.tsx",
        "alwaysApply": False,
        "paths": ["src/**", "lib/**"],
        "tags": ["style", "strict"],
        "metadata": {"type": "feedback"},
        "summary": "two lines",
    }


@pytest.mark.parametrize(
    ("front", "said"),
    [
        ("globs: *.ts", "for *.ts: text"),
        ("applyTo: '**/*.py,**/*.pyi'", "for **/*.py,**/*.pyi: text"),
        ("paths:\n  - src/**\n  - lib/**", "for src/**, lib/**: text"),
        ("applyTo: '**'", "text"),
        ("globs:\nalwaysApply: false", "text"),
        ("globs: *.ts\nalwaysApply: true", "text"),
    ],
)
def test_rule_text_includes_its_scope(tmp_path: Path, front: str, said: str) -> None:
    path = write(tmp_path, f"---\n{front}\n---\ntext\n")

    assert [item.content for item in items(path, "markdown")] == [said]


@pytest.mark.parametrize("line", [b"a: \xff", b"a: \0"])
def test_invalid_front_matter_does_not_block_sections(tmp_path: Path, line: bytes) -> None:
    path = write(tmp_path, b"\xef\xbb\xbf---\n" + line + b"\n---\ntext\n")

    item, skipped = read(path, "markdown")

    assert skipped.where == "line 2 (before the first heading)"
    assert skipped.loss is True
    assert isinstance(item, Item)
    assert item.meta == {"path": [], "line": 4}


def test_sections_written_by_cortex_are_skipped(tmp_path: Path) -> None:
    path = write(tmp_path, "# A\n\none\n\n<!-- cortex:begin -->\n## Memory\n\nRecall.\n<!-- cortex:end -->\n\ntwo\n")

    skipped, item = read(path, "markdown")

    assert Skip("lines 5 to 9", "Cortex generated these lines", loss=False) == skipped
    assert isinstance(item, Item)
    assert item.content.removeprefix("A:").split() == ["one", "two"]


def test_near_match_of_a_cortex_marker_takes_linear_time(tmp_path: Path) -> None:
    path = write(tmp_path, "# A\n<!--cortex " + "begin " * 200_000 + "-->" * 200_000 + "x\n")

    assert len(read(path, "markdown")) >= 1


def test_decision_sections_are_typed_and_selectable(tmp_path: Path) -> None:
    path = write(
        tmp_path, "# Tool\n\nDoes.\n\n## Design decisions\n\nOne file.\n\n### Why\n\nSimple.\n\n## Use\n\nRun.\n"
    )

    *found, others = read(path, "decisions")

    assert [item.key for item in found] == [
        "notes/given#tool/design-decisions",
        "notes/given#tool/design-decisions/why",
    ]
    assert others.where == "the other sections"
    assert others.loss is False
    assert {item.type for item in found} == {"decision"}
    assert found == [item for item in items(path, "markdown") if item.type == "decision"]


def test_leading_horizontal_rule_is_not_front_matter(tmp_path: Path) -> None:
    path = write(tmp_path, "---\n\n# A\n\ntext\n")

    found = items(path, "markdown")

    assert [item.content for item in found] == ["A: text"]


def test_horizontal_rules_are_not_facts(tmp_path: Path) -> None:
    path = write(tmp_path, "# A\n\n---\n\n## B\n\n***\n")

    assert [item.content for item in items(path, "markdown")] == ["A > B"]


def test_a_long_section_is_split_between_blocks(tmp_path: Path) -> None:
    block = "```\n" + "# line of code\n\n" * 6_000 + "```"
    path = write(tmp_path, f"# A\n\nfirst\n\n{block}\n\n{block}\n\n{block}\n\nlast\n")

    found = items(path, "markdown")

    assert [item.key for item in found] == ["notes/given#a", "notes/given#a~2"]
    assert {item.source for item in found} == {"notes/given#a"}
    assert [item.content.count("```") for item in found] == [4, 2]
    assert all(len(item.content) <= sections.IMPORT_SECTION_BYTES_MAX + 10 for item in found)


def test_oversized_block_is_split_without_loss(tmp_path: Path) -> None:
    words = [f"word{number}" for number in range(100_000)]
    path = write(tmp_path, "# A\n\n" + " ".join(words) + "\n")

    found = items(path, "markdown")

    assert len(found) > 1
    assert words == " ".join(item.content.removeprefix("A: ").removeprefix("A:\n\n") for item in found).split()


def test_bytes_that_are_not_utf8_skip_their_section_only(tmp_path: Path) -> None:
    path = write(
        tmp_path, b"\xef\xbb\xbf# A\n\nfine\n\n# B\n\n[x](\xff) \xe9\n\n# C\n\nfine\n\n# \xff\n\nfine\n\n[r]: \xff\n"
    )

    found = read(path, "markdown")

    assert [isinstance(entry, Item) for entry in found] == [True, False, True, False]
    assert found[1].where == "line 5 (# B)"


def test_nul_byte_order_mark_and_every_line_end_are_handled(tmp_path: Path) -> None:
    path = write(tmp_path, b"\xef\xbb\xbf# A\r\n\r\none\r\ntwo\r\n# B\r\rthree\r# C\n\nx\0y\n")

    a, b, c = read(path, "markdown")

    assert [entry.content for entry in (a, b) if isinstance(entry, Item)] == ["A:\n\none\ntwo", "B: three"]
    assert c.where == "line 8 (# C)"
    assert c.reason == "the content holds a NUL character"


def test_a_file_over_the_limit_for_markdown_is_refused(tmp_path: Path) -> None:
    path = write(tmp_path, b"a" * (limits.IMPORT_MARKDOWN_BYTES_MAX + 1))

    with pytest.raises(TooLarge, match=str(limits.IMPORT_MARKDOWN_BYTES_MAX)):
        read(path, "markdown")


def test_a_file_of_very_many_lines_is_refused_before_it_fills_the_memory(tmp_path: Path) -> None:
    path = write(tmp_path, b"-\n" * outline.IMPORT_MARKDOWN_LINES_MAX)

    with pytest.raises(TooLarge, match="lines"):
        read(path, "markdown")


def test_a_key_that_would_be_too_long_is_shortened(tmp_path: Path) -> None:
    heading = "".join(f"{'#' * level} {'x' * 100}\n" for level in range(1, 7))
    path = write(tmp_path, heading + "text\n")
    long_name = "d" * 200

    *_, found = markdown.read(path, long_name, DETECT_ALL)

    assert isinstance(found, Item)
    assert found.key.startswith(f"{long_name}#xxx")


def test_the_sections_are_those_of_a_full_commonmark_parse(tmp_path: Path) -> None:
    path = write(tmp_path, DOCUMENT)
    tokens = MarkdownIt("commonmark").parse(DOCUMENT)
    headings = sum(token.type == "heading_open" and token.level == 0 for token in tokens)

    found = items(path, "markdown")

    # One text stands before the first heading.
    assert headings + 1 == len(found)


def test_an_empty_file_has_no_entries(tmp_path: Path) -> None:
    path = write(tmp_path, b"")

    assert read(path, "markdown") == []
