"""ChatGPT's `conversations.json`. Each conversation is a message tree, and only its active branch is imported."""

import re
from collections.abc import Iterator
from datetime import UTC
from pathlib import Path
from typing import Any

from cortex.documents.formats.chats import turns
from cortex.documents.formats.chats.turns import ChatThread, ChatTurn, get_first
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Item, Passage, ReadOptions, Skip, check_item, sanitize_label
from cortex.documents.formats.json_fields import get_object, join_text, list_objects
from cortex.documents.formats.records import json_records

# ChatGPT wraps citations and names in private-use characters. Only its own web page renders them.
_NAME = re.compile('\ue200entity\ue202\\["[^"\ue200]*", ?"([^"\ue200]*)"[^\ue200\ue201]*\ue201')
_CITATION = re.compile("\ue200[^\ue200\ue201]*\ue201|[\ue203\ue204\ue206]")
_WORKINGS = ("thoughts", "reasoning_recap", "execution_output", "system_error")


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per turn. Threads are named by conversation ID, so a re-import adds only new turns."""
    dates = DateReader(options, zone=UTC)
    for number, record in enumerate(json_records.read(path, options.encoding, ("conversations",)), start=1):
        if isinstance(record, Skip):
            yield record
        elif not isinstance(record.value.get("mapping"), dict):
            yield Skip(record.where, "the conversation has no `mapping`")
        else:
            value = record.value
            known_as = get_first(value, "conversation_id", "id")
            thread = f"chatgpt:{known_as}" if known_as else f"{name}#{number}"
            conversation = ChatThread(thread, name, value.get("title"), value.get("create_time"))
            yield from turns.number_turns(_read_tree(record.where, value, name), conversation, dates)
    yield from dates.list_notices()


def _read_tree(where: str, conversation: dict[str, Any], source: str) -> Iterator[ChatTurn | Entry]:
    nodes = {key: get_object(conversation["mapping"], key) for key in conversation["mapping"]}
    messages = {key: get_object(node, "message") for key, node in nodes.items()}
    parents = {key: str(node.get("parent")) for key, node in nodes.items()}
    by_time = sorted(nodes, key=lambda key: t if isinstance(t := messages[key].get("create_time"), int | float) else 0)
    branch = turns.choose_branch({key: parents[key] for key in by_time}, str(conversation.get("current_node")))
    ordered = [key for key in branch | dict.fromkeys(by_time) if messages[key]]
    if not ordered:
        yield Passage(where)
    for number, key in enumerate(ordered, start=1):
        place = f"{where}, message {number}"
        if key in branch:
            yield from _read_message(place, messages[key], source)
        else:
            yield Skip(place, turns.OTHER_BRANCH, loss=False)


def _read_message(where: str, message: dict[str, Any], source: str) -> Iterator[ChatTurn | Entry]:
    role = str(get_object(message, "author").get("role", message.get("role", "unknown"))).strip().lower()
    content = get_object(message, "content")
    metadata = get_object(message, "metadata")
    kind = content.get("content_type")
    parts = get_first(content, "parts", "text")
    text = _CITATION.sub("", _NAME.sub(r"\1", join_text(parts)))
    if kind == "user_editable_context" or metadata.get("user_context_message_data"):
        # Every conversation repeats the custom instructions. Omit their date so that they can be deduplicated.
        for key, instruction in (get_object(metadata, "user_context_message_data") or content).items():
            if key != "content_type" and isinstance(instruction, str) and instruction.strip():
                yield check_item(Item(content=instruction.strip(), where=where, type="preference", source=source))
    elif role == "tool" or kind in _WORKINGS or message.get("recipient") not in (None, "all", "bio"):
        yield Skip(where, turns.TOOL_USE, loss=False)
    elif role == "system" or kind == "model_editable_context" or metadata.get("is_visually_hidden_from_conversation"):
        yield Skip(where, turns.PROGRAM_TEXT, loss=False) if text.strip() else Passage(where)
    elif parts is None:
        yield Skip(where, sanitize_label(f"ChatGPT content of an unknown type, {str(kind)[:40]!r}"))
    else:
        yield ChatTurn(where, role, text, message.get("create_time") or None) if text.strip() else Passage(where)
        if metadata.get("attachments") or any("text" not in part for part in list_objects(parts)):
            yield Skip(where, turns.ATTACHMENT, loss=False)
