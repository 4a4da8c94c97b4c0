"""The facts that wait only because something was erased after the user said them. One answer releases them all.

That answer accepts no fact: each becomes what it would have been without the erasure.
"""

from collections.abc import Sequence

from cortex.base import limits
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ReviseFact
from cortex.memory.state_records import ASSESSMENTS, FACT_ORIGINS
from cortex.sessions.kept import captured
from cortex.sessions.learned import records
from cortex.sessions.learning import dismissed
from cortex.sessions.learning.model import MAY_BE_ERASED, UserTurn
from cortex.sessions.learning.target import LearnTarget


async def list_held(target: LearnTarget) -> list[Fact]:
    """List the held facts, except those that match or resemble something that was dismissed since."""
    tags = [records.LEARNED_TAG, captured.CANDIDATE_TAG]
    page = await target.private.call(ListFacts(project=target.project, tags=tags, every=True, limit=limits.PAGE_MAX))
    facts = [fact for fact in page.facts if captured.is_candidate(fact) and records.read_doubt(fact) == MAY_BE_ERASED]
    if not facts:
        return []
    origins = await target.private.database.read(FACT_ORIGINS.read_all)
    superseded = await target.private.database.read(ASSESSMENTS.read_all)
    dismissals = await dismissed.read_dismissals(target, min(fact.valid_from for fact in facts))
    held = []
    for fact in sorted(facts, key=lambda fact: fact.valid_from):
        quote = records.read_quote(fact)
        if quote is None or fact.id not in origins or fact.id in superseded:
            continue
        turn = UserTurn(id=origins[fact.id].turn, at=quote.at, prompt=quote.text, typed=())
        check = await dismissals.judge(fact.content, quote.text, turn)
        if not check.is_dismissed and check.doubt in (None, MAY_BE_ERASED):
            held.append(fact)
    return held


async def release_facts(target: LearnTarget, shown: Sequence[Fact]) -> int:
    """Make the facts that the user saw current, if they are still held and unchanged. Return their number."""
    revisions = {(fact.id, fact.revision) for fact in shown}
    facts = [fact for fact in await list_held(target) if (fact.id, fact.revision) in revisions]
    for fact in facts:
        tags = [tag for tag in fact.tags if tag != captured.CANDIDATE_TAG]
        await target.private.call(ReviseFact(id=fact.id, if_revision=fact.revision, tags=tags, clear=["valid_until"]))
    return len(facts)
