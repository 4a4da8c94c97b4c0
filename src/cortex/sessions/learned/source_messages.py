"""The messages from which a user's facts came. Deleting a fact hides them, or they would bring its words back."""

from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import closing
from typing import Any

import msgspec

from cortex.base.plurals import format_count
from cortex.base.sentences import split_sentences
from cortex.base.user_projects import USER_PROJECT_GLOB
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.facts.application_data import EDITED_AT, PROGRESS_TYPE
from cortex.memory.gate.states import IS_NOT_HIDDEN
from cortex.memory.messages.rules import WITHDRAWN, is_message, split_speaker
from cortex.memory.model import Fact
from cortex.memory.versions.replacements import ENDING_DIGITS, REPLACED_BY
from cortex.sessions.learned.messages import LEARNED_FROM, is_open, list_repeats, list_stating, map_learned

_NAMED_MAX = 20
# A reply with one of a fact's distinctive words repeats the fact only if it has this share of all its words.
_REPEATED_SHARE = 1 / 5
_USERS_REVISIONS = (
    "FROM json_each(?1) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
    f" CROSS JOIN project AS p ON p.id = r.project_id WHERE p.name GLOB '{USER_PROJECT_GLOB}'"
)
# Any revision may name a message, because a later one can replace `source` and `meta`.
_SOURCES = (
    f"""SELECT r.project_id, r.content, r.source, r.meta ->> '$."{LEARNED_FROM}"', r.meta ->> '$."{EDITED_AT}"'"""
    f" {_USERS_REVISIONS} AND r.thread IS NULL AND r.source IS NOT NULL"
)
_TURNS = (
    f"SELECT r.project_id, r.thread, r.seq, r.meta ->> '$.role', r.fact_id {_USERS_REVISIONS} AND r.seq IS NOT NULL"
)
_IS_IN_PROJECT = "SELECT 1 FROM revision WHERE fact_id = ? AND +project_id = ?"
_IMPORTED_MESSAGES = (
    "SELECT meta ->> '$.imported.id', fact_id FROM revision"
    " WHERE project_id = ? AND thread IS NOT NULL AND number = 1 AND instr(meta, '\"imported\"')"
)
_IN_THREAD = f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE p.name = ? AND r.thread = ? AND r.retired_at IS NULL"
# The revisions of the facts whose users have replies left. Erasing a user then looks up no words.
_WITH_REPLIES_LEFT = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE r.fact_id IN (SELECT value FROM json_each(?1)) AND r.thread IS NULL"
    f" AND r.type != '{PROGRESS_TYPE}' AND +r.project_id IN (SELECT project_id FROM revision"
    f" WHERE project_id IN (SELECT r.project_id {_USERS_REVISIONS})"
    " AND meta ->> '$.role' = 'assistant' AND fact_id NOT IN (SELECT value FROM json_each(?1)))"
)
# The values that preceded these facts of users, directly or not: under their keys, or as facts that they replaced.
_EARLIER_VALUES = (
    f"WITH RECURSIVE replaced (id, ending) AS MATERIALIZED (SELECT fact_id,"
    f""" substr(meta ->> '$."{REPLACED_BY}"', -{ENDING_DIGITS}) FROM revision WHERE retired_at IS NULL"""
    f" AND project_id IN (SELECT r.project_id {_USERS_REVISIONS}) AND instr(meta, '{REPLACED_BY}')),"
    f" chain (id) AS (SELECT r.fact_id {_USERS_REVISIONS} AND r.thread IS NULL AND r.type != '{PROGRESS_TYPE}'"
    f" UNION SELECT replaced.id FROM chain JOIN replaced ON ending = substr(chain.id, -{ENDING_DIGITS})"
    " UNION SELECT o.fact_id FROM chain CROSS JOIN revision AS r ON r.fact_id = chain.id AND r.retired_at IS NULL"
    " CROSS JOIN revision AS o ON o.project_id = r.project_id AND o.key = r.key AND o.valid_from < r.valid_from)"
    " SELECT id FROM chain EXCEPT SELECT value FROM json_each(?1)"
)


def list_earlier_values(tx: Tx, erased_ids: Collection[str]) -> list[str]:
    """List the values that these facts outdated. Without the later value, their messages would read as current."""
    return [str(fact_id) for (fact_id,) in tx.execute(_EARLIER_VALUES, (_encode_ids(erased_ids),))]


def list_sources(tx: Tx, deleted_ids: Collection[str], kept_text: str = "") -> list[Fact]:
    """List the messages that would repeat these facts and messages. Omit those that are deleted with them.

    `kept_text` is the new text of a corrected fact, which replies may still repeat.
    """
    gone = set(deleted_ids)
    messages = []
    for text, message in _iter_sources(tx, deleted_ids, gone):
        messages += list_exchange(tx, message, text)
    for message_id in _select_answered(tx, deleted_ids):
        messages += _list_replies(tx, lookup.get_current(tx, message_id))
    known = gone.union(message.id for message in messages)
    for fact in map(lookup.decode_fact, tx.execute(_WITH_REPLIES_LEFT, (_encode_ids(deleted_ids),)).fetchall()):
        messages += _find_repetitions(tx, fact, known, kept_text)
    return list({message.id: message for message in messages if message.id not in gone}.values())


def list_exchange(tx: Tx, message: Fact, text: str) -> list[Fact]:
    """List a message that states a fact's text, and the assistant's messages around it that may repeat it."""
    if not is_message(message) or message.retired_at is not None:
        return []
    return [*_find_quoted_question(tx, message, text), message, *_list_replies(tx, message)]


def list_deleted_elsewhere(tx: Tx, synced_ids: Collection[str]) -> list[str]:
    """List the facts that make a deleted statement, if a sync has just brought the deletion or one of those facts."""
    ids = {*synced_ids, *map_learned(tx, synced_ids)}
    rows = list_stating(tx, ids)
    stored = {fact_id for fact_id, _, _ in rows}
    with_first = {statement for _, statement, is_repeat in rows if not is_repeat}
    deleted = []
    for fact_id, statement, is_repeat in rows:
        if fact_id not in ids and not (is_repeat and statement in ids - stored):
            continue
        facts = [lookup.get_current(tx, fact_id), *list_repeats(tx, [fact_id])]
        if not any(map(is_open, facts)) and (statement not in with_first or any(map(_was_retracted, facts))):
            deleted += [fact.id for fact in facts]
    return deleted


def is_hidden(tx: Tx, message: Fact) -> bool:
    query = f"SELECT NOT {IS_NOT_HIDDEN} FROM revision AS r WHERE r.fact_id = ? AND r.number = ?"
    return bool(query_value(tx, query, (message.id, message.revision)))


def describe_hidden(message_ids: Collection[str]) -> list[str]:
    """Return the note on the messages that a deletion has hidden, if there are any."""
    if not message_ids:
        return []
    named = ", ".join(list(message_ids)[:_NAMED_MAX]) + (" and more" if len(message_ids) > _NAMED_MAX else "")
    return [
        (
            f"Recall, search and learning now omit {format_count(len(message_ids), 'message')} that the text came from,"
            f" that replied to it or that it outdated: {named}. A hidden message stays in its thread until you"
            " `forget` its id or erase the thread."
        )
    ]


def _was_retracted(fact: Fact) -> bool:
    return fact.retired_at is not None and WITHDRAWN not in (fact.meta or {})


def _iter_sources(tx: Tx, fact_ids: Collection[str], gone: set[str]) -> Iterator[tuple[str, Fact]]:
    """Yield each fact's text and its message, unless the message has been edited since it was read."""
    imported: dict[int, dict[str, str]] = {}
    rows: list[Any] = tx.execute(_SOURCES, (_encode_ids(fact_ids),)).fetchall()
    for project_id, text, source, original_id, read_version in rows:
        message_id = source
        if not query_value(tx, _IS_IN_PROJECT, (source, project_id)):  # an export and import gives it a new id
            if project_id not in imported:
                pairs: Any = tx.execute(_IMPORTED_MESSAGES, (project_id,))
                imported[project_id] = dict(pairs)
            message_id = imported[project_id].get(original_id or source)
        if message_id is None or message_id in gone:
            continue
        message = lookup.get_current(tx, message_id)
        if original_id is None or (message.meta or {}).get(EDITED_AT) == read_version:
            yield text, message


def _select_answered(tx: Tx, fact_ids: Collection[str]) -> list[str]:
    """Select the user's messages whose next turn is not among these. Erasing a thread then reads no replies."""
    rows: list[Any] = tx.execute(_TURNS, (_encode_ids(fact_ids),)).fetchall()
    places = {(project_id, thread, seq) for project_id, thread, seq, _, _ in rows}
    return [
        fact_id
        for project_id, thread, seq, role, fact_id in rows
        if role == "user" and (project_id, thread, seq + 1) not in places
    ]


def _list_replies(tx: Tx, message: Fact) -> list[Fact]:
    """List the messages of the assistant's next turn. The user may have sent several before it."""
    replies = []
    query = f"{_IN_THREAD} AND r.seq > ? ORDER BY r.seq"
    with closing(tx.execute(query, (message.project, message.thread, message.seq))) as rows:
        for later in map(lookup.decode_fact, rows):
            if _is_from_assistant(later):
                replies.append(later)
            elif replies or _is_from_assistant(message):
                break
    return replies


def _find_quoted_question(tx: Tx, message: Fact, text: str) -> list[Fact]:
    """Return the assistant's previous message if the fact has words of its questions, as when the answer is "Yes"."""
    from cortex.sessions.learned.keywords import list_keywords  # imported late for fast start-up

    query = f"{_IN_THREAD} AND r.seq < ? ORDER BY r.seq DESC LIMIT 1"
    rows = tx.execute(query, (message.project, message.thread, message.seq)).fetchall()
    for earlier in filter(_is_from_assistant, map(lookup.decode_fact, rows)):
        questions = " ".join(each for each in split_sentences(earlier.content) if each.endswith(("?", "？", "؟")))
        if any(word.occurs_in(questions) and not word.occurs_in(message.content) for word in list_keywords(text)):
            return [earlier]
    return []


def _find_repetitions(tx: Tx, fact: Fact, known_ids: set[str], kept_text: str) -> Iterator[Fact]:
    """Yield the replies that have all of a fact's words, or a distinctive one, which only later replies have."""
    from cortex.sessions.learned.keywords import list_keywords  # imported late for fast start-up

    holders = {}
    said = set()  # a model's paraphrase adds other words, which are ordinary ones
    for word in list_keywords(fact.content):
        facts = word.find_holders(tx, fact.project)
        messages = list(filter(is_message, facts))
        speakers = " ".join({split_speaker(message)[0] for message in messages})
        if word.occurs_in(f"{speakers} {kept_text}"):
            continue
        holders[word] = [holder for holder in facts if holder.id not in known_ids]
        if any(message.id in known_ids for message in messages):
            said.add(word)
    counts = Counter(holder.id for facts in holders.values() for holder in facts)
    for word in said or holders:
        if any(holder.thread is None and counts[holder.id] == len(holders) for holder in holders[word]):
            return  # another fact still says it
        others = (each for each in holders[word] if not _is_from_assistant(each) or each.valid_from < fact.valid_from)
        share = _REPEATED_SHARE if all(is_hidden(tx, other) for other in others) else 1
        replies = filter(_is_from_assistant, holders[word])
        yield from (reply for reply in replies if counts[reply.id] >= share * len(holders))


def _is_from_assistant(message: Fact) -> bool:
    return (message.meta or {}).get("role") == "assistant"


def _encode_ids(fact_ids: Collection[str]) -> str:
    return msgspec.json.encode(list(fact_ids)).decode()
