"""Statistics of a database: its row counts, and its share of facts that are not in English."""

import math
import re
from collections.abc import Collection
from typing import Any

from msgspec import Struct

from cortex.db.backup import UNSCRUBBED
from cortex.db.connect import Tx, query_integer
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.index import full_text, languages
from cortex.memory.projects.projects import IN_USE
from cortex.sessions.kept.turns import IS_NO_TURN

SAMPLE_FACTS = 200
SAMPLE_CHARS = 300
# If the sample has fewer non-English facts than this, the share is 0.
FOREIGN_FACTS_MIN = 3

_WORD = re.compile(r"[^\W\d_]+")
# For ASCII text, this table finds the same words as _WORD, five times faster.
_NOT_LETTERS = {point: " " for point in range(128) if not chr(point).isalpha()}
# Code and URLs are ignored, since they have no language.
_CODE = re.compile(r"`[^`]*`|[!-~]*[/_=][!-~]*")
_CODE_SIGN = re.compile("[`/_=]")
_NOT_LATIN = re.compile("[^\0-\u036f\u1e00-\u1eff]")
# Multiples of the golden ratio spread evenly and do not align with any periodic pattern in the rows.
_GOLDEN_RATIO = (math.sqrt(5) - 1) / 2
_SAMPLE = (
    "SELECT id, substr(content, 1, ?1) FROM revision WHERE id BETWEEN ?2 AND ?2 + 20 AND retired_at IS NULL LIMIT 1"
)


class Counts(Struct, frozen=True, kw_only=True):
    """Counts over all projects and ledger origins. `facts` counts the unretracted facts."""

    facts: int
    revisions: int
    projects: int
    forgotten: int
    unscrubbed: int
    origins: int
    entries: int
    checkpoints: int


def count_stored_facts(tx: Tx) -> int:
    """Count all facts that are not forgotten, including ended and retracted ones."""
    return query_integer(tx, "SELECT count(*) FROM fact WHERE erased_at IS NULL")


def count_valid_by_type(tx: Tx, now: str) -> dict[str, int]:
    valid, bindings = TimeView(as_of=compute_effective_now(tx, now)).to_sql()
    rows: Any = tx.execute(
        f"SELECT r.type, count(*) FROM revision AS r WHERE {valid} AND {IS_NO_TURN} GROUP BY r.type", bindings
    )
    return dict(rows)


def count_entries(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(sum(size), 0) FROM ledger_log")


def count_checkpoints(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(sum(checkpoints), 0) FROM ledger_log")


def count(tx: Tx) -> Counts:
    return Counts(
        facts=query_integer(tx, f"SELECT count(*) FROM revision AS r WHERE retired_at IS NULL AND {IS_NO_TURN}"),
        revisions=query_integer(tx, "SELECT count(*) FROM revision"),
        projects=query_integer(tx, f"SELECT count(*) FROM project AS p WHERE {IN_USE}"),
        forgotten=query_integer(tx, "SELECT count(*) FROM fact WHERE erased_at IS NOT NULL"),
        unscrubbed=query_integer(tx, f"SELECT count(*) FROM fact WHERE {UNSCRUBBED}"),
        origins=query_integer(tx, "SELECT count(*) FROM ledger_log"),
        entries=count_entries(tx),
        checkpoints=count_checkpoints(tx),
    )


def estimate_foreign_share(tx: Tx) -> float:
    """Return the share of current facts that are not English, from 0 to 1. The result is deterministic."""
    last = query_integer(tx, "SELECT coalesce(max(id), 0) FROM revision")
    spread = (1 + int(n * _GOLDEN_RATIO % 1 * last) for n in range(SAMPLE_FACTS))
    starts = range(1, last + 1) if last <= SAMPLE_FACTS else spread
    rows: list[Any] = [row for start in starts for row in tx.execute(_SAMPLE, (SAMPLE_CHARS, start))]
    return measure_foreign_share(dict(rows).values())


def measure_foreign_share(texts: Collection[str]) -> float:
    foreign = sum(map(is_foreign, texts))
    return foreign / len(texts) if foreign >= FOREIGN_FACTS_MIN else 0.0


def is_foreign(text: str) -> bool:
    """Check whether a text's alphabet, stop words or accents indicate a language other than English."""
    prose = _CODE.sub(" ", text) if _CODE_SIGN.search(text) else text
    words = prose.translate(_NOT_LETTERS).split() if prose.isascii() else _WORD.findall(prose)
    letters = "".join(words)
    if 4 * len(_NOT_LATIN.findall(letters)) > len(letters):
        return True
    if languages.detect_latin(words, full_text.STOP_WORDS) is not None:
        return True
    if letters.isascii():
        return False
    accented = sum(word.islower() and not word.isascii() for word in words)
    return accented > sum(word.lower() in full_text.STOP_WORDS for word in words)
