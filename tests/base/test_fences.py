"""The detector of fenced code agrees with a CommonMark parser."""

import itertools

import pytest
from markdown_it import MarkdownIt

from cortex.base import fences

LINES = ("text", "```", "````", "```py", "~~~", "```span```", "```~", " ``` ")


def test_blocks_match_commonmark() -> None:
    parser = MarkdownIt("commonmark")
    for start in itertools.product(LINES, repeat=3):
        lines = [*start, "end"]
        text = "\n".join(lines)
        blocks = [range(*token.map) for token in parser.parse(text) if token.type == "fence" and token.map]
        prose = [line for index, line in enumerate(lines) if not any(index in block for block in blocks)]

        assert prose == [line for line, is_code in fences.mark_code(lines) if not is_code], text
        assert prose == list(filter(None, fences.remove_blocks(text).split("\n"))), text


@pytest.mark.parametrize("block", ["- ```sh\n  ls\n  ```", "1. ~~~\n   ls\n   ~~~", "\t\t```\r\nls\r\n\t\t```\r"])
def test_blocks_in_lists(block: str) -> None:
    text = f"{block}\nend"

    assert fences.remove_blocks(text) == "\nend"
    assert [is_code for _, is_code in fences.mark_code(text.split("\n"))] == [True, True, True, False]
