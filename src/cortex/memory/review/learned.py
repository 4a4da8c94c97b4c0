"""Review cases from `cortex learn`: the facts that a model has marked, and learned facts that nobody has accepted."""

from collections.abc import Iterable, Sequence

from cortex.memory.model import Fact
from cortex.memory.recall import ranks
from cortex.memory.review.cases import ReviewCase, make_case
from cortex.memory.review.rows import FactRow, RowReader
from cortex.memory.state_records import ASSESSMENTS
from cortex.sessions.kept import captured
from cortex.sessions.learned.evidence import find_quote
from cortex.sessions.learned.reading import ActiveAssessment, RecordReader

_WHY_ASSESSED = {
    "passing": "A model took it for a passing note, so briefings leave it out.",
    "outdated": "A model judged the older fact to be outdated, so briefings leave it out.",
    "partly outdated": "A model judged a part of the older fact to be outdated.",
    "repeat": "A model judged that both say the same, so briefings show only one.",
}
_CLAUSE_ENDS = " ,;:、，；"
_SENTENCE_ENDS = ".!?。"


def find_cases(
    reader: RowReader, applied: RecordReader, fact_ids: Iterable[str] | None
) -> dict[str, ReviewCase | None]:
    """Return the cases of these facts, or of all, by fact id. None means that the fact needs no review at all."""
    private = reader.sources[-1].tx
    recorded = {*ASSESSMENTS.read_all(private), *applied.list_learned_ids()}
    wanted = recorded if fact_ids is None else recorded.intersection(fact_ids)
    reader.load(wanted)
    rows = sorted(filter(None, map(reader.get_anywhere, wanted)), key=lambda row: (row.order, row.id), reverse=True)
    cases: dict[str, ReviewCase | None] = {}
    for row in sorted(rows, key=lambda row: not row.is_candidate):
        fact = reader.read_fact(row)
        assessment = applied.find_assessment(fact)
        if assessment and assessment.hides and row.is_candidate:
            cases[row.id] = None  # a sure fact has taken its place
        elif assessment and row.holds:
            cases[row.id] = _make_assessed_case(reader, row, fact, assessment)
        elif (row.is_candidate or (row.holds and ranks.is_unaccepted(fact))) and (quote := find_quote(private, fact)):
            why = "A model learned this from your words. Agents already see it."
            if row.is_candidate:
                why = f"Unsure: {quote.doubt or 'The model gave no reason.'} Agents see it once you accept it."
            cases[row.id] = make_case("unconfirmed", row, why)._replace(is_learned=True)
    return cases


def _make_assessed_case(reader: RowReader, row: FactRow, fact: Fact, assessment: ActiveAssessment) -> ReviewCase | None:
    kind = assessment.record.kind
    # The assessment is part of the item's id, so that a decision never applies to one that was not shown.
    case = ReviewCase("junk", row.file, row.id, (row,), _WHY_ASSESSED[kind], (row.salt, kind), is_assessed=True)
    if assessment.other is None:
        return case
    other = reader.get_anywhere(assessment.other.id)
    if other is None:
        return None
    case = case._replace(
        version=(case.version, assessment.record.other, assessment.record.kept, other.salt), is_guess=True
    )
    private = reader.sources[-1].tx
    if captured.is_used(private, other.id) and not captured.is_used(private, row.id):
        case = case._replace(why=f"{case.why} Changing the shared fact affects everyone, but only you see the other.")
    # Retracting the value of a key would bring back the key's previous value.
    if kind == "repeat" and row.key is None:
        return case._replace(kind="duplicates", rows=(other, row))
    return case._replace(kind="update", rows=(row, other), wording=_join_kept(fact.content, assessment.record.kept))


def _join_kept(text: str, kept: Sequence[tuple[int, int]]) -> str | None:
    """Join the parts of a text that are still true, with the text's own first capital and final punctuation."""
    wording = " ".join(text[start:end].strip() for start, end in kept).strip(_CLAUSE_ENDS)
    if not wording:
        return None
    first_word = wording.split()[0]
    if text[0].isupper() and first_word.isalpha() and first_word.islower():
        wording = wording[0].upper() + wording[1:]
    if text[-1] in _SENTENCE_ENDS and wording[-1] not in _SENTENCE_ENDS:
        wording += text[-1]
    return None if wording == text else wording
