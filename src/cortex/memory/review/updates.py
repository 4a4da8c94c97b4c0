"""Review cases that involve several related facts: possibly related pairs and duplicates."""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from cortex.db.connect import query_value
from cortex.memory.facts import lookup
from cortex.memory.gate import audience
from cortex.memory.review.cases import ReviewCase
from cortex.memory.review.decisions import ENDING_DIGITS, KEPT_REPEAT
from cortex.memory.review.rows import FactRow, RowReader
from cortex.memory.statements.identity import are_identical
from cortex.memory.updates.reading import (
    BRIEFING_SCORE_MIN,
    CHAIN_STEPS_MAX,
    HAS_CURRENT_RULES,
    REPLACED_SCORE,
    STATUS,
    find_overruled,
)
from cortex.memory.versions import replacements
from cortex.settings.project_detection import USER

# One decision ends at most this many wordings. The rest appear in the next listing.
CASE_FACTS_MAX = 20

# List only links that are strong enough for briefings. Nearly all weaker links are false.
_LINKS = (
    "SELECT l.score, l.earlier, l.later FROM json_each(?) AS j CROSS JOIN fact_link AS l ON l.later = j.value"
    f" WHERE NOT l.repeats AND l.score >= {BRIEFING_SCORE_MIN}"
)
_GROUP_ID = f"SELECT group_id FROM fact_repeat WHERE fact_id = ? AND {HAS_CURRENT_RULES}"


def find_updates(reader: RowReader, rows: Sequence[FactRow]) -> Iterator[ReviewCase]:
    """Yield a case for each undecided link to one of these facts, the most likely first."""
    # Links are attached to the first wording of a statement. That wording may have been retracted as a duplicate.
    groups = {(row.file, row.group) for row in rows if row.group}
    wordings = (one for group in groups for one in reader.list_members(*group))
    wanted = msgspec.json.encode({*wordings, *(row.id for row in rows)}).decode()
    links: list[Any] = [
        (*link, file) for file, source in enumerate(reader.sources) for link in source.tx.execute(_LINKS, (wanted,))
    ]
    guesses = [(earlier, later) for score, earlier, later, _ in links if score < REPLACED_SCORE]
    overruled = find_overruled(reader.sources, guesses)
    links = [link for link in links if link[1:3] not in overruled]
    reader.load(earlier for _, earlier, _, _ in links)
    for score, earlier, later, file in sorted(links, reverse=True):
        newer = _find_current(reader, later)
        if newer is None or newer.trait == STATUS or newer.type == "episode":
            continue
        older = list_wordings(reader, earlier)
        first = reader.get(earlier)
        if score < REPLACED_SCORE and first and first.holds and first.stated_at > newer.stated_at:
            older, newer = [newer], first  # the earlier fact has been repeated since
        older = [row for row in older if _can_replace(newer, row)][:CASE_FACTS_MAX]
        if not older and first is not None and first.successor is not None and first.id != newer.id and not first.holds:
            older = [first]  # another item has already replaced it; see `is_settled`
        dismissed = {*reader.read_decided_topics(file, later), *reader.read_decided_topics(file, newer.id)}
        if not older or not dismissed.isdisjoint(one[-ENDING_DIGITS:] for one in (earlier, *(row.id for row in older))):
            continue
        is_guess = score < REPLACED_SCORE
        if is_guess and _were_kept_as_repeats(reader, older[0], newer):
            continue
        why = "" if is_guess else "A copy of the older fact was replaced."
        # Take the version from the linked facts. Another decision on the same page may replace either one.
        version = (first or older[0]).salt, (reader.get(later) or newer).salt
        topic = earlier[-ENDING_DIGITS:]
        yield ReviewCase("update", file, later, (*older, newer), why, version, topic, is_guess=is_guess)


def _were_kept_as_repeats(reader: RowReader, older: FactRow, newer: FactRow) -> bool:
    """Check whether a person kept both facts when an older release listed paraphrases as duplicates."""
    if older.group and newer.group:
        return False
    return all(KEPT_REPEAT in reader.read_decided_topics(row.file, row.id) for row in (older, newer))


def is_settled(case: ReviewCase) -> bool:
    """Check whether an update's older fact is already replaced. The case may still be on a page listed earlier."""
    return case.kind == "update" and not case.rows[0].holds


def find_duplicates(reader: RowReader, rows: Sequence[FactRow]) -> Iterator[ReviewCase]:
    """Yield a case for each statement with several wordings, unless a person chose to keep them all."""
    for file, group in dict.fromkeys((row.file, row.group) for row in rows if row.group and row.holds):
        members = [row for row in reader.list_group(file, group) if not row.is_generated and row.trait != STATUS]
        # Stay within one project, so that no other project loses its only wording.
        first_project = [row.project for row in members if row.project != USER][:1]
        members = [row for row in members if row.project in (USER, *first_project)]
        if audience.has_other_writers(reader.sources[file].tx):  # two people may have the same preference
            members = [row for row in members if row.type != audience.PREFERENCE]
        undecided = {row.id for row in members if KEPT_REPEAT not in reader.read_decided_topics(file, row.id)}
        if len(members) < 2 or not undecided:
            continue
        best = max(members, key=lambda row: _weigh_wording(reader, row))
        # Retracting the value of a key would bring back the key's previous value.
        repeats = [row for row in members if row is not best and row.key is None]
        # A group that was stored under earlier rules may include paraphrases.
        repeats = [row for row in repeats if are_identical(row.text, best.text)]
        facts = (best, *sorted(repeats, key=lambda row: row.id not in undecided)[: CASE_FACTS_MAX - 1])
        if repeats and any(row.id in undecided for row in facts):
            version = [(row.id, row.salt) for row in facts]
            yield ReviewCase("duplicates", file, best.id, facts, "", version, KEPT_REPEAT)


def _weigh_wording(reader: RowReader, row: FactRow) -> tuple[object, ...]:
    score = lookup.get_revision(reader.sources[row.file].tx, row.row_id).consensus_score
    return row.project == USER, score, row.is_pinned, row.key is not None, row.is_anchored, row.order


def _can_replace(newer: FactRow, older: FactRow) -> bool:
    """Check whether one fact may replace another. An episode is history and is never replaced."""
    is_same = older.id == newer.id or (older.group is not None and older.group == newer.group)
    shares_project = older.project == newer.project or USER in (older.project, newer.project)
    return not is_same and shares_project and older.type != "episode" and older.stated_at <= newer.stated_at


def list_wordings(reader: RowReader, fact_id: str) -> list[FactRow]:
    """Return the currently valid wordings of a fact's statement, even if that fact was retracted."""
    row = reader.get(fact_id)
    if row is not None and row.group is None:
        return [row] if row.holds else []
    for file, (tx, _) in enumerate(reader.sources):
        if (group := query_value(tx, _GROUP_ID, (fact_id,))) is not None:
            return reader.list_group(file, str(group))
    return []


def _find_current(reader: RowReader, fact_id: str) -> FactRow | None:
    """Return the fact if it is still valid. Otherwise return its successor or another wording of it."""
    for _ in range(CHAIN_STEPS_MAX):
        row = reader.get(fact_id)
        if row is not None and row.holds:
            return row
        if row is None or row.successor in (None, replacements.PRIVATE):
            return next(iter(list_wordings(reader, fact_id)), None)
        fact_id = str(row.successor)
    return None
