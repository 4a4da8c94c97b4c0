"""The review queue page. It shows up to ten items of one kind, with buttons and keyboard shortcuts."""

import re
from dataclasses import dataclass
from difflib import SequenceMatcher
from itertools import takewhile
from typing import Any, Literal

from msgspec import structs
from starlette.responses import JSONResponse, Response

from cortex.base.plurals import format_count
from cortex.errors import CortexError, Invalid, NotFound
from cortex.memory.ops.review import deciding
from cortex.memory.ops.review.actions import find_label
from cortex.memory.ops.review.model import (
    REVIEW_PAGE_ITEMS,
    DecideReview,
    ListReview,
    ReviewAction,
    ReviewItem,
    ReviewKind,
    ReviewOutcome,
    ReviewQueue,
    UndoReview,
)
from cortex.memory.review.cases import KINDS
from cortex.server.dashboard import forms, rendering
from cortex.server.dashboard.invisible import reveal_invisible
from cortex.server.dashboard.notices import ActionFailure, ActionNotice
from cortex.server.dashboard.request import PageRequest
from cortex.server.problems import get_http_status
from cortex.trust.ops.votes.fact_votes import FactVotes, ReadVotes

_OFFSET_DIGITS_MAX = 6
_VOTES_SHOWN = 10

# Matching takes quadratic time. Beyond this many tokens between the first and the last change, all count as changed.
COMPARED_TOKENS_MAX = 1_000
_CONTEXT_TOKENS = 40
# Below this share of common words, the matches are accidents that would only break up both texts.
_SIMILARITY_MIN = 0.4
_TOKEN = re.compile(r"\s+|\S+")

Piece = tuple[Literal["same", "removed", "added", "omitted"], str]


@dataclass(frozen=True)
class QueuePage:
    """A page of items of one kind. `offset` is the number of earlier items of that kind that were skipped."""

    queue: ReviewQueue
    items: list[ReviewItem]
    offset: int

    @property
    def writable(self) -> list[ReviewItem]:
        return [item for item in self.items if not item.read_only]

    @property
    def bulk_actions(self) -> list[ReviewAction]:
        """The actions that every writable item of the page allows in bulk. A proposal that does not is left out."""
        actions = {one.name: one for item in self.writable for one in item.actions if not one.needs_text}
        others = [item for item in self.writable if item.admission is None]
        offered = [one for name, one in actions.items() if all(item.allows_bulk(name) for item in others)]
        return [one for one in offered if self.list_ids(one.name)]

    @property
    def has_guesses(self) -> bool:
        return any(item.kind == "update" and not item.allows_bulk("replace") for item in self.items)

    @property
    def project(self) -> str | None:
        names = {entry.fact.project for item in self.items for entry in item.facts}
        return names.pop() if len(names) == 1 else None

    def list_ids(self, action: str) -> list[str]:
        return [item.id for item in self.writable if item.allows_bulk(action)]


async def show(request: PageRequest, fault: CortexError | None = None) -> Response:
    page = await _read_page(request)
    return rendering.render_page(
        "review.html",
        200 if fault is None else get_http_status(fault),
        request=request,
        page=page,
        sharing=await request.read_sharing([entry.fact for item in page.items for entry in item.facts]),
        votes=await _read_votes(request, page),
        compare_words=compare_words,
        may_act=request.may(deciding.decide),
        notice=forms.pop_notice(request),
        fault=fault,
    )


async def act(request: PageRequest) -> Response:
    """Decide items or undo decisions. The page's script gets JSON, and a plain form post gets a redirect."""
    wants_json = request.form.get("reply") == "json"
    try:
        outcome = await request.call(_read_decision(request))
    except CortexError as error:
        if wants_json:
            return JSONResponse({"error": reveal_invisible(str(error))}, get_http_status(error))
        return await show(request, error)
    notice = _summarize(outcome, request.form["action"])
    if wants_json:
        return JSONResponse(_build_json_reply(outcome, notice))
    if notice.failures and "content" in request.form:
        return await show(request, Invalid(notice.failures[0].message))  # preserves the text that the user typed
    place = {name: request.get_query_value(name) for name in ("project", "before", "kind", "offset")}
    return forms.redirect_with_notice(request, notice, "review", **place)


async def _read_votes(request: PageRequest, page: QueuePage) -> dict[str, FactVotes]:
    """Read the votes on the page's proposals, by item id. The page says which could not be read."""
    votes = {}
    for item in page.items:
        if item.admission is not None:
            try:
                votes[item.id] = await request.call(ReadVotes(id=item.facts[0].fact.id, limit=_VOTES_SHOWN))
            except NotFound:  # it was forgotten in the meantime
                continue
            except CortexError:  # such as on a device whose hub is away
                break
    return votes


async def _read_page(request: PageRequest) -> QueuePage:
    """Read the page at `kind` and `offset`. If that kind has no more items, go on to the next one."""
    kind = request.get_query_value("kind")
    offset = request.get_query_value("offset") or "0"
    if kind not in {None, *KINDS} or not (offset.isascii() and offset.isdigit() and len(offset) <= _OFFSET_DIGITS_MAX):
        raise Invalid("the URL does not identify a page of the review queue", "open Review from the menu")
    if kind is None:
        page = await _read_items(request, KINDS, 0)
        pending = tuple(group.kind for group in page.queue.groups if group.pending)
        # Open the first kind that needs a decision, rather than optional items.
        is_open = not pending or any(item.kind == pending[0] for item in page.items)
        return page if is_open else await _read_items(request, pending, 0)
    position = KINDS.index(kind)
    page = await _read_items(request, KINDS[position : position + 1], int(offset))
    later = KINDS[position + 1 :]
    if page.items or not any(group.count and group.kind in later for group in page.queue.groups):
        return page
    return await _read_items(request, later, 0)


async def _read_items(request: PageRequest, kinds: tuple[ReviewKind, ...], offset: int) -> QueuePage:
    project = request.get_query_value("project")
    queue = await request.call(
        ListReview(
            project=project,
            all_projects=project is None,
            kinds=list(kinds),
            limit=REVIEW_PAGE_ITEMS,
            offset=offset,
            before=request.get_query_value("before"),
        )
    )
    items = takewhile(lambda item: item.kind == queue.items[0].kind, queue.items)
    return QueuePage(queue, [_hide_prompts(request, item) for item in items], offset)


def _hide_prompts(request: PageRequest, item: ReviewItem) -> ReviewItem:
    facts = [structs.replace(entry, fact=rendering.hide_prompts(request, entry.fact)) for entry in item.facts]
    return structs.replace(item, facts=facts)


def _read_decision(request: PageRequest) -> DecideReview | UndoReview:
    ids = [value for name, value in request.form.items() if name.startswith("id")]
    if not ids:
        raise Invalid("the form contains no items", "use the buttons on the page")
    action: Any = request.form.get("action", "")
    if action == "undo":
        return UndoReview(decisions=ids)
    text = forms.read_text(request).rstrip() if "content" in request.form else None
    return DecideReview(items=ids, action=action, text=text)


def _summarize(outcome: ReviewOutcome, action: str) -> ActionNotice:
    total = len(outcome.outcomes)
    done = [one for one in outcome.outcomes if one.error is None]
    if total == len(done) == 1:
        summary = done[0].summary
    else:
        count = format_count(total, "decision" if action == "undo" else "item")
        count = count if len(done) == total else f"{len(done)} of {count}"
        if action == "undo":
            summary = f"Undid {count}."
        elif not done:
            summary = f"Decided {count}."
        else:
            summary = f"{'Proposed for ' * outcome.proposed}{count}: {_find_label(done[0].item, action)}."
    failures = [ActionFailure(one.summary) for one in outcome.outcomes if one.error is not None]
    return ActionNotice(summary, outcome.notes, failures, [one.undo for one in outcome.outcomes if one.undo])


def _find_label(item_id: str, action: str) -> str:
    """Return an action's label, which depends on the item's kind. The kind is the prefix of the item ID."""
    kind = next(kind for kind in KINDS if item_id.strip().startswith(f"{kind}-"))
    return find_label(kind, action)


def _build_json_reply(outcome: ReviewOutcome, notice: ActionNotice) -> dict[str, object]:
    return {
        "summary": reveal_invisible(notice.summary),
        "notes": [reveal_invisible(note) for note in notice.notes],
        "ok": outcome.ok,
        "proposed": outcome.proposed,
        "outcomes": [
            {"item": one.item, "summary": reveal_invisible(one.summary), "error": one.error, "undo": one.undo}
            for one in outcome.outcomes
        ],
    }


def compare_words(old: str, new: str) -> list[Piece]:
    """Return every changed word, with some of the unchanged text around it."""
    before = _TOKEN.findall(old)
    after = _TOKEN.findall(new)
    start = _count_common(before, after)
    end = _count_common(before[start:][::-1], after[start:][::-1])
    pieces = [
        *_shorten_unchanged(before[:start]),
        *_compare_middle(before[start : len(before) - end], after[start : len(after) - end]),
        *_shorten_unchanged(before[len(before) - end :]),
    ]
    return [piece for piece in pieces if piece[1]]


def _count_common(before: list[str], after: list[str]) -> int:
    differences = (place for place, (old, new) in enumerate(zip(before, after, strict=False)) if old != new)
    return next(differences, min(len(before), len(after)))


def _compare_middle(before: list[str], after: list[str]) -> list[Piece]:
    replacement: list[Piece] = [("removed", "".join(before)), ("added", "".join(after))]
    if max(len(before), len(after)) > COMPARED_TOKENS_MAX:
        return replacement
    # As junk, a space matches only next to a matching word.
    matcher = SequenceMatcher(str.isspace, before, after)
    if matcher.ratio() < _SIMILARITY_MIN:
        return replacement
    pieces: list[Piece] = []
    for change, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        if change == "equal":
            pieces += _shorten_unchanged(before[old_start:old_end])
        else:
            pieces += [("removed", "".join(before[old_start:old_end])), ("added", "".join(after[new_start:new_end]))]
    return pieces


def _shorten_unchanged(tokens: list[str]) -> list[Piece]:
    if len(tokens) <= 3 * _CONTEXT_TOKENS:
        return [("same", "".join(tokens))]
    omitted = sum(not token.isspace() for token in tokens[_CONTEXT_TOKENS:-_CONTEXT_TOKENS])
    return [
        ("same", "".join(tokens[:_CONTEXT_TOKENS])),
        ("omitted", format_count(omitted, "unchanged word")),
        ("same", "".join(tokens[-_CONTEXT_TOKENS:])),
    ]
