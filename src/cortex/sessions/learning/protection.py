"""The check that keeps a model from hiding a fact that a person or a team stands behind."""

from cortex.documents.team.model import ReadTeamMemory
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import ReadHistory
from cortex.sessions.kept import captured
from cortex.sessions.learned import protection
from cortex.sessions.learning.target import LearnTarget


async def explain_protection(target: LearnTarget, fact: Fact) -> str | None:
    """Return why a model may not hide a fact, such as "it is pinned". Return None if it may."""
    database = target.private.database
    if target.shared is not None:
        return await database.read_with(
            target.shared.database, lambda private, shared: protection.find_protection([shared, private], fact)
        )
    reason = await database.read(lambda tx: protection.find_protection([tx], fact))
    is_private = await database.read(lambda tx: captured.is_used(tx, fact.id))
    if reason or is_private:
        return reason
    if fact.revision > 1 and protection.is_corrected((await target.call(ReadHistory(id=fact.id))).revisions):
        return protection.CORRECTED
    team = await target.call(ReadTeamMemory(project=fact.project))
    return protection.IN_TEAM_FILES if any(link.fact == fact.id for link in team.links) else None
