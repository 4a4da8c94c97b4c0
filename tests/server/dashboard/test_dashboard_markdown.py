"""Rendering of the Markdown in facts."""

import pytest
from dashboard_client import Elements

from cortex.server.dashboard.markdown import MARKDOWN_CHARS_MAX, render_markdown, render_preview


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Use **uv** and `ruff`", "Use <strong>uv</strong> and <code>ruff</code>"),
        ("```sh\nmake <all>\n```", "<code>make &lt;all&gt;\n</code></pre>"),
        ("[docs](https://example.org/a%20b)", ">docs</a>"),
        ("# Title\nText", "<h3>Title</h3>"),
        ("3. third\n4. fourth", '<li value="3">'),
        ("| a |\n|--:|\n| b |", "<td>b</td>"),
        ("[docs](https://example.org/a)", ">docs</a> <small>(https://example.org/a)</small>"),
    ],
)
def test_markdown_is_rendered(text: str, expected: str) -> None:
    assert expected in render_markdown(text)


@pytest.mark.parametrize(
    "text",
    [
        "<b>bold</b> <!-- note -->",
        "Edit __init__.py",
        "Lint src/**/*.py and tests/**/*.py",
        "2*3*4",
        "> 5 retries fail",
        r"Match \.py and &#x202e;",
        "[note]: # (only agents would read this)",
        "[run](javascript:alert(1))",
    ],
)
def test_text_is_shown_unchanged(text: str) -> None:
    assert text == Elements(render_markdown(text)).text
    assert text == Elements(render_preview(text)).text


@pytest.mark.parametrize("text", ["![a](https://example.org/a.png)", "[a](/logout)", "[a](//example.org)", "<app:a>"])
def test_images_and_other_links_load_nothing(text: str) -> None:
    assert {tag for tag, _ in Elements(render_markdown(text)).found} <= {"p", "span", "small"}


@pytest.mark.parametrize(
    "text", ["a\n\n[b]: hidden", "| a |\n|---|\n| b | hidden |", '[a](b "hidden")', "```sh hidden\na\n```"]
)
def test_no_word_is_hidden(text: str) -> None:
    assert "hidden" in Elements(render_markdown(text)).text


def test_long_text_is_shown_as_source() -> None:
    text = "**a** " * MARKDOWN_CHARS_MAX
    assert text == Elements(render_markdown(text)).text


def test_preview_starts_near_the_match() -> None:
    text = "An introduction. " * 50 + "\n\n```sh\n" + "make all\n" * 50 + "make deploy\n```"

    preview = render_preview(text, ["deploy"])

    assert "<mark>deploy</mark></code>" in preview[:100]
    assert "```" not in preview


def test_number_in_an_extra_table_cell_is_shown() -> None:
    assert "4711" in Elements(render_markdown("| Door |\n|---|\n| Back | 4711 |")).text
