"""The audit's search for facts that a later fact may update.

It applies the rule that links facts to the audited facts themselves. The stored links would not do: those of the shared
database are chosen without the private facts, and none lead from a server's facts to its client's.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cortex.base import times
from cortex.memory.audit.audit_rules import AuditedText, AuditFinding, have_separate_scopes
from cortex.memory.updates import guessing, weights
from cortex.memory.updates.reading import BRIEFING_SCORE_MIN, TOGETHER_SECONDS
from cortex.memory.updates.wording import Wording, measure_overlap
from cortex.settings.project_detection import USER

_NEIGHBOURS_MAX = 16
_FACTS_PER_TERM = 60
_WHY = "they are possibly related: if the first, which is newer, is an update, let it replace the second"


class _Dated(NamedTuple):
    """An audited fact in the form that `guessing` compares."""

    fact: AuditedText
    wording: Wording
    since: str
    order: str


# A text, the earlier texts near it with their likeness, and the name of the method that measured it.
_Neighbourhood = tuple[_Dated, list[tuple[_Dated, float]], str]


def report_updates(statements: Sequence[AuditedText], findings: Sequence[AuditFinding]) -> Iterator[AuditFinding]:
    """Yield the possible updates, most likely first. `statements` is newest first, and `findings` are the others."""
    duplicates = _number_groups(findings, "duplicate")
    rivals = _number_groups(findings, "contradiction")
    scores = dict(_score_pairs(statements))
    for later, earlier in sorted(scores, key=lambda pair: -scores[pair]):
        if duplicates.get(earlier.id, -1) != duplicates.get(later.id, -2):
            is_minor = rivals.get(earlier.id, -1) == rivals.get(later.id, -2) or _were_written_together(later, earlier)
            yield AuditFinding(kind="update", why=_WHY, about=(later, earlier), may_go=(), is_minor=is_minor)


def _were_written_together(later: AuditedText, earlier: AuditedText) -> bool:
    """Check whether two facts have nearly the same date and the later one reports no change. That is often a list."""
    interval = times.parse(later.since) - times.parse(earlier.since)
    return interval.total_seconds() < TOGETHER_SECONDS and not Wording(later.text).mentions_change


def _number_groups(findings: Sequence[AuditFinding], kind: str) -> dict[str, int]:
    return {each.id: place for place, one in enumerate(findings) if one.kind == kind for each in one.about}


def _score_pairs(statements: Sequence[AuditedText]) -> Iterator[tuple[tuple[AuditedText, AuditedText], float]]:
    projects: dict[str, list[_Dated]] = defaultdict(list)
    for place, fact in enumerate(reversed(statements)):
        if fact.holds and fact.text and not fact.junk and fact.type != "pattern":
            wording = Wording(fact.text, is_from_document=fact.document is not None)
            projects[fact.project].append(_Dated(fact, wording, fact.since, f"{fact.since}{place:09}"))
    for name, own in projects.items():
        # A fact about the user is recalled in every project.
        texts = own if name == USER else [*own, *projects.get(USER, ())]
        for new, near, method in _find_neighbourhoods(sorted(texts, key=lambda text: text.order)):
            if any(old.fact.digest == new.fact.digest for old, _ in near):
                continue
            comparable = [
                (old, likeness)
                for old, likeness in near
                if _can_follow(new.fact, old.fact)
                if guessing.fits_git_dates(new, old, new.fact.git_date, old.fact.git_date)
            ]
            if guess := guessing.guess_predecessor(new, comparable, method):
                old, score = guess
                if score >= BRIEFING_SCORE_MIN and name in (new.fact.project, old.fact.project):
                    yield (new.fact, old.fact), score


def _can_follow(new: AuditedText, old: AuditedText) -> bool:
    """The entries of one file do not update each other, and an unconfirmed lesson updates no stored fact."""
    is_same_file = new.imported_from is not None and new.imported_from == old.imported_from
    return not (is_same_file or have_separate_scopes(new, old)) and (old.is_lesson or not new.is_lesson)


def _find_neighbourhoods(texts: Sequence[_Dated]) -> Iterator[_Neighbourhood]:
    """Find each text's nearest predecessors, by vectors if it has one of a known model, and otherwise by words."""
    by_model: dict[str, list[tuple[_Dated, bytes]]] = defaultdict(list)
    by_term: dict[str, list[int]] = defaultdict(list)
    for place, text in enumerate(texts):
        vector = text.fact.vector
        terms = sorted(text.wording.terms)
        if vector is not None and vector.embedder in weights.LINKS:
            by_model[vector.embedder].append((text, vector.codes))
        else:
            shared = Counter(other for term in terms for other in by_term[term][: -_FACTS_PER_TERM - 1 : -1])
            near = [texts[other] for other, _ in shared.most_common(_NEIGHBOURS_MAX)]
            yield text, [(old, measure_overlap(text.wording, old.wording)) for old in near], weights.WORDS
        for term in terms:
            by_term[term].append(place)
    for model, embedded in by_model.items():
        from cortex.memory.statements import vector_neighbours  # loads NumPy

        vectors = vector_neighbours.decode_vectors([codes for _, codes in embedded])
        nearest = vector_neighbours.iter_predecessors(vectors, weights.LINKS[model].floor, _NEIGHBOURS_MAX)
        for (text, _), cosines in zip(embedded, nearest, strict=True):
            yield text, [(embedded[other][0], cosine) for other, cosine in cosines], model
