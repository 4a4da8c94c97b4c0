"""The actions on facts. Each reads its form, calls the operation and reports the result."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from cortex.base.ids import shorten_id
from cortex.errors import Forbidden, Invalid, RevisionConflict
from cortex.memory.model import Fact, StoredFact, WrittenFact
from cortex.memory.ops.erasure import operations as erasure
from cortex.memory.ops.erasure.requests import ForgetFacts, ForgottenFacts
from cortex.memory.ops.facts import pin, write
from cortex.memory.ops.facts.pin import PinFact, UnpinFact
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.memory.ops.facts.share_request import SharePrivate
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact, StoreFact
from cortex.memory.ops.private import sharing
from cortex.ops.operation import Operation
from cortex.server.dashboard import forms
from cortex.server.dashboard.notices import ActionNotice
from cortex.server.dashboard.request import PageRequest
from cortex.trust.ops.votes import ballots, resolve
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.tally import Truth


@dataclass(frozen=True)
class ActionResult:
    """A notice, and the ID of the fact to show next, or None if that fact no longer exists."""

    notice: ActionNotice
    fact: str | None


@dataclass(frozen=True)
class FactAction:
    """An action on one fact, and the operation whose permission it needs."""

    operation: Operation
    run: Callable[[PageRequest, Fact], Awaitable[ActionResult]]


def list_allowed(request: PageRequest, project: str | None) -> set[str]:
    if request.is_read_only(project):
        return set()
    allowed = {name for name, action in ACTIONS.items() if request.may(action.operation)}
    if request.share_with_team is None:
        allowed.discard("share_with_team")
    return allowed


def find_action(request: PageRequest) -> FactAction:
    action = ACTIONS.get(request.form.get("action", ""))
    if action is None:
        raise Invalid("unknown action in the form", "use the buttons on the page")
    request.permit(action.operation)
    return action


async def read_unchanged(request: PageRequest, fact_id: str, revision: str) -> FactView:
    """Read a fact, and raise RevisionConflict unless it is at the revision that the page showed.

    Pinning, replacing and forgetting take no revision, so for them this is the only check.
    """
    shown = forms.parse_revision(revision)
    fact = await request.call(ShowFact(id=fact_id))
    if fact.revision != shown:
        raise RevisionConflict(
            f"fact {shorten_id(fact.id)} changed after the page was loaded: it is at revision {fact.revision}, not "
            f"{shown}",
            "read its current text, then try again",
        )
    return fact


async def add_fact(request: PageRequest) -> ActionResult:
    stored = await request.call(
        StoreFact(
            content=forms.read_text(request).rstrip(),
            project=forms.read_line(request, "project"),
            type=forms.read_line(request, "type"),
            tags=forms.split_words(forms.read_line(request, "tags")),
            private="private" in request.form,
        )
    )
    return _report_written("This fact was already stored." if stored.duplicate else "Stored the fact.", stored)


async def _edit(request: PageRequest, fact: Fact) -> ActionResult:
    # Send only changed fields. Resending the text would confirm its anchors, and tags may contain commas.
    changes: dict[str, Any] = {}
    if (content := forms.read_text(request).rstrip()) != fact.content.rstrip():
        changes["content"] = content
    if (kind := forms.read_line(request, "type")) not in {None, fact.type.strip()}:
        changes["type"] = kind
    tags = forms.split_words(forms.read_line(request, "tags"))
    if "tags" in request.form and tags != forms.split_words(",".join(fact.tags)):
        changes["tags"] = tags
    if not changes:
        return _report("Nothing was changed.", fact)
    return _report_written(
        "Saved the changes.", await request.call(ReviseFact(id=fact.id, if_revision=fact.revision, **changes))
    )


async def _confirm(request: PageRequest, fact: Fact) -> ActionResult:
    revised = await request.call(ReviseFact(id=fact.id, confirm=True, if_revision=fact.revision))
    return _report_written("Confirmed for the current code.", revised)


async def _replace(request: PageRequest, fact: Fact) -> ActionResult:
    content = forms.read_text(request).rstrip()
    stored = await request.call(
        StoreFact(
            content=content, project=fact.project, type=fact.type, tags=fact.tags, key=fact.key, replaces=[fact.id]
        )
    )
    return _report_written(f"This fact replaces {shorten_id(fact.id)}.", stored)


async def _replace_by_later(request: PageRequest, fact: Fact) -> ActionResult:
    later = await read_unchanged(request, request.form.get("later", ""), request.form.get("later_revision", ""))
    revised = await request.call(ReviseFact(id=later.id, replaces=[fact.id], if_revision=later.revision))
    return _report_written(f"This fact replaces {shorten_id(fact.id)}.", revised)


async def _reopen(request: PageRequest, fact: Fact) -> ActionResult:
    revised = await request.call(ReviseFact(id=fact.id, clear=["valid_until"], if_revision=fact.revision))
    return _report_written("Undid the replacement.", revised)


async def _pin(request: PageRequest, fact: Fact) -> ActionResult:
    return _report("Pinned the fact.", fact, (await request.call(PinFact(id=fact.id))).notes)


async def _unpin(request: PageRequest, fact: Fact) -> ActionResult:
    return _report("Unpinned the fact.", fact, (await request.call(UnpinFact(id=fact.id))).notes)


async def _share(request: PageRequest, fact: Fact) -> ActionResult:
    [shared] = (await request.call(SharePrivate(ids=[fact.id]))).facts
    has_quote = isinstance(fact, FactView) and fact.quote is not None
    summary = " ".join(["The fact is no longer private.", *shared.notes])
    if has_quote:
        summary += " Your quote was erased."
    return ActionResult(ActionNotice(summary), shared.id)


async def _share_with_team(request: PageRequest, fact: Fact) -> ActionResult:
    if request.share_with_team is None:
        raise Forbidden("a server cannot write your team files", "run `cortex share ID` in your clone")
    notes = await asyncio.to_thread(request.share_with_team, fact.id)
    return _report("The fact is in your clone's team files.", fact, notes)


async def _retract(request: PageRequest, fact: Fact) -> ActionResult:
    retracted = await request.call(RetractFact(id=fact.id, if_revision=fact.revision))
    return _report("Retracted the fact. Its history stays.", fact, retracted.notes)


async def preview_erasure(request: PageRequest, facts: Sequence[Fact]) -> ForgottenFacts | None:
    """Find the copies that forgetting these facts erases or masks. Only the machine's owner has any."""
    if request.form["action"] != "forget" or not (facts and request.context.caller.grant.is_owner):
        return None
    return await request.call(ForgetFacts(ids=[fact.id for fact in facts]))


async def _forget(request: PageRequest, fact: Fact) -> ActionResult:
    receipt = await request.call(ForgetFact(id=fact.id))
    return ActionResult(ActionNotice(f"Erased fact {shorten_id(fact.id)}.", [receipt.note]), None)


def _make_vote(vote: Literal[1, -1, 0], summary: str) -> FactAction:
    async def cast(request: PageRequest, fact: Fact) -> ActionResult:
        reason = forms.read_line(request, "reason")
        if vote < 0 and reason is None:
            raise Invalid(
                "a vote against a fact needs a reason", "say why it is wrong; agents see the reason with the fact"
            )
        counted = await request.call(CastVote(id=fact.id, vote=vote, reason=reason, revision=fact.revision))
        weightless = [f"The vote has no weight: {counted.why_zero}"] if vote and counted.why_zero else []
        return _report(summary, fact, [*weightless, *counted.notes])

    return FactAction(ballots.cast, cast)


def _make_resolution(truth: Truth, summary: str) -> FactAction:
    async def settle(request: PageRequest, fact: Fact) -> ActionResult:
        reason = forms.read_line(request, "reason")
        resolved = await request.call(ResolveFact(id=fact.id, truth=truth, reason=reason, revision=fact.revision))
        return _report(summary, fact, resolved.notes)

    return FactAction(resolve.resolve, settle)


def _report(summary: str, fact: Fact, notes: list[str] | None = None) -> ActionResult:
    return ActionResult(ActionNotice(summary, notes or []), fact.id)


def _report_written(summary: str, fact: WrittenFact) -> ActionResult:
    audience = fact.describe_audience() if isinstance(fact, StoredFact) else []
    personal = [f"It contains personal data ({one})." for one in fact.personal]
    return _report(summary, fact, [*audience, *fact.notes, *personal])


ACTIONS = {
    "edit": FactAction(write.revise, _edit),
    "confirm": FactAction(write.revise, _confirm),
    "replace": FactAction(write.store, _replace),
    "replace_by_later": FactAction(write.revise, _replace_by_later),
    "reopen": FactAction(write.revise, _reopen),
    "pin": FactAction(pin.pin, _pin),
    "unpin": FactAction(pin.unpin, _unpin),
    "share": FactAction(sharing.share_private, _share),
    "share_with_team": FactAction(write.revise, _share_with_team),
    "retract": FactAction(write.retract, _retract),
    "forget": FactAction(erasure.forget, _forget),
    "vote_for": _make_vote(1, "Voted for the fact."),
    "vote_against": _make_vote(-1, "Voted against the fact."),
    "withdraw": _make_vote(0, "Withdrew your vote."),
    "resolve_true": _make_resolution("true", "Resolved as true."),
    "resolve_false": _make_resolution("false", "Resolved as false."),
    "resolve_open": _make_resolution("open", "The votes decide again."),
}
