"""Operations that erase many facts by id, filter or project. They only preview unless confirmed."""

import asyncio
from typing import Annotated, Literal

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.errors import CortexError, NotFound, Unavailable
from cortex.memory.model import CopyIds, ErasedIds, Fact, KeptIds, SourceFiles
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.facts import selection
from cortex.ops.facts.selection import SELECTOR_OPTIONS, Digest, FactSelector, Yes, bulk_removal
from cortex.ops.node_state.code_files import describe_kept_code
from cortex.ops.operation import Cli, Request

_CONTAINING_NOTE = (
    "Earlier revisions, tags, fact keys, sources, metadata and reasons of votes were searched too. "
    "A fact is erased completely if any of them matches."
)


class ForgottenFacts(Result, frozen=True, kw_only=True):
    """The number of facts that were erased, or that would be.

    `state` is `scrubbed` if no traces remain in the raw files, and `erased` if some may. A preview lists the ten
    `newest` facts. `digest` identifies the complete selection, and `erased` lists it.
    """

    state: Literal["preview", "erased", "scrubbed"]
    facts: int
    digest: str
    newest: list[Fact] = []
    note: str = ""
    confirmed: list[str] = []
    unconfirmed: list[str] = []
    reasons_left: Annotated[bool, Meta(description="A receipt file may still contain reasons of votes.")] = False
    erased: ErasedIds = []
    kept: KeptIds = []
    copies: CopyIds = []
    files: SourceFiles = []

    @property
    def exit_code(self) -> int:
        """1 if a receipt file may still contain the reason of a vote."""
        return 1 if self.reasons_left else 0


class ForgetTagged(Request[ForgottenFacts], frozen=True, kw_only=True):
    """Permanently erase facts by tag."""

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
    removes="erase",
    route="dispatch.erasing:forget_many",
    following="erasure",
    on_client="erasure",
)
async def forget_tagged(ctx: Context, request: ForgetTagged) -> ForgottenFacts:
    """Permanently erase all facts with these tags.

    Includes retracted and expired facts. Shows a preview first. This cannot be undone.
    """
    return await _forget(ctx, FactSelector(**structs.asdict(request)))


class ForgetFacts(FactSelector, Request[ForgottenFacts], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Permanently erase many facts."""


@bulk_removal(
    "fact.forget_many",
    method="forget_many",
    cli=(Cli("forget-many [IDS...]", rename=SELECTOR_OPTIONS),),
    http=("POST /v1/forget",),
    user_scope="write",  # an application must be able to erase a user without an admin's key
    removes="erase",
    route="dispatch.erasing:forget_many",
    shared_ids="follow",
    following="erasure",
    on_client="erasure",
)
async def forget_many(ctx: Context, request: ForgetFacts) -> ForgottenFacts:
    """Permanently erase facts by id, filter or project.

    Includes retracted and expired facts. Shows a preview first. This cannot be undone.
    """
    if ctx.caller.grant.is_user_view and request.whole_project and request.yes:
        return await _erase_user(ctx, request)
    return await _forget(ctx, request)


class DeleteProject(Request[ForgottenFacts], frozen=True, kw_only=True):
    """Permanently delete a project."""

    name: Annotated[str, Meta(description="The project.", min_length=1, max_length=limits.NAME_CHARS_MAX)]
    yes: Yes = False
    if_digest: Digest | None = None


@bulk_removal(
    "project.delete",
    method="delete_project",
    cli=(Cli("project delete NAME"),),
    http=("POST /v1/projects/{name}/delete",),
    removes="erase",
    route="dispatch.erasing:forget_many",
    following="delete_project",
)
async def delete_project(ctx: Context, request: DeleteProject) -> ForgottenFacts:
    """Permanently erase a project and all its facts.

    Shows a preview first. This cannot be undone. To keep the facts of a mistyped project, rename it with `join`
    instead.
    """
    name = fields.project_name(ctx, request.name)
    result = await _forget(
        ctx, FactSelector(whole_project=True, project=name, yes=request.yes, if_digest=request.if_digest)
    )
    if not result.facts:
        raise NotFound(f"unknown project {name!r}", result.note or "`cortex projects` lists them")
    return result


async def _erase_user(ctx: Context, request: FactSelector) -> ForgottenFacts:
    """Sync first, because an erasure names its facts and would miss those that only a peer has."""
    rounds = await ctx.sync.sync_now()
    result = await _forget(ctx, request)
    for peer, outcome in rounds.items():
        if isinstance(outcome, CortexError):
            raise Unavailable(
                f"the user is erased on this machine, but {peer} may have more of their facts: {outcome.message}",
                "erase again when syncing works",
            )
    return result


async def _forget(ctx: Context, request: FactSelector) -> ForgottenFacts:
    from cortex.ops.facts import erase, erasure_notes  # imported late: `retract` loads this module too

    selected = await selection.select_ids(ctx, request)
    plan = await erase.make_plan(ctx, selected, follows_moves=bool(request.ids or request.containing))
    with_versions = list(dict.fromkeys([*selected, *reversed(plan.erased)]))
    ids, digest, newest, elsewhere = await selection.confirm_selection(ctx, request, with_versions)
    kept_code = ""
    if request.whole_project:
        kept_code = await asyncio.to_thread(describe_kept_code, ctx.settings, fields.project_name(ctx, request.project))
    remarks = [f"{remark}." for remark in erasure_notes.describe_plan(plan, selected, is_preview=True)]
    if request.containing and ids:
        remarks.insert(0, _CONTAINING_NOTE)
    preview = ForgottenFacts(
        state="preview",
        facts=len(ids),
        digest=digest,
        newest=newest,
        note=" ".join(filter(None, [*remarks, elsewhere, kept_code])),
        erased=ids,
        kept=plan.kept,
        copies=plan.copies,
        files=plan.files,
    )
    if not request.yes:
        return preview
    cleanup = await erase.erase_facts(ctx, plan, selected) if ids else None
    if ctx.caller.grant.is_user_view:
        await erase.finish_user_erasure(ctx)
        if cleanup is None and request.whole_project:
            cleanup = await erase.report_earlier_erasure(ctx)
    if cleanup is None:
        return structs.replace(preview, state="scrubbed")
    return structs.replace(
        preview,
        state=cleanup.state,
        newest=[],
        note=f"{cleanup.note} {kept_code}".strip(),
        confirmed=cleanup.confirmed,
        unconfirmed=cleanup.unconfirmed,
        reasons_left=cleanup.reasons_left,
    )
