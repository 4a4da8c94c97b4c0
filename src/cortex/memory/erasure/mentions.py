"""Finding a text in the fields of a fact. The full-text index cannot find a part of a word, so every field is read."""

import re
import unicodedata
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.memory.erasure.forgotten_phrases import GENERATED
from cortex.memory.facts import spellings
from cortex.memory.model import KNOWN_TYPES
from cortex.sessions.kept import captured, kept_sessions, turns

_OWN_KEY_PREFIX = "cortex."
_OWN_KEYS = (captured.ORIGIN_KEY, captured.SESSION_KEY)


def list_stating(tx: Tx, fact_ids: Iterable[str], text: str) -> list[str]:
    """Return the facts whose current content contains the text."""
    query = "SELECT content FROM revision WHERE fact_id = ? AND retired_at IS NULL"
    return [one for one in fact_ids if _contains((row[0] for row in tx.execute(query, (one,)).fetchall()), text)]


def list_mentioning(tx: Tx, fact_ids: Iterable[str], text: str) -> list[str]:
    """Return the facts that have the text in any field of any revision, or in the reason of a vote."""
    return [one for one in fact_ids if _contains(_iter_fields(tx, one), text)]


def _contains(values: Iterable[object], text: str) -> bool:
    wanted = _fold_text(text)
    return any(wanted in _fold_text(str(value)) for value in values if value is not None)


def _fold_text(text: str) -> str:
    """Remove the differences in letter case, Unicode form and line wrapping."""
    return re.sub(r"\s+", " ", unicodedata.normalize("NFC", text.casefold()))


def _iter_fields(tx: Tx, fact_id: str) -> Iterator[object]:
    """Yield a fact's values, without the labels and hashes that Cortex adds."""
    query = "SELECT type, tags, meta, key, content, source, thread FROM revision WHERE fact_id = ?"
    rows: list[Any] = tx.execute(query, (fact_id,)).fetchall()
    for kind, tags, meta, key, *texts in rows:
        is_own = kind == turns.TYPE or kept_sessions.is_saved_session(kind, key)
        yield from (key, *texts)
        if kind not in KNOWN_TYPES:
            yield kind
        yield from (tag for tag in msgspec.json.decode(tags) if not spellings.is_reserved_tag(tag))
        yield from _iter_json(msgspec.json.decode(meta or "null"), is_own=is_own)
    for (reason,) in tx.execute("SELECT reason FROM vote_reason WHERE fact = ?", (fact_id,)).fetchall():
        yield reason


def _iter_json(value: object, *, is_own: bool) -> Iterator[object]:
    """Yield the keys and values of `meta`. Of Cortex's own records, yield only texts such as quotes and paths."""
    if isinstance(value, dict):
        for key, item in value.items():
            is_own_key = is_own or key.startswith(_OWN_KEY_PREFIX) or key in _OWN_KEYS
            if not is_own_key:
                yield key
            yield from _iter_json(item, is_own=is_own_key)
    elif isinstance(value, list):
        for item in value:
            yield from _iter_json(item, is_own=is_own)
    elif isinstance(value, str):
        if not (is_own and GENERATED().fullmatch(value)):
            yield value
    elif not (is_own or isinstance(value, bool)):
        yield value
