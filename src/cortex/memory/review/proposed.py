"""The review cases of a reviewed project's proposals."""

from collections.abc import Iterable, Iterator

from cortex.base.plurals import format_count
from cortex.db.connect import Tx, query_integer
from cortex.memory.anchors.stored import read_records
from cortex.memory.facts import lookup
from cortex.memory.gate import audience
from cortex.memory.gate.tally_sql import select_tally
from cortex.memory.model import KNOWN_TYPES
from cortex.memory.review.cases import ReviewCase, make_case
from cortex.memory.review.rows import FactRow, RowReader
from cortex.trust.admission import checker, people, proposals

# The queue has the oldest proposals, up to this number. Deciding them brings up the next ones.
PROPOSALS_MAX = 1_000
_SUPPORTERS = f"SELECT ifnull({select_tally('v.counted_pro', '0')}, 0) FROM revision AS r WHERE r.id = ?"


def read_waiting(reader: RowReader) -> list[FactRow]:
    """Read the proposals that need a decision, at any age."""
    tx, filters = reader.sources[0]
    fact_ids = proposals.list_waiting(tx, filters, reader.now)[:PROPOSALS_MAX]
    reader.load(fact_ids)
    return [row for row in map(reader.get, fact_ids) if row]


def find_cases(reader: RowReader, rows: Iterable[FactRow]) -> Iterator[ReviewCase]:
    for row in dict.fromkeys(rows):
        if row.is_proposal and (row.holds or row.stated_at > reader.now):
            yield _make_case(reader, row)


def _count_votes(tx: Tx, row: FactRow) -> tuple[int, int]:
    return query_integer(tx, _SUPPORTERS, (row.row_id,)), people.count_opponents(tx, row.id)


def _make_case(reader: RowReader, row: FactRow) -> ReviewCase:
    tx = reader.sources[row.file].tx
    fact = reader.read_fact(row)
    record = proposals.read_proposed(fact.meta)
    assert record is not None, "the row is a proposal"
    olds = [old.id for old in proposals.list_displaced(tx, fact, reader.now)]
    displaced = tuple(filter(None, map(reader.get, olds)))
    sentences = [
        f"Proposed by {audience.describe_person(tx, record.by)}. Other people's agents are not briefed with it."
    ]
    if record.wants_pin:
        sentences.append("It was shared for the whole team. Accepting it also pins it.")
    elif row.type == audience.PREFERENCE:
        sentences.append("A preference also needs a pin for that.")
    if displaced:
        sentences.append(f"Accepting it ends {format_count(len(displaced), 'fact')}.")
    is_overtaken = any(old.recorded_at > row.recorded_at for old in displaced)
    if is_overtaken:
        sentences.append("Its author has not seen that text, which is newer than the proposal.")
    if any(lookup.get_revision(tx, old.row_id).content == fact.content for old in displaced):
        sentences.append(f"It changes no text. Its type is {fact.type}, and its tags are {fact.tags or 'none'}.")
    if record.key is not None:
        sentences.append(f"It gets the key {record.key!r}.")
    # Briefings show these too, and its author can put any words in them.
    if fact.type not in KNOWN_TYPES:
        sentences.append(f"Its type is {fact.type!r}.")
    if anchors := read_records(fact.meta):
        sentences.append(f"It cites {', '.join(repr(anchor.address) for anchor in anchors)}.")
    if row.stated_at > reader.now:
        sentences.append(f"It is valid from {row.stated_at[:10]}.")
    if row.valid_until is not None:
        sentences.append(f"It is valid until {row.valid_until[:10]}.")
    case = make_case("unconfirmed", row, " ".join(sentences))
    version = (case.version, [(old.id, old.salt) for old in displaced], record.wants_pin)
    votes_for, votes_against = _count_votes(tx, row)
    return case._replace(
        version=version,
        displaced=displaced,
        is_overtaken=is_overtaken,
        wants_pin=record.wants_pin,
        votes_for=votes_for,
        votes_against=votes_against,
        is_refuted=checker.find_result(tx, fact, "contradicted") is not None,
    )
