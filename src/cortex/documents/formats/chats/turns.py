"""Conversion of conversation turns into the numbered episodes of a thread."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from cortex.base import limits
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Item, Skip, check_text_item, sanitize_label

OTHER_BRANCH = "the message was replaced by an edit, a regenerated reply or a rewind"
TOOL_USE = "a tool call, a tool's result or the model's reasoning"
PROGRAM_TEXT = "text that the client added"
ATTACHMENT = "an image or another attachment"
PRIVATE = "text that is marked <private>, or that repeats words from such text"

# OpenAI's citation marks, which only its own pages render. Other text in such brackets is ordinary Chinese or Japanese.
_CITATION = re.compile(
    r"(?: |\u200b|&#8203;)?(?:【(?:[^【】†\n]{1,80}†[^【】\n]{0,300}|oaicite:[^【】\n]{1,300})】"
    r"|:contentReference\[oaicite:\d+\]\{index=\d+\}|(?:file)?cite(?:turn\d+[a-z]+\d+)+)(?:\u200b|&#8203;)?"
)


class ChatTurn(msgspec.Struct):
    """One message with its speaker and time, as written in the file."""

    where: str
    speaker: str
    text: str
    time: object = None
    # Earlier versions did not import such a turn. It shares a number, so that the later turns keep theirs.
    is_inserted: bool = False
    # The number that earlier versions may have given it.
    former_seq: int | None = None
    why_empty: str = "the turn is empty"
    meta: dict[str, Any] = {}


class ChatThread(msgspec.Struct, frozen=True):
    """Fields shared by the turns of a thread. `time` is the default until a turn has its own time."""

    thread: str
    source: str
    title: object = None
    time: object = None


def number_turns(turns: Iterable[ChatTurn | Entry], conversation: ChatThread, dates: DateReader) -> Iterator[Entry]:
    """Yield one item per turn. Skipped turns still take a number, so numbering is stable across imports."""
    title = sanitize_label(" ".join(conversation.title.split())) if isinstance(conversation.title, str) else ""
    latest = started = dates.read_if_possible(conversation.time, local=False)
    seq = -1
    for turn in turns:
        if not isinstance(turn, ChatTurn):
            yield turn
            continue
        seq += not turn.is_inserted
        if not turn.text.strip():
            yield Skip(turn.where, turn.why_empty, loss=False)
            continue
        instant = dates.read_if_possible(turn.time, local=False)
        latest = instant or (latest if started else None)
        meta: dict[str, Any] = {"speaker": turn.speaker, **turn.meta, **({"conversation": title} if title else {})}
        if turn.time is not None and instant is None:
            meta["timestamp"] = str(turn.time)
        item = Item(
            content=f"{turn.speaker}: {strip_citations(turn.text).strip()}",
            where=turn.where,
            type="episode",
            # Tags are searchable, so a search for the title finds the first turn.
            tags=(title[: limits.TAG_CHARS_MAX],) if title and seq == 0 else (),
            thread=conversation.thread,
            seq=max(seq, 0),
            source=conversation.source,
            meta=meta,
            valid_from=latest,
        )
        if turn.former_seq not in (None, item.seq):  # a short turn that was forgotten is known by its number
            item = msgspec.structs.replace(item, previous=msgspec.structs.replace(item, seq=turn.former_seq))
        yield check_text_item(item)


def strip_citations(text: str) -> str:
    return _CITATION.sub("", text) if "†" in text or "cite" in text else text


def report_private(where: str, *, has_unmatched_tag: bool) -> Skip:
    """Report the private part of a prompt. With an unmatched tag, it may include words that the user wanted to keep."""
    if has_unmatched_tag:
        return Skip(where, "a <private> tag has no matching tag, so the text on that side of it is left out")
    return Skip(where, PRIVATE, loss=False)


def choose_branch(parents: Mapping[str, str], leaf: str) -> dict[str, None]:
    """Return the message IDs from the root to `leaf`, or to the latest leaf if `leaf` is unknown.

    `parents` is ordered by time. If its links do not form a single tree, all messages are returned.
    """
    above = [parent for parent in parents.values() if parent not in parents]
    if len(set(above)) != 1 or above.count(str(None)) > 1:
        return dict.fromkeys(parents)
    if leaf not in parents:
        inner = set(parents.values())
        leaf = next(key for key in reversed(list(parents)) if key not in inner)
    branch: dict[str, None] = {}
    while leaf in parents and leaf not in branch:
        branch[leaf] = None
        leaf = parents[leaf]
    return dict.fromkeys(reversed(branch))


def get_first(value: Mapping[str, Any], *keys: str) -> Any:
    return next((value[key] for key in keys if value.get(key) is not None), None)
