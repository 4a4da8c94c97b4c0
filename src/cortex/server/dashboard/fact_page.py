"""The page of one fact: its text, recipients, history, votes and ledger entries, and the forms that change it."""

from contextlib import suppress
from dataclasses import dataclass

from msgspec import structs
from starlette.responses import Response

from cortex.base import times
from cortex.base.quoting import format_caveats
from cortex.errors import CortexError, NotFound
from cortex.memory.anchors.stored import strip_records
from cortex.memory.gate.browsing import Sharing
from cortex.memory.gate.labels import has_state
from cortex.memory.model import HOW_TO_VOTE, PROPOSAL_KEY
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.server.dashboard import fact_actions, fact_use, forms, rendering
from cortex.server.dashboard.charts import TimeScale
from cortex.server.dashboard.request import PageRequest, read_panel
from cortex.server.problems import get_http_status
from cortex.sessions.kept import kept_sessions, turns
from cortex.sessions.kept.session_turns import omit_turn_ids
from cortex.sessions.ops.activity import kept_turns
from cortex.sessions.ops.activity.model import LOOKUPS_MAX, LookUpToldFacts, ToldRevision
from cortex.settings.project_detection import USER
from cortex.trust.ops.agents import agents
from cortex.trust.ops.ledger import browse, ledger
from cortex.trust.ops.ledger.ledger import ReadLedgerHistory
from cortex.trust.ops.votes import fact_votes, history_and_proofs
from cortex.trust.ops.votes.fact_votes import FactVotes, ReadVotes

_YEARS_SHOWN = 50


@dataclass(frozen=True)
class Bar:
    """A timeline bar, with positions in percent. `fact` is the ID of another fact that it links to."""

    start: float
    end: float
    text: str
    about: str
    current: bool
    fact: str | None = None


@dataclass(frozen=True)
class FactTimeline:
    """A fact's valid time (`true`) and recorded time (`believed`) on a shared scale."""

    scale: TimeScale
    true: list[Bar]
    believed: list[Bar]
    now: float


async def show(request: PageRequest, fault: CortexError | None = None) -> Response:
    """Show a fact by its full or short ID. If `fault` is set, show the rejected form again with its input."""
    stored = await request.call(ShowFact(id=request.path["id"], history=True))
    if rendering.is_turn(stored):
        return await _show_turn(request, stored, fault)
    fact = _hide_prompts(request, stored)
    history = await request.call(ReadLedgerHistory(fact=fact.id)) if request.may(ledger.ledger_history) else None
    sharing = (await request.read_sharing([fact])).get(fact.id)
    is_remote = request.find_connection(fact.project) is not None
    votes = None
    if sharing != "private" and request.may(fact_votes.read):
        votes = await request.call(ReadVotes(id=fact.id))
    offered = _list_offered(request, fact, votes, sharing)
    lacks_prompts = fact.content != stored.content or fact.meta != stored.meta
    if lacks_prompts:
        offered.discard("edit")  # The form would save the text without its hidden lines.
    return rendering.render_page(
        "fact.html",
        200 if fault is None else get_http_status(fault),
        request=request,
        fact=fact,
        person=_name_person(stored),
        admission=(fact.admission or "").removesuffix(HOW_TO_VOTE),
        awaits_review=_awaits_review(fact, request.context.now()),
        data={
            name: value
            for name, value in (strip_records(omit_turn_ids(fact.meta)) or {}).items()
            if name != PROPOSAL_KEY
        },
        lacks_prompts=lacks_prompts,
        related=await _read_related_texts(request, fact),
        votes=votes,
        sharing=sharing,
        entries=history.entries if history else [],
        timeline=_build_timeline(fact, request.context.now()),
        may_verify=request.may(ledger.verify) and not is_remote,
        may_see_agents=request.may(agents.show) and not is_remote,
        may_prove=request.may(ledger.prove) and (fact.origin is None or fact.origin.key is not None),
        # The download has the keys of this machine's shared database.
        offers_trust=request.may(browse.list_changes) and not is_remote and sharing != "private",
        may_prove_votes=request.may(history_and_proofs.prove),
        offered=offered,
        received=await read_panel(fact_use.read_recipients(request, fact)),
        notice=forms.pop_notice(request),
        fault=fault,
    )


async def _show_turn(request: PageRequest, turn: FactView, fault: CortexError | None) -> Response:
    """Show a turn with its conversation, because a session that was read from history has no page of its own."""
    return rendering.render_page(
        "turn.html",
        200 if fault is None else get_http_status(fault),
        request=request,
        fact=turn,
        text=turns.read_text(turn),
        conversation=await kept_turns.read_page_around(request.context, turn),
        offered={"forget"} & fact_actions.list_allowed(request, turn.project),
        notice=forms.pop_notice(request),
        fault=fault,
    )


def _name_person(fact: FactView) -> str | None:
    """Return the name of the sign-in or API key with which the author stored the text, unless it is the author's."""
    same_text = {revision.revision for revision in fact.revisions if revision.content == fact.content}
    keys = (change.api_key for change in fact.changes if change.revision in same_text and change.actor == fact.actor)
    key = next(keys, None)
    name = fact.person or (key.name if key else None)
    return None if name == fact.actor else name


def _awaits_review(fact: FactView, now: str) -> bool:
    has_ended = fact.retired_at is not None or (fact.valid_until is not None and fact.valid_until <= now)
    return has_state(fact, "proposed") and not has_ended and fact.type != kept_sessions.TYPE


def _hide_prompts(request: PageRequest, fact: FactView) -> FactView:
    revisions = rendering.hide_all_prompts(request, fact.revisions)
    # The values of a key have no type, so a saved session among them cannot be recognised.
    may_have_prompts = not request.is_local and (fact.key or "").startswith(kept_sessions.KEY_PREFIX)
    slot = [] if may_have_prompts else fact.slot
    return structs.replace(rendering.hide_prompts(request, fact), revisions=revisions, slot=slot)


async def _read_related_texts(request: PageRequest, fact: FactView) -> dict[str, str]:
    """Map the IDs of the facts that the page links to, to their texts."""
    # A chain has only excerpts, in which a prompt cannot be recognised.
    chain = {other.id: other.content for other in (*fact.replaced_by[:1], *fact.replaced)}
    texts = dict(chain) if request.is_local else {}
    ids = {*chain, *fact.similar_to, *fact.contradicts, fact.slot_now or fact.id} - {fact.id, *texts}
    if not ids:
        return texts
    revisions = [ToldRevision(id=fact_id, at=request.context.now()) for fact_id in sorted(ids)[:LOOKUPS_MAX]]
    with suppress(CortexError):  # The links then show IDs.
        for other in filter(None, (await request.call(LookUpToldFacts(revisions=revisions))).facts):
            texts[other.id] = rendering.read_told_text(request, other)
    return texts


async def act(request: PageRequest) -> Response:
    action = fact_actions.find_action(request)
    try:
        fact = await fact_actions.read_unchanged(request, request.path["id"], request.form.get("revision", ""))
        if request.form["action"] == "forget" and "confirmed" not in request.form:
            back = rendering.build_link("facts", fact.id, project=request.project)
            facts = [rendering.hide_prompts(request, fact)]
            return rendering.render_page(
                "confirm.html",
                request=request,
                action="forget",
                facts=facts,
                failures=[],
                back=back,
                preview=await fact_actions.preview_erasure(request, facts),
            )
        result = await action.run(request, fact)
    except CortexError as error:
        try:
            return await show(request, error)
        except NotFound:
            return rendering.render_page("unsaved.html", get_http_status(error), request=request, fault=error)
    return forms.redirect_with_notice(
        request, result.notice, "facts", *filter(None, [result.fact]), project=request.project
    )


def _list_offered(request: PageRequest, fact: FactView, votes: FactVotes | None, sharing: Sharing | None) -> set[str]:
    offered = {"forget", "unpin"} if fact.pinned else {"forget"}
    if fact.retired_at is not None:
        return offered & fact_actions.list_allowed(request, fact.project)
    offered |= {"edit", "confirm", "retract"}
    if fact.replaced_by:
        offered.add("reopen")
    if not fact.replaced_by or fact.replaced_by[0].retracted:
        offered |= {"replace", "replace_by_later"}
    if not (fact.pinned or fact.replaced_by):
        offered.add("pin")
    is_current = fact.valid_until is None or fact.valid_until > request.context.now()
    if is_current and sharing == "private":
        offered.add("share")
    elif is_current and fact.project != USER:
        offered.add("share_with_team")
    if votes is not None:
        offered |= {"vote_for", "vote_against", "resolve_true", "resolve_false"}
        if votes.more or any(vote.vote and vote.agent == request.context.caller.actor for vote in votes.votes):
            offered.add("withdraw")
        if fact.resolved:
            offered.add("resolve_open")
    return offered & fact_actions.list_allowed(request, fact.project)


def _build_timeline(fact: FactView, now: str) -> FactTimeline:
    spans = [(span.since, span.until) for span in fact.slot] or [(fact.valid_from, fact.valid_until)]
    moments = [*(at for span in spans for at in span), *(version.recorded_at for version in fact.revisions)]
    # A date such as the year 9999 means "forever". Its bar runs to the edge, but must not stretch the scale.
    known = [at for at in moments if at is not None and times.is_stored(at)]
    near = [at for at in known if abs(int(at[:4]) - int(now[:4])) <= _YEARS_SHOWN]
    scale = TimeScale.from_times([now, *near], margin=0.02)
    true = [
        Bar(
            start=scale.place(span.since),
            end=scale.place(span.until),
            text=span.content + format_caveats(span.caveats),
            about=f"true {_describe_period(span.since, span.until)}",
            current=span.since <= now and (span.until is None or span.until > now),
            fact=None if span.id == fact.id else span.id,
        )
        for span in fact.slot
    ] or [
        Bar(
            start=scale.place(fact.valid_from),
            end=scale.place(fact.valid_until),
            text=fact.content,
            about=f"true {_describe_period(fact.valid_from, fact.valid_until)}",
            current=fact.valid_from <= now and (fact.valid_until is None or fact.valid_until > now),
        )
    ]
    believed = [
        Bar(
            start=scale.place(version.recorded_at),
            end=scale.place(version.retired_at or now),
            text=f"revision {version.revision}: {version.content}",
            about=f"revision {version.revision}, current {_describe_period(version.recorded_at, version.retired_at)}",
            current=version.retired_at is None,
        )
        for version in fact.revisions
    ]
    return FactTimeline(scale, true, believed, scale.place(now))


def _describe_period(since: str, until: str | None) -> str:
    end = f"until {rendering.format_time(until)}" if until else "until today"
    return f"from {rendering.format_time(since)} {end}"
