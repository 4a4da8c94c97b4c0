"""What is known of a file's imported parts, even after a fact was forgotten or the file was moved.

Forgetting a part leaves a keyed hash (HMAC). The HMAC key is derived from the signing key and is not in any
database, plain backup or export. Reading those is thus not enough to test a guess. Hashes never leave the database.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import OVERRULED_BY_KEY, OVERRULES_KEY, RESTATED
from cortex.ledger.mark_entries import PREFIX as MARK_PREFIX
from cortex.memory.facts import lookup, marks
from cortex.sessions.kept import kept_sessions, turns

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender
    from cortex.ledger.node_key import NodeKey
    from cortex.memory.model import Fact, RevisionContent

# A shorter text, such as "ok", is too common to identify a part. Its position is then included.
DISTINCT_CHARS_MIN = 24
_HASH_BYTES = 16
_IS_IMPORT = f"e.kind = 'import' AND e.subject NOT LIKE '{MARK_PREFIX}%'"
# The `meta` key of an imported fact that is not a section. It holds `files`, the names of the files that contain the
# entry. A record without an id also has `row`, a hash of its values. If a record's status, person or other columns
# were added to its text, `text` is the hash of its person and its own text.
META_KEY = "cortex.import"
# SQL for the JSON list of those files, for a revision aliased `r`.
FILES = f"""iif(instr(r.meta, '"{META_KEY}"'), r.meta -> '$."{META_KEY}".files', NULL)"""
# SQL for `is_record_key`.
HAS_RECORD_KEY = f"ifnull(instr(r.key, (({FILES}) ->> 0) || '#'), 0) = 1"
COLUMNS = "r.content, r.key, r.source, r.meta, r.thread, r.seq"


class FilePart(NamedTuple):
    """The fields by which a fact is recognised. `meta` is JSON."""

    content: str
    key: str | None
    source: str | None
    meta: str | None
    thread: str | None
    seq: int | None

    @classmethod
    def from_revision(cls, new: RevisionContent) -> FilePart:
        return cls(new.content, new.key, new.source, new.meta, new.thread, new.seq)

    @property
    def is_record(self) -> bool:
        """Whether the part is a row of a table, or a similar record with columns."""
        if not list_files(self.meta):
            return False
        return self.key is not None or self.identify_record() is not None

    @property
    def is_section(self) -> bool:
        name = (self.source or "").rpartition("#")[0]
        return bool(name) and (self.key or "").startswith(f"{name}#")

    @property
    def is_turn(self) -> bool:
        """Whether the part is a turn of a kept conversation."""
        return self.thread is not None and f'"{turns.ORIGIN_KEY}":' in (self.meta or "")

    @property
    def is_session(self) -> bool:
        return bool(kept_sessions.find_client_line(self.key, self.content))

    def list_files(self) -> list[str]:
        """Return the files that the part was imported from."""
        return [str(self.source).rpartition("#")[0]] if self.is_section else list_files(self.meta)

    def read_quote(self) -> str:
        """Return the user's words from which the fact was learned, or an empty string."""
        from cortex.sessions.learned.records import QUOTE_KEY  # only an erasure needs it

        if not self.meta or QUOTE_KEY not in self.meta:
            return ""
        quote = msgspec.json.decode(self.meta).get(QUOTE_KEY)
        return str(quote.get("text", "")) if isinstance(quote, dict) else ""

    def split_label(self) -> tuple[str, str]:
        """Split the text into the headings that an import put in front of it, and the rest."""
        path = msgspec.json.decode(self.meta or "{}").get("path") if self.is_section else None
        if not path or not isinstance(path, list):
            return "", self.content
        before, heading, body = self.content.partition(f"{path[-1]}:")
        if not heading or (before and not before.endswith(" > ")):
            return "", self.content
        body = body.lstrip()
        return self.content.removesuffix(body), body

    def identify(self) -> bytes:
        """Return the part's identity. It omits the file's name, title and outer headings, which may change."""
        text = self.content
        label = self.key
        if self.is_section:
            label = None
            path = msgspec.json.decode(self.meta or "{}").get("path")
            if path and isinstance(path, list) and (start := text.find(f"{path[-1]}:")) >= 0:
                text = text[start:]
        elif is_record_key(label, self.meta):
            label = None
        seq = self.seq if self.thread is not None and len(text) < DISTINCT_CHARS_MIN else None
        return msgspec.json.encode([text, label, seq])

    def identify_record(self) -> bytes | None:
        """Return an identity that survives changes to a record's status and details, or None for other parts."""
        if not (files := list_files(self.meta)):
            return None
        provenance = msgspec.json.decode(self.meta or "{}")[META_KEY]
        record_id = str(self.key).removeprefix(files[0]) if is_record_key(self.key, self.meta) else self.key
        if record_id is None and provenance.keys().isdisjoint(("row", "text")):
            return None
        return msgspec.json.encode([provenance.get("text") or hash_text(self.content), record_id])


def hash_text(text: str) -> str:
    import hashlib  # hooks import this module, and hash nothing with it

    return hashlib.blake2b(text.encode(errors="replace"), digest_size=8).hexdigest()


def list_files(meta: str | dict[str, Any] | None) -> list[str]:
    """Return the files that a fact's `meta` names as containing it. The first one's name is in its fact key."""
    if not meta or META_KEY not in meta:
        return []
    provenance = (msgspec.json.decode(meta) if isinstance(meta, str) else meta).get(META_KEY)
    names = provenance.get("files") if isinstance(provenance, dict) else None
    return [name for name in names if isinstance(name, str)] if isinstance(names, list) else []


def is_record_key(key: str | None, meta: str | dict[str, Any] | None) -> bool:
    """Check whether a fact key is the id of a record in an imported file, rather than a key that someone chose."""
    return key is not None and key.startswith(tuple(f"{name}#" for name in list_files(meta)))


def _sign(secret: bytes, message: bytes) -> bytes:
    import hmac  # hooks import this module, and hash nothing with it

    return hmac.digest(secret, message, "sha256")


def derive_secret(key: NodeKey) -> bytes | None:
    if key.hash_secret is not None:
        return key.hash_secret
    return _sign(key.read_seed(""), b"cortex-import-marks/v1") if key.exists() else None


def compute_hashes(secret: bytes, part: FilePart) -> list[bytes]:
    """Return all hashes by which a forgotten part is recognized."""
    identities = filter(None, (part.identify(), part.identify_record()))
    return [_sign(secret, identity)[:_HASH_BYTES] for identity in identities]


def hash_words(secret: bytes, kind: bytes, words: Iterable[str]) -> bytes:
    import hashlib  # hooks import this module, and hash nothing with it

    text = " ".join(words).encode(errors="replace")
    return hashlib.blake2b(text, key=secret, person=kind, digest_size=_HASH_BYTES).digest()


def hide_digest(key: NodeKey, digest: bytes) -> bytes:
    """Return the keyed hash under which a file's digest is stored. A plain digest could confirm a guessed file."""
    return _sign(key.read_seed(""), b"cortex-import-digest/v1" + digest)


def is_bulk_entry(tx: Tx, log: int, idx: int) -> bool:
    # Storing one fact can write extra entries for replaced facts and for a pin. These do not make it a batch.
    query = (
        "SELECT 1 FROM transactions AS t JOIN transactions AS e ON e.log = t.log AND e.idx >= t.batch"
        " AND e.idx < t.batch + t.batch_n AND e.idx <> t.idx WHERE t.log = ? AND t.idx = ?"
        f" AND (e.kind IN ('fact', 'retract') OR {_IS_IMPORT})"
    )
    return bool(query_value(tx, query, (log, idx)) == 1)


def is_import_entry(tx: Tx, log: int, idx: int) -> bool:
    return bool(query_value(tx, build_is_import_sql("?", "?"), (log, idx)) == 1)


def build_is_import_sql(log: str, idx: str) -> str:
    return (
        f"SELECT {_IS_IMPORT} FROM transactions AS t JOIN transactions AS e ON e.log = t.log"
        f" AND e.idx = t.batch + t.batch_n - 1 WHERE t.log = {log} AND t.idx = {idx}"
    )


def list_marked(tx: Tx, mark: str) -> set[str]:
    return {str(fact_id) for (fact_id,) in tx.execute(marks.select_marked_sql(mark))}


def is_marked(tx: Tx, mark: str, fact_id: str) -> bool:
    if not marks.was_marked(tx, mark, fact_id):  # a much cheaper query
        return False
    query = f"SELECT {marks.build_is_marked_sql(mark)} FROM (SELECT ? AS fact_id) AS r"
    return tx.execute(query, (fact_id,)).fetchall() == [(1,)]


def set_mark(tx: Tx, log: LogAppender, mark: str, fact_id: str, project: str, *, is_set: bool = True) -> None:
    if bool(marks.read_mark(tx, log, mark, fact_id)) != is_set and marks.can_mark(tx, log.actor):
        marks.write_mark(tx, log, mark, fact_id, project, int(is_set))


def note_restated(tx: Tx, log: LogAppender, fact: Fact) -> None:
    """Record that a caller stored a duplicate of this fact. If it is from a file, it no longer ends with its entry."""
    is_section = FilePart(fact.content, fact.key, fact.source, None, None, None).is_section
    if is_section or not {META_KEY, "cortex.team", "memory_note"}.isdisjoint(fact.meta or ()):
        set_mark(tx, log, RESTATED, fact.id, fact.project)


def pass_restated(tx: Tx, log: LogAppender, earlier_id: str, later_id: str, project: str) -> None:
    if marks.read_mark(tx, log, RESTATED, earlier_id):
        set_mark(tx, log, RESTATED, later_id, project)


def find_overruled(tx: Tx, fact_id: str) -> Fact | None:
    """Return the revision with a person's correction, if the fact's latest text came from a file that overruled it."""
    history = lookup.read_history(tx, fact_id)
    meta = (history[-1].meta or {}) if history else {}
    number = meta.get(OVERRULES_KEY)
    if not isinstance(number, int) or not 0 < number < len(history):
        return None
    from_file = meta.get(OVERRULED_BY_KEY, number + 1)
    is_open = any(one.revision == from_file and one.content == history[-1].content for one in history)
    return history[number - 1] if is_open else None
