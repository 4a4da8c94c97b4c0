"""Tracks a model's progress through a user's chat messages, and the facts that it learned from them."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Any

import msgspec

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.facts.application_data import EDITED_AT, PROGRESS_TYPE
from cortex.memory.gate.states import IS_NOT_HIDDEN
from cortex.memory.gate.time_view import TimeView
from cortex.memory.messages.rules import KEEP_RECORD_PREFIX, KEPT, is_outdated, is_withdrawable
from cortex.memory.model import Fact
from cortex.memory.versions import histories
from cortex.sessions.learned.records import LEARNED_TAG

# The `meta` key of a learned fact that names its message, and that of a progress fact that lists the messages read.
LEARNED_FROM = "cortex.learned_from"
READ = "read"
# A progress fact may also have the revision of each fact that a provider refused, and of each message that was read
# without a usable verdict.
REFUSED = "refused"
# A message that states a fact again gets a fact of its own, which names the first one. While another fact of that
# statement is current and has all its labels, it is a spare: it has this flag, and has ended.
REPEATS = "cortex.repeats"
SPARE = "cortex.spare"
# The flag in `forgotten_part` for a learned fact that is erased because its message is. Another one may still state it.
WITH_MESSAGE = b"message erased"

_IN_PROJECT = "r.project_id = (SELECT id FROM project WHERE name = :project)"
# Both keys hold a message's original id, because an export and import gives it a new one.
_ORIGINAL_ID = (
    "SELECT ifnull(o.meta ->> '$.imported.id', o.fact_id) FROM revision AS o WHERE o.number = 1 AND o.fact_id ="
)
# SQL for `rules.name_reading`.
_EDITED = f"""'$."{EDITED_AT}"'"""
_READING = (
    f"({_ORIGINAL_ID} r.fact_id) || iif(json_type(r.meta, {_EDITED}) = 'text', ' ' || (r.meta ->> {_EDITED}), '')"
)
# SQL for the digest of the thread from which the revision `r` was kept, or NULL. It comes from the fact's flag, or else
# from its message's keep record. A record does not cover facts that were learned before the message's last edit.
KEPT_FROM = (
    f"""ifnull(r.meta ->> '$."{KEPT}"', (SELECT k.meta ->> '$."{KEPT}"' FROM revision AS k"""
    f""" WHERE k.project_id = r.project_id AND k.key = '{KEEP_RECORD_PREFIX}' || (r.meta ->> '$."{LEARNED_FROM}"')"""
    f" AND ifnull(k.meta ->> {_EDITED}, '') <= ifnull(r.meta ->> {_EDITED}, '')))"
)
_IS_KEPT = (
    f"""SELECT 1 FROM revision AS r WHERE r.fact_id = :id AND {KEPT_FROM} IS NOT NULL AND (r.meta ->> '$."{KEPT}"'"""
    " IS NOT NULL OR EXISTS (SELECT 1 FROM revision WHERE fact_id = :id AND retired_at IS NULL))"
)
_READ_IDS = (
    f"SELECT j.value FROM revision AS r, json_each(r.meta, '$.{READ}') AS j"
    f" WHERE {_IN_PROJECT} AND r.type = '{PROGRESS_TYPE}' AND j.value IS NOT NULL"
)
_REFUSED_REVISIONS = (
    f"SELECT j.key, j.value FROM revision AS r, json_each(r.meta, '$.{REFUSED}') AS j"
    f" WHERE {_IN_PROJECT} AND r.type = '{PROGRESS_TYPE}' AND j.type = 'integer'"
)
_STATEMENTS = (
    f"""SELECT r.fact_id, coalesce(r.meta ->> '$."{REPEATS}"', r.meta ->> '$.imported.id', r.fact_id),"""
    f""" r.meta ->> '$."{REPEATS}"' IS NOT NULL FROM revision AS r"""
    f" WHERE {_IN_PROJECT} AND r.number = 1 AND r.thread IS NULL ORDER BY r.valid_from, r.id"
)
_IS_LEAVING = "SELECT 1 FROM forgotten_part WHERE mark = ? AND fact_id = ?"


def find_original_id(tx: Tx, fact_id: str) -> str:
    return str(query_value(tx, f"{_ORIGINAL_ID} ?", (fact_id,)) or fact_id)


def list_unread_ids(tx: Tx, project: str, now: str) -> list[str]:
    """List the user's own messages that no model has read, oldest first."""
    visible, bindings = TimeView(now).to_sql()
    rows: Any = tx.execute(
        f"SELECT r.fact_id FROM revision AS r WHERE {_IN_PROJECT} AND r.thread IS NOT NULL AND {visible}"
        f" AND r.meta ->> '$.role' = 'user' AND {_READING} NOT IN ({_READ_IDS}) AND {IS_NOT_HIDDEN}"
        " ORDER BY r.valid_from, r.thread, r.seq",
        {**bindings, "project": project},
    )
    return [fact_id for (fact_id,) in rows]


def map_preferences(tx: Tx, project: str, message_ids: Collection[str]) -> dict[str, list[str]]:
    """Map each of these messages that a model has judged to the current preferences that it found there."""
    values = {"project": project, "ids": msgspec.json.encode(list(message_ids)).decode()}
    originals: Any = tx.execute(
        f"SELECT r.fact_id, ({_ORIGINAL_ID} r.fact_id) FROM json_each(:ids) AS i CROSS JOIN revision AS r"
        f" ON r.fact_id = i.value WHERE r.retired_at IS NULL AND {_READING} IN ({_READ_IDS})"
        f" AND r.fact_id NOT IN (SELECT key FROM ({_REFUSED_REVISIONS}))",
        values,
    ).fetchall()
    if not originals:
        return {}
    query = (
        f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE {_IN_PROJECT} AND r.type = 'preference' AND r.retired_at IS NULL"
    )
    preferences = list(map(lookup.decode_fact, tx.execute(query, values)))
    current = {name_statement(fact) for fact in preferences if is_open(fact)}
    texts = defaultdict(list)
    for fact in preferences:
        if name_statement(fact) in current:
            texts[str((fact.meta or {}).get(LEARNED_FROM))].append(fact.content)
    return {message_id: texts[original_id] for message_id, original_id in originals}


def find_question(tx: Tx, message: Fact, now: str) -> Fact | None:
    """Return the assistant's message to which a message replies."""
    condition = f"r.thread = :thread AND r.seq = :seq - 1 AND r.meta ->> '$.role' = 'assistant' AND {IS_NOT_HIDDEN}"
    return next(
        iter(_select_current(tx, message.project, now, condition, thread=message.thread, seq=message.seq)), None
    )


def list_statements(tx: Tx, project: str, now: str, limit: int) -> list[Fact]:
    """List the current facts other than messages, repeats and refused facts, most recently changed first."""
    condition = f"r.thread IS NULL AND (r.fact_id, r.number) NOT IN ({_REFUSED_REVISIONS})"
    facts = _select_current(tx, project, now, f"{condition} ORDER BY r.id DESC LIMIT :limit", limit=limit)
    # A pinned or verified fact stands for its repeats, or it would be replaced together with them.
    chosen = {name_statement(fact): fact for fact in facts if fact.pinned or fact.verdict == "verified"}
    return fold_repeats(facts, chosen)


def name_statement(fact: Fact) -> str:
    """Return the id that a fact shares with its repeats."""
    meta = fact.meta or {}
    origin = meta.get("imported")
    return str(meta.get(REPEATS) or (isinstance(origin, dict) and origin.get("id")) or fact.id)


def fold_repeats(facts: Iterable[Fact], chosen: dict[str, Fact]) -> list[Fact]:
    """Keep one fact of each statement. `chosen` collects them, so that several lists can agree."""

    def stays(fact: Fact) -> bool:
        first = chosen.setdefault(name_statement(fact), fact)
        return first.id == fact.id or not any(REPEATS in (either.meta or {}) for either in (first, fact))

    return list(filter(stays, facts))


def list_repeats(tx: Tx, fact_ids: Collection[str]) -> list[Fact]:
    """List the other facts that make the same statements as these, even spares and ended ones."""
    return [fact for group in _group_repeats(tx, fact_ids) for fact in group if fact.id not in fact_ids]


def name_statements(tx: Tx, fact_ids: Collection[str]) -> set[str]:
    """Return the ids by which repeats name these facts."""
    wanted = set(fact_ids)
    return {statement for fact_id, statement, _ in list_stating(tx, fact_ids) if fact_id in wanted}


def list_remaining_repeats(tx: Tx, erased_ids: Collection[str], statements: set[str]) -> list[str]:
    rows = list_stating(tx, erased_ids)
    return [fact_id for fact_id, statement, is_repeat in rows if is_repeat and statement in statements]


def is_open(fact: Fact) -> bool:
    return fact.retired_at is None and fact.valid_until is None


def list_needed_spares(tx: Tx, fact_ids: Collection[str], leaving: Collection[str]) -> list[Fact]:
    """List the spares of these facts' statements that a filter needs once the facts in `leaving` are gone."""
    gone = set(leaving)
    needed = []
    for group in _group_repeats(tx, fact_ids):
        if not any(map(is_open, group)):  # the statement was replaced or dismissed
            continue
        # A reply can arrive between the preparation of an erasure and the erasure itself.
        gone.update(fact.id for fact in group if query_value(tx, _IS_LEAVING, (WITH_MESSAGE, fact.id)))
        staying = [fact for fact in group if fact.id not in gone and fact.retired_at is None]
        covered = [_collect_labels(fact) for fact in staying if is_open(fact)]
        for fact in staying:
            labels = _collect_labels(fact)
            if SPARE in (fact.meta or {}) and not any(labels <= others for others in covered):
                needed.append(fact)
                covered.append(labels)
    return needed


def _collect_labels(fact: Fact) -> set[str]:
    """Return the application's own tags and `meta` fields, by which it filters."""
    own = [
        field for field in (fact.meta or {}).items() if field[0] != "imported" and not field[0].startswith("cortex.")
    ]
    return {*fact.tags, *(msgspec.json.encode(field).decode() for field in own)} - {LEARNED_TAG}


def _group_repeats(tx: Tx, fact_ids: Collection[str]) -> Iterator[list[Fact]]:
    """Yield the facts of each repeated statement that one of these facts makes, oldest first."""
    wanted = set(fact_ids)
    for project in _list_user_projects(tx, fact_ids):
        groups = defaultdict(list)
        repeated = set()
        for fact_id, statement, is_repeat in tx.execute(_STATEMENTS, {"project": project}):
            groups[statement].append(str(fact_id))
            if is_repeat:
                repeated.add(statement)
        for statement, ids in groups.items():
            if statement in repeated and len(ids) > 1 and not wanted.isdisjoint(ids):
                yield [lookup.get_current(tx, fact_id) for fact_id in ids]


def list_stating(tx: Tx, fact_ids: Collection[str]) -> list[Any]:
    """List each fact of these facts' users with its statement, and whether it is a repeat."""
    return [row for name in _list_user_projects(tx, fact_ids) for row in tx.execute(_STATEMENTS, {"project": name})]


def list_learned_ids(tx: Tx, fact_ids: Collection[str], *, with_kept: bool = False) -> list[str]:
    """List the facts that were learned from any of these, which may be erased already. Omit those to be kept."""
    learned = sorted(map_learned(tx, fact_ids))
    return learned if with_kept else omit_kept(tx, learned)


def _list_user_projects(tx: Tx, fact_ids: Collection[str]) -> list[str]:
    rows: Any = tx.execute(
        "SELECT DISTINCT p.name FROM json_each(?) AS j CROSS JOIN fact AS f ON f.id = j.value"
        " CROSS JOIN project AS p ON p.id = f.project_id",
        (msgspec.json.encode(list(fact_ids)).decode(),),
    )
    return [name for (name,) in rows if is_user_project(name)]


def map_learned(tx: Tx, fact_ids: Collection[str]) -> dict[str, str]:
    """Map each fact that was learned from one of these messages to that message."""
    names = _list_user_projects(tx, fact_ids)
    if not names:
        return {}
    wanted = {name: one for one in fact_ids for name in (one, find_original_id(tx, one))}
    rows: Any = tx.executemany(
        f"""SELECT r.fact_id, r.source, r.meta ->> '$."{LEARNED_FROM}"' AS origin FROM revision AS r"""
        f" WHERE {_IN_PROJECT} AND origin IS NOT NULL",
        [{"project": name} for name in names],
    )
    return {fact_id: wanted[name] for fact_id, source, origin in rows for name in (origin, source) if name in wanted}


def list_outdated_ids(tx: Tx, message_ids: Collection[str]) -> list[str]:
    """List the facts that one machine learned from these messages while another edited or retracted them."""
    outdated = []
    for fact_id, message_id in map_learned(tx, message_ids).items():
        revisions = lookup.read_history(tx, fact_id)
        if is_withdrawable(revisions) and is_outdated(revisions[0], lookup.get_current(tx, message_id)):
            outdated.append(fact_id)
    return sorted(outdated)


def omit_kept(tx: Tx, fact_ids: Collection[str]) -> list[str]:
    """Omit the learned facts that outlive their message, and their other versions, which would take them along."""
    outliving = [fact_id for fact_id in fact_ids if query_value(tx, _IS_KEPT, {"id": fact_id})]
    kept = set(histories.collect_ids(tx, outliving))
    return [fact_id for fact_id in fact_ids if fact_id not in kept]


def select_records(tx: Tx, fact_ids: Collection[str]) -> set[str]:
    """Select the progress and keep records among these facts."""
    rows = tx.execute(
        "SELECT r.fact_id FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value WHERE r.type = ?",
        (msgspec.json.encode(list(fact_ids)).decode(), PROGRESS_TYPE),
    )
    return {str(fact_id) for (fact_id,) in rows}


def leave_queue(tx: Tx, project: str) -> None:
    """Take an erased user out of the queue of background learning, unless they have written again."""
    tx.execute(
        "DELETE FROM learn_user WHERE project = :project"
        f" AND NOT EXISTS (SELECT 1 FROM revision AS r WHERE {_IN_PROJECT})",
        {"project": project},
    )


def _select_current(tx: Tx, project: str, now: str, condition: str, **values: Any) -> list[Fact]:
    visible, bindings = TimeView(now).to_sql()
    query = f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE {_IN_PROJECT} AND {visible} AND {condition}"
    return list(map(lookup.decode_fact, tx.execute(query, {**bindings, **values, "project": project})))
