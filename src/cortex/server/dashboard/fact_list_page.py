"""The fact list page, with search, facets, documents, export, a form to add a fact, and bulk actions."""

from typing import Any, cast

from msgspec import structs
from starlette.responses import Response

from cortex.base.plurals import format_count
from cortex.dispatch.invoke import validate
from cortex.errors import CortexError, Invalid, TooLarge, Unavailable
from cortex.memory.gate.browsing import FacetCounts
from cortex.memory.model import Fact
from cortex.memory.ops.erasure import operations as erasure
from cortex.memory.ops.erasure.requests import ForgetFacts
from cortex.memory.ops.export.download import DownloadFacts, FactDownload, download_facts
from cortex.memory.ops.facts import retract_many, write
from cortex.memory.ops.facts.browse import BrowsedFacts, BrowseFacts, browse_facts, browse_fetched
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.retract_many import RetractFacts
from cortex.server.dashboard import fact_actions, fact_use, forms, rendering
from cortex.server.dashboard.fact_filters import SORT_LABELS, FactFilters, read_filters, read_position
from cortex.server.dashboard.notices import ActionFailure, ActionNotice
from cortex.server.dashboard.request import PageRequest
from cortex.server.problems import get_http_status
from cortex.sessions.ops.activity.usage import FactUse

FACTS_PER_PAGE = 50
# The dashboard's list of documents shows this many files.
DOCUMENTS_LISTED_MAX = 1_000

_MEDIA_TYPES = {"csv": "text/csv", "jsonl": "application/x-ndjson"}
# A checkbox is named `fact:ID`, and its value is the revision that the list showed.
_SELECTED = "fact:"
_PAST_TENSE = {
    "pin": "Pinned",
    "unpin": "Unpinned",
    "vote_for": "Voted for",
    "vote_against": "Voted against",
    "share": "Removed private status from",
    "share_with_team": "Wrote the team files of",
    "retract": "Retracted",
    "forget": "Erased",
}
_NEEDS_CONFIRMATION = {"share", "share_with_team", "vote_against", "retract", "forget"}
_BULK_REMOVALS = {"retract": retract_many.retract_many, "forget": erasure.forget_many}


async def show(request: PageRequest, fault: CortexError | None = None) -> Response:
    if request.get_query_value("view") == "documents":
        return await _show_documents(request)
    filters = read_filters(request)
    use = await _read_use(request) if filters.values.keys() & {"file", "use"} else None
    listed = BrowsedFacts(facts=[], next=None, counts=FacetCounts())
    try:
        listed = await _read_page(request, filters, use)
    except (Invalid, TooLarge) as error:
        fault = fault or error
    return rendering.render_page(
        "facts.html",
        200 if fault is None else get_http_status(fault),
        request=request,
        listed=structs.replace(listed, facts=rendering.hide_all_prompts(request, listed.facts)),
        use=use,
        filters=filters,
        sorts=SORT_LABELS,
        sharing=await request.read_sharing(listed.facts),
        loss=_find_private_loss(request),
        allowed=fact_actions.list_allowed(request, request.project),
        may_add=request.may(write.store) and not request.is_read_only(request.project),
        may_remove_many=request.may(erasure.forget_many),
        notice=forms.pop_notice(request),
        fault=fault,
    )


async def _show_documents(request: PageRequest) -> Response:
    query = BrowseFacts(project=request.project, all_projects=request.project is None, imported=True, limit=1)
    counts = (await _browse(request, query)).counts
    use = await _read_use(request)
    received = None
    if use is not None:
        used = await _browse(request, structs.replace(query, use="received", received=list(use.recipients)))
        received = used.counts.files
    files = sorted(counts.files)[:DOCUMENTS_LISTED_MAX]
    return rendering.render_page(
        "documents.html", request=request, counts=counts, files=files, received=received, use=use
    )


async def _read_use(request: PageRequest) -> FactUse | None:
    """Read the use of facts. A server does not offer it to its clients."""
    return await fact_use.read_use(request) if request.connection is None else None


async def act(request: PageRequest) -> Response:
    try:
        if request.form.get("action") != "add":
            return await _act_on_selection(request)
        result = await fact_actions.add_fact(request)
    except CortexError as error:
        return await show(request, error)
    return forms.redirect_with_notice(request, result.notice, "facts", result.fact or "", project=request.project)


async def download(request: PageRequest) -> Response:
    """Export the facts of all pages, or refuse if some may be missing."""
    if loss := _find_private_loss(request):
        raise loss
    if request.connection is not None:
        raise Invalid("cannot export a server's facts from this page", "run `cortex export` in the project's folder")
    file_format: Any = request.path["format"]
    query = DownloadFacts(**read_filters(request).to_browse_fields(), format=file_format)
    if query.retracted:
        raise Invalid("cannot export retracted facts from this page", "remove the filter")
    if query.use:
        query = structs.replace(query, received=list((await fact_use.read_use(request)).recipients))
    file: FactDownload = await request.call_listing(download_facts, query)
    if file.unchecked or file.incomplete:
        raise Unavailable("cannot export the stale facts: some facts could not be checked", "run `cortex list --stale`")
    name = "facts-with-private" if file.has_private else "facts"
    if file.lacks_prompts:
        name += "-without-prompts"
    headers = {"content-disposition": f'attachment; filename="{name}.{file_format}"'}
    return Response(file.body, media_type=_MEDIA_TYPES[file_format], headers=headers)


def _find_private_loss(request: PageRequest) -> CortexError | None:
    private = request.context.private
    if request.is_local and not private.exists() and (loss := private.find_loss()):
        return loss.make_error()
    return None


async def _browse(request: PageRequest, query: BrowseFacts) -> BrowsedFacts:
    if request.connection is None:
        return cast("BrowsedFacts", await request.call_listing(browse_facts, query))
    checked = cast("BrowseFacts", validate(browse_facts, query))
    return await browse_fetched(request.context, request.call_for_display, checked)


async def _read_page(request: PageRequest, filters: FactFilters, use: FactUse | None) -> BrowsedFacts:
    query = BrowseFacts(**filters.to_browse_fields(), after=read_position(request), limit=FACTS_PER_PAGE)
    if query.use and use is not None:
        query = structs.replace(query, received=list(use.recipients))
    listed = await _browse(request, query)
    cursor = request.get_query_value("cursor")
    if cursor is None:
        return listed
    # A saved link may have a cursor of `fact.list`.
    own_filters = (query.words, query.author, query.sharing, query.file, query.use, query.edited, query.changed_since)
    if any(own_filters) or query.added_since or query.added_until or query.sort != "newest":
        raise Invalid("`cursor` cannot be combined with these filters or this order", "go to the first page")
    page = await request.call_for_display(ListFacts(**filters.to_list_fields(), cursor=cursor, limit=FACTS_PER_PAGE))
    return structs.replace(listed, facts=page.facts, next=page.next, next_position=None, is_scan_cut=False)


async def _act_on_selection(request: PageRequest) -> Response:
    action = fact_actions.find_action(request)
    name = request.form["action"]
    if name not in _PAST_TENSE:
        raise Invalid("this action does not apply to a selection", "open the page of one fact")
    selected = _read_selection(request)
    is_bulk_removal = name in _BULK_REMOVALS and len(selected) > 1
    if is_bulk_removal:
        request.permit(_BULK_REMOVALS[name])
    facts, failures = await _read_selected(request, selected)
    if facts and name in _NEEDS_CONFIRMATION and "confirmed" not in request.form:
        return await _ask_to_confirm(request, facts, failures)
    done = 0
    notes: list[str] = []
    if is_bulk_removal and facts:
        done, notes = await _remove_many(request, name, facts)
        facts = []
    for fact in facts:
        try:
            notes += (await action.run(request, fact)).notice.notes
            done += 1
        except CortexError as error:
            failures.append(ActionFailure(str(error), fact.id))
    if facts and not done and "reason" in request.form:
        return await _ask_to_confirm(request, facts, failures, status=400)  # preserves the reason that the user typed
    total = format_count(len(selected), "fact")
    summary = f"{_PAST_TENSE[name]} {total if done == len(selected) else f'{done} of {total}'}."
    notice = ActionNotice(summary, list(dict.fromkeys(filter(None, notes))), failures)
    return forms.redirect_with_notice(request, notice, "facts", **_read_list_position(request))


def _read_list_position(request: PageRequest) -> dict[str, object]:
    filters = read_filters(request)
    position = {name: request.get_query_value(name) for name in ("cursor", "after")}
    return {**filters.values, "tag": filters.tags, **position}


def _read_selection(request: PageRequest) -> dict[str, str]:
    """Map the IDs of the selected facts to their revisions."""
    selected = {name[len(_SELECTED) :]: value for name, value in request.form.items() if name.startswith(_SELECTED)}
    if not selected:
        raise Invalid("no fact is selected", "tick the facts first")
    if len(selected) > FACTS_PER_PAGE:
        raise TooLarge(f"{len(selected)} facts are selected", f"select at most {FACTS_PER_PAGE}")
    return selected


async def _read_selected(request: PageRequest, selected: dict[str, str]) -> tuple[list[Fact], list[ActionFailure]]:
    """Return the facts that are unchanged since the list was shown, and a failure for each of the others."""
    facts: list[Fact] = []
    failures = []
    for fact_id, revision in selected.items():
        try:
            fact = await fact_actions.read_unchanged(request, fact_id, revision)
        except CortexError as error:
            failures.append(ActionFailure(str(error), fact_id))
            continue
        if fact.retired_at is not None and request.form["action"] not in {"forget", "unpin"}:
            failures.append(ActionFailure("it was retracted after the page was loaded", fact_id))
        else:
            facts.append(fact)
    return facts, failures


async def _remove_many(request: PageRequest, action: str, facts: list[Fact]) -> tuple[int, list[str]]:
    """Retract or erase facts in one call, so the database is scrubbed only once. Return the count and the notes."""
    ids = [fact.id for fact in facts]
    if action == "retract":
        retracted = await request.call(RetractFacts(ids=ids, yes=True))
        return retracted.facts, [retracted.note]
    erased = await request.call(ForgetFacts(ids=ids, yes=True))
    return erased.facts, [erased.note]


async def _ask_to_confirm(
    request: PageRequest, facts: list[Fact], failures: list[ActionFailure], status: int = 200
) -> Response:
    back = rendering.build_link("facts", **_read_list_position(request))
    return rendering.render_page(
        "confirm.html",
        status,
        request=request,
        action=request.form["action"],
        facts=rendering.hide_all_prompts(request, facts),
        failures=failures,
        preview=await fact_actions.preview_erasure(request, facts),
        back=back,
    )
