"""The fact list page, with filters, a form to add a fact, and bulk actions."""

import re

from starlette.responses import Response

from cortex.base.plurals import format_count
from cortex.base.request_base import LastInstant
from cortex.errors import CortexError, Invalid, TooLarge
from cortex.memory.model import Fact
from cortex.ops.facts import forget_many, retract_many, write
from cortex.ops.facts.forget_many import ForgetFacts
from cortex.ops.facts.projects import ListProjects
from cortex.ops.facts.read import FactPage, ListFacts
from cortex.ops.facts.retract_many import RetractFacts
from cortex.ops.operation import Instant
from cortex.server.dashboard import fact_actions, forms, rendering
from cortex.server.dashboard.notices import ActionFailure, ActionNotice
from cortex.server.dashboard.request import PageRequest
from cortex.server.problems import get_http_status

FACTS_PER_PAGE = 50

_FILTERS = ("project", "project_prefix", "agent", "type", "meta", "since", "until", "stale", "pinned", "every")
_DATE = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
# A checkbox is named `fact:ID`, and its value is the revision that the list showed.
_SELECTED = "fact:"
_PAST_TENSE = {
    "pin": "Pinned",
    "unpin": "Unpinned",
    "vote_for": "Voted for",
    "vote_against": "Voted against",
    "retract": "Retracted",
    "forget": "Erased",
}
_NEEDS_CONFIRMATION = {"vote_against", "retract", "forget"}
_BULK_REMOVALS = {"retract": retract_many.retract_many, "forget": forget_many.forget_many}


async def show(request: PageRequest, fault: CortexError | None = None) -> Response:
    listed = FactPage(facts=[], next=None)
    try:
        listed = await request.call(_build_query(request))
    except (Invalid, TooLarge) as error:
        fault = fault or error
    return rendering.render_page(
        "facts.html",
        200 if fault is None else get_http_status(fault),
        request=request,
        listed=listed,
        filters=_read_filters(request),
        projects=await request.call_cached(ListProjects()),
        allowed=fact_actions.list_allowed(request),
        may_add=request.may(write.store),
        may_remove_many=request.may(forget_many.forget_many),
        notice=forms.pop_notice(request),
        fault=fault,
    )


async def act(request: PageRequest) -> Response:
    try:
        if request.form.get("action") != "add":
            return await _act_on_selection(request)
        result = await fact_actions.add_fact(request)
    except CortexError as error:
        return await show(request, error)
    return forms.redirect_with_notice(request, result.notice, "facts", result.fact or "")


def _read_filters(request: PageRequest) -> dict[str, str]:
    return {name: value for name in _FILTERS if (value := request.get_query_value(name))}


def _build_query(request: PageRequest) -> ListFacts:
    filters = _read_filters(request)
    since, until = filters.get("since"), filters.get("until")
    # Pages show times in UTC, so a date is a day in UTC.
    if since and _DATE.fullmatch(since):
        since += "T00:00:00Z"
    if until and _DATE.fullmatch(until):
        until += "T23:59:59.999999Z"
    return ListFacts(
        project=filters.get("project"),
        all_projects="project" not in filters,
        project_prefix=filters.get("project_prefix"),
        meta=forms.parse_meta(filters.get("meta")),
        agent=filters.get("agent"),
        types=forms.split_words(filters.get("type")),
        since=Instant(since) if since else None,
        until=LastInstant(until) if until else None,
        stale="stale" in filters,
        pinned="pinned" in filters,
        every="every" in filters,
        limit=FACTS_PER_PAGE,
        cursor=request.get_query_value("cursor"),
    )


async def _act_on_selection(request: PageRequest) -> Response:
    action, name = fact_actions.find_action(request), request.form["action"]
    if name not in _PAST_TENSE:
        raise Invalid("this action does not apply to a selection", "open the page of one fact")
    selected = _read_selection(request)
    is_bulk_removal = name in _BULK_REMOVALS and len(selected) > 1
    if is_bulk_removal:
        request.permit(_BULK_REMOVALS[name])
    facts, failures = await _read_selected(request, selected)
    if facts and name in _NEEDS_CONFIRMATION and "confirmed" not in request.form:
        return _ask_to_confirm(request, facts, failures)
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
        return _ask_to_confirm(request, facts, failures, status=400)  # preserves the reason that the user typed
    total = format_count(len(selected), "fact")
    summary = f"{_PAST_TENSE[name]} {total if done == len(selected) else f'{done} of {total}'}."
    notice = ActionNotice(summary, list(dict.fromkeys(filter(None, notes))), failures)
    return forms.redirect_with_notice(request, notice, "facts", **_read_list_position(request))


def _read_list_position(request: PageRequest) -> dict[str, str]:
    return {**_read_filters(request), "cursor": request.get_query_value("cursor") or ""}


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


def _ask_to_confirm(
    request: PageRequest, facts: list[Fact], failures: list[ActionFailure], status: int = 200
) -> Response:
    back = rendering.build_link("facts", **_read_list_position(request))
    return rendering.render_page(
        "confirm.html",
        status,
        request=request,
        action=request.form["action"],
        facts=facts,
        failures=failures,
        back=back,
    )
