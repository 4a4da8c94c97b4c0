"""Keeps forgotten lines out of later imports, although the file still has them.

Forgetting an imported fact leaves keyed hashes (`file_parts.py`) of its lines and of its place in the file. Whether a
line is held back depends on where it turns up:

- In the same entry of the same file: always.
- Nearby (in that file, or under the same headings in another): unless a current fact of the file has it too. For a
  short line, any current fact counts.
- Elsewhere in the project: if it is a whole, distinctive line that no current fact has.

Headings are not lines. These rules keep boilerplate and common cell values in the entries that were not forgotten.

Sharing a private fact erases it too. Its hashes only tell a later import that the entry was shared.

A chat message with the caller's id leaves one hash of its project, thread, id and text, which only a retry matches.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import structs

from cortex.base import times
from cortex.base.sentences import split_sentences
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts, team
from cortex.documents.stored.file_parts import FilePart, hash_words
from cortex.ledger.mark_entries import HELD_BACK, SOURCE_ERASED
from cortex.memory.erasure import record_values
from cortex.memory.erasure.erasure import is_forgotten
from cortex.memory.erasure.forgotten_phrases import QUOTE_OPENING_WORDS, KeyedLines
from cortex.memory.facts import lookup, text_lines
from cortex.memory.facts.application_data import MESSAGE_ID
from cortex.memory.facts.marks import was_marked
from cortex.memory.facts.text_lines import PHRASE_WORDS_MAX, PHRASE_WORDS_MIN, Line, Words
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text
from cortex.memory.messages.rules import identify_message
from cortex.memory.model import PROPOSAL_KEY, Fact, RevisionContent
from cortex.memory.projects import projects
from cortex.memory.versions import histories, slots
from cortex.sessions.kept import captured
from cortex.sessions.kept.turns import IS_NO_TURN
from cortex.sessions.learned.messages import LEARNED_FROM, WITH_MESSAGE
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.ledger.node_key import NodeKey

# A phrase of this length is held back even inside a longer sentence of another document.
_QUOTE_WORDS_MIN = 6
_RARE_VALUE_MAX = 20
# A flag for a fact whose hashes are only for imports, because withdrawal records cover the agent sessions.
ONLY_IMPORTS = b"only imports"
# A shorter sentence of a quote, such as "Don't do that", also occurs in unrelated prompts.
_SENTENCE_WORDS_MIN = 5
# The start of a message's hash. There may be millions of these, so imports do not load them.
_MESSAGE = b"message"
assert WITH_MESSAGE.startswith(_MESSAGE), "imports do not load these flags either"
# `meta` keys that say where an entry is, rather than what it states.
_POSITION_KEYS = ("path", "imported")
DELETE_HASH = "DELETE FROM forgotten_part WHERE mark = ? AND fact_id = ?"
_INSERT = "INSERT OR IGNORE INTO forgotten_part VALUES (?, ?)"
_REVISIONS = f"SELECT r.log, r.idx, {file_parts.COLUMNS} FROM revision AS r WHERE r.fact_id = ? ORDER BY r.number"
_BY_PHRASE = "revision_fts CROSS JOIN revision AS r ON r.id = revision_fts.rowid WHERE revision_fts MATCH :wanted"
# The full-text index splits and folds other scripts differently.
_NOT_ASCII = (
    f"revision AS r WHERE r.project_id = :wanted AND {IS_NO_TURN} AND octet_length(r.content) > length(r.content)"
)
_ERASED_SINCE = (
    "SELECT f.id, f.erased_at FROM project AS p CROSS JOIN fact AS f ON f.project_id = p.id"
    " WHERE p.name = ? AND f.erased_at >= ?"
    " AND NOT EXISTS (SELECT 1 FROM forgotten_part WHERE mark = ? AND fact_id = f.id)"
)
_UNDATED = (
    "SELECT fact_id FROM forgotten_part WHERE instr(mark, ?) <> 1"
    " EXCEPT SELECT fact_id FROM forgotten_part WHERE mark = ? EXCEPT SELECT id FROM fact"
)
_HASHES_OF = (
    "SELECT mark, fact_id FROM forgotten_part WHERE fact_id IN (SELECT value FROM json_each(?)) AND instr(mark, ?) <> 1"
)
# A fact that a restore dropped has no project, so its hashes apply to every project.
_OWNER = (
    "SELECT (SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id"
    " WHERE f.id = ?1 AND f.erased_at IS NOT NULL),"
    " NOT EXISTS (SELECT 1 FROM transactions WHERE subject = ?1 AND rev IS NOT NULL)"
)


def hash_forgotten(tx: Tx, key: NodeKey, fact_ids: Iterable[str], *, with_proposals: bool = False) -> None:
    """Store hashes for facts that are about to be erased, except those that were clearly not imported.

    Only a maintainer may pass `with_proposals`. Otherwise anyone could keep a line from being published, by proposing
    and forgetting it.
    """
    secret = file_parts.derive_secret(key)
    if secret is None:
        return
    for fact_id in fact_ids:
        rows: list[Any] = tx.execute(_REVISIONS, (fact_id,)).fetchall()
        parts = [FilePart(*row[2:]) for row in rows]
        # A turn stays forgotten by its id, and its lines say nothing about other texts.
        if was_marked(tx, SOURCE_ERASED, fact_id) or any(part.is_turn for part in parts):
            continue
        parts = [part for part in parts if with_proposals or not _is_proposed(part)]
        if parts and was_marked(tx, HELD_BACK, fact_id):
            _hash_held_back(tx, secret, fact_id, parts)
            continue
        if any(MESSAGE_ID in (part.meta or "") for part in parts):
            project = lookup.get_current(tx, fact_id).project
            identities = filter(None, (identify_message(project, one.thread, one.content, one.meta) for one in parts))
            tx.executemany(_INSERT, [(hash_message(secret, identity), fact_id) for identity in identities])
        may_return = any(part.list_files() or LEARNED_FROM in (part.meta or "") for part in parts)
        if parts and not may_return and is_user_project(lookup.get_current(tx, fact_id).project):
            continue
        is_team_fact = team.is_team_fact(tx, fact_id)
        if is_team_fact:  # a team file is recognized by its text alone, and after an edit by its id
            texts = {team.normalize_text(part.content) for part in parts}
            entries = [None, *map(team.name_entry, team.list_file_ids(tx, fact_id))]
            parts += [FilePart(text, entry, None, None, None, None) for text in texts for entry in entries]
        has_origin = any(part.source or part.thread or file_parts.list_files(part.meta) for part in parts)
        if parts and (is_team_fact or has_origin or file_parts.is_bulk_entry(tx, *rows[0][:2])):
            store_hashes(tx, secret, fact_id, parts)


def flag_erased_with_message(tx: Tx, fact_ids: Iterable[str]) -> None:
    tx.executemany(_INSERT, [(WITH_MESSAGE, fact_id) for fact_id in fact_ids])


def _is_proposed(part: FilePart) -> bool:
    return part.meta is not None and PROPOSAL_KEY in part.meta and PROPOSAL_KEY in msgspec.json.decode(part.meta)


def hash_message(secret: bytes, identity: bytes) -> bytes:
    return _MESSAGE + hash_words(secret, _MESSAGE, [identity.decode()])


def hash_shared_entries(tx: Tx, key: NodeKey, entries: Iterable[tuple[str, RevisionContent]]) -> None:
    """Record where the entries of shared private facts are now. A moved entry has no fact that says so."""
    if secret := file_parts.derive_secret(key):
        for private_id, new in entries:
            hashes = _compute_hashes(secret, FilePart.from_revision(new))
            tx.executemany(_INSERT, [(keyed_hash, private_id) for keyed_hash in hashes])


def is_dismissed(fact: Fact, now: str) -> bool:
    """Check whether a fact's latest revision was retracted, or has ended it."""
    has_ended = fact.revision > 1 and fact.valid_until is not None and fact.valid_until <= max(now, fact.recorded_at)
    return has_ended or fact.retired_at is not None


def _hash_held_back(tx: Tx, secret: bytes, fact_id: str, parts: list[FilePart]) -> None:
    """Hash only the lines that the hub left out when it stored the rest of a fact under a new id."""
    if lookup.get_current(tx, fact_id).valid_until is not None:  # an ended fact has no copy to compare it with
        return
    store_hashes(tx, secret, fact_id, parts)
    rows: list[Any] = [row for one in histories.list_later(tx, fact_id) for row in tx.execute(_REVISIONS, (one,))]
    if not rows:
        return
    kept = [hash_words(secret, b"line", words) for row in rows for words in list_phrases(FilePart(*row[2:]))]
    for part in parts:
        kept += file_parts.compute_hashes(secret, part)
        kept.append(_hash_cells(secret, record_values.collect_values(part.content)))
    tx.executemany(DELETE_HASH, [(keyed_hash, fact_id) for keyed_hash in kept])


def store_hashes(tx: Tx, secret: bytes, fact_id: str, parts: Iterable[FilePart]) -> None:
    hashes = {keyed_hash for part in set(parts) for keyed_hash in _compute_hashes(secret, part)}
    tx.executemany(_INSERT, [(keyed_hash, fact_id) for keyed_hash in (*hashes, ONLY_IMPORTS)])


def list_unrecorded(tx: Tx, names: Iterable[str], began: float) -> dict[str, float]:
    """Return the facts of some projects that were erased without a withdrawal record since a Unix time, and when.

    Release 0.4.0 wrote no records. Nor can a shared fact get one if it is forgotten elsewhere, since its text is gone.
    """
    since = times.from_micros(int(began * 1e6))
    rows: Any = tx.executemany(_ERASED_SINCE, [(name, since, ONLY_IMPORTS) for name in {*names, USER}])
    return {fact_id: times.to_micros(erased_at) / 1e6 for fact_id, erased_at in rows}


def list_undated(tx: Tx) -> list[str]:
    """Return the unrecorded facts of which only the hashes are here: a server's, and those that a restore dropped."""
    return [str(fact_id) for (fact_id,) in tx.execute(_UNDATED, (_MESSAGE, ONLY_IMPORTS))]


def read_hashes(tx: Tx, shared: Tx, erased_at: dict[str, float]) -> Iterator[tuple[float, bytes]]:
    """Yield the hashes of these facts with their times, unless a fact lives on in the `shared` database."""
    if not erased_at:  # the table has no index by fact
        return
    hashes = defaultdict(list)
    rows: Any = tx.execute(_HASHES_OF, (msgspec.json.encode(list(erased_at)).decode(), _MESSAGE))
    for keyed_hash, fact_id in rows:
        hashes[fact_id].append(keyed_hash)
    for fact_id, own in hashes.items():
        shared_id = histories.find_shared_id(tx, fact_id)
        if shared_id is None or is_forgotten(shared, shared_id):
            yield from ((erased_at[fact_id], keyed_hash) for keyed_hash in own)


def index_hashes(key: NodeKey, hashes: Iterable[tuple[float, bytes]]) -> KeyedLines:
    """Index hashes with the latest time of each."""
    return KeyedLines(file_parts.derive_secret(key) or b"", {keyed_hash: at for at, keyed_hash in sorted(hashes)})


def list_phrases(part: FilePart) -> list[Words]:
    """Return the phrases of a part's lines, without its headings."""
    return text_lines.list_phrases(part.split_label()[1], is_record=part.is_record)


def find_by_hash(tx: Tx, secret: bytes, text: str, quote: str) -> set[str]:
    """Return the erased facts that had this text or quote as a line, or that were learned from this quote."""
    phrases = [text_lines.split_words(text), *filter(text_lines.is_distinctive, text_lines.list_phrases(text))]
    hashes = [(hash_words(secret, b"line", words),) for words in phrases]
    if text_lines.is_distinctive(words := text_lines.split_words(quote)):
        hashes += [
            (hash_words(secret, b"line", words),),
            (hash_words(secret, b"quote", _split_quote(quote)[:PHRASE_WORDS_MAX]),),
        ]
    return {str(fact_id) for (fact_id,) in tx.executemany("SELECT fact_id FROM forgotten_part WHERE mark = ?", hashes)}


def _compute_hashes(secret: bytes, part: FilePart) -> Iterator[bytes]:
    yield from file_parts.compute_hashes(secret, part)
    yield from (hash_words(secret, b"entry", [name]) for name in _name_entry(part))
    if not file_parts.is_record_key(part.key, part.meta):  # a record with another id is another record
        yield from (hash_words(secret, b"nearby", [name]) for name in _name_surroundings(part))
    if quote := part.read_quote():
        yield from _hash_quote(secret, quote)
    phrases = list_phrases(part)
    for words in phrases:
        yield hash_words(secret, b"line", words)
        if len(words) >= PHRASE_WORDS_MIN:
            yield hash_words(secret, b"opening", words[:PHRASE_WORDS_MIN])
    if part.is_record and len(values := record_values.collect_values(part.content)) > 1:
        yield from (hash_words(secret, b"value", words) for words in values)
        yield _hash_cells(secret, values)


def _hash_quote(secret: bytes, quote: str) -> Iterator[bytes]:
    sentences = map(_split_quote, split_sentences(quote))
    for words in (
        _split_quote(quote),
        *(one for one in sentences if text_lines.count_words(one) >= _SENTENCE_WORDS_MIN),
    ):
        for start in range(0, len(words), PHRASE_WORDS_MAX):
            piece = words[: start + PHRASE_WORDS_MAX][-PHRASE_WORDS_MAX:]
            yield hash_words(secret, b"quote opening", piece[:QUOTE_OPENING_WORDS])
            yield hash_words(secret, b"quote", piece)


def _split_quote(text: str) -> Words:
    return tuple(word for token in re.findall(r"[^\s“”]+", text) for word in text_lines.split_words(token))


def _hash_cells(secret: bytes, phrases: Iterable[Words]) -> bytes:
    return hash_words(secret, b"cells", sorted(" ".join(words) + ";" for words in set(phrases)))


def _name_entry(part: FilePart) -> list[str]:
    name = part.source if part.is_section else part.key
    if not name and part.meta and captured.ORIGIN_KEY in part.meta:
        origin = msgspec.json.decode(part.meta).get(captured.ORIGIN_KEY)
        name = str(origin.get("note", "")) if isinstance(origin, dict) else None
    return [name] if name else []


def _name_surroundings(part: FilePart) -> list[str]:
    source = part.source or ""
    if part.is_section:
        file, _, headings = source.rpartition("#")
        return [file, f"#{headings}"] if headings else [file]
    if part.is_record:  # The rows of a table share values, so only a row with the same title counts.
        return [source + "#" + re.split(r": | \(", part.content, maxsplit=1)[0]]
    return file_parts.list_files(part.meta) if part.thread is None else []


class _Match(NamedTuple):
    """A forgotten phrase in a new text, with the lines that it touches. `is_whole` means that it fills them."""

    words: Words
    keyed_hash: bytes
    lines: list[Line]
    is_whole: bool


class ForgottenLines:
    """A snapshot of the hashes in a database and in its shared or private counterpart. It is false if there are none.

    `arrived` has the ids of facts that are checked although they are already stored.
    """

    def __init__(self, secret: bytes, now: str, arrived: Collection[str] = ()) -> None:
        self._arrived = arrived
        self._secret = secret
        self._now = now
        self._facts: dict[bytes, set[str]] = defaultdict(set)
        self._projects: dict[str, set[str] | None] = {}
        self._shared: dict[str, set[str]] = {}
        # The private facts whose shared facts are known not to be dismissed. A client does not know.
        self._still_shared: set[str] = set()
        # Unsaved hashes that `_learn_lines` added, each with its fact and the hash of the whole entry.
        self.learned: list[tuple[bytes, str, bytes]] = []
        self._by_project: dict[tuple[bytes, str], set[str]] = {}
        self._holders: dict[tuple[Words, str, str], set[str]] = {}
        self._unindexed: dict[tuple[str, int], dict[str, str]] = {}

    def __bool__(self) -> bool:
        return bool(self._facts)

    def read(self, tx: Tx, other: Tx | None) -> None:
        """Add the hashes of the database `tx`. Its counterpart `other` knows about later renames and erasures."""
        rows: list[Any] = tx.execute(
            "SELECT mark, fact_id FROM forgotten_part WHERE instr(mark, ?) <> 1", (_MESSAGE,)
        ).fetchall()
        for keyed_hash, fact_id in rows:
            self._facts[keyed_hash].add(fact_id)
        names: dict[str, set[str]] = {}
        for fact_id in {fact_id for _, fact_id in rows}:
            owner: Any = tx.execute(_OWNER, (fact_id,)).fetchone()
            project, is_dropped = owner
            if project is not None and project not in names:
                names[project] = {project, projects.follow_renames(other or tx, project)}
            shared_id = histories.find_shared_id(tx, fact_id)
            if shared_id and not (other and query_value(other, _OWNER, (shared_id,))):
                self._shared[fact_id] = names.get(project, set())
                latest = histories.list_versions(other, shared_id)[-1:] if other else []
                if other and latest and not is_dismissed(lookup.get_current(other, latest[0]), self._now):
                    self._still_shared.add(fact_id)
            elif is_dropped:
                self._projects[fact_id] = None
            elif project is not None:
                self._projects[fact_id] = names[project]

    def drop_foreign(self, uploaded: Collection[str]) -> None:
        """Ignore the hashes of a client's server's facts: those that these databases never had, and uploaded ones."""
        self._projects = {
            fact_id: names for fact_id, names in self._projects.items() if names is not None and fact_id not in uploaded
        }
        self._facts = {
            keyed_hash: ids for keyed_hash, ids in self._facts.items() if not self._projects.keys().isdisjoint(ids)
        }

    def remove_from(self, tx: Tx, new: RevisionContent, earlier: str = "") -> RevisionContent | None:
        """Return an entry without its forgotten lines: `new` itself if it has none, and None if nothing else remains.

        `tx` is the database in which the entry would be stored. `earlier` is the text of the fact that it continues.
        That fact was not forgotten, so an edit or a move must not cost it the lines that it already has.
        """
        if not self._projects:
            return new
        part = FilePart.from_revision(new)
        whole = file_parts.compute_hashes(self._secret, part)
        if any(self._find(keyed_hash, new.project) for keyed_hash in whole):
            self._learn_lines(part, whole[0], new.project)
            return None
        label, body = part.split_label()
        is_record = part.is_record
        if is_record and self._find_cells(body, new.project):
            return None
        matches = self._match(body, new.project, is_record=is_record)
        held = [match for match in matches if self._is_held(tx, match, part, new.project)]
        if held and (current_id := slots.find_current_id(tx, new.project, new.key, self._now)):
            current = lookup.get_current(tx, current_id)
            if current.source == new.source and current_id not in self._arrived:
                earlier += f"\n{current.content}"
        if earlier:
            held = [match for match in held if not _contains(earlier, [match.words])]
        if not held:
            return new
        rest = text_lines.remove_lines(body, {line for match in held for line in match.lines})
        phrases = {match.words for match in held}
        is_in_title = _contains(f"{label} {new.key or ''}", filter(text_lines.is_distinctive, phrases))
        if is_in_title or not any(text_lines.split_sentences(rest)):
            return None
        tags = [tag for tag in msgspec.json.decode(new.tags) if f"#{tag}" in rest or f"#{tag}" not in body]
        meta = _remove_from_meta(new.meta, phrases)
        return structs.replace(new, content=label + rest, tags=msgspec.json.encode(tags).decode(), meta=meta)

    def _learn_lines(self, part: FilePart, whole: bytes, project: str) -> None:
        """Hash the lines of an entry of which an earlier Cortex version hashed only the whole text."""
        owners = self._find(whole, project)
        for name in _name_entry(part):
            owners = owners - self._find(hash_words(self._secret, b"entry", [name]), project)
        for words in list_phrases(part) if owners else ():
            owners = owners - self._find(hash_words(self._secret, b"line", words), project)
        for fact_id in owners:
            for keyed_hash in _compute_hashes(self._secret, part):
                self._facts.setdefault(keyed_hash, set()).add(fact_id)
                self._find(keyed_hash, project).add(fact_id)
                self.learned.append((keyed_hash, fact_id, whole))

    def has_text(self, new: RevisionContent) -> bool:
        """Check whether a fact with exactly this entry's text was forgotten."""
        hashes = file_parts.compute_hashes(self._secret, FilePart.from_revision(new))
        return any(self._find(keyed_hash, new.project) for keyed_hash in hashes)

    def has_entry(self, name: str, project: str) -> bool:
        """Check whether a fact of this entry was forgotten."""
        return bool(self.find_entry(name, project))

    def find_entry(self, name: str, project: str) -> set[str]:
        """Return the ids of an entry's forgotten facts."""
        return self._find(hash_words(self._secret, b"entry", [name]), project)

    def has_opening(self, words: Words, project: str) -> bool:
        """Check whether a forgotten line began like these words."""
        return bool(self._find(hash_words(self._secret, b"opening", words[:PHRASE_WORDS_MIN]), project))

    def find_shared(self, new: RevisionContent) -> tuple[str, bool] | None:
        """Return the private id of an entry that was shared, and whether the entry's text is still the same.

        Unless the shared fact is known to be current, only a new line counts as another text.
        """
        if not self._shared:
            return None
        part = FilePart.from_revision(new)
        same_text = file_parts.compute_hashes(self._secret, part)
        phrases = list_phrases(part)
        owners = [self._facts.get(hash_words(self._secret, b"line", words), set()) for words in phrases]
        if any(map(text_lines.is_distinctive, phrases)):
            with_all_lines = set.intersection(*owners) - self._still_shared
            if ids := [one for one in with_all_lines if new.project in self._shared.get(one, ())]:
                return max(ids), True
        for keyed_hash in (*same_text, *(hash_words(self._secret, b"entry", [name]) for name in _name_entry(part))):
            if ids := [one for one in self._facts.get(keyed_hash, ()) if new.project in self._shared.get(one, ())]:
                return max(ids), keyed_hash in same_text
        return None

    def list_owners(self, new: RevisionContent) -> set[str]:
        """Return the forgotten facts that could hold back any of an entry."""
        return {fact_id for keyed_hash in self._list_hashes(new) for fact_id in self._find(keyed_hash, new.project)}

    def _list_hashes(self, new: RevisionContent) -> list[bytes]:
        part = FilePart.from_revision(new)
        matches = self._match(part.split_label()[1], new.project, is_record=part.is_record)
        hashes = [*file_parts.compute_hashes(self._secret, part), *(match.keyed_hash for match in matches)]
        return hashes + (self._find_cells(part.content, new.project) if part.is_record else [])

    def list_rows(self, new: RevisionContent) -> list[tuple[bytes, str]]:
        """Return the rows of `forgotten_part` that could hold back any of an entry."""
        hashes = self._list_hashes(new)
        rows = [(keyed_hash, fact_id) for keyed_hash in hashes for fact_id in self._find(keyed_hash, new.project)]
        # The caller deletes these rows, so each is returned only once.
        self._by_project.update({(keyed_hash, new.project): set() for keyed_hash in hashes})
        return rows

    def _find(self, keyed_hash: bytes, project: str) -> set[str]:
        """Return the project's forgotten facts that have this hash."""
        if keyed_hash not in self._facts:
            return set()
        if (keyed_hash, project) not in self._by_project:
            forgotten = (one for one in self._facts[keyed_hash] if one in self._projects)
            self._by_project[keyed_hash, project] = {
                one for one in forgotten if project in (self._projects[one] or [project])
            }
        return self._by_project[keyed_hash, project]

    def _match(self, text: str, project: str, *, is_record: bool) -> Iterator[_Match]:
        for sentence in text_lines.split_sentences(text, is_record=is_record):
            for line in sentence:
                for words in {line.words, line.value, *line.cells, sum(line.cells[:2], ())} - {()}:
                    if self._find(keyed_hash := hash_words(self._secret, b"line", words), project):
                        yield _Match(words, keyed_hash, [line], is_whole=True)
            yield from self._match_inside(sentence, project)

    def _match_inside(self, sentence: list[Line], project: str) -> Iterator[_Match]:
        """Find the phrases that are only a part of a line, or that continue on the next."""
        words = tuple(word for line in sentence for word in line.words)
        numbers = [number for number, line in enumerate(sentence) for _ in line.words]
        for start in range(len(words) - PHRASE_WORDS_MIN + 1):
            if hash_words(self._secret, b"opening", words[start : start + PHRASE_WORDS_MIN]) not in self._facts:
                continue
            for end in range(start + PHRASE_WORDS_MIN, min(start + PHRASE_WORDS_MAX, len(words)) + 1):
                if len(sentence) == 1 and end - start == len(words):  # `_match` has found the whole line
                    continue
                if self._find(keyed_hash := hash_words(self._secret, b"line", words[start:end]), project):
                    lines = sentence[numbers[start] : numbers[end - 1] + 1]
                    yield _Match(
                        words[start:end], keyed_hash, lines, sum(len(one.words) for one in lines) == end - start
                    )

    def _find_cells(self, record: str, project: str) -> list[bytes]:
        """Return the hashes of the forgotten records whose values are all in this one, whatever its columns are."""
        cells = record_values.collect_cells(record)
        owners = {words: self._find(hash_words(self._secret, b"value", words), project) for words in cells}
        # A value that many rows share, such as a status, would make this quadratic.
        rarest = sorted(filter(None, owners.values()), key=len)
        candidates = set().union(*rarest[:1], *(ids for ids in rarest if len(ids) <= _RARE_VALUE_MAX))
        found = {frozenset(words for words, ids in owners.items() if fact_id in ids) for fact_id in candidates}
        return [keyed_hash for values in found if self._find(keyed_hash := _hash_cells(self._secret, values), project)]

    def _is_held(self, tx: Tx, match: _Match, part: FilePart, project: str) -> bool:
        owners = self._find(match.keyed_hash, project)

        def is_at(kind: bytes, names: list[str]) -> bool:
            return any(
                not owners.isdisjoint(self._find(hash_words(self._secret, kind, [name]), project)) for name in names
            )

        if is_at(b"entry", _name_entry(part)):
            return True
        length = text_lines.count_words(match.words)
        if not match.is_whole and length < PHRASE_WORDS_MIN:
            return False
        is_distinctive = text_lines.is_distinctive(match.words)
        if is_at(b"nearby", _name_surroundings(part)):
            files = self._find_holders(tx, match.words, project)
            return files.isdisjoint(part.list_files()) if is_distinctive else not files
        is_same = is_distinctive and (match.is_whole or length >= _QUOTE_WORDS_MIN)
        return is_same and not self._find_holders(tx, match.words, project)

    def _find_holders(self, tx: Tx, words: Words, project: str) -> set[str]:
        """Return the files of the current sections that have a phrase, and "" if another current fact has it."""
        project_id = projects.find_number(tx, project)
        if project_id is None:
            return set()
        if (words, project, tx.filename) not in self._holders:
            phrase = " ".join(words)
            if phrase.isascii():
                texts = self._read_current(
                    tx, _BY_PHRASE, full_text.match_phrases([f'"{phrase}"'], (project_id,), full_text.FACTS)
                )
            else:
                if (tx.filename, project_id) not in self._unindexed:
                    self._unindexed[tx.filename, project_id] = self._read_current(tx, _NOT_ASCII, project_id)
                texts = self._unindexed[tx.filename, project_id]
            self._holders[words, project, tx.filename] = {file for file, text in texts.items() if f" {phrase} " in text}
        return self._holders[words, project, tx.filename]

    def _read_current(self, tx: Tx, selection: str, wanted: str | int) -> dict[str, str]:
        """Return the words of the selected current facts, by file."""
        visible, bindings = TimeView(self._now).to_sql()
        if self._arrived:  # they have already ended the facts that were current
            visible = "r.retired_at IS NULL"
        query = f"SELECT r.fact_id, r.source, r.content FROM {selection} AND {visible}"
        rows: Any = tx.execute(query, {**bindings, "wanted": wanted})
        texts = defaultdict(list)
        for fact_id, source, content in rows:
            if fact_id not in self._arrived:
                texts[(source or "").rpartition("#")[0]].append(f" {' '.join(text_lines.split_words(content))} ")
        return {file: "\n".join(own) for file, own in texts.items()}


def _contains(text: str, phrases: Iterable[Words]) -> bool:
    padded = f" {' '.join(text_lines.split_words(text))} "
    return any(f" {' '.join(words)} " in padded for words in phrases)


def _remove_from_meta(meta: str | None, phrases: set[Words]) -> str | None:
    """Drop the columns and properties that repeat a line that is held back."""
    values = msgspec.json.decode(meta or "{}")
    kept = {
        name: value
        for name, value in values.items()
        if name.startswith("cortex.") or name in _POSITION_KEYS or not _contains(_join_strings(value), phrases)
    }
    return meta if kept == values else msgspec.json.encode(kept).decode()


def _join_strings(value: object) -> str:
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list):
        return " ".join(map(_join_strings, value))
    return value if isinstance(value, str) else ""
