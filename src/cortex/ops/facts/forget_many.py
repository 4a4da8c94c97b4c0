"""Operations that erase many facts: by ids, filters or project. They preview unless confirmed."""

import asyncio
from typing import Annotated, Literal

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.errors import NotFound
from cortex.memory.model import Fact
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.facts.erase import erase_facts
from cortex.ops.facts.selection import SELECTOR_OPTIONS, Digest, FactSelector, Yes, bulk_removal, select_facts
from cortex.ops.node_state.code_files import describe_kept_code
from cortex.ops.operation import Cli, Request


class ForgottenFacts(Struct, frozen=True, kw_only=True):
    """How many facts were erased, or would be. `erased` and `scrubbed` mean what they do for one fact.

    A preview has the ten `newest` of them; `digest` identifies the whole selection.
    """

    state: Literal["preview", "erased", "scrubbed"]
    facts: int
    digest: str
    newest: list[Fact] = []
    note: str = ""
    confirmed: list[str] = []
    unconfirmed: list[str] = []


class ForgetTagged(Request[ForgottenFacts], frozen=True, kw_only=True):
    """Delete facts by tag for good."""

    tags: Annotated[
        list[fields.Tag],
        Meta(description="Facts that have all of these tags.", min_length=1, max_length=limits.TAGS_MAX),
    ]
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    yes: Yes = False
    if_digest: Digest | None = None


@bulk_removal(
    "fact.forget_tagged",
    method="forget_tagged",
    cli=(Cli("forget-tagged TAGS..."),),
    http=("POST /v1/forget-tagged",),
)
async def forget_tagged(ctx: Context, request: ForgetTagged) -> ForgottenFacts:
    """Erase the facts with a tag for good.

    Retracted and expired ones too. Shows them first; cannot be undone.
    """
    return await _forget(ctx, FactSelector(**structs.asdict(request)))


class ForgetFacts(FactSelector, Request[ForgottenFacts], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Delete many facts for good."""


@bulk_removal(
    "fact.forget_many",
    method="forget_many",
    cli=(Cli("forget-many [IDS...]", rename=SELECTOR_OPTIONS),),
    http=("POST /v1/forget",),
)
async def forget_many(ctx: Context, request: ForgetFacts) -> ForgottenFacts:
    """Erase facts for good by ids, filters or project.

    Retracted and expired ones too. Shows them first; cannot be undone.
    """
    return await _forget(ctx, request)


class DeleteProject(Request[ForgottenFacts], frozen=True, kw_only=True):
    """Delete a project for good."""

    name: Annotated[str, Meta(description="The project.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    yes: Yes = False
    if_digest: Digest | None = None


@bulk_removal(
    "project.delete",
    method="delete_project",
    cli=(Cli("project delete NAME"),),
    http=("POST /v1/projects/{name}/delete",),
)
async def delete_project(ctx: Context, request: DeleteProject) -> ForgottenFacts:
    """Erase a project with all its facts for good.

    Shows them first; cannot be undone. To keep the facts of a mistyped project, rename it with `join` instead.
    """
    name = fields.project_name(ctx, request.name)
    result = await _forget(
        ctx, FactSelector(whole_project=True, project=name, yes=request.yes, if_digest=request.if_digest)
    )
    if not result.facts:
        raise NotFound(f"there is no project {name!r}", result.note or "`cortex projects` lists them")
    return result


async def _forget(ctx: Context, request: FactSelector) -> ForgottenFacts:
    ids, digest, newest, elsewhere = await select_facts(ctx, request)
    kept_code = ""
    if request.whole_project:
        kept_code = await asyncio.to_thread(describe_kept_code, ctx.settings, fields.project_name(ctx, request.project))
    note = f"{elsewhere} {kept_code}".strip()
    preview = ForgottenFacts(state="preview", facts=len(ids), digest=digest, newest=newest, note=note)
    if not request.yes:
        return preview
    if not ids:
        return structs.replace(preview, state="scrubbed")
    cleanup = await erase_facts(ctx, ids)
    return ForgottenFacts(
        state=cleanup.state,
        facts=len(ids),
        digest=digest,
        note=f"{cleanup.note} {kept_code}".strip(),
        confirmed=cleanup.confirmed,
        unconfirmed=cleanup.unconfirmed,
    )
