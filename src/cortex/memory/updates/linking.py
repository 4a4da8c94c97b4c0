"""One round of linking. It compares facts with their neighbours in a snapshot, then writes the results."""

import time
from collections.abc import Collection, Sequence
from functools import partial
from typing import Any

from cortex.db.connect import Tx, query_value
from cortex.memory.facts import change_versions
from cortex.memory.updates import judging, tables
from cortex.memory.updates.judging import Judgement
from cortex.memory.updates.neighbours import FileReader, Neighbour
from cortex.memory.updates.reading import BOILERPLATE, HEADER, REPLACED_SCORE
from cortex.memory.updates.tables import BACKLOG, FRESH
from cortex.memory.updates.texts import ComparedText

# The indexes of the two databases in a round over both.
SHARED = 0
PRIVATE = 1
_BULK_ROWS = 48

_IS_WAITING = f"SELECT 1 FROM link_queue WHERE task IN ({FRESH}, {BACKLOG}) AND revision_id = ?"
_IS_CURRENT = "SELECT 1 FROM revision WHERE id = ? AND rev = ? AND retired_at IS NULL"
_INCOMING = f"SELECT earlier, score, repeats FROM fact_link AS l WHERE later = ? AND score < {REPLACED_SCORE}"
# Keep a link from a retracted fact, since the chain of updates runs through that fact.
_FROM_OWN_FILE = f"{_INCOMING} AND EXISTS (SELECT 1 FROM revision WHERE fact_id = l.earlier AND retired_at IS NULL)"
_FROM_SHARED_FILE = f"{_INCOMING} AND NOT EXISTS (SELECT 1 FROM fact WHERE id = l.earlier)"


def judge_rows(reader: FileReader, row_ids: Sequence[int], model: str) -> list[Judgement]:
    """Judge revisions within their own database. Re-judge the later neighbours that they affect.

    A bulk load is judged from its last row backwards, so its later rows were already compared with these revisions.
    """
    subjects = reader.read_subjects(row_ids)
    near = reader.find_neighbours(subjects)
    in_bulk = len(row_ids) >= _BULK_ROWS
    affected = {
        other.row_id
        for text, neighbours in near.items()
        for other in judging.list_affected(text, neighbours, model)
        if not (in_bulk and other.row_id > text.row_id)
    }
    affected_ids = [
        row_id for row_id in affected.difference(row_ids) if query_value(reader.tx, _IS_WAITING, (row_id,)) is None
    ]
    subjects += (later := reader.read_subjects(affected_ids))
    near |= reader.find_neighbours(later)
    return [judging.judge(text, near.get(text, []), model) for text in sorted(subjects, key=lambda text: text.order)]


def judge_for(
    reader: FileReader, row_ids: Sequence[int], model: str, seconds: float
) -> tuple[list[Judgement], list[int]]:
    """Judge revisions one by one, until this thread has worked for `seconds`. Also return the rows that were judged."""
    until = time.thread_time() + seconds
    judgements: list[Judgement] = []
    done = []
    for row_id in row_ids:
        judgements += judge_rows(reader, [row_id], model)
        done.append(row_id)
        if time.thread_time() >= until:
            break
    return sorted(judgements, key=lambda judgement: judgement.text.order), done


def judge_across(readers: Sequence[FileReader], row_ids: Sequence[Sequence[int]], model: str) -> list[Judgement]:
    """Judge each revision against both the shared and the private database. `row_ids` has one list per database."""
    near: dict[ComparedText, list[Neighbour]] = {}
    for _ in range(2):
        subjects = [reader.read_subjects(rows) for reader, rows in zip(readers, row_ids, strict=True)]
        affected: tuple[set[int], set[int]] = set(), set()
        for file, texts in enumerate(subjects):
            others = readers[1 - file].find_neighbours(texts)
            # A text's own database only adds competing candidates. Skip it unless the other has earlier neighbours.
            rivalled = [text for text in others if any(one.text.order < text.order for one in others[text])]
            same_db = readers[file].find_neighbours(rivalled)
            for text in texts:
                near[text] = others.get(text, []) + same_db.get(text, [])
                affected[1 - file].update(
                    one.row_id for one in judging.list_affected(text, others.get(text, []), model)
                )
        row_ids = [[*rows - {text.row_id for text in near if text.file == file}] for file, rows in enumerate(affected)]
    return [judging.judge(text, near[text], model) for text in sorted(near, key=lambda text: text.order)]


def write_judgements(tx: Tx, judgements: Sequence[Judgement], done: Collection[int]) -> None:
    """Store one database's judgements, skipping revisions that are no longer current. Dequeue the rows in `done`."""
    tables.adopt_rules(tx)
    changed: set[str] = set()
    finished = set(done)
    for text, repeats, links, boilerplate in judgements:
        if not _is_current(tx, text):
            continue
        if text.row_id in finished:
            tx.execute(f"DELETE FROM link_queue WHERE task IN ({FRESH}, {BACKLOG}) AND revision_id = ?", (text.row_id,))
        touched = [text] * (_write_trait(tx, text, text.trait) | _write_replacements(tx, text))
        touched += [
            one for one in boilerplate if _is_current(tx, one) and _write_trait(tx, one, one.trait or BOILERPLATE)
        ]
        for old in repeats:
            if _is_current(tx, old) and tables.join_repeats(tx, (text.id, text.order), (old.id, old.order)):
                touched += [text, old]
        rows = [(old.id, score, 0) for old, score in links if _is_current(tx, old)]
        if _replace_links(tx, text, rows, _FROM_OWN_FILE):
            touched += [text, *(link.earlier for link in links)]
        changed.update(one.project for one in touched)
    change_versions.mark_changed(tx, changed)


def add_judgements(tx: Tx, judgements: Sequence[Judgement]) -> None:
    """Add judgements based on words alone. Existing data is kept, since it may be based on vectors."""
    tables.adopt_rules(tx)
    for text, repeats, links, _ in judgements:
        if _is_current(tx, text):
            for old in filter(partial(_is_current, tx), repeats):
                tables.join_repeats(tx, (text.id, text.order), (old.id, old.order))
            if query_value(tx, _FROM_OWN_FILE, (text.id,)) is None:
                _add_links(tx, text, [(old.id, score, 0) for old, score in links if _is_current(tx, old)])
            if text.trait is not None:
                _write_trait(tx, text, text.trait)
            _write_replacements(tx, text)
    change_versions.mark_changed(tx, {one.text.project for one in judgements})


def write_across(tx: Tx, judgements: Sequence[Judgement], *, only_adds: bool) -> None:
    tables.adopt_rules(tx)
    changed: set[str] = set()
    # The shared database cannot notify the private one when a text changes, so drop the text's links here. Its later
    # neighbours have already been judged again.
    revised = [(one.text.id,) for one in judgements if one.text.file == SHARED and one.text.is_revised]
    tx.executemany(
        f"DELETE FROM fact_link WHERE earlier = ? AND score < {REPLACED_SCORE}", [] if only_adds else revised
    )
    for text, repeats, links, _ in judgements:
        related = [*((old, 0.0, 1) for old in repeats), *((old, score, 0) for old, score in links)]
        rows = [
            (old.id, score, is_repeat)
            for old, score, is_repeat in related
            if old.file != text.file and _is_current(tx, old if old.file == PRIVATE else text)
        ]
        if only_adds:
            _add_links(tx, text, rows)
        elif _replace_links(tx, text, rows, _FROM_SHARED_FILE if text.file == PRIVATE else _INCOMING):
            changed.add(text.project)
    change_versions.mark_changed(tx, changed)


def _is_current(tx: Tx, text: ComparedText) -> bool:
    return query_value(tx, _IS_CURRENT, (text.row_id, text.rev)) is not None


def _write_trait(tx: Tx, text: ComparedText, trait: int | None) -> bool:
    stored = query_value(tx, "SELECT trait FROM revision_trait WHERE revision_id = ?", (text.row_id,))
    # Keep the boilerplate trait, which was set when later facts with the same template were judged.
    # Only `tables` flags headers, since a section may have gained or lost its subsections after the snapshot.
    if stored == trait or (trait is None and stored == BOILERPLATE) or HEADER in (stored, trait):
        return False
    tx.execute("DELETE FROM revision_trait WHERE revision_id = ?", (text.row_id,))
    if trait is not None:
        tx.execute("INSERT INTO revision_trait VALUES (?, ?)", (text.row_id, trait))
    return True


def _write_replacements(tx: Tx, text: ComparedText) -> bool:
    """Store explicit replacements as links. Other wordings of a replaced fact then also lead to its successor."""
    before = tx.total_changes()
    if text.is_revised:
        tx.execute(f"DELETE FROM fact_link WHERE earlier = ? AND score >= {REPLACED_SCORE}", (text.id,))
    for pair in text.list_replacements():
        tx.execute(f"INSERT OR REPLACE INTO fact_link VALUES (?, ?, {REPLACED_SCORE}, 0)", pair)
    return tx.total_changes() > before


def _replace_links(tx: Tx, text: ComparedText, rows: list[tuple[str, float, int]], query: str) -> bool:
    """Replace a text's incoming links with `rows`. `query` selects the old links. Return False if nothing changed."""
    stored: list[Any] = tx.execute(query, (text.id,)).fetchall()
    if set(stored) == set(rows):
        return False
    tx.executemany("DELETE FROM fact_link WHERE earlier = ? AND later = ?", [(row[0], text.id) for row in stored])
    _add_links(tx, text, rows)
    return True


def _add_links(tx: Tx, text: ComparedText, rows: list[tuple[str, float, int]]) -> None:
    inserted = [(earlier, text.id, min(score, REPLACED_SCORE - 1), repeats) for earlier, score, repeats in rows]
    tx.executemany("INSERT OR IGNORE INTO fact_link VALUES (?, ?, ?, ?)", inserted)
