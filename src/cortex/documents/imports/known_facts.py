"""The facts from earlier imports of a file, as hashes by which an unchanged entry finds its fact."""

from typing import Any, NamedTuple

import msgspec

from cortex.base import outgoing, times
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts, statements
from cortex.documents.formats import document_names
from cortex.documents.formats.items import Item
from cortex.documents.imports.import_task import EXPORT_KEYS, ImportTask
from cortex.documents.stored import file_parts
from cortex.memory.changes.facts import compute_duplicate_key
from cortex.memory.facts import lookup
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import GIT_META_KEY
from cortex.ops import fields

# A fact that starts this close to its recorded time has the date of its import, not one from the file.
_UNDATED_SECONDS = 300
_COLUMNS = (
    "r.fact_id, r.number, p.name, r.content, r.type, r.key, r.thread, r.seq, r.valid_from, r.valid_until, r.tags,"
    " r.source, r.confidence, r.meta, r.recorded_at, r.project_id, r.fingerprint"
)


class KnownFact(NamedTuple):
    """A fact from an earlier import of the file, without its text. `statement` is its fingerprint.

    `has_file_date` is true if its date came from this file alone, and it `is_edited` if it differs from its entry.
    """

    id: str
    revision: int
    key: str | None
    valid_from: str
    valid_until: str | None
    is_current: bool
    statement: int
    details: int
    files: list[str]
    has_file_date: bool
    is_edited: bool


class KnownFacts:
    """The facts from earlier imports of a file, by the hash of the entry that each was built from."""

    def __init__(self, tx: Tx, task: ImportTask) -> None:
        self._name = task.name
        self._is_published = bool(task.request.published)
        self.by_id: dict[str, KnownFact] = {}
        # Facts from a Cortex export by their original id, each with its original recording time unless it was edited.
        self.by_origin: dict[str, tuple[KnownFact, object]] = {}
        # The hashed details of those facts by their local id, without the record of their origin.
        self._exported_details: dict[str, int] = {}
        # By the hash and the dates of an entry.
        self._by_entry: dict[tuple[int, str | None, str | None], KnownFact] = {}
        self._project_ids: dict[str, int] = {}
        # The key of a record that several files contain begins with the name of the first.
        self._first_files = {task.name: None}
        self.now = compute_effective_now(tx, task.ctx.now())
        self.ids = task.index.list_ids(tx, task.name)
        for row in document_facts.select_by_ids(tx, _COLUMNS, self.ids, self.now, task.ctx.reach):
            self._add(tx, row)

    def find(self, project: str, item: Item, content: str, key: str | None) -> KnownFact | None:
        keys = [key]
        if key and key.startswith(f"{self._name}#"):
            keys = [name + key.removeprefix(self._name) for name in self._first_files]
        for own_key in keys:
            entry_hash = self._hash_entry(project, item, content, own_key)
            if known := self._by_entry.get((entry_hash, item.valid_until, item.valid_from)):
                return known
        return None

    def _hash_entry(self, project: str, item: Item, content: str, key: str | None) -> int:
        return compute_duplicate_key(self._project_ids.get(project, 0), item.type, key, item.thread, item.seq, content)

    def has_statement(self, known: KnownFact, project: str, item: Item) -> bool:
        own = self._hash_entry(project, item, item.content, item.key), item.valid_until, item.valid_from
        return own == (known.statement, known.valid_until, known.valid_from)

    def is_exported(self, known: KnownFact) -> bool:
        return known.id in self._exported_details

    def is_other_export(self, known: KnownFact, item: Item) -> bool:
        """Check whether an exported fact is stored next to one with another original id and the same statement."""
        details = self._exported_details.get(known.id)
        own = _hash_exported_details(list(item.tags), item.source, item.confidence, item.meta or {})
        return details is not None and (item.key is not None or details != own)

    def _add(self, tx: Tx, row: Any) -> None:
        is_current, fact_id, number, project, content, kind, key, thread, seq, since, until, *details = row
        tags, source, confidence, meta, recorded_at, project_id, fingerprint = details
        origin = msgspec.json.decode(meta).get("imported") if meta and '"recorded_at"' in meta else None
        is_exported = isinstance(origin, dict) and "recorded_at" in origin
        files = file_parts.list_files(meta)
        self._project_ids[project] = project_id
        self._first_files |= dict.fromkeys(files[:1])
        versions = [(fingerprint, until, since)]
        is_edited = False
        if number > 1 and is_exported:
            is_edited = bool(document_facts.list_user_edits(tx, lookup.read_history(tx, fact_id), restored=False))
        elif number > 1 and (first := document_facts.read_first_entry(tx, fact_id)):
            recorded_at = first.recorded_at
            is_edited = first[:3] != versions[0]
            if is_current:  # the file still has the entry as it was before the user changed the fact
                versions.append(first[:3])
        if self._is_published and (withheld := outgoing.screen(content, "fact")) != content:
            # One clone has allowed this secret, and the others send the entry without it.
            versions.append((compute_duplicate_key(project_id, kind, key, thread, seq, withheld), until, since))
        own_meta, is_from_git = (meta, False) if is_exported else _remove_git_state(meta)
        summary = hash_details(self._name, tags, source, confidence, own_meta)
        is_own = len(files) == 1 or document_names.find_document(key, source) is not None
        is_from_file = is_own and not (is_edited or is_exported or is_from_git)
        has_file_date = is_from_file and is_dated(since, recorded_at, self.now)
        known = KnownFact(
            fact_id, number, key, since, until, bool(is_current), fingerprint, summary, files, has_file_date, is_edited
        )
        self.by_id[fact_id] = known
        if isinstance(origin, dict) and is_exported:
            self.by_origin[str(origin.get("id"))] = known, None if is_edited else origin["recorded_at"]
            decoded = msgspec.json.decode(tags), source, confidence, msgspec.json.decode(meta)
            self._exported_details[fact_id] = _hash_exported_details(*decoded)
        for entry_hash, until, since in versions:
            self._by_entry.setdefault((entry_hash, until, since), known)
            if is_current and self._by_entry.setdefault((entry_hash, until, None), known).has_file_date:
                self._by_entry[entry_hash, until, None] = known


def _remove_git_state(meta: str | None) -> tuple[str | None, bool]:
    """Return `meta` as the file gives it, and whether git dated the fact."""
    if not meta or GIT_META_KEY not in meta:
        return meta, False
    decoded = msgspec.json.decode(meta)
    own = {name: value for name, value in decoded.items() if name != GIT_META_KEY}
    return fields.encode_meta(own), statements.is_dated_by_git(decoded)


def is_dated(valid_from: str, recorded_at: str, now: str) -> bool:
    """Check whether a fact was stored with a date. That cannot be told while the clock is behind the ledger."""
    if valid_from == recorded_at or recorded_at > now:
        return False
    return abs((times.parse(valid_from) - times.parse(recorded_at)).total_seconds()) > _UNDATED_SECONDS


def _hash_exported_details(tags: list[str], source: str | None, confidence: str, meta: dict[str, Any]) -> int:
    own = {name: value for name, value in meta.items() if name != "imported" and name not in EXPORT_KEYS}
    return hash(msgspec.json.encode((tags, source, confidence, own), order="sorted"))


def hash_details(name: str, tags: str, source: str | None, confidence: str, meta: str | None) -> int:
    return hash((tags, shorten_source(source, name), confidence, meta))


def shorten_source(source: str | None, name: str) -> str | None:
    """Drop a source that only gives the position in the file, since moving an entry does not change it."""
    return None if source is None or source.startswith(name) else source
