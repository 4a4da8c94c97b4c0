"""The state of an interactive review, and the effect of each key."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from msgspec import structs

from cortex.base.plurals import format_count
from cortex.cli.review.keyboard import DOWN, ENTER, UP
from cortex.errors import CortexError
from cortex.memory.ops.review.model import (
    REVIEW_ITEMS_MAX,
    REVIEW_PAGE_ITEMS,
    ActionName,
    DecideReview,
    ListReview,
    ReviewItem,
    ReviewOutcome,
    ReviewQueue,
    UndoReview,
    describe_left_items,
)
from cortex.ops.operation import Request

DIGITS = "1234567890"
SKIPPED = "Skipped."
SHARE = "g"


@dataclass
class ReviewSession:
    """An interactive review.

    `call` runs a request, `edit` prompts for a new text, and `fit` counts the items that fit on the screen. `share`
    writes facts to the repository and returns the messages about that. `results` holds a summary for each decided or
    skipped item on the page. An empty page means that the review is finished. `unchecked` says why stale items may be
    missing.
    """

    call: Callable[[Request[Any]], Any]
    request: ListReview
    edit: Callable[[str], str | None]
    fit: Callable[[list[ReviewItem]], int]
    share: Callable[[list[str]], list[str]] | None = None
    queue: ReviewQueue = field(init=False)
    page: list[ReviewItem] = field(default_factory=list)
    current: int = 0
    results: dict[int, str] = field(default_factory=dict)
    messages: list[str] = field(default_factory=list)
    decided: int = 0
    proposed: int = 0
    failures: list[str] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)
    _passed: set[str] = field(default_factory=set)
    _undoable: list[dict[str, str]] = field(default_factory=list)

    def load_page(self) -> None:
        """Load the next items of one kind. Continue with older facts once the newer ones are done."""
        request = structs.replace(self.request, limit=min(REVIEW_ITEMS_MAX, len(self._passed) + REVIEW_PAGE_ITEMS))
        while True:
            self.queue = self.call(request)
            if request.before is None:  # only the first listing checks the repository
                self.unchecked = self.queue.notes if self.queue.incomplete else []
            items = [item for item in self.queue.items if item.id not in self._passed]
            if not items and len(self.queue.items) == request.limit:
                request = structs.replace(request, offset=request.offset + request.limit)
            elif not items and self.queue.older is not None:
                self.request = structs.replace(self.request, before=self.queue.older, offset=0)
                request = structs.replace(request, before=self.queue.older, offset=0)
            else:
                break
        if items and items[0].optional:
            items = self._list_pending() or items
        same_kind = [item for item in items if item.kind == items[0].kind][:REVIEW_PAGE_ITEMS]
        self.page = same_kind[: self.fit(same_kind)]
        self.current = 0
        self.results = {}

    def _list_pending(self) -> list[ReviewItem]:
        """List the items that need a decision, so that the user can stop before the optional ones."""
        request = self.request.narrow_to_pending(self.queue)
        if request is None:
            return []
        return [item for item in self.call(request).items if not item.optional and item.id not in self._passed]

    def press(self, key: str) -> None:
        """Handle one key. A capital letter applies to all undecided items on the page."""
        self.messages = []
        if key == "u":
            self._undo()
        elif self.page and key in (UP, DOWN, *DIGITS):
            self._select(key)
        elif self.page:
            self._handle_action_key(key, self.page[self.current])

    def _handle_action_key(self, key: str, item: ReviewItem) -> None:
        targets = self._list_undecided() if key.isupper() else [self.current]
        if key in ("s", "S"):
            self._finish_items(dict.fromkeys(targets, SKIPPED))
        elif key.lower() == SHARE and self.can_share(item):
            self._share([self.page[position] for position in targets])
        elif key == ENTER and item.proposal is not None:
            self._decide([self.current], item.proposal.action)
        elif action := next((one for one in item.actions if one.key == key.lower()), None):
            if key.isupper() and not action.needs_text:
                self._decide_page(targets, action.name)
            elif not action.needs_text:
                self._decide(targets, action.name)
            elif (text := self.edit(item.facts[0].fact.content)) is not None:
                self._decide([self.current], action.name, text)
        else:
            self.messages = ["That key does nothing here. Press ? for help."]

    def can_share(self, item: ReviewItem) -> bool:
        """Check whether the key for git applies. Learned and unshared facts have their own action for sharing."""
        has_own_action = item.kind == "unshared" or item.facts[0].quote is not None
        return self.share is not None and len(item.facts) == 1 and not has_own_action

    def _share(self, items: list[ReviewItem]) -> None:
        """Share the facts of the items. They stay undecided."""
        assert self.share is not None
        try:
            self.messages = self.share([item.facts[0].fact.id for item in items if self.can_share(item)])
        except CortexError as error:
            self._report_failure(error)

    def _report_failure(self, error: CortexError) -> None:
        self.messages = ["; ".join(filter(None, (f"Failed: {error.message}", error.hint)))]
        self.failures += self.messages

    def _list_undecided(self) -> list[int]:
        return [position for position in range(len(self.page)) if position not in self.results]

    def _select(self, key: str) -> None:
        selectable = [one for one in range(len(self.page)) if self.results.get(one, SKIPPED) == SKIPPED]
        if key in (UP, DOWN):
            self.current = selectable[(selectable.index(self.current) + (1 if key == DOWN else -1)) % len(selectable)]
        elif DIGITS.index(key) in selectable:
            self.current = DIGITS.index(key)
        else:
            self.messages = [f"There is no undecided item {key} on this page."]

    def _decide_page(self, targets: list[int], action: ActionName) -> None:
        """Decide the items that allow a bulk decision. The others stay open."""
        taken = [position for position in targets if self.page[position].allows_bulk(action)]
        left = [self.page[position] for position in targets if position not in taken]
        if taken:
            self._decide(taken, action)
        self.messages += describe_left_items(left, action)

    def _decide(self, targets: list[int], action: ActionName, text: str | None = None) -> None:
        positions = {self.page[position].id: position for position in targets}
        result = self._send_request(DecideReview(items=[*positions], action=action, text=text))
        if result is None:
            return
        if undoable := {outcome.undo: outcome.item for outcome in result.outcomes if outcome.undo}:
            self._undoable.append(undoable)
        done = [outcome for outcome in result.outcomes if outcome.error is None]
        if result.proposed:
            self.proposed += len(done)
        else:
            self.decided += len(done)
        label = next(one.label for one in self.page[targets[0]].actions if one.name == action)
        if done:
            self.messages.insert(
                0, done[0].summary if len(done) == 1 else f"{format_count(len(done), 'item')}: {label}."
            )
        # An item whose new text was rejected stays open, so that the user can edit it again.
        closed = [outcome for outcome in result.outcomes if outcome.error is None or text is None]
        self._finish_items({positions[outcome.item]: outcome.summary for outcome in closed})

    def _undo(self) -> None:
        if not self._undoable:
            self.messages = ["Nothing to undo in this review. Run `cortex review --undo` to undo earlier decisions."]
            return
        result = self._send_request(UndoReview(decisions=[*self._undoable[-1]]))
        if result is None:
            return
        items = self._undoable.pop()
        done = [outcome.summary for outcome in result.outcomes if outcome.error is None]
        self.decided -= len(done)
        self.messages[:0] = done if len(done) <= 1 else [f"Undid {format_count(len(done), 'decision')}."]
        self._passed -= set(items.values())
        self.load_page()
        self.current = next((position for position, item in enumerate(self.page) if item.id in items.values()), 0)

    def _send_request(self, request: DecideReview | UndoReview) -> ReviewOutcome | None:
        """Run the request and add its failures and notes to the messages. Return None if the whole request failed."""
        try:
            result: ReviewOutcome = self.call(request)
        except CortexError as error:
            self._report_failure(error)
            return None
        failed = list(dict.fromkeys(f"Failed: {outcome.summary}" for outcome in result.outcomes if outcome.error))
        self.messages = [*failed, *result.notes]
        self.failures += [] if result.ok else failed or result.notes
        return result

    def _finish_items(self, results: dict[int, str]) -> None:
        self.results |= results
        self._passed.update(self.page[position].id for position in results)
        if waiting := self._list_undecided():
            self.current = next((position for position in waiting if position >= self.current), waiting[0])
        else:
            self.load_page()
