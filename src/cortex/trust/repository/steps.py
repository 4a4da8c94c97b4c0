"""The steps around an operation that check its facts. They run where the clone is: in a client, not its server."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, cast

from msgspec import Struct, convert, structs

from cortex.base import limits
from cortex.base.request_base import Request
from cortex.base.system.invocation import make_absolute
from cortex.errors import Forbidden, NotFound
from cortex.memory.anchors import gone
from cortex.memory.model import Fact, WrittenFact
from cortex.memory.projects import private_record
from cortex.ops.calls import OperationCall, add_notes
from cortex.ops.consistency import suspend_following
from cortex.ops.operation import RepositoryStep
from cortex.settings import holds_projects, known_folders
from cortex.settings.project_detection import USER
from cortex.trust.repository import is_checkable, may_have_mentions

if TYPE_CHECKING:
    from cortex.memory.ops.facts.audit import AuditFacts, AuditReport
    from cortex.memory.ops.facts.read import FactPage, ListFacts
    from cortex.memory.ops.facts.write import ReviseFact
    from cortex.memory.ops.review.model import DecideReview, ListReview, ProposeReview, ReviewOutcome, ReviewQueue
    from cortex.memory.ops.search.recall import Recall
    from cortex.memory.recall.briefings import Briefing
    from cortex.trust.repository.checking import Clone


# A read waits this long for git. The next one continues with the commits that remain.
REFRESH_SECONDS = 5
# The review examines this many facts of a project, most recently changed first.
SCANNED_FACTS_MAX = 20_000
# A long-running process looks for a project's clone this often. It notices new commits at once.
LOCATE_SECONDS = 2
_CLONES_MAX = 32
# The fields of responses that hold facts, directly or in their items.
_FACT_FIELDS = ("hits", "facts", "fact", "later")

_clones: dict[tuple[object, ...], tuple[float, Clone | None]] = {}


class CheckedCall:
    """A call of the pipeline, with the lookups that these steps share and the notes that they collect."""

    def __init__(self, call: OperationCall) -> None:
        self.backend = call.backend
        self.settings = call.backend.settings
        self.caller = call.backend.caller
        self.proceed = call.proceed
        self.notes: list[str] = []

    async def open_clone(self, project: str) -> Clone | None:
        """Return a project's clone with its removals up to date, or None if nothing is gone from it."""
        clone = None if project == USER else self._find_clone(project)
        if clone is not None and not clone.removals.is_current():
            await self._refresh(clone, ())
        return clone if clone and clone.removals.table else None

    async def find_gone(self, facts: Iterable[Fact]) -> dict[str, list[str]]:
        """Return the gone names by fact id."""
        by_project = defaultdict(list)
        for fact in filter(is_checkable, facts):
            by_project[fact.project].append(fact)
        result: dict[str, list[str]] = {}
        for project, own in by_project.items():
            clone = await self.open_clone(project)
            if clone and all(map(clone.has_checked, own)):
                result |= clone.check_facts(own)[0]
            elif clone:
                names, undated = await asyncio.to_thread(clone.check_facts, own)
                if undated:
                    await self._refresh(clone, undated)
                    names, _ = await asyncio.to_thread(clone.check_facts, own)
                result |= names
        return result

    async def read_fact(self, fact_id: str) -> Fact | None:
        from cortex.memory.ops.facts.read import ShowFact  # a search does not need it

        with suspend_following(), suppress(NotFound):
            return await self.backend.call(ShowFact(id=fact_id))
        return None

    def _find_clone(self, project: str) -> Clone | None:
        try:
            folder = self.caller.folder and make_absolute(self.caller.folder)
        except OSError:  # the working directory was deleted
            folder = None
        key = self.settings.db, self.settings.url, project, folder, self.caller.project
        expiry, clone = _clones.get(key, (0, None))
        if expiry < time.monotonic():
            from cortex.trust.repository import checking  # many results name no path or script

            found = checking.find_clone(self.settings, project, folder, self.caller.project)
            if not (clone and found and clone.git_dir == found.git_dir and clone.removals.is_current()):
                clone = found
            if len(_clones) >= _CLONES_MAX:
                _clones.clear()
            _clones[key] = time.monotonic() + LOCATE_SECONDS, clone
        return clone

    async def _refresh(self, clone: Clone, documents: Collection[str]) -> None:
        from cortex.trust.repository.refresh import refresh_removals  # needed only after the default branch has moved

        if self.notes and clone.removals.problem:  # it has already failed during this call
            return
        arguments = clone.removals, clone.git_dir, clone.cache, documents, REFRESH_SECONDS
        clone.removals = await asyncio.to_thread(refresh_removals, *arguments)
        if clone.removals.problem:
            self.notes.append(f"facts were not checked against the repository: {clone.removals.problem}")


def run_step[R: Struct](call: OperationCall, step: RepositoryStep, request: Request[R]) -> Awaitable[R]:
    if getattr(request, "as_of", None) or getattr(request, "known_at", None):
        return call.proceed(request)
    return cast("Awaitable[R]", _STEPS[step](CheckedCall(call), request))


async def _read_facts[R: Struct](call: CheckedCall, request: Request[R]) -> R:
    return add_notes(await _mark_result(call, await call.proceed(request)), call.notes)


async def _mark_result[R: Struct](call: CheckedCall, result: R) -> R:
    names = await call.find_gone(_list_facts(result))
    return cast("R", _mark_facts(result, names)) if names else result


def _list_facts(value: object) -> list[Fact]:
    if hits := getattr(value, "hits", None):  # every cached search runs this, and the general walk is slow
        facts = []
        for hit in hits:
            facts.append(hit.fact)
            facts += hit.later
        return facts
    facts = [value] if isinstance(value, Fact) else []
    parts = value if isinstance(value, list) else [getattr(value, name, None) for name in _FACT_FIELDS]
    for part in filter(None, parts):
        facts += _list_facts(part)
    return facts


def _mark_facts(value: object, names: Mapping[str, list[str]]) -> object:
    if isinstance(value, list):
        return [_mark_facts(item, names) for item in value]
    if isinstance(value, Fact):
        value = gone.mark_fact(value, names.get(value.id))
    if not isinstance(value, Struct):
        return value
    parts = (name for name in _FACT_FIELDS if name in value.__struct_fields__)
    return structs.replace(value, **{name: _mark_facts(getattr(value, name), names) for name in parts})


async def _select_hook_facts[R: Struct](call: CheckedCall, request: Request[R]) -> R:
    """Mark the dashboard's preview of a briefing. A hook marks its facts itself, since it must not wait for git."""
    return await (_read_facts(call, request) if call.caller.face == "dashboard" else call.proceed(request))


async def _recall(call: CheckedCall, request: Recall) -> Briefing:
    from cortex.memory.recall import briefings  # other reads do not need it

    briefing = await call.proceed(request)
    projects = {fact.project for fact in briefing.facts if may_have_mentions(fact.content)}
    if not (any([await call.open_clone(project) for project in projects]) or call.notes):
        return briefing
    facts = list(map(briefings.restore_fact, briefing.facts))
    names = await call.find_gone(facts)
    for fact_id in names:
        if stored := await call.read_fact(fact_id):  # a briefing's facts have no `meta`
            names[fact_id] = gone.drop_kept(stored, names[fact_id])
    if not (any(names.values()) or call.notes):
        return briefing
    has_query = bool((request.query or "").strip())
    facts = [gone.mark_fact(fact, names.get(fact.id)) for fact in facts]
    return briefings.rebuild_briefing(briefing, facts, call.notes, has_query=has_query)


async def scan_projects(call: CheckedCall, request: ListFacts | AuditFacts | ListReview) -> dict[str, list[str]]:
    """Return the gone names of all facts in a request's projects. Stale facts are old, so no short window will do."""
    from cortex.memory.ops.facts.read import ListFacts  # a search does not need it

    projects = {request.project or call.caller.project}
    if request.all_projects:
        projects.update(entry.project for entry in known_folders.list_folders(call.settings))
    projects = {name for name in projects if holds_projects(call.settings, name)}
    names = dict(gone.UNCONNECTED.get())
    for project in sorted(projects):
        if not await call.open_clone(project):
            continue
        with suppress(Forbidden):  # a client's API key may lack the project of one of its folders
            await call.backend.call(ListFacts(project=project, limit=1))  # imports the followed files that have changed
            names |= await _scan_pages(call, ListFacts(project=project, limit=limits.PAGE_MAX))
    return names


async def _scan_pages(call: CheckedCall, request: ListFacts) -> dict[str, list[str]]:
    names: dict[str, list[str]] = {}
    for _ in range(SCANNED_FACTS_MAX // request.limit):
        with suspend_following():
            page = await call.backend.call(request)
        names |= await call.find_gone(page.facts)
        if page.next is None:
            return names
        request = structs.replace(request, cursor=page.next)
    call.notes.append(f"Only the newest {SCANNED_FACTS_MAX:,} facts were checked against the repository.")
    return names


async def _list(call: CheckedCall, request: ListFacts) -> FactPage:
    if not request.stale:
        return await _mark_result(call, await call.proceed(request))
    return await _report_stale(call, request, partial(_list_stale, call, request))


async def _audit(call: CheckedCall, request: AuditFacts) -> AuditReport:
    if request.paths or (request.kinds and "stale" not in request.kinds):
        return await _mark_result(call, await call.proceed(request))
    return await _report_stale(call, request, partial(_audit_stale, call, request))


async def _report_stale[R: Struct](
    call: CheckedCall, request: ListFacts | AuditFacts, run: Callable[[], Awaitable[R]]
) -> R:
    """Run `audit` or `list`, which add the facts in `gone.FOUND` to those that are stale for other reasons."""
    token = gone.FOUND.set(await scan_projects(call, request))
    try:
        result = add_notes(await run(), call.notes)
        return structs.replace(result, incomplete=True) if call.notes else result
    finally:
        gone.FOUND.reset(token)


async def _list_stale(call: CheckedCall, request: ListFacts) -> FactPage:
    from cortex.trust.repository import server_listing  # only `list --stale` needs it

    if call.settings.url:
        page = await server_listing.list_stale(call.proceed, request, gone.FOUND.get())
    else:
        page = await call.proceed(request)
    return await _mark_result(call, page)


async def _audit_stale(call: CheckedCall, request: AuditFacts) -> AuditReport:
    """Audit a server's facts on this machine if some have gone names. With private facts, the audit does so itself."""
    from cortex.memory.ops.facts import audit, audit_samples  # only an audit needs them

    if call.settings.url and gone.FOUND.get() and not (request.sample or call.settings.private_db.exists()):
        fetched = await call.proceed(structs.replace(request, sample=True))
        report = await audit.audit_sample(request, convert(fetched.sample, audit_samples.AuditSample))
        return structs.replace(report, changed_files=fetched.changed_files)
    return await call.proceed(request)


async def _list_review(call: CheckedCall, request: ListReview) -> ReviewQueue:
    from cortex.memory.ops.review.model import GONE_FACTS_MAX  # only the review needs it

    names = await scan_projects(call, request) if request.before is None else {}
    if len(names) > GONE_FACTS_MAX:
        call.notes.append(
            f"{len(names):,} facts name something that is gone. The newest {GONE_FACTS_MAX:,} are listed."
        )
        names = dict(list(names.items())[:GONE_FACTS_MAX])
    queue = await call.proceed(structs.replace(request, gone=request.gone or names or None))
    return request.report_unchecked(queue, call.notes)


async def _decide_review(call: CheckedCall, request: DecideReview | ProposeReview) -> ReviewOutcome:
    from cortex.memory.ops.review.listing import parse_item_id  # only the review needs it

    if call.settings.url and (loss := private_record.find_loss(call.settings)):
        raise loss.make_error()  # An item has part of its fact's id, and only that database knows which are private.
    facts = [await call.read_fact(ending) for kind, ending in map(parse_item_id, request.items) if kind == "stale"]
    names = await call.find_gone(filter(None, facts))
    outcome = await call.proceed(structs.replace(request, gone=request.gone or names or None))
    return add_notes(outcome, call.notes)


async def _revise(call: CheckedCall, request: ReviseFact) -> WrittenFact:
    """Record the gone names that a revision confirms or writes again, so that they no longer mark the fact."""
    may_confirm = request.confirm or may_have_mentions(request.content or "")
    if may_confirm and "meta" not in request.clear and (fact := await call.read_fact(request.id)):
        if request.meta is not None:
            fact = structs.replace(fact, meta=request.meta)
        names = await call.find_gone([structs.replace(fact, content=request.content or fact.content)])
        if meta := gone.keep_names(fact, names.get(fact.id, []), None if request.confirm else request.content):
            request = structs.replace(request, meta=meta, if_revision=request.if_revision or fact.revision)
    return await call.proceed(request)


# Each function takes the requests of the operations that declare its step.
_STEPS: dict[RepositoryStep, Callable[..., Awaitable[Struct]]] = {
    "facts": _read_facts,
    "briefing": _recall,
    "hook_facts": _select_hook_facts,
    "audit": _audit,
    "listing": _list,
    "revision": _revise,
    "review_queue": _list_review,
    "review_decision": _decide_review,
}
