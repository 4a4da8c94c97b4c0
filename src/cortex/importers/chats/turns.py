"""Turn what was said in a conversation into the numbered episodes of a thread."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from cortex.base import limits
from cortex.importers.dates import DateReader
from cortex.importers.items import Entry, Item, Skip, check_text_item, place_name

OTHER_BRANCH = "it was replaced by an edit, a new answer or a rewind"
TOOL_USE = "a tool call, a tool's result or the model's reasoning"
PROGRAM_TEXT = "text that the program added"
ATTACHMENT = "an image or another attachment"


class ChatTurn(msgspec.Struct):
    """What one speaker said, and when, as the file has it."""

    where: str
    speaker: str
    text: str
    time: object = None


class ChatThread(msgspec.Struct, frozen=True):
    """What the turns of a thread share. `time` dates those that come before any turn with a time."""

    thread: str
    source: str
    title: object = None
    time: object = None


def number_turns(turns: Iterable[ChatTurn | Entry], conversation: ChatThread, dates: DateReader) -> Iterator[Entry]:
    """One item a turn. A turn that is skipped keeps its number, so that importing again numbers the others alike."""
    title = place_name(" ".join(conversation.title.split())) if isinstance(conversation.title, str) else ""
    latest = started = dates.read_if_possible(conversation.time, local=False)
    seq = -1
    for turn in turns:
        if not isinstance(turn, ChatTurn):
            yield turn
            continue
        seq += 1
        if not turn.text.strip():
            yield Skip(turn.where, "the turn says nothing", loss=False)
            continue
        instant = dates.read_if_possible(turn.time, local=False)
        latest = instant or (latest if started else None)
        meta: dict[str, Any] = {"speaker": turn.speaker, **({"conversation": title} if title else {})}
        if turn.time is not None and instant is None:
            meta["timestamp"] = str(turn.time)
        yield check_text_item(
            Item(
                content=f"{turn.speaker}: {turn.text.strip()}",
                where=turn.where,
                type="episode",
                # Tags are searched, so the title finds the beginning of its conversation.
                tags=(title[: limits.TAG_CHARS_MAX],) if title and seq == 0 else (),
                thread=conversation.thread,
                seq=seq,
                source=conversation.source,
                meta=meta,
                valid_from=latest,
            )
        )


def choose_branch(parents: Mapping[str, str], leaf: str) -> dict[str, None]:
    """The ids of the messages from the first one to `leaf`, or to the latest leaf if that one is unknown.

    `parents` is ordered by time. If its links do not form one tree, no message is known to be replaced: all count.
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


def join_text(content: object) -> str:
    """The text of a message, which may be a list of parts of which only some are text."""
    parts = content if isinstance(content, list) else [content]
    texts = (part.get("text") if isinstance(part, dict) and not part.get("thought") else part for part in parts)
    return "\n".join(text for text in texts if isinstance(text, str) and text)


def get_object(value: Mapping[str, Any], key: str) -> dict[str, Any]:
    """The object under a key; an empty one if something else is there."""
    return found if isinstance(found := value.get(key), dict) else {}


def get_first(value: Mapping[str, Any], *keys: str) -> Any:
    """The value of the first of these keys that has one."""
    return next((value[key] for key in keys if value.get(key) is not None), None)
