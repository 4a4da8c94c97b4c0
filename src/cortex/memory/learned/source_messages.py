"""The messages from which a user's facts came. Deleting a fact hides them, or they would bring its words back."""

from collections.abc import Collection, Iterator
from contextlib import closing
from typing import Any

import msgspec

from cortex.base.plurals import format_count
from cortex.base.user_projects import USER_PROJECT_GLOB
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.learned.messages import LEARNED_FROM
from cortex.memory.messages.rules import is_message
from cortex.memory.model import Fact

_NAMED_MAX = 20
# The first revision names the message, because a later one can replace `source` and `meta`.
_FIRST_REVISIONS = (
    f"""SELECT r.project_id, r.content, r.source, r.meta ->> '$."{LEARNED_FROM}"' FROM json_each(?) AS j"""
    " CROSS JOIN revision AS r ON r.fact_id = j.value AND r.number = 1 CROSS JOIN project AS p ON p.id = r.project_id"
    f" WHERE r.thread IS NULL AND r.source IS NOT NULL AND p.name GLOB '{USER_PROJECT_GLOB}'"
)
_IS_IN_PROJECT = "SELECT 1 FROM revision WHERE fact_id = ? AND +project_id = ?"
_IMPORTED_MESSAGES = (
    "SELECT meta ->> '$.imported.id', fact_id FROM revision"
    " WHERE project_id = ? AND thread IS NOT NULL AND number = 1 AND instr(meta, '\"imported\"')"
)
_IN_THREAD = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE p.name = ? AND r.thread = ? AND r.retired_at IS NULL"
    " AND r.seq {0} ? ORDER BY r.seq {1}"
)


def list_source_ids(tx: Tx, fact_ids: Collection[str]) -> list[str]:
    """List the messages from which these facts came, and the replies to them. Omit any that are deleted with them."""
    gone = set(fact_ids)
    ids = []
    for text, message_id in _iter_sources(tx, fact_ids):
        if message_id not in gone:
            ids += list_exchange_ids(tx, lookup.get_current(tx, message_id), text)
    return [message_id for message_id in dict.fromkeys(ids) if message_id not in gone]


def list_exchange_ids(tx: Tx, message: Fact, text: str) -> list[str]:
    """List a message that states a fact's text, and the assistant's messages around it that may repeat it."""
    if not is_message(message):
        return []
    exchange = [*_find_quoted_question(tx, message, text), message, *_list_replies(tx, message)]
    return [fact.id for fact in exchange if fact.retired_at is None]


def describe_hidden(message_ids: list[str]) -> list[str]:
    """Return the note on the messages that a deletion has hidden, if there are any."""
    if not message_ids:
        return []
    named = ", ".join(message_ids[:_NAMED_MAX]) + (" and more" if len(message_ids) > _NAMED_MAX else "")
    return [
        (
            f"Recall, search and learning now omit {format_count(len(message_ids), 'message')} that the text came from"
            f" or that replied to it: {named}. A hidden message stays in its thread until you `forget` its id or"
            " erase the thread."
        )
    ]


def _iter_sources(tx: Tx, fact_ids: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield each fact's text and its message's id. An export and import gives the message a new id."""
    imported: dict[int, dict[str, str]] = {}
    rows: list[Any] = tx.execute(_FIRST_REVISIONS, (msgspec.json.encode(list(fact_ids)).decode(),)).fetchall()
    for project_id, text, source, original_id in rows:
        if query_value(tx, _IS_IN_PROJECT, (source, project_id)):
            yield text, source
            continue
        if project_id not in imported:
            pairs: Any = tx.execute(_IMPORTED_MESSAGES, (project_id,))
            imported[project_id] = dict(pairs)
        if message_id := imported[project_id].get(original_id or source):
            yield text, message_id


def _list_replies(tx: Tx, message: Fact) -> list[Fact]:
    """List the messages of the assistant's next turn. The user may have sent several before it."""
    replies = []
    with closing(tx.execute(_IN_THREAD.format(">", "ASC"), (message.project, message.thread, message.seq))) as rows:
        for later in map(lookup.decode_fact, rows):
            if _is_from_assistant(later):
                replies.append(later)
            elif replies or _is_from_assistant(message):
                break
    return replies


def _find_quoted_question(tx: Tx, message: Fact, text: str) -> list[Fact]:
    """Return the assistant's question if the fact took words from it, as when the message is only "Yes"."""
    from cortex.memory.search.word_stems import extract_stems  # imported late for fast start-up

    query = _IN_THREAD.format("<", "DESC LIMIT 1")
    earlier = map(lookup.decode_fact, tx.execute(query, (message.project, message.thread, message.seq)).fetchall())
    taken = extract_stems(text) - extract_stems(f"user {message.content}")
    return [fact for fact in earlier if _is_from_assistant(fact) and taken & extract_stems(fact.content)]


def _is_from_assistant(message: Fact) -> bool:
    return (message.meta or {}).get("role") == "assistant"
