"""Codex's `history.jsonl`, which lists the user's prompts of all sessions without the replies."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from cortex.base.sensitive.private_tags import has_unmatched_tag
from cortex.documents.formats import private_text
from cortex.documents.formats.chats import turns
from cortex.documents.formats.chats.turns import ChatThread, ChatTurn
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Skip


def is_history_line(line: Mapping[str, Any]) -> bool:
    return "ts" in line and "session_id" in line and isinstance(line.get("text"), str)


def read_prompts(lines: Iterable[tuple[str, Mapping[str, Any]]], name: str, dates: DateReader) -> Iterator[Entry]:
    """Yield one dated item per prompt, with a thread for each session. `lines` pairs each line with its location."""
    sessions: dict[str, list[ChatTurn | Skip]] = defaultdict(list)
    for where, line in lines:
        text, private = private_text.split_private(line["text"])
        entries = sessions[str(line["session_id"])]
        if private.strip():
            entries.append(turns.report_private(where, has_unmatched_tag=has_unmatched_tag(line["text"])))
        entries.append(ChatTurn(where, "user", text, line["ts"]))
    for session, entries in sessions.items():
        yield from turns.number_turns(entries, ChatThread(f"prompts:{session}", name), dates)
