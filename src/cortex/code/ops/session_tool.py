"""The `cortex_session` tool. It bundles the common work session operations, because each tool costs tokens."""

from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal

import msgspec
from msgspec import Meta

from cortex.code.jobs import Job, TreeJob
from cortex.code.ops.running import run_job
from cortex.code.ops.session_episodes import end_with_episode
from cortex.code.sessions import jobs, results
from cortex.errors import Invalid
from cortex.ops.context import Context

SessionAction = Literal["start", "list", "status", "diff", "update", "preview", "merge", "resolve", "extend", "abandon"]

# For each action: its job, and the response field that receives the job's result.
_ACTIONS: dict[SessionAction, tuple[type[Job[Any]], str]] = {
    "start": (jobs.StartSession, "details"),
    "list": (jobs.ListSessions, "listing"),
    "status": (jobs.ShowSessionStatus, "changes"),
    "diff": (jobs.DiffSession, "changes"),
    "update": (jobs.UpdateSession, "details"),
    "preview": (jobs.PreviewMerge, "merge"),
    "merge": (jobs.MergeSession, "merge"),
    "resolve": (jobs.ResolveConflict, "merge"),
    "extend": (jobs.ExtendSession, "details"),
    "abandon": (jobs.AbandonSession, "details"),
}


class UseSession(TreeJob[results.SessionStep], frozen=True, kw_only=True, omit_defaults=True):
    """Work in isolation from other agents, then merge.

    `start` gives you a folder to edit. `status` lists others' colliding changes. `merge` is atomic: resolve each
    conflict, then merge again.
    """

    writes: ClassVar[bool] = True

    action: Annotated[SessionAction, Meta(description="The action to run.")]
    session: Annotated[str, Meta(max_length=4096, description="Session name.")] | None = None
    name: Annotated[str, Meta(max_length=4096, description="Same as session.")] | None = None
    purpose: jobs.PurposeField = ""
    adopt: jobs.AdoptField = False
    virtual: jobs.VirtualField = False
    path: jobs.PathField | None = None
    strategy: jobs.StrategyField = "auto"
    check_with: jobs.CheckField | None = None
    keep_open: jobs.KeepOpenField = False
    conflict: jobs.ConflictField | None = None
    take: jobs.ChoiceField | None = None
    text: jobs.TextField | None = None
    clean: jobs.CleanField = False
    commit: jobs.CommitField | None = None
    branch: jobs.BranchField | None = None
    message: jobs.MessageField | None = None
    into: jobs.IntoField | None = None


async def use_session(ctx: Context, request: UseSession) -> results.SessionStep:
    arguments = msgspec.to_builtins(request)
    kind, field = _ACTIONS[arguments.pop("action")]
    if (name := arguments.pop("name", None)) and arguments.setdefault("session", name) != name:
        raise Invalid("`name` and `session` have different values", "pass only one of them")
    if kind is jobs.StartSession:
        arguments["name"] = arguments.pop("session", None)
    elif tree := arguments.pop("tree", None):  # An agent in a worktree passes its folder as `tree` to every tool.
        if ctx.caller.folder and Path(tree).is_absolute():
            ctx = replace(ctx, caller=replace(ctx.caller, folder=Path(tree)))
        elif kind is not jobs.ListSessions:
            arguments.setdefault("session", tree)
    if kind is jobs.PreviewMerge and (request.check_with or request.branch or request.message or request.keep_open):
        kind = jobs.MergeSession
        arguments["preview"] = True
    job = _make_job(request.action, kind, arguments)
    if request.action != "preview" and isinstance(job, jobs.MergeSession | jobs.AbandonSession):
        result: Any = await end_with_episode(ctx, job)
    else:
        result = await run_job(ctx, job)
    return results.SessionStep(**{field: result})


def _make_job(action: SessionAction, kind: type[Job[Any]], arguments: dict[str, Any]) -> Job[Any]:
    for name in arguments:
        if name not in kind.__struct_fields__:
            raise Invalid(f"the action {action} does not take {name}", "leave it out")
    try:
        job: Job[Any] = msgspec.convert(arguments, kind)
    except msgspec.ValidationError as error:
        from cortex.ops import validation_errors  # slow to import, and most requests are valid

        raise validation_errors.explain_request(kind, arguments, error, f"the action {action}") from None
    job.check()
    return job
