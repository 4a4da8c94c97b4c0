"""Respelling of the names in a request, so that letter case does not split a project, fact key, type or tag.

Every request passes through here, so the lookups are imported only when a name is new.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import cast

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.request_base import Request, get_project, replace_projects, spans_all_projects
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.facts import application_data
from cortex.memory.model import KNOWN_TYPES
from cortex.memory.projects import project_aliases, projects
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.settings import project_detection

# A request with more labels than this is looked up on a reader thread instead of the event loop.
_LABELS_INLINE_MAX = 8


async def respell_projects[Q: Struct](ctx: Context, request: Q) -> tuple[Context, Q]:
    """Give the caller's default project and the request's projects the spelling of existing ones."""
    facts = getattr(request, "facts", None) or ()
    own = get_project(request) or ctx.caller.project
    is_plain = not facts and own.isascii() and len(own) <= limits.NAME_CHARS_MAX
    if is_plain and ctx.database.try_read_cached(projects.has_facts, own):
        return ctx, request  # the usual case, which precedes every cached search
    batch = [*filter(None, map(get_project, facts))]
    changed: dict[str, str] = {}
    first: dict[str, str] = {}
    for name in dict.fromkeys((*batch, own)):
        if name and (stored := await spell_project(ctx, name, first.get(name.lower()))) != name:
            changed[name] = stored
        elif batch and ctx.reach.includes(name):
            first.setdefault(name.lower(), name)
    if not changed:
        return ctx, request
    caller = replace(ctx.caller, project=changed.get(ctx.caller.project, ctx.caller.project))
    return replace(ctx, caller=caller), replace_projects(request, changed)


async def resolve_aliases[Q: Struct](
    ctx: Context, operation: Operation, request: Request[Q]
) -> tuple[Context, Request[Q]]:
    """Direct a request for a former name to the renamed project."""
    if ctx.database.try_read_cached(projects.has_renames) is False:
        return ctx, request
    names = {ctx.caller.project, *filter(None, request.list_projects())}

    def read(tx: Tx) -> dict[str, str]:
        if not projects.has_renames(tx):
            return {}
        find = partial(project_aliases.find_present_name, tx, ctx.settings, has_key=ctx.caller.grant.key is not None)
        stored = {name: project_detection.check_name(name) for name in names}
        return {name: new for name, old in stored.items() if (new := find(old)) != old}

    try:
        present = await _read(ctx, read)
    except CortexError:
        return ctx, request  # as in `spell_project`
    if not present:
        return ctx, request
    from cortex.ops.renamed import redirect_request

    caller, request = redirect_request(ctx.caller, operation, request, present)
    return replace(ctx, caller=caller), request


async def spell_project(ctx: Context, name: str, pending: str | None = None) -> str:
    """Return the spelling of the existing project whose name differs only in case, or else the name itself.

    `pending` is the spelling that an earlier fact of the same request uses.
    """
    try:
        stored = project_detection.check_name(name)
        has_facts = ctx.database.try_read_cached(projects.has_facts, stored)
        if has_facts or (has_facts is None and await ctx.database.read(partial(projects.has_facts, name=stored))):
            return name
        from cortex.memory.facts import spellings

        elsewhere = [pending] if pending else []
        if ctx.caller.grant.key is None and ctx.private.exists():
            elsewhere += await _read(await ctx.private.open(), partial(spellings.list_projects, name=stored))
        chosen = await _read(ctx, partial(spellings.choose_project, name=stored, elsewhere=elsewhere, reach=ctx.reach))
    except CortexError:
        return name  # The operation reports an invalid name. `doctor` and `backup` must run on a damaged database.
    return name if chosen == stored else chosen


async def respell_labels[Q: Struct](ctx: Context, operation: Operation, request: Q) -> Q:
    """Give the fact keys, types and tags of a request the spelling of existing ones in the database of `ctx`."""
    if operation.access.for_user:  # the requests that it sends are respelled
        return request
    if operation.steps.labels is None and not getattr(request, "types", None):
        return request
    is_store = operation.steps.labels == "new"
    facts = getattr(request, "facts", [request]) if is_store or operation.steps.labels == "revised" else []
    labels = sum(map(_count_labels, facts))
    filters_by_key = operation.steps.labels == "filter" and getattr(request, "key", None)
    if not (labels or filters_by_key or getattr(request, "types", None)):
        return request
    if not labels:
        return await respell_filters(ctx, request)
    from cortex.ops import label_spelling

    project = ctx.caller.project
    if not is_store:
        revise = partial(label_spelling.respell_revision, request=request, reach=ctx.reach)
        return cast("Q", await ctx.database.read(revise))
    respell = partial(label_spelling.respell_new, facts=facts, default_project=project)
    facts = await (_read(ctx, respell) if labels <= _LABELS_INLINE_MAX else ctx.database.read(respell))
    return structs.replace(request, facts=facts) if hasattr(request, "facts") else facts[0]


async def respell_filters[Q: Struct](ctx: Context, request: Q) -> Q:
    """Adapt the type and key filters of a request to the spellings in the database of `ctx`."""
    from cortex.ops import fields, label_spelling

    reach = fields.narrow_reach(ctx.reach, request)
    respell = partial(label_spelling.respell_filters, request=request, default_project=ctx.caller.project, reach=reach)
    return cast("Q", await (ctx.database.read(respell) if spans_all_projects(request) else _read(ctx, respell)))


async def describe_split(ctx: Context, project: str | None) -> str | None:
    """Return a note for an empty result if another accessible project's name differs only in case."""
    name = project or ctx.caller.project
    if not await _read(ctx, partial(projects.may_have_other_spelling, name=name)):
        return None
    from cortex.memory.facts import spellings

    others = [each for each in await _read(ctx, partial(spellings.list_projects, name=name)) if each != name]
    other = next(filter(ctx.reach.includes, others), None)
    if other is None:
        return None
    return f"{other!r} is a separate project that differs from {name!r} only in letter case; see `cortex doctor`"


async def _read[T](ctx: Context, look_up: Callable[[Tx], T]) -> T:
    """Run a few index lookups, without a thread switch if possible."""
    result = ctx.database.try_read_now(look_up)
    return await ctx.database.read(look_up) if result is None else result


def _count_labels(fact: Struct) -> int:
    kind = getattr(fact, "type", None)
    if kind in application_data.TYPES:
        return 0  # an adapter reads its items back by their exact names
    has_own_type = bool(kind) and kind not in KNOWN_TYPES
    return bool(getattr(fact, "key", None)) + has_own_type + len(getattr(fact, "tags", None) or ())
