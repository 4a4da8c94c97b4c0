"""One round of linking. It compares facts with their neighbours in a snapshot, then writes the results."""

import time
from collections.abc import Collection, Sequence
from functools import partial
from typing import Any, NamedTuple

from cortex.base import rule_scopes
from cortex.db.connect import Tx, query_value
from cortex.memory.embed import model_files
from cortex.memory.facts import change_versions
from cortex.memory.statements.identity import are_identical
from cortex.memory.updates import guessing, status, tables, weights, wording
from cortex.memory.updates.neighbours import FileReader, Neighbour
from cortex.memory.updates.reading import BOILERPLATE, HEADER, REPLACED_SCORE, STATUS
from cortex.memory.updates.tables import BACKLOG, FRESH
from cortex.memory.updates.texts import ComparedText
from cortex.memory.updates.weights import WORDS
from cortex.settings.project_detection import USER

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

# If this many facts share a long run of words, they are boilerplate.
FORMULA_FACTS = 5
# When a backdated fact arrives, up to this many later-dated neighbours are judged again.
REJUDGED_MAX = 4

# A link to or from a minor text (probable status or boilerplate) needs this score.
_MINOR_SCORE_MIN = 0.5
_FORMULA_LIKENESS_MIN = 0.4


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
        for other in _list_affected(text, neighbours, model)
        if not (in_bulk and other.row_id > text.row_id)
    }
    affected_ids = [
        row_id for row_id in affected.difference(row_ids) if query_value(reader.tx, _IS_WAITING, (row_id,)) is None
    ]
    subjects += (later := reader.read_subjects(affected_ids))
    near |= reader.find_neighbours(later)
    return [_judge(text, near.get(text, []), model) for text in sorted(subjects, key=lambda text: text.order)]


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
                affected[1 - file].update(one.row_id for one in _list_affected(text, others.get(text, []), model))
        row_ids = [[*rows - {text.row_id for text in near if text.file == file}] for file, rows in enumerate(affected)]
    return [_judge(text, near[text], model) for text in sorted(near, key=lambda text: text.order)]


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


class Link(NamedTuple):
    """An earlier text that a fact may update, with the log-odds."""

    earlier: ComparedText
    score: float


class Judgement(NamedTuple):
    """A fact's duplicates and links. `boilerplate` lists all facts with its template, including this one."""

    text: ComparedText
    repeats: list[ComparedText]
    links: list[Link]
    boilerplate: list[ComparedText]


def _judge(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> Judgement:
    """Compare a fact with its neighbours. It gets at most one link in each project."""
    if text.project != USER:
        return _judge_among(text, neighbours, model)
    # Judge one project at a time, so that a project hidden from a reader cannot affect the links of another.
    combined = _judge_among(text, [one for one in neighbours if one.text.project == USER], model)
    for name in sorted({one.text.project for one in neighbours} - {USER}):
        part = _judge_among(text, [one for one in neighbours if one.text.project in {USER, name}], model)
        combined.repeats.extend(old for old in part.repeats if old.project == name)
        combined.links.extend(link for link in part.links if link.earlier.project == name)
    return combined


def _judge_among(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> Judgement:
    method = model if text.codes else WORDS
    near = _list_comparable(text, neighbours, method)
    earlier = [one for one in near if one.text.order < text.order and one.text.until >= text.since]
    if repeats := [one.text for one in earlier if _is_repeat(text, one.text)]:
        return Judgement(text, repeats, [], [])
    if method == model_files.ENGLISH.version:
        earlier = [one for one in earlier if not one.text.wording.is_foreign]
    earlier = [one for one in earlier if guessing.fits_git_dates(text, one.text, text.git_date, one.text.git_date)]
    links = []
    if guess := guessing.guess_predecessor(text, earlier, method):
        link = Link(*guess)
        if link.score >= _MINOR_SCORE_MIN or not (text.trait or link.earlier.trait):
            links.append(link)
    return Judgement(text, [], links, _find_boilerplate(text, near))


def _list_affected(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> list[ComparedText]:
    """Return the nearest later-dated facts that were judged without this fact and must be judged again."""
    floor = weights.LINKS[model if text.codes else WORDS].floor
    later = [one for one in neighbours if one.text.order > text.order and one.likeness >= floor]
    return [one.text for one in sorted(later, key=lambda one: -one.likeness)[:REJUDGED_MAX]]


def _list_comparable(text: ComparedText, neighbours: Sequence[Neighbour], method: str) -> list[Neighbour]:
    floor = weights.LINKS[method].floor

    def can_follow(old: ComparedText) -> bool:
        if old.id == text.id or old.trait == STATUS or not old.is_linked_at_all:
            return False
        # Captured text is unconfirmed, so a briefing must not show it as the update of a stored fact.
        if text.is_lesson and not old.is_lesson:
            return False
        if text.imported_from is not None and text.imported_from == old.imported_from:
            return False
        # Records share a template. Only an outcome can overturn another record.
        if text.is_record_detail and old.is_record_detail:
            return False
        if text.scopes != old.scopes and not _may_cross_scopes(text, old):
            return False
        # Within one database, the key decides which value is current. Briefings flag conflicts with `user` facts.
        return text.key is None or (text.file, text.key) != (old.file, old.key)

    comparable = [one for one in neighbours if one.likeness >= floor and can_follow(one.text)]
    return sorted(comparable, key=lambda one: (round(one.likeness, 3), one.text.order), reverse=True)


def _may_cross_scopes(new: ComparedText, old: ComparedText) -> bool:
    """Check whether texts with different scopes can be linked. A fact from no document may be about any folder."""
    if are_identical(new.content, old.content):  # as a repeat, one would hide the other from its folder
        return False
    return not (new.document and old.document) or rule_scopes.share_scope(new.scopes, old.scopes)


def _is_repeat(new: ComparedText, old: ComparedText) -> bool:
    # Facts with different keys describe different things.
    if new.is_lesson != old.is_lesson or (new.key and old.key and not (new.document or old.document)):
        return False
    if new.project != old.project and USER not in {new.project, old.project}:
        return False
    return new.is_complete and old.is_complete and are_identical(new.content, old.content)


def _find_boilerplate(text: ComparedText, near: Sequence[Neighbour]) -> list[ComparedText]:
    """Return the text and the neighbours that share a long run of words with it, if there are enough. Exclude rules."""

    def can_be_boilerplate(candidate: ComparedText) -> bool:
        is_chosen_type = candidate.type in {"decision", "error"} or candidate.is_lesson
        return not is_chosen_type and status.can_fade(candidate.content, candidate.type, candidate.key, None)

    alike = [one for one, likeness in near if likeness >= _FORMULA_LIKENESS_MIN and can_be_boilerplate(one)]
    if len(alike) < FORMULA_FACTS - 1 or not can_be_boilerplate(text) or not text.wording.phrases:
        return []
    # Check word overlap first, which is faster. Texts with ten consecutive words in common must share many words.
    words = set(text.wording.words)
    alike = [one for one in alike if len(words.intersection(one.wording.words)) >= wording.FORMULA_WORDS - 2]
    sharing = [text, *(one for one in alike if not text.wording.phrases.isdisjoint(one.wording.phrases))]
    # Repeats do not count as a template, nor do versions that differ only in a number.
    if len({one.wording.terms for one in sharing}) < FORMULA_FACTS:
        return []
    return [one for one in sharing if not status.sounds_lasting(one.content)]
