"""Anchors: their storage in a fact's `meta`, their text, and the words that look like one."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Annotated, Any

import msgspec
from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.anchors import ANCHORS_MAX, Anchor, AnchorRecord, AnchorState, is_within, make_unchecked_anchor
from cortex.base.quoting import flatten
from cortex.db.connect import Tx
from cortex.memory.facts import lookup
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.states import BY_VOTES
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.recall import fading, ranks
from cortex.memory.updates.reading import Source

type AnchorStates = Mapping[AnchorRecord, Anchor]

META_KEY = "cortex.anchors"

_ABSOLUTE = re.compile(r"(?:~|[A-Za-z]:)?/")
# The condition of the partial index `revision_anchored`.
_IS_ANCHORED = f"""instr(meta, '"{META_KEY}"')"""
_Records = Annotated[list[AnchorRecord], Meta(max_length=ANCHORS_MAX)]

_WORST_FIRST: tuple[AnchorState, ...] = ("gone", "stale", "unchecked", "moved", "fresh")

MENTIONS_MAX = 12
_SEARCHED_CHARS_MAX = 4_000

_NAME = re.compile(r"(?<![\w./:@-])(`?)(\w++(?:(?:::|[./:-])\w++)*+)(\((?!s\))|`)?")
_CODE_SPELLING = re.compile(r"_|[a-z][A-Z]|\w\w(?:\.|::)[^\W\d]\w|\.\w+:[^\W\d]")
_PATH_SPELLING = re.compile(r"\w/|/\w|\w\.[^\W\d]\w|\w\w\.[^\W\d]|^\.[^\W\d]")
_LINE_SUFFIX = re.compile(r"(?::|#L)\d[\dL:-]*$")


def read_records(meta: Mapping[str, Any] | None) -> list[AnchorRecord]:
    """Return the anchor records in `meta`. A malformed value under the key is treated as the caller's own data."""
    if not meta or META_KEY not in meta:
        return []
    try:
        records: list[AnchorRecord] = msgspec.convert(meta[META_KEY], _Records)
    except msgspec.ValidationError:
        return []
    return records


def write_records(meta: dict[str, Any] | None, records: Sequence[AnchorRecord]) -> dict[str, Any] | None:
    if records:
        return {**(meta or {}), META_KEY: msgspec.to_builtins(list(records))}
    return strip_records(meta)


def strip_records(meta: dict[str, Any] | None) -> dict[str, Any] | None:
    if meta and read_records(meta):
        return {name: item for name, item in meta.items() if name != META_KEY} or None
    return meta


def summarize_records(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Prepare a fact's fields for display: the records in `meta` become a list of `anchors` with short hashes."""
    if not (records := read_records(fields.get("meta"))):
        return dict(fields)
    anchors = [f"{record.address} ({record.body_hash[:8]})" for record in records]
    return {**fields, "meta": strip_records(fields["meta"]), "anchors": anchors}


def collect_records(facts: Iterable[Fact]) -> list[AnchorRecord]:
    return list(dict.fromkeys(record for fact in facts if fact.meta for record in _read_checkable(fact)))


def _read_checkable(fact: Fact) -> list[AnchorRecord]:
    """Return the records that refer to the reader's code. Those of an included fact are about another repository."""
    return [] if ranks.is_included(fact) else read_records(fact.meta)


def attach_states[F: Fact](fact: F, states: AnchorStates) -> F:
    """Return the fact with `anchors` filled in. Leave `meta` unchanged, since voters compute the digest from it."""
    if not (records := _read_checkable(fact)):
        return fact
    anchors = [
        states.get(record) or make_unchecked_anchor(record, "not compared for this answer") for record in records
    ]
    return structs.replace(fact, anchors=anchors)


def select_citing(facts: Iterable[Fact], states: AnchorStates) -> list[Fact]:
    """Return the facts with an anchor in `states`, outdated facts first. Attach only the anchors in `states`."""
    selected = [
        structs.replace(fact, anchors=anchors)
        for fact in facts
        if (anchors := [states[record] for record in read_records(fact.meta) if record in states])
    ]
    return sorted(selected, key=lambda fact: not any(anchor.is_outdated for anchor in fact.anchors))


def find_anchored(tx: Tx, filters: Filters, view: TimeView, limit: int | None = None) -> list[Fact]:
    """Return the facts that have anchors, most recently changed first. Long texts are truncated as in a briefing."""
    return list(islice(_read_anchored(tx, filters, view, lookup.build_columns(limits.RECALL_FACT_CHARS)), limit))


def cites_path(fact: Fact, paths: Sequence[str]) -> bool:
    """Check whether a fact is anchored in one of these folders, files or symbols. A file's path may be absolute."""
    return any(
        is_within(record.address, path)
        or (_ABSOLUTE.match(path) and path.endswith((f"/{record.path}", f"/{record.address}")))
        for record in read_records(fact.meta)
        for path in paths
    )


def find_citing(tx: Tx, filters: Filters, view: TimeView, paths: Sequence[str]) -> Iterator[Fact]:
    """Yield the facts that are anchored at these paths, most recently changed first."""
    facts = _read_anchored(tx, filters, view, lookup.COLUMNS, list(map(choose_literal, paths)))
    return (fact for fact in facts if cites_path(fact, paths))


def choose_literal(path: str) -> str:
    """Return text that the JSON of every anchor at `path` contains, so that other rows need not be decoded."""
    literal = path.removeprefix("./").strip("/")
    if _ABSOLUTE.match(path):
        literal = literal.rpartition("/")[2]
    return max(re.split(r"[^\w./-]", literal), key=len)


def find_unprompted(tx: Tx, filters: Filters, view: TimeView, limit: int | None = None) -> list[Fact]:
    """Return the anchored facts that may be shown unprompted. Exclude false, faded and unvouched facts.

    Faded facts do not count towards the `limit`.
    """
    narrow = filters.withhold("unvouched", *BY_VOTES)
    facts = find_anchored(tx, narrow, view, limit)
    lasting, _ = fading.split_faded([Source(tx, narrow)], view, facts)
    if len(facts) == limit and len(lasting) < len(facts):
        return find_unprompted(tx, filters, view)[:limit]
    return lasting


def _read_anchored(tx: Tx, filters: Filters, view: TimeView, columns: str, words: Sequence[str] = ()) -> Iterator[Fact]:
    visible, bindings = filters.to_visible_sql(view)
    read = f"SELECT {columns} {lookup.FROM} WHERE r.id = :id AND {visible}"
    for row_id in sorted(_scan_rows(tx, filters, words), reverse=True):
        yield from map(lookup.decode_fact, tx.execute(read, {**bindings, "id": row_id}).fetchall())


def _scan_rows(tx: Tx, filters: Filters, words: Sequence[str]) -> Iterable[int]:
    """Yield the revisions with anchors. The query names no index, because hooks also read older databases."""
    has_word = " OR ".join("instr(meta, ?)" for _ in words) or "1"
    scan = f"SELECT id FROM revision WHERE {_IS_ANCHORED} AND ({has_word})"
    numbers = filters.find_project_numbers(tx)
    if numbers is None:
        yield from (row_id for (row_id,) in tx.execute(scan, words))
    for number in numbers or ():
        yield from (row_id for (row_id,) in tx.execute(f"{scan} AND project_id = ?", (*words, number)))


# Text formatting of anchors. People and models get the same output.


def summarize_anchors(anchors: Sequence[Anchor], *, terse: bool = False) -> str:
    if not anchors:
        return ""
    worst = min(anchors, key=lambda anchor: _WORST_FIRST.index(anchor.state))
    return worst.state if terse else worst.describe() + (f" +{len(anchors) - 1}" if len(anchors) > 1 else "")


def format_anchors(anchors: Sequence[Anchor]) -> Iterator[str]:
    for anchor in anchors:
        details = [anchor.line and f"line {anchor.line}", anchor.tree and f"tree {anchor.tree}", anchor.reason]
        summary = flatten("; ".join(str(detail) for detail in details if detail))
        yield f"  anchor: {anchor.describe()}" + (f" ({summary})" if summary else "")
        for line in (anchor.diff or "").expandtabs(4).splitlines():
            yield "    | " + "".join(char if char.isprintable() else " " for char in line)


# Detection of words that look like code identifiers. Plain words are ignored, even if they name a symbol.


def find_paths(text: str) -> list[str]:
    """Find words such as cart.py, src/shop, shop/, cart.py:total and Cart.total. Line numbers are removed."""
    words = text[:_SEARCHED_CHARS_MAX].replace("\\", "/").split()
    paths = (word.lstrip("`'\"(@").rstrip("`'\"().,;:?!") for word in words if "." in word or "/" in word)
    spelled = (_LINE_SUFFIX.sub("", path) for path in paths if _PATH_SPELLING.search(path) and "://" not in path)
    return list(dict.fromkeys(spelled))[:MENTIONS_MAX]


def find_mentions(text: str) -> list[str]:
    """Find names such as `charge` in backticks, charge(), add_tax, addTax, Cart.total, cart.py and cart.py:total."""
    names = (
        name
        for opening, name, closing in _NAME.findall(text[:_SEARCHED_CHARS_MAX])
        if closing == "(" or (opening and closing) or _CODE_SPELLING.search(name)
    )
    return list(dict.fromkeys(names))[:MENTIONS_MAX]
