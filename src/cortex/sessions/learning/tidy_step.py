"""Checks the reply of the tidy step, in which a model marks facts as passing, outdated or repeated."""

from cortex.base.ids import shorten_id
from cortex.errors import Invalid
from cortex.memory.model import Fact, has_unknown_date
from cortex.memory.state_records import JudgedFact
from cortex.sessions.learning import quotes
from cortex.sessions.learning.changes import ReplyChanges
from cortex.sessions.learning.replies import ModelReply, ProposedAssessment, convert_item, report_rejection


async def check_tidy_reply(changes: ReplyChanges, reply: ModelReply) -> None:
    passing, outdated, repeats = reply.read_lists("passing", "outdated", "repeats")
    report = changes.report
    for name, items, mark_pair in (("outdated", outdated, _mark_outdated), ("repeats", repeats, _mark_repeat)):
        for number, item in enumerate(items, 1):
            with report_rejection(report.problems, name, number):
                await mark_pair(changes, convert_item(item, ProposedAssessment))
    # A fact that stands in for a hidden one stays, or briefings would have neither.
    needed = {assessment.other for assessment in (changes.known.assessments | changes.records.assessments).values()}
    for number, label in enumerate(passing, 1):
        with report_rejection(report.problems, "passing", number):
            if (fact := changes.find_fact(label)) and fact.id not in needed:
                await changes.assess_fact(fact, "passing")
    if report.problems:
        return  # A later run judges the remaining facts again.
    revisions = dict(changes.labels.facts.values())
    for fact_id in changes.labels.subjects:
        changes.records.judged[fact_id] = JudgedFact(run=report.run, recorded_at=revisions[fact_id])
    report.judged = len(changes.labels.subjects)


async def _mark_outdated(changes: ReplyChanges, proposed: ProposedAssessment) -> None:
    if (pair := _find_pair(changes, proposed)) is None:
        return
    fact, later = pair
    if later.valid_from < fact.valid_from:
        # A model would say the same again, so a rejection would keep these facts unjudged in every run.
        changes.report.notes.append(f"Did not mark {shorten_id(fact.id)} as outdated: the other fact is older.")
        return
    if has_unknown_date(fact) or has_unknown_date(later):
        changes.report.notes.append(f"Did not mark {shorten_id(fact.id)} as outdated: it is unknown which is older.")
        return
    if not proposed.keep:
        await changes.assess_fact(fact, "outdated", later.id)
        return
    kept = quotes.locate_kept_words(fact.content, proposed.keep)
    if not kept:
        changes.report.notes.append(f"Ignored the proposed wording of {shorten_id(fact.id)}, because it adds words.")
    await changes.assess_fact(fact, "partly outdated", later.id, kept)


async def _mark_repeat(changes: ReplyChanges, proposed: ProposedAssessment) -> None:
    if pair := _find_pair(changes, proposed):
        await changes.assess_fact(pair[0], "repeat", pair[1].id)


def _find_pair(changes: ReplyChanges, proposed: ProposedAssessment) -> tuple[Fact, Fact] | None:
    fact = changes.find_fact(proposed.fact)
    other = changes.find_fact(proposed.by)
    if fact is None or other is None:
        return None
    assessments = changes.known.assessments | changes.records.assessments
    successor: str | None = other.id
    while successor is not None:
        if successor == fact.id:
            raise Invalid("it would hide a fact in favour of itself")
        assessment = assessments.pop(successor, None)
        successor = assessment.other if assessment else None
    return fact, other
