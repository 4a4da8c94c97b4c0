"""Model-free detection of near duplicates and of conflicting values of a fact key.

Two texts are near duplicates if they share at least ALIKE of their distinct words. Case, stop words and negations are
ignored, and numbers count as words. Near duplicates are only flagged and never merged, because "deploy on Fridays" and
"do not deploy on Fridays" are near duplicates with opposite meanings.
"""

import itertools
import re
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from cortex.base import limits
from cortex.db.connect import Tx, insert_rows
from cortex.memory.facts import change_versions
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index.full_text import STOP_WORDS, build_unspaced_grams
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.recall.ranks import IS_SECTION
from cortex.sessions.kept.turns import IS_NO_TURN

LIKENESS_CHANCES = 3
SIMILAR_MAX = 5
SLOT_VALUES_LOOKED = 100

ALIKE = 0.8

# MinHash uses this many of the smallest word hashes. Each adjacent pair forms one minhash. With six, only 1% of the
# text pairs that share 80% of their words have no minhash in common.
_MINIMA = 6
# Texts with fewer words match only if all their words are equal, so a single minhash is enough.
_WORDS_MIN = 4
# A stored minhash has the project id in its upper bits, so that repeats in another project cannot hide a match.
_MINHASH_BITS = 40
_PROJECT_BITS = 22
# Fibonacci hashing: multiply by 2^64 divided by the golden ratio, and keep the upper bits.
_SPREAD = 0x9E3779B97F4A7C15

_WORD = re.compile(r"[^\W_]+(?:'t(?![^\W_]))?")
# A translation table for ASCII that lowercases letters and turns separators into spaces.
_ASCII_FOLDING = bytes(code if chr(code).isalnum() else ord(" ") for code in range(256)).lower()
NEGATIONS = frozenset(
    """
    not no never none nor neither nothing nobody nowhere without cannot ain't aren't can't couldn't didn't doesn't
    don't hadn't hasn't haven't isn't mightn't mustn't needn't shan't shouldn't wasn't weren't won't wouldn't
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
# The last four are the remains of contractions.
_IGNORED_WORDS = STOP_WORDS | NEGATIONS | {"s", "ll", "re", "ve"}


class TextFingerprint(NamedTuple):
    """The words of a text and their minhashes."""

    words: frozenset[str]
    minhashes: tuple[int, ...]


def compute_fingerprint(content: str) -> TextFingerprint:
    distinct = extract_words(content)
    return TextFingerprint(distinct, compute_minhashes(distinct))


def extract_words(content: str) -> frozenset[str]:
    """Return the distinct, normalised words in a text's first LIKENESS_CHARS characters.

    Stop words and negations are dropped unless nothing else is left. Scripts without spaces use character pairs.
    """
    content = content[: limits.LIKENESS_CHARS]
    if content.isascii() and "'" not in content:
        # The result is the same as below, but this is several times faster.
        distinct = frozenset(content.encode().translate(_ASCII_FOLDING).decode().split())
        return distinct - _IGNORED_WORDS or distinct
    text = fold_text(content)
    distinct = frozenset(_WORD.findall(text))
    pairs = build_unspaced_grams(text)
    if pairs is not None:
        distinct = frozenset(word for word in distinct if build_unspaced_grams(word) is None).union(pairs.split(" "))
    return distinct - _IGNORED_WORDS or distinct


def fold_text(content: str) -> str:
    return content.lower() if content.isascii() else content.lower().replace("’", "'")


def iter_tokens(content: str) -> Iterator[str]:
    return (match[0] for match in _WORD.finditer(fold_text(content)))


def measure_likeness(one: frozenset[str], other: frozenset[str]) -> float:
    """Return the Jaccard similarity of two sets of words."""
    both = len(one & other)
    return both / (len(one) + len(other) - both) if both else 0.0


def compute_text_minhashes(content: str) -> tuple[int, ...]:
    """Return a text's minhashes. Near duplicates very likely share at least one of them.

    The minhashes are the same on every machine. A text without words has none.
    """
    return compute_minhashes(extract_words(content))


def compute_minhashes(distinct: frozenset[str]) -> tuple[int, ...]:
    hashes = sorted(set(map(zlib.crc32, " ".join(distinct).encode(errors="replace").split(b" ")))) if distinct else []
    if len(hashes) < _WORDS_MIN:
        return (_hash_pair(zlib.crc32(repr(hashes).encode()), len(hashes)),) if hashes else ()
    smallest = hashes[:_MINIMA]
    return tuple(map(_hash_pair, smallest, smallest[1:], strict=False))


def _hash_pair(one: int, other: int) -> int:
    return (((one << 32 | other) * _SPREAD) & ((1 << 64) - 1)) >> (64 - _MINHASH_BITS)


def add(tx: Tx, revision_id: int, project_id: int, minhashes: tuple[int, ...]) -> None:
    _add(tx, "likeness_recent", revision_id, project_id, minhashes)


def flush_recent_minhashes(tx: Tx) -> None:
    """Move the recent minhashes into the main table, in index order."""
    tx.execute(
        "INSERT OR IGNORE INTO likeness SELECT mark, revision_id FROM likeness_recent ORDER BY mark, revision_id"
    )
    tx.execute("DELETE FROM likeness_recent")


def _add(tx: Tx, table: str, revision_id: int, project_id: int, minhashes: tuple[int, ...]) -> None:
    if minhashes:
        # Insert one row at a time. A multi-row statement opens a savepoint, which makes FTS5 flush its buffer.
        tx.executemany(
            f"INSERT OR IGNORE INTO {table} (mark, revision_id) VALUES (?, ?)",
            [(_add_project_bits(project_id, minhash), revision_id) for minhash in minhashes],
        )


def _add_project_bits(project_id: int, minhash: int) -> int:
    return (project_id % (1 << _PROJECT_BITS)) << _MINHASH_BITS | minhash


def add_missing_minhashes(tx: Tx, revision_ids: Sequence[int]) -> None:
    rows: list[Any] = tx.execute(
        "SELECT r.id, r.project_id, r.content FROM json_each(?) AS w CROSS JOIN revision AS r ON r.id = w.value"
        " WHERE r.retired_at IS NULL AND NOT EXISTS (SELECT 1 FROM marked AS l WHERE l.revision_id = r.id)",
        (msgspec.json.encode(list(revision_ids)).decode(),),
    ).fetchall()
    if not rows:
        return
    minhashes = [
        (_add_project_bits(project_id, minhash), revision_id)
        for revision_id, project_id, content in rows
        for minhash in compute_text_minhashes(content)
    ]
    insert_rows(tx, "INSERT OR IGNORE INTO likeness (mark, revision_id) VALUES (?, ?)", sorted(minhashes))
    change_versions.mark_changed_by(tx, [row[0] for row in rows])


def remove(tx: Tx, revision_id: int) -> None:
    tx.execute("DELETE FROM likeness WHERE revision_id = ?", (revision_id,))
    tx.execute("DELETE FROM likeness_recent WHERE revision_id = ?", (revision_id,))


def rebuild(tx: Tx) -> None:
    tx.execute("DELETE FROM likeness")
    tx.execute("DELETE FROM likeness_recent")
    rows = tx.execute(
        f"SELECT id, project_id, content FROM revision AS r WHERE retired_at IS NULL AND {IS_NO_TURN} ORDER BY id"
    )
    for revision_id, project_id, content in rows:
        _add(tx, "likeness", revision_id, project_id, compute_text_minhashes(content))


def find_similar(tx: Tx, facts: Sequence[Fact], view: TimeView) -> list[list[str]]:
    """Return up to SIMILAR_MAX visible near duplicates of each fact, most similar first, then newest.

    Near duplicates are in the same project but may have any type. Only current revisions are compared. If many
    revisions share a minhash, only the latest of them are compared.
    """
    # Most facts share no minhash with another fact, and need only this query.
    named = msgspec.json.encode({fact.id: fact.revision for fact in facts}).decode()
    buckets: dict[str, list[int]] = {}
    alone: dict[str, list[int]] = {}
    rows: Any = tx.execute(_BUCKETS, (named,))
    for fact_id, row, minhash_count, bucket in rows:
        buckets.setdefault(fact_id, []).extend(msgspec.json.decode(bucket))
        # The fact's own row is alone in each bucket that the query does not return.
        alone[fact_id] = alone.get(fact_id, [row] * minhash_count)[1:]
    for fact_id, own_rows in alone.items():
        buckets[fact_id] += own_rows
    return [
        _rank_similar(tx, fact, extract_words(fact.content), buckets[fact.id], view) if fact.id in buckets else []
        for fact in facts
    ]


def find_same_text(tx: Tx, project: str, content: str, *, has_key: bool) -> list[int]:
    """Return the rows of the revisions with exactly this text. Sections are left out, since their key is a place."""
    mark = f"(SELECT id % {1 << _PROJECT_BITS} FROM project WHERE name = ?) << {_MINHASH_BITS} | ?"
    rows: Any = tx.execute(
        f"SELECT r.id FROM ({_LATEST.replace('?', f'({mark})')}) CROSS JOIN revision AS r ON r.id = revision_id"
        f" WHERE r.content = ? AND (r.key IS NOT NULL) = ? AND NOT {IS_SECTION}",
        (project, max(compute_text_minhashes(content), default=None), content, has_key),
    )
    return [row_id for (row_id,) in rows]


def find_similar_to_stored(
    tx: Tx, fact: Fact, revision_id: int, project_id: int, text_print: TextFingerprint, view: TimeView
) -> list[str]:
    if not text_print.minhashes:
        return []
    shared: Any = tx.execute(
        _SHARED[len(text_print.minhashes)],
        (revision_id, *(_add_project_bits(project_id, minhash) for minhash in text_print.minhashes)),
    )
    shared_minhashes = tuple(
        minhash for minhash, also in zip(text_print.minhashes, shared.fetchone(), strict=True) if also
    )
    sharing = [
        row[0] for minhash in shared_minhashes for row in tx.execute(_LATEST, (_add_project_bits(project_id, minhash),))
    ]
    return _rank_similar(tx, fact, text_print.words, sharing, view) if sharing else []


# One prepared query per number of minhashes. For each minhash, it tests whether another revision has that minhash.
_SHARED = tuple(
    "SELECT "
    + ", ".join(f"EXISTS (SELECT 1 FROM marked WHERE mark = ?{at} AND revision_id <> ?1)" for at in range(2, count + 2))
    for count in range(_MINIMA)
)

# Only the latest rows of each minhash are read, so very common minhashes cost no extra time.
_LATEST = f"SELECT revision_id FROM marked WHERE mark = ? ORDER BY revision_id DESC LIMIT {limits.LIKENESS_BUCKET}"
# A revision's minhashes are all in one of the two tables. A join with the view `marked` would look up each fact twice.
_OWN = "ifnull(old.mark, new.mark)"
# Those rows for each minhash that a fact shares, with the fact's own row and its number of minhashes.
_BUCKETS = (
    "SELECT j.key, r.id, (SELECT count(*) FROM likeness WHERE revision_id = r.id)"
    " + (SELECT count(*) FROM likeness_recent WHERE revision_id = r.id),"
    f" (SELECT json_group_array(revision_id) FROM ({_LATEST.replace('?', _OWN)}))"
    " FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.key AND r.number = j.value"
    " LEFT JOIN likeness AS old ON old.revision_id = r.id LEFT JOIN likeness_recent AS new ON new.revision_id = r.id"
    f" WHERE EXISTS (SELECT 1 FROM marked WHERE mark = {_OWN} AND revision_id <> r.id)"
)
_OTHER_TEXTS = (
    "SELECT r.id, r.fact_id, r.content FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
    " WHERE r.fact_id <> ?"
)


def _rank_similar(tx: Tx, fact: Fact, words: frozenset[str], sharing: list[int], view: TimeView) -> list[str]:
    """Return the visible near duplicates of a fact. `sharing` lists a revision once for each minhash that it shares."""
    rows: Any = tx.execute(_OTHER_TEXTS, (str(_choose_candidates(sharing)), fact.id))
    alike = [
        (score, fact_id, row_id)
        for row_id, fact_id, content in rows
        if (score := measure_likeness(words, extract_words(content))) >= ALIKE
    ]
    if not alike:
        return []
    visible, bindings = view.to_sql()
    check = f"SELECT 1 FROM revision AS r WHERE r.id = :row_id AND r.project_id = :project_id AND {visible}"
    bindings["project_id"] = projects.find_number(tx, fact.project)
    alike.sort(reverse=True)
    similar = (fact_id for _, fact_id, row_id in alike if tx.execute(check, {**bindings, "row_id": row_id}).get)
    return list(itertools.islice(similar, SIMILAR_MAX))


def _choose_candidates(sharing: list[int]) -> list[int]:
    """Return the revisions that share the most minhashes. Among equals, the latest are chosen."""
    if len(distinct := set(sharing)) <= LIKENESS_CHANCES:
        return list(distinct)  # the usual case, in which no row is left out
    hits = Counter(sorted(sharing, reverse=True))
    best = sorted(hits, key=hits.__getitem__, reverse=True)[: limits.LIKENESS_CANDIDATES]
    several = sum(hits[row_id] > 1 for row_id in best)
    # A single shared minhash is usually chance, so only the latest such rows are worth reading.
    return best[: several + LIKENESS_CHANCES]


def find_contradicting(tx: Tx, fact: Fact, known_at: str | None = None) -> list[str]:
    """Return the facts that give the same key a different value for an overlapping time, as known at `known_at`.

    The comparison uses each fact's stated validity, even if a later value took over. A replaced value is therefore
    included until it is retracted or its `valid_until` is set. Only the last SLOT_VALUES_LOOKED values are examined. Up
    to CONTRADICTS_MAX are returned, latest first.
    """
    if fact.key is None:
        return []
    known, bindings = TimeView(None, known_at).build_known_sql("r")
    ends = "" if fact.valid_until is None else "AND r.valid_from < :until"
    rows: list[Any] = tx.execute(
        "SELECT fact_id FROM (SELECT r.fact_id, r.content, r.valid_from, r.valid_until, r.rev FROM revision AS r"
        " WHERE r.project_id = (SELECT id FROM project WHERE name = :project) AND r.key = :key"
        f" AND r.fact_id <> :id AND {known} {ends} ORDER BY r.valid_from DESC, r.rev DESC"
        f" LIMIT {SLOT_VALUES_LOOKED}) WHERE content <> :content"
        " AND (valid_until IS NULL OR valid_until > :since)"
        f" ORDER BY valid_from DESC, rev DESC LIMIT {limits.CONTRADICTS_MAX}",
        {**bindings, "project": fact.project, "key": fact.key, "id": fact.id, "content": fact.content,
         "since": fact.valid_from, "until": fact.valid_until},
    ).fetchall()  # fmt: skip
    return [row[0] for row in rows]
