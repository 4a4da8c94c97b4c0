"""Claude's data export: `conversations.json`, `projects.json` and `memories.json`."""

from collections.abc import Iterator
from datetime import UTC
from pathlib import Path
from typing import Any

from cortex.documents.formats.chats import turns
from cortex.documents.formats.chats.turns import ChatThread, ChatTurn
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Item, Passage, ReadOptions, Skip, check_text_item
from cortex.documents.formats.json_fields import get_object, join_text, list_objects
from cortex.documents.formats.records import json_records
from cortex.documents.formats.text import split_prose

_PIECE_CHARS = 2_000


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per turn, and split documents and memories into chunks. Threads are named by conversation ID."""
    dates = DateReader(options, zone=UTC)
    for number, record in enumerate(json_records.read(path, options.encoding, ("conversations",)), start=1):
        if isinstance(record, Skip):
            yield record
            continue
        value = record.value
        if isinstance(value.get("chat_messages"), list):
            thread = f"claude:{value['uuid']}" if value.get("uuid") else f"{name}#{number}"
            conversation = ChatThread(thread, name, value.get("name"), value.get("created_at"))
            yield from turns.number_turns(_read_messages(record.where, value, name), conversation, dates)
        elif value.get("is_starter_project"):
            yield Skip(record.where, "the example project that every account has", loss=False)
        elif value.keys() & {"prompt_template", "docs", "conversations_memory", "project_memories"}:
            texts = _list_documents(value)
            pieces: list[Entry] = [
                piece for title, text in texts for piece in _split_document(record.where, title, text, name)
            ]
            yield from pieces or [Passage(record.where)]
        else:
            yield Skip(record.where, "the conversation has no `chat_messages`")
    yield from dates.list_notices()


def _read_messages(where: str, conversation: dict[str, Any], source: str) -> Iterator[ChatTurn | Entry]:
    messages = conversation["chat_messages"]
    parents = {str(one.get("uuid")): str(one.get("parent_message_uuid")) for one in list_objects(messages)}
    branch = turns.choose_branch(parents, str(conversation.get("current_leaf_message_uuid")))
    if not messages:
        yield Passage(where)
    for number, message in enumerate(messages, start=1):
        place = f"{where}, message {number}"
        if not isinstance(message, dict):
            yield Skip(place, "not a JSON object")
        elif str(message.get("uuid")) in branch:
            yield from _read_message(place, message, source)
        else:
            yield Skip(place, turns.OTHER_BRANCH, loss=False)


def _read_message(where: str, message: dict[str, Any], source: str) -> Iterator[ChatTurn | Entry]:
    has_non_text_blocks = any("text" not in block for block in list_objects(message.get("content")))
    # `text` repeats the content blocks, but also includes reasoning and placeholders for tools.
    text = join_text(message.get("content")) or ("" if has_non_text_blocks else join_text(message.get("text")))
    sender = str(message.get("sender", "unknown"))
    speaker = "user" if sender == "human" else sender
    yield ChatTurn(where, speaker, text, message.get("created_at")) if text.strip() else Passage(where)
    if has_non_text_blocks:
        yield Skip(where, turns.TOOL_USE, loss=False)
    attachments = [one for one in list_objects(message.get("attachments")) if one.get("extracted_content")]
    for attachment in attachments:
        yield from _split_document(where, attachment.get("file_name"), attachment["extracted_content"], source)
    if max(len(list_objects(message.get(key))) for key in ("files", "attachments")) > len(attachments):
        yield Skip(where, turns.ATTACHMENT, loss=False)


def _list_documents(value: dict[str, Any]) -> Iterator[tuple[object, object]]:
    yield from ((value.get("name"), value.get(key)) for key in ("description", "prompt_template"))
    for document in [*list_objects(value.get("docs")), *list_objects(value.get("memory_files"))]:
        yield turns.get_first(document, "filename", "path"), document.get("content")
    by_project = get_object(value, "project_memories").values() or [value.get("project_memories")]
    yield from ((None, text) for text in (value.get("conversations_memory"), *by_project))


def _split_document(where: str, title: object, text: object, source: str) -> Iterator[Item | Skip]:
    for _, piece in split_prose(join_text(text), _PIECE_CHARS):
        yield check_text_item(Item(content=f"{title}: {piece}" if title else piece, where=where, source=source))
