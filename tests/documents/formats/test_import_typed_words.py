"""A transcript keeps every word that its user typed, and none of the marks that a client added."""

from pathlib import Path

import pytest
from format_samples import as_lines, chatgpt_node
from import_entries import read, write

from cortex.documents.formats.items import Item, Skip

REJECTED = (
    "The user doesn't want to proceed with this tool use. The tool use was rejected. "
    "To tell you how to proceed, the user said:\nUse the staging bucket."
)


def read_prompt(tmp_path: Path, content: object) -> tuple[list[str], list[Skip]]:
    line = {"type": "user", "sessionId": "s", "uuid": "1", "message": {"role": "user", "content": content}}
    entries = read(write(tmp_path, as_lines(line)), "claude-code")
    texts = [entry.content.removeprefix("user: ") for entry in entries if isinstance(entry, Item)]
    return texts, [entry for entry in entries if isinstance(entry, Skip)]


@pytest.mark.parametrize(
    "lookalike",
    [
        "<private-key>", "<PRIVATE_KEY>", "<private key>", "<private SSH key>", "<Private IP>", "<private.pem>",
        "<private/config.h>", "<private@example.org>", "</private-notes>", "size < private && ok", "`<private>`",
    ],
)  # fmt: skip
def test_lookalikes_of_the_private_tag_are_kept(tmp_path: Path, lookalike: str) -> None:
    prompt = f"Connect with ssh -i {lookalike} to the bastion. Deploys must use port 2222."

    assert read_prompt(tmp_path, prompt) == ([prompt], [])


@pytest.mark.parametrize("opening", ["<private>", "<private key>", '<private reason="x">', "< private >"])
def test_a_closed_private_part_is_left_out(tmp_path: Path, opening: str) -> None:
    texts, skips = read_prompt(tmp_path, f"Use <private-key> {opening}hunter2</private> on port 22")

    assert [" ".join(text.split()) for text in texts] == ["Use <private-key> on port 22"]
    assert [skip.loss for skip in skips] == [False]


def test_an_unclosed_private_tag_is_reported_as_a_loss(tmp_path: Path) -> None:
    texts, (skip,) = read_prompt(tmp_path, "Draft it <private>for Acme. Use port 2222.")

    assert texts == ["Draft it"]
    assert skip.loss
    assert "no matching tag" in skip.reason


@pytest.mark.parametrize(
    ("content", "typed"),
    [
        (
            "<command-name>/fix</command-name>\n<command-args>Totals must round half up</command-args>",
            ["/fix Totals must round half up"],
        ),
        ("<command-name>/fix</command-name><command-args>Go <private>x1</private></command-args>", ["/fix Go"]),
        ("<command-name>/clear</command-name><command-args></command-args>", []),
        ("<user_query>First</user_query><user_query>Second</user_query>", ["First\nSecond"]),
        ([{"text": "[Request interrupted by user for tool use]"}, {"text": "Use pnpm"}], ["Use pnpm"]),
        ("[Request interrupted by user]", []),
        ([{"type": "tool_result", "is_error": True, "content": REJECTED}], ["Use the staging bucket."]),
        ([{"type": "tool_result", "content": REJECTED}], []),
    ],
)
def test_words_inside_client_markup_are_kept(tmp_path: Path, content: object, typed: list[str]) -> None:
    assert typed == read_prompt(tmp_path, content)[0]


@pytest.mark.parametrize(
    "mark",
    ["【4:0†source】", " 【12†L1-L5】【3†a.pdf】", "&#8203;:contentReference[oaicite:0]{index=0}", "citeturn0search1"],
)
def test_citation_marks_are_removed(tmp_path: Path, mark: str) -> None:
    mapping = {"a": chatgpt_node(None, "assistant", f"【重要】Graz is in Styria{mark}.")}

    (item,) = read(write(tmp_path, as_lines([{"id": "c", "mapping": mapping}])), "chatgpt")

    assert item.content == "assistant: 【重要】Graz is in Styria."


def test_codex_history_is_dated_and_grouped_by_session(tmp_path: Path) -> None:
    lines = [
        ("a", 1_750_000_000, "Use pnpm"),
        ("b", 1_750_000_060, "Add <private>x1</private>"),
        ("a", 1_750_000_120, "Go"),
    ]
    path = write(tmp_path, as_lines(*({"session_id": s, "ts": ts, "text": text} for s, ts, text in lines)))

    items = [entry for entry in read(path, "codex") if isinstance(entry, Item)]

    assert [(item.thread, item.content, item.valid_from[:16]) for item in items] == [
        ("prompts:a", "user: Use pnpm", "2025-06-15T15:06"),
        ("prompts:a", "user: Go", "2025-06-15T15:08"),
        ("prompts:b", "user: Add", "2025-06-15T15:07"),
    ]
