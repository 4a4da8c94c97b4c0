"""Decides which facts `forget` erases, and which ones it only names.

A recorded history (`histories.py`) is erased completely. Earlier versions of Cortex recorded none, so their versions
and copies are inferred. An inference can be wrong, so such a fact is erased only if it contains a forgotten line.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.documents.stored.file_parts import FilePart
from cortex.memory.erasure.forgotten_lines import list_phrases
from cortex.memory.facts import lookup, text_lines
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.facts.text_lines import PHRASE_WORDS_MAX, PHRASE_WORDS_MIN, Words
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.index import full_text, small_projects
from cortex.memory.projects import projects
from cortex.memory.state_records import FACT_ORIGINS
from cortex.memory.versions import histories, moves, slots, versions
from cortex.sessions.kept import kept_sessions, turns
from cortex.sessions.learned.messages import list_learned_ids, omit_kept

# With more phrases than this, one pass over all facts is faster than the full-text index.
_SEARCHED_PHRASES_MAX = 200
# The same holds for projects with up to this many other revisions.
_SCANNED_ROWS_MAX = 300
# A short line in this many other turns is a stock phrase, such as "What do you think?", and makes none a copy.
_STOCK_TURNS_MIN = 3
STOCK_WORDS_MAX = 7
_CUT_OFF = text_lines.split_words(f"{kept_sessions.UNFINISHED}: {kept_sessions.CUT_OFF}")
_REVISIONS = (
    f"SELECT p.name, r.rev, r.valid_from, r.recorded_at, r.retired_at, {file_parts.COLUMNS} {lookup.FROM}"
    " WHERE r.fact_id = ? ORDER BY r.number"
)


class ForgottenText:
    """The lines that are about to be erased. They are kept only in memory, to find their copies."""

    def __init__(self, parts: Iterable[FilePart] = ()) -> None:
        self.lines: set[Words] = set()
        self._distinctive: set[Words] = set()
        self._short_texts: set[Words] = set()
        self.parts = set(parts)
        for part in self.parts:
            phrases = list_phrases(part)
            # Unrelated sessions have these lines too.
            if client := kept_sessions.find_client_line(part.key, part.content):
                common = (text_lines.split_words(client), _CUT_OFF, _CUT_OFF[1:])
                phrases = [words for words in phrases if words not in common]
            self.lines.update(phrases)
            distinctive = list(filter(text_lines.is_distinctive, phrases))
            self._distinctive.update(distinctive)
            if quote := part.read_quote():
                self._distinctive.update(filter(text_lines.is_distinctive, text_lines.list_phrases(quote)))
            if not distinctive and (words := _read_body(part)[:PHRASE_WORDS_MAX]):
                (self._distinctive if text_lines.is_distinctive(words) else self._short_texts).add(words)
        self._lengths: dict[Words, set[int]] = defaultdict(set)
        for words in self._distinctive:
            self._lengths[words[:PHRASE_WORDS_MIN]].add(len(words))
        self._first_words = {words[0] for words in self._distinctive}
        self._filter = text_lines.PhraseFilter(self._distinctive | self._short_texts)

    def select_parts(self, is_selected: Callable[[FilePart], bool]) -> ForgottenText:
        selected = set(filter(is_selected, self.parts))
        return self if selected == self.parts else ForgottenText(selected)

    def list_distinctive(self) -> set[Words]:
        return self._distinctive

    def occurs_in(self, text: str) -> bool:
        """Check whether a text contains a distinctive forgotten line, or equals a short forgotten text."""
        if not self._filter.may_match(text):
            return False
        words = text_lines.split_words(text)
        return words in self._short_texts or any(self._find_lines(words))

    def _find_lines(self, words: Words) -> Iterator[Words]:
        return (
            words[start : start + length]
            for start, word in enumerate(words)
            if word in self._first_words
            for size in range(1, PHRASE_WORDS_MIN + 1)
            for length in self._lengths.get(words[start : start + size], ())
            if words[start : start + length] in self._distinctive
        )

    def find_facts(self, tx: Tx, reach: ProjectAccess, excluded: Collection[str]) -> list[str]:
        """Return the accessible facts that have the text in the content, key or quote of any revision."""
        phrases = [f'"{" ".join(words)}"' for words in self._distinctive | self._short_texts]
        project_ids = projects.find_numbers(tx, None, reach)
        if not phrases or project_ids == ():
            return []
        condition, bindings = reach.to_sql("p.name")
        condition += f" AND r.type <> '{PROGRESS_TYPE}' AND {turns.IS_NO_TURN}"  # all such records have the same text
        is_small = project_ids and small_projects.has_few_rows(tx, project_ids, len(excluded) + _SCANNED_ROWS_MAX)
        # The index splits and folds other scripts differently.
        if not is_small and len(phrases) <= _SEARCHED_PHRASES_MAX and all(map(str.isascii, phrases)):
            condition += " AND r.id IN (SELECT rowid FROM revision_fts WHERE revision_fts MATCH :query)"
            bindings["query"] = full_text.match_phrases(phrases, project_ids, full_text.FACTS)
        rows: Any = tx.execute(f"SELECT r.fact_id, {file_parts.COLUMNS} {lookup.FROM} WHERE {condition}", bindings)
        holders = {row[0] for row in rows if row[0] not in excluded and self._occurs_in_part(FilePart(*row[1:]))}
        # The index lacks the quotes of learned facts.
        for fact_id in FACT_ORIGINS.read_all(tx):
            revisions = _read_facts(tx, [fact_id]).get(fact_id, [])
            if any(reach.includes(one.project) and self.occurs_in(one.part.read_quote()) for one in revisions):
                holders.add(fact_id)
        # Other text is removed from the turns, so only the repetitions of a turn remain there.
        if any(part.is_turn for part in self.parts):
            holders.update(self.select_parts(lambda part: part.is_turn).find_repeats(tx, excluded))
        return sorted(holders.difference(excluded))

    def find_repeats(self, tx: Tx, excluded: Collection[str]) -> Iterator[str]:
        """Yield the kept turns that have a line of the text, other than a stock phrase."""
        holders: dict[Words, set[str]] = defaultdict(set)
        for fact_id, content in self.find_turns(tx, excluded).items():
            words = text_lines.split_words(content)
            for line in set(self._find_lines(words)) or [words]:
                holders[line].add(fact_id)
        for line, fact_ids in holders.items():
            if len(line) > STOCK_WORDS_MAX or len(fact_ids) < _STOCK_TURNS_MIN:
                yield from fact_ids

    def find_turns(self, tx: Tx, excluded: Collection[str] = ()) -> dict[str, str]:
        """Return the content of the kept turns that have the text, by id."""
        phrases = [f'"{" ".join(words)}"' for words in self._distinctive]
        query = (
            "SELECT r.fact_id, r.content FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
            f" WHERE r.type = '{turns.TYPE}'"
        )
        bindings = {}
        if 0 < len(phrases) <= _SEARCHED_PHRASES_MAX and all(map(str.isascii, phrases)):
            query += " AND r.id IN (SELECT rowid FROM turn_fts(:query))"
            bindings["query"] = full_text.match_phrases(phrases, None, full_text.TURNS)
        rows: Any = tx.execute(query, bindings)
        skipped = set(excluded)
        return {fact_id: content for fact_id, content in rows if fact_id not in skipped and self.occurs_in(content)}

    def _occurs_in_part(self, part: FilePart) -> bool:
        return any(map(self.occurs_in, {part.content, part.split_label()[1], part.key or ""}))


class ErasurePlan(NamedTuple):
    """The facts that a `forget` concerns."""

    # Oldest first, so that an interruption never makes an earlier version current.
    erased: list[str]
    # Inferred versions without a forgotten line, and those of them that must end so as not to become current.
    kept: list[str]
    shadowed: list[str]
    # Independent facts that contain a forgotten line.
    copies: list[str]
    files: list[str]
    projects: set[str]
    # The previous values of the erased facts' keys. They end too, since only a retraction brings a value back.
    outdated: list[str]
    first_recorded_at: str
    text: ForgottenText
    has_headings: bool = False
    # The `copies` that are earlier versions of other entries of the same file, which the text has since left.
    former_places: Sequence[str] = ()
    # Whether copies that were moved to other projects are erased too. If not, `spared` has the accessible ones.
    follows_moves: bool = False
    spared: Sequence[str] = ()
    has_hidden_spared: bool = False


class _Revision(NamedTuple):
    project: str
    rev: str
    valid_from: str
    recorded_at: str
    retired_at: str | None
    part: FilePart


def plan_erasure(tx: Tx, fact_ids: Sequence[str], reach: ProjectAccess, now: str) -> ErasurePlan:
    now = compute_effective_now(tx, now)
    originals = moves.list_copies(tx, fact_ids, reach, onward=False)
    erased = _read_facts(tx, histories.collect_ids(tx, [*fact_ids, *originals], with_former_names=True))
    # A fact may repeat the words of the message from which it was learned, so it is erased with it, and first.
    learned = _read_facts(tx, histories.collect_ids(tx, list_learned_ids(tx, erased)))
    erased |= learned
    text = ForgottenText(one.part for revisions in erased.values() for one in revisions)
    copies = _read_facts(tx, text.find_facts(tx, reach, erased))
    kept: dict[str, list[_Revision]] = {}
    recorded = dict(erased)
    added = recorded
    while added:
        same_entry = {other for fact_id in added for other in versions.list_same_entry(tx, fact_id)}
        kept |= _read_facts(tx, same_entry - erased.keys() - kept.keys())
        inferred = [one for one, revisions in kept.items() if one in copies or _has_line(revisions, text)]
        inferred += omit_kept(tx, _find_undone(added, copies))  # a fact that was learned again looks like a copy
        inferred += _find_ended(tx, added, copies, text, now)
        added = _read_facts(tx, inferred)
        erased |= added
        kept |= _read_facts(tx, histories.collect_ids(tx, added))
        kept = {one: revisions for one, revisions in kept.items() if one not in erased}
        copies = {one: revisions for one, revisions in copies.items() if one not in erased}
    files = _list_files(tx, recorded)
    return ErasurePlan(
        erased=sorted(erased, key=lambda one: (one not in learned, erased[one][-1].valid_from, erased[one][0].rev)),
        kept=sorted(kept),
        shadowed=[one for one in kept if versions.is_shadowed(tx, one, now, erased)],
        copies=list(copies),
        files=files,
        projects={revisions[0].project for revisions in erased.values()},
        outdated=versions.list_outdated(tx, {one for one, revisions in erased.items() if revisions[-1].part.key}, now),
        first_recorded_at=min((revisions[0].recorded_at for revisions in erased.values()), default=now),
        text=text,
        has_headings=any(revisions[0].part.split_label()[0] for revisions in recorded.values()),
        former_places=_find_former_places(tx, copies, set(files), now),
    )


def _find_former_places(tx: Tx, copies: dict[str, list[_Revision]], files: set[str], now: str) -> list[str]:
    nearby = (one for one, revisions in copies.items() if files.intersection(revisions[0].part.list_files()))
    return [one for one in nearby if versions.find_latest(tx, one, now) not in copies]


def _read_facts(tx: Tx, fact_ids: Iterable[str]) -> dict[str, list[_Revision]]:
    """Return the revisions of the facts that are not erased."""
    read = {}
    for fact_id in fact_ids:
        rows: list[Any] = tx.execute(_REVISIONS, (fact_id,)).fetchall()
        if rows:
            read[fact_id] = [_Revision._make((*row[:5], FilePart(*row[5:]))) for row in rows]
    return read


def _read_body(part: FilePart) -> Words:
    return text_lines.split_words(part.split_label()[1])


def _has_line(revisions: list[_Revision], text: ForgottenText) -> bool:
    """Check for a forgotten line of any length. In a record, one equal cell is not enough."""
    return any(
        _is_mostly_forgotten(one.part, text) if one.part.is_record else text.lines.intersection(list_phrases(one.part))
        for one in revisions
    )


def _is_mostly_forgotten(part: FilePart, text: ForgottenText) -> bool:
    """Check whether at least half of a part's lines are forgotten. Short lines count only if it has no others."""
    phrases = list_phrases(part)
    phrases = list(filter(text_lines.is_distinctive, phrases)) or phrases
    return 2 * len(text.lines.intersection(phrases)) >= len(phrases) > 0


def _find_undone(erased: dict[str, list[_Revision]], copies: dict[str, list[_Revision]]) -> list[str]:
    """Find the other side of an earlier release's undo, which stored an exact copy with the original's start time."""

    def describe(one: _Revision) -> tuple[object, ...]:
        return one.project, one.valid_from, one.part._replace(meta=None)

    started = {describe(revisions[0]) for revisions in erased.values()}
    retracted = {describe(revisions[-1]) for revisions in erased.values() if revisions[-1].retired_at}
    return [
        fact_id
        for fact_id, revisions in copies.items()
        if describe(revisions[0]) in retracted or (revisions[-1].retired_at and describe(revisions[-1]) in started)
    ]


def _find_ended(
    tx: Tx, erased: dict[str, list[_Revision]], copies: dict[str, list[_Revision]], text: ForgottenText, now: str
) -> list[str]:
    """Find the imported facts that ended because their file or heading was renamed, or their row was edited."""
    if not copies:
        return []
    imported = [one for revisions in erased.values() for one in revisions if one.part.list_files()]
    bodies = {(one.project, _read_body(one.part)) for one in imported}
    places = {(one.project, place) for one in imported for place in _list_places(one.part)}
    ended = []
    for fact_id, (first, *_) in copies.items():
        if not first.part.list_files() or first.valid_from > now:
            continue
        is_nearby = any((first.project, place) in places for place in _list_places(first.part))
        is_same = (first.project, _read_body(first.part)) in bodies
        if not (is_same or (is_nearby and _is_mostly_forgotten(first.part, text))):
            continue
        lives_on = versions.is_current(tx, versions.find_latest(tx, fact_id, now), now)
        if not lives_on and slots.find_current_id(tx, first.project, first.part.key, now) is None:
            ended.append(fact_id)
    return ended


def _list_places(part: FilePart) -> list[str]:
    """Return a part's files and headings. Rows with an id or with labelled cells resemble each other too much."""
    if part.is_record and part.key:
        return []
    if part.is_record and ": " in part.content:
        return [f"{name}#{part.content.partition(': ')[0]}" for name in part.list_files()]
    headings = str(part.source).rpartition("#")[2] if part.is_section else ""
    return [*part.list_files(), *([f"#{headings}"] if headings else [])]


def _list_files(tx: Tx, erased: dict[str, list[_Revision]]) -> list[str]:
    """Return the files from which the latest versions were imported."""
    names: set[str] = set()
    for fact_id, revisions in erased.items():
        if not any(later in erased for later in histories.list_later(tx, fact_id)):
            names.update(revisions[-1].part.list_files() or revisions[0].part.list_files())
    return sorted(names)
