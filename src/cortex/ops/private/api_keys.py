"""What a caller with an API key may not store on a node that keeps `user` private."""

from collections.abc import Iterable

from cortex.errors import Forbidden
from cortex.memory.model import RevisionContent
from cortex.ops.context import Context
from cortex.settings.project_detection import USER


async def refuse_user_facts(ctx: Context, facts: Iterable[RevisionContent]) -> None:
    """Such a fact could neither be shared nor be put among the owner's private ones."""
    if ctx.caller.grant.key is None or not ctx.private.exists() or all(fact.project != USER for fact in facts):
        return
    from cortex.ops.private.moving import keeps_user  # a memory without a private file never imports it

    if await keeps_user(ctx):
        raise Forbidden(
            "an API key cannot store a personal fact here: this node keeps the project `user` private",
            "store it with Cortex on your own machine, or name a shared project",
        )
