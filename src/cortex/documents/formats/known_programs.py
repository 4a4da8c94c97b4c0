"""Identification of the program that wrote a JSON or SQLite file, from its keys or tables."""

import re
from pathlib import Path

from cortex.documents.formats.items import sanitize_label
from cortex.documents.formats.memories import sqlite_tables
from cortex.documents.formats.records import columns
from cortex.documents.formats.records.json_keys import MESSAGE_LISTS, SPEAKERS, UTTERANCES, JsonKeys
from cortex.errors import Invalid

# Signatures for each format. One matches if the top-level objects have all its keys. `a.b` is a nested key.
_KEYS = {
    "jsonl": ("content recorded_at", "content valid_from"),
    "chatgpt": ("mapping title", "mapping current_node", "mapping create_time", "conversations.mapping"),
    "claude": (
        "chat_messages",
        "conversations.chat_messages",
        "conversations_memory",
        "prompt_template uuid",
        "docs.filename",
    ),
    "codex": (
        "type payload.cwd",
        "type payload.type",
        "type timestamp payload.id",
        "record_type instructions",
        "session.instructions",
        "session_id ts text",
    ),
    "gemini-cli": (
        "sessionId projectHash",
        "sessionId startTime",
        "$set",
        "sessionId messages.type",
    ),
    "claude-code": (
        "parentUuid",
        "leafUuid",
        "messageId snapshot",
        "sessionId operation",
        "type message.content",
        "role message.content",
    ),
    "claude-mem": (
        "totalObservations",
        "observations.narrative",
        "observations.created_at_epoch",
        "observations summaries",
        "narrative concepts",
    ),
    "mcp-memory": (
        "entityType",
        "relationType",
        "relation_type",
        "name observations",
        "entities.observations",
        "entities.entityType",
        "entities relations",
        "data.entityType",
    ),
    "openmemory": (
        "apps categories",
        "status_history",
        "memories.state",
        "items.state items.app_name",
        "content state categories",
    ),
    "mcp-memory-service": (
        "export_metadata memories",
        "memories.content_hash",
        "memories.content memories.memory_type",
        "content content_hash",
    ),
    "mem0": ("memory", "results.memory", "memories.memory", "results relations", "memories.user_id", "results.user_id"),
    "sharegpt": ("conversations.from", "items.from items.value"),
}
_SLACK_SIGNS = (r'"type"\s*:\s*"message"', r'"ts"\s*:\s*"\d{10}\.\d+"')
_AS_LIST = "export the notes as CSV, JSON lines or Markdown"
_VSCODE_CHAT = ("a VS Code chat", "choose Copy All in the chat's context menu, and save the text as Markdown")
_UNREAD_KEYS = {
    "nbformat": ("a Jupyter notebook", "convert it with `jupyter nbconvert --to markdown`"),
    "cells.cell_type": ("a Jupyter notebook", "convert it with `jupyter nbconvert --to markdown`"),
    "header products time": (
        "a Google Takeout activity log, such as Gemini's",
        "use --format jsonl to import its titles",
    ),
    "agents.llm_config": ("a Letta agent file", _AS_LIST),
    "core_memory llm_config": ("a Letta agent file", _AS_LIST),
    "children.string": ("a Roam Research export", "export it as Markdown"),
    "blocks.page-name": ("a Logseq export", "import the graph's folder of Markdown"),
    "chat.history": ("an Open WebUI export", "use `jq '.[].chat' FILE | cortex import -`"),
    "requests responderUsername": _VSCODE_CHAT,
    "requests.message requests.isCanceled": _VSCODE_CHAT,
    "requests.message requests.variableData": _VSCODE_CHAT,
    "kind v.sessionId v.requests": _VSCODE_CHAT,
    "display pastedContents": ("Claude Code's list of prompts", "import the transcripts in ~/.claude/projects"),
    "sessionId messageId message": ("Gemini CLI's list of prompts", "import the `chats` folder next to it"),
    "votes.prev_hash": ("a vote ledger", "check it with `cortex vote-ledger verify-external`"),
}
# For each format, a table and the columns that it must have.
_TABLES = {
    "cortex": ("revision", {"fact_id", "content"}),
    "cortex4": ("facts", {"id", "content", "fact_type"}),
    "claude-mem": ("observations", {"project", "created_at_epoch"}),
    "openmemory": ("memories", {"content", "state"}),
    "mcp-memory-service": ("memories", {"content", "content_hash"}),
    "mem0": ("history", {"memory_id", "new_memory", "event"}),
}
_UNREAD_TABLES = {
    "embedding_metadata": ("a Chroma database", "export it with the program that uses it"),
    "entity observation relation": ("the index of basic-memory", "import its folder of Markdown notes"),
    "ItemTable": ("the state of VS Code or Cursor", "export the chat from the editor"),
    "ZICNOTEDATA": ("the database of Apple Notes", _AS_LIST),
    "ZSFNOTE": ("the database of Bear", _AS_LIST),
    "notes folders note_tags": ("the database of Joplin", _AS_LIST),
    "notes cards revlog": ("an Anki collection", _AS_LIST),
}


def identify_json(path: Path, keys: JsonKeys) -> str | None:
    """Return the format of a known program, or None. Raises Invalid for a known but unsupported format."""
    # In a note, a key such as `mapping` or `memory` does not indicate a format.
    is_note = "content" in keys.first and "sessionId" not in keys.first
    paths = keys.outer | {f"{outer}.{key}" for outer, inner in keys.inner.items() for key in inner}
    for form, signatures in _KEYS.items():
        if any(paths >= set(one.split()) for one in signatures if not is_note or "content" in one.split()):
            return form
    if keys.first & {"role", "speaker"} and keys.first & set(UTTERANCES):
        return "dialogue"
    if is_note:
        return None
    _refuse_unsupported(path, paths, _UNREAD_KEYS)
    for name in keys.lists.intersection(MESSAGE_LISTS) - {"items"}:
        if not keys.inner.get(name, set()).isdisjoint((*SPEAKERS, "messages")):
            return "dialogue"
    if "mapping" in keys.first and keys.first <= {"mapping", "id", "conversation_id"}:
        return "chatgpt"
    return "sharegpt" if keys.first >= {"from", "value"} else None


def is_slack(head: str, keys: JsonKeys) -> bool:
    """Check for a list of Slack messages. Logs have the same keys, but not Slack's form of timestamps."""
    is_listed = head.lstrip().startswith("[") and keys.first >= {"type", "ts"}
    return is_listed and all(re.search(sign, head) for sign in _SLACK_SIGNS)


def is_empty_mem0(head: str) -> bool:
    """Check for nothing but mem0's responses for users without memories. `head` may end within one."""
    empty = '{"results":[]}'
    text = "".join(head.split())
    return text.startswith(empty) and empty.startswith(text.replace(empty, ""))


def has_notes(keys: JsonKeys) -> bool:
    in_lists = {key for name in keys.lists for key in keys.inner.get(name, ())}
    return bool(keys.lists & columns.NOTE_LISTS) or any(map(columns.is_note_key, keys.outer | in_lists))


def identify_sqlite(path: Path) -> str:
    """Return the format of a SQLite file. Raises Invalid, naming the program or tables, if it is unsupported."""
    with sqlite_tables.open_snapshot(path) as connection:
        schema = sqlite_tables.read_schema(connection)
    for form, (table, needed) in _TABLES.items():
        if needed <= schema.get(table, set()):
            return form
    _refuse_unsupported(path, set(schema), _UNREAD_TABLES)
    tables = sanitize_label(", ".join(list(schema)[:10])) or "none"
    raise Invalid(f"{str(path)!r} is a SQLite file of an unknown program; its tables: {tables}", _AS_LIST)


def _refuse_unsupported(path: Path, names: set[str], programs: dict[str, tuple[str, str]]) -> None:
    for signature, (what, hint) in programs.items():
        if names >= set(signature.split()):
            raise Invalid(f"{str(path)!r} is {what}, which is not imported", hint)
