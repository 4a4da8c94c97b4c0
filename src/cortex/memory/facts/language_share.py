"""An estimate of the share of non-English facts, from a fixed-size sample."""

import math
import re
from collections.abc import Collection
from typing import Any

from cortex.db.connect import Tx, query_integer
from cortex.memory.index import full_text, languages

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
