"""A caller's rights in reviewed projects."""

from cortex.db.connect import Tx
from cortex.errors import Forbidden
from cortex.memory.admission import policy
from cortex.memory.admission.actors import name_admitter
from cortex.memory.audience import name_person
from cortex.ops.context import Caller, Context
from cortex.ops.permissions import Permissions


def identify(grant: Permissions) -> str:
    return name_person(grant.person_id, grant.key_name)


def may_publish(tx: Tx, grant: Permissions, project: str) -> bool:
    """Check whether a caller may import files into a project. A server cannot check that they are from its git."""
    if grant.allows("admin") or not policy.is_reviewed(tx, project):
        return grant.allows("write")
    return grant.allows("write") and grant.sign_in is None and grant.key_name in policy.list_publishers(tx, project)


async def require_publisher(ctx: Context, project: str) -> None:
    if not await ctx.database.read(lambda tx: may_publish(tx, ctx.caller.grant, project)):
        raise Forbidden(
            f"cannot publish files to {project}: the project is reviewed",
            "a maintainer, or the API key that `cortex project set --publisher` names, publishes merged files",
        )


def find_admitter(tx: Tx, caller: Caller, project: str, *, is_publishing: bool) -> str | None:
    """Return the name under which a caller's changes are admitted to a reviewed project, or None if they are not."""
    grant = caller.grant
    if caller.is_person:
        return name_admitter("maintainer", grant.person_id, grant.key_name)
    if is_publishing and may_publish(tx, grant, project):
        return name_admitter("publisher", grant.person_id, grant.key_name)
    return None


def may_review(tx: Tx, grant: Permissions) -> bool:
    """Check whether the person behind a credential can review, even if the credential cannot."""
    query = "SELECT 1 FROM oauth_grant JOIN api_key USING (id) WHERE person_id = ? AND scope = 'admin' LIMIT 1"
    return grant.allows("admin") or tx.execute(query, (grant.person_id,)).fetchone() is not None
