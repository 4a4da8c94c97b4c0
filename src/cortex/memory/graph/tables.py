"""Maintenance of the graph tables, which cover the current revisions.

`derive` may be called in any order and any number of times. As long as `remove` is called for retired or deleted
revisions, the result equals that of `rebuild`. Link weights are stored, so reads need not count mentions.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from cortex.base import limits
from cortex.db.connect import Tx, query_value
from cortex.memory.model import Fact
from cortex.sessions.kept import captured
from cortex.sessions.kept.turns import IS_NO_TURN

if TYPE_CHECKING:
    from cortex.memory.graph.extract import Extracted, Mentioned

# The project id of the entities that `fill_scratch` stores.
SCRATCH_PROJECT = 1

_CHUNK = 200
_TABLES = ("mention", "relation", "link", "entity_form", "entity")
# Increase this when `extract` gives different results for the same text. Older graphs are then rebuilt.
_RULES_VERSION = 4
# The version is stored in `link_progress`, the only table of named values for derived data.
_VERSION_NAME = "entity_rules"
_decode_tags = msgspec.json.Decoder(list[str]).decode
_encode = msgspec.json.Encoder().encode

_Pair = tuple[int, int]
_Key = tuple[int, str]
_Form = tuple[int, str, str, int]


class _Mention(NamedTuple):
    entity: int
    place: int


class RevisionEntities(NamedTuple):
    """The entities extracted from a revision. `rev` identifies the revision, because SQLite reuses deleted row ids."""

    revision_id: int
    rev: str
    extracted: Extracted


def derive(tx: Tx, revision_ids: Sequence[int]) -> None:
    """Extract and store the entities of these revisions, skipping those already stored, deleted or retired."""
    store(tx, find_entities(tx, revision_ids))


def find_entities(tx: Tx, revision_ids: Sequence[int]) -> list[RevisionEntities]:
    from cortex.memory.graph import extract  # imported lazily: it loads slowly, and most commands only read

    rows: list[Any] = tx.execute(
        f"SELECT r.id, r.rev, r.content, r.tags, r.meta {_MISSING}", (_encode_ids(revision_ids),)
    ).fetchall()
    return [
        RevisionEntities(row_id, rev, extract.extract(content, _decode_tags(tags), meta))
        for row_id, rev, content, tags, meta in rows
    ]


def store(tx: Tx, results: Sequence[RevisionEntities]) -> None:
    """Store extracted entities. Skip revisions that already have entities or were deleted or retired meanwhile."""
    rows: Any = tx.execute(
        f"SELECT r.id, r.rev, r.project_id {_MISSING}", (_encode_ids([one.revision_id for one in results]),)
    )
    # Read the project ids again, because projects may have been merged since the extraction.
    projects = {(row_id, rev): project_id for row_id, rev, project_id in rows}
    new = [
        (one.revision_id, projects[one.revision_id, one.rev], one.extracted)
        for one in results
        if (one.revision_id, one.rev) in projects
    ]
    if any(extracted.mentions for _, _, extracted in new):
        if _is_empty(tx):
            tx.execute("INSERT OR REPLACE INTO link_progress VALUES (?, ?)", (_VERSION_NAME, _RULES_VERSION))
        _insert(tx, new)


def _is_empty(tx: Tx) -> bool:
    return query_value(tx, "SELECT 1 FROM entity LIMIT 1") is None


def is_outdated(tx: Tx) -> bool:
    is_current = query_value(tx, "SELECT value >= ? FROM link_progress WHERE name = ?", (_RULES_VERSION, _VERSION_NAME))
    return not (is_current or _is_empty(tx))


def clear(tx: Tx) -> None:
    for table in _TABLES:
        tx.execute(f"DELETE FROM {table}")


_MISSING = (
    "FROM json_each(?) AS wanted JOIN revision AS r ON r.id = wanted.value WHERE r.retired_at IS NULL"
    f" AND NOT {captured.IS_CANDIDATE} AND {IS_NO_TURN}"
    " AND NOT EXISTS (SELECT 1 FROM mention AS m WHERE m.revision_id = r.id) GROUP BY r.id ORDER BY r.id"
)


def _encode_ids(numbers: Sequence[int]) -> str:
    return _encode(list(numbers)).decode()


def move(tx: Tx, earlier_id: int, revision_id: int) -> None:
    """Give a revision the mentions and relations of an earlier one with the same text, tags and `meta`."""
    # An UPDATE of several rows would open a savepoint, which makes FTS5 flush its buffer.
    for table in ("mention", "relation"):
        if rows := tx.execute(f"SELECT * FROM {table} WHERE revision_id = ?", (earlier_id,)).fetchall():
            tx.execute(f"DELETE FROM {table} WHERE revision_id = ?", (earlier_id,))
            tx.executemany(f"INSERT INTO {table} VALUES (?, ?, ?, ?)", [(revision_id, *row[1:]) for row in rows])


def remove(tx: Tx, revision_id: int) -> None:
    mentions: list[tuple[int, int, int]] = tx.execute(
        "SELECT entity_id, place, form_id FROM mention WHERE revision_id = ?", (revision_id,)
    ).fetchall()  # type: ignore[assignment]
    if not mentions:
        return
    related: list[_Pair] = tx.execute(
        "SELECT subject_id, object_id FROM relation WHERE revision_id = ?", (revision_id,)
    ).fetchall()  # type: ignore[assignment]
    tx.execute("DELETE FROM mention WHERE revision_id = ?", (revision_id,))
    tx.execute("DELETE FROM relation WHERE revision_id = ?", (revision_id,))
    together = Counter(_list_co_mentions([_Mention(entity, place) for entity, place, _ in mentions]))
    _add_links(tx, together, Counter(map(_sort_pair, related)), sign=-1)
    tx.executemany("UPDATE entity_form SET facts = facts - 1 WHERE id = ?", [(form,) for _, _, form in mentions])
    tx.executemany("DELETE FROM entity_form WHERE id = ? AND facts = 0", [(form,) for _, _, form in mentions])
    entities = [entity for entity, _, _ in mentions]
    _update_counts(tx, Counter(entities), sign=-1)
    tx.executemany("DELETE FROM entity WHERE id = ? AND facts = 0", [(entity,) for entity in entities])
    _update_display_names(tx, entities)


def rebuild(tx: Tx) -> None:
    clear(tx)
    last = 0
    while chunk := _read_next_ids(tx, last):
        derive(tx, chunk)
        last = chunk[-1]


def fill_scratch(scratch: Tx, template: Tx, facts: Sequence[Fact]) -> None:
    """Build the graph of some facts, oldest first, in an empty database. The tables are defined as in `template`."""
    from cortex.memory.graph import extract  # imported lazily: it loads slowly, and most commands only read

    definitions = template.execute(
        "SELECT sql FROM sqlite_schema WHERE tbl_name IN (SELECT value FROM json_each(?)) AND sql IS NOT NULL"
        " ORDER BY type = 'index'",
        (_encode(_TABLES).decode(),),
    )
    with scratch:
        for (definition,) in definitions:
            scratch.execute(definition)
        scratch.execute("CREATE TABLE revision (id INTEGER PRIMARY KEY, fact_id TEXT, recorded_at TEXT)")
        results = []
        for row_id, fact in enumerate(facts):
            scratch.execute("INSERT INTO revision VALUES (?, ?, ?)", (row_id, fact.id, fact.recorded_at))
            meta = _encode(fact.meta).decode() if fact.meta else None
            results.append((row_id, SCRATCH_PROJECT, extract.extract(fact.content, fact.tags, meta)))
        _insert(scratch, results)


def _read_next_ids(tx: Tx, last: int) -> list[int]:
    rows = tx.execute("SELECT id FROM revision WHERE id > ? AND retired_at IS NULL ORDER BY id LIMIT ?", (last, _CHUNK))
    return [row[0] for row in rows]


def _insert(tx: Tx, results: list[tuple[int, int, Extracted]]) -> None:
    from cortex.memory.graph import name_patterns  # imported lazily: it loads slowly, and most commands only read

    wanted: dict[_Key, Mentioned] = {}
    for _, project_id, extracted in results:
        for mention in extracted.mentions:
            wanted.setdefault((project_id, name_patterns.make_comparison_key(mention.name)), mention)
    numbers, fresh = _upsert_entities(tx, wanted)
    entities = [
        [numbers[project_id, name_patterns.make_comparison_key(mention.name)] for mention in extracted.mentions]
        for _, project_id, extracted in results
    ]
    forms = Counter(
        (entity, *_get_form(mention))
        for entity_ids, (_, _, extracted) in zip(entities, results, strict=True)
        for entity, mention in zip(entity_ids, extracted.mentions, strict=True)
    )
    _update_counts(tx, Counter(entity for entity_ids in entities for entity in entity_ids), sign=1)
    _insert_edges(tx, results, entities, _upsert_forms(tx, forms))
    # A new entity with a single spelling already has the right display name.
    forms_of = Counter(form[0] for form in forms)
    _update_display_names(tx, [entity for entity in forms_of if entity not in fresh or forms_of[entity] > 1])


def _insert_edges(
    tx: Tx, results: list[tuple[int, int, Extracted]], entities: list[list[int]], forms: dict[_Form, int]
) -> None:
    """Insert mentions, relations and links. `entities` holds the ids of the entities that each fact mentions."""
    mentions = []
    relations = []
    together: Counter[_Pair] = Counter()
    related: Counter[_Pair] = Counter()
    for entity_ids, (row_id, _, extracted) in zip(entities, results, strict=True):
        for place, (entity, mention) in enumerate(zip(entity_ids, extracted.mentions, strict=True)):
            mentions.append((row_id, entity, place, forms[entity, *_get_form(mention)]))
        together.update(_list_co_mentions([_Mention(entity, place) for place, entity in enumerate(entity_ids)]))
        for subject, predicate, object_ in extracted.relations:
            relations.append((row_id, entity_ids[subject], predicate, entity_ids[object_]))
            related[_sort_pair((entity_ids[subject], entity_ids[object_]))] += 1
    tx.executemany("INSERT INTO mention VALUES (?, ?, ?, ?)", mentions)
    tx.executemany("INSERT INTO relation VALUES (?, ?, ?, ?)", relations)
    _add_links(tx, together, related, sign=1)


def _get_form(mention: Mentioned) -> tuple[str, str, int]:
    return mention.name, mention.kind, int(mention.stated)


def _upsert_entities(tx: Tx, wanted: dict[_Key, Mentioned]) -> tuple[dict[_Key, int], set[int]]:
    """Find or create the entities. Return their ids by project and key, and the set of ids that are new."""
    numbers: dict[_Key, int] = {}
    fresh: set[int] = set()
    for entity_key, mention in wanted.items():
        row = tx.execute("SELECT id FROM entity WHERE project_id = ? AND key = ?", entity_key).fetchone()
        if row is None:
            tx.execute(
                "INSERT INTO entity (project_id, key, name, kind, facts) VALUES (?, ?, ?, ?, 0)",
                (*entity_key, mention.name, mention.kind),
            )
            numbers[entity_key] = tx.last_insert_rowid()
            fresh.add(numbers[entity_key])
        else:
            numbers[entity_key] = row[0]
    return numbers, fresh


def _upsert_forms(tx: Tx, forms: Counter[_Form]) -> dict[_Form, int]:
    numbers: dict[_Form, int] = {}
    for form, count in forms.items():
        row = tx.execute(
            "INSERT INTO entity_form (entity_id, name, kind, stated, facts) VALUES (?, ?, ?, ?, ?)"
            " ON CONFLICT DO UPDATE SET facts = facts + excluded.facts RETURNING id",
            (*form, count),
        ).fetchone()
        assert row is not None
        numbers[form] = row[0]
    return numbers


def _update_counts(tx: Tx, counts: Counter[int], *, sign: int) -> None:
    tx.executemany(
        "UPDATE entity SET facts = facts + ? WHERE id = ?", [(sign * count, entity) for entity, count in counts.items()]
    )


def _list_co_mentions(mentions: Iterable[_Mention]) -> list[_Pair]:
    ordered = sorted(mentions, key=lambda mention: mention.place)
    return [
        _sort_pair((one.entity, other.entity))
        for number, one in enumerate(ordered)
        for other in ordered[number + 1 : number + 1 + limits.LINK_PLACES]
        if other.place - one.place <= limits.LINK_PLACES
    ]


def _sort_pair(pair: _Pair) -> _Pair:
    return pair if pair[0] < pair[1] else (pair[1], pair[0])


def _add_links(tx: Tx, together: Counter[_Pair], related: Counter[_Pair], *, sign: int) -> None:
    rows = [(*pair, sign * together[pair], sign * related[pair]) for pair in together.keys() | related.keys()]
    # Sort in table order, so that each page is written once.
    both = sorted([*rows, *((two, one, *counts) for one, two, *counts in rows)])
    if sign > 0:
        tx.executemany(
            "INSERT INTO link (entity_id, other_id, together, related) VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET"
            " together = together + excluded.together, related = related + excluded.related",
            both,
        )
        return
    tx.executemany(
        "UPDATE link SET together = together + ?3, related = related + ?4 WHERE entity_id = ?1 AND other_id = ?2", both
    )
    tx.executemany(
        "DELETE FROM link WHERE entity_id = ? AND other_id = ? AND together = 0 AND related = 0",
        [pair[:2] for pair in both],
    )


def _update_display_names(tx: Tx, entities: Iterable[int]) -> None:
    changed = []
    for entity in dict.fromkeys(entities):
        forms: list[tuple[str, str, int, int]] = tx.execute(
            "SELECT name, kind, stated, facts FROM entity_form WHERE entity_id = ?", (entity,)
        ).fetchall()  # type: ignore[assignment]
        if forms:
            changed.append((*choose_display(forms), entity))
    tx.executemany("UPDATE entity SET name = ?1, kind = ?2 WHERE id = ?3 AND (name <> ?1 OR kind <> ?2)", changed)


def choose_display(forms: list[tuple[str, str, int, int]]) -> tuple[str, str]:
    """Choose the most frequent name and the most specific kind. Among stated kinds, the most frequent one wins."""
    from cortex.memory.graph import extract  # imported lazily: it loads slowly, and most commands only read

    names: Counter[str] = Counter()
    kinds: Counter[tuple[int, str]] = Counter()
    for name, kind, stated, facts in forms:
        names[name] += facts
        kinds[extract.rank_kind(kind, stated=bool(stated)), kind] += facts
    name = min(names, key=lambda candidate: (-names[candidate], candidate))
    _, kind = min(
        kinds, key=lambda candidate: (candidate[0] if candidate[0] >= 0 else -1, -kinds[candidate], candidate)
    )
    return name, kind
