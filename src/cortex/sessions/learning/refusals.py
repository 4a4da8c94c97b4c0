"""Finds the text for which a provider refuses a request or a model's reply is unusable, so that the rest can be read.

Each request changes the `RefusalProgress`. A run that reaches its budget stores that, and the next one continues.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, Protocol

from cortex.base.providers.retries import BatchSplitter, ProviderError
from cortex.errors import Unavailable
from cortex.memory.model import Fact
from cortex.memory.state_records import RefusalProgress
from cortex.sessions.learning import prompts
from cortex.sessions.learning.model import UnusableReply
from cortex.sessions.learning.replies import parse_reply

# A test of known facts fits in the smallest budget of a run.
_FACT_TEST_TOKENS = 1_500

RefusalKind = Literal["content", "size"]
_REASONS = {"content": "the model's provider refused its content", "size": "it is too long for the model"}


class PreparedRequest(NamedTuple):
    """A request, the stored facts in it, and the function that stores its reply."""

    text: str
    facts: Sequence[Fact]
    store: Callable[[str], Awaitable[None]]


class DivisibleWork(Protocol):
    """Turns, messages or facts for a model to read, each with a key."""

    @property
    def task(self) -> str:
        """The instructions in its requests."""

    async def prepare(self, keys: Sequence[str], reduced: RefusalKind | None) -> PreparedRequest | None:
        """Build a request from the current data, or return None if the items are gone.

        A reduced request omits the assistant's words. If it is reduced for its size, it also omits the known facts.
        """

    async def set_aside(self, key: str) -> None:
        """Keep an item out of later requests."""

    def describe(self, key: str) -> str:
        """Name an item without its text."""


@dataclass
class RefusalSearch:
    """Sends work to one model. `problems` receives a line for everything that is left out.

    `skip` leaves an item unread that gets only unusable replies. Without it, such a reply is raised. With
    `sets_aside`, the item is set aside instead.
    """

    ask: Callable[[str], Awaitable[str]]
    withhold_fact: Callable[[Fact], Awaitable[None]]
    progress: RefusalProgress
    problems: list[str]
    skip: Callable[[str], Awaitable[None]] | None
    sets_aside: bool = False

    async def send_all(self, work: DivisibleWork, keys: Sequence[str]) -> None:
        """Send the items in one request, or in parts if it is refused. Other failures are raised."""
        splitter = BatchSplitter(keys, len(keys), self.progress.limits)
        for batch in splitter:
            key = batch[0]
            kind = self.progress.reduced.get(key)
            reduced = None if kind == "reply" else kind
            request = await work.prepare(batch, reduced)
            if request is None:
                self._finish(batch)
            elif key in self.progress.alone:
                if not await self._narrow_down(work, key, request):
                    splitter.repeat()
            elif await self._read_or_split(request, splitter, batch):
                self._finish(batch)
                if reduced:
                    omitted = "the assistant's text with" if reduced == "content" else "the context of"
                    self.problems.append(f"set aside {omitted} {work.describe(key)}: {_REASONS[reduced]}")

    async def _read_or_split(self, request: PreparedRequest, splitter: BatchSplitter[str], batch: list[str]) -> bool:
        """Return True once the reply is stored. A single item gets a second try after an unusable reply."""
        try:
            reply = await self._ask_or_split(request.text, splitter, batch)
            if reply is not None:
                await request.store(reply)
                return True
        except UnusableReply:
            if self.skip is None:
                raise
            if not splitter.halve():
                key = batch[0]
                step = self.progress.alone if key in self.progress.reduced else self.progress.reduced
                step[key] = "reply"
                self.progress.limits[key] = 1
                splitter.repeat()
        return False

    async def _ask_or_split(self, text: str, splitter: BatchSplitter[str], batch: list[str]) -> str | None:
        try:
            return await self.ask(text)
        except ProviderError as error:
            if not splitter.split(error):
                self.progress.alone[batch[0]] = "size" if error.cause == "too_large" else "content"
                self.progress.limits[batch[0]] = 1
                splitter.repeat()
        return None

    async def _narrow_down(self, work: DivisibleWork, key: str, request: PreparedRequest) -> bool:
        """Take one step for an item that was refused on its own. Return True once it is set aside."""
        progress = self.progress
        kind = progress.alone[key]
        if kind == "reply":
            await self._skip_item(work, key)
            return True
        suspects = [fact for fact in request.facts if _identify_revision(fact) not in progress.accepted]
        if kind == "content" and suspects:
            await self._test_facts(work, suspects)
            return False
        if progress.reduced.get(key) not in {kind, "size"}:
            smaller = await work.prepare([key], kind)
            if smaller is None or smaller.text != request.text:
                progress.reduced[key] = progress.alone.pop(key)
                return False
        await self._require_acceptance(work)
        await work.set_aside(key)
        self.problems.append(f"set aside {work.describe(key)}: {_REASONS[kind]}")
        self._finish([key])
        self._rejoin_parts()
        return True

    async def _skip_item(self, work: DivisibleWork, key: str) -> None:
        assert self.skip is not None, "only work that can skip is split after an unusable reply"
        try:
            parse_reply(await self.ask(prompts.write_test_request(work.task))).read_lists("facts", "repeats")
        except UnusableReply, ProviderError:
            self._finish([key])  # the model is at fault, and not the item
            self.progress.limits[key] = 1  # the next run finds that out with small requests
            raise
        problem = f"{work.describe(key)}: the model's replies were cut off or invalid"
        if self.sets_aside:
            await work.set_aside(key)
            self.problems.append(f"set aside {problem}")
        else:
            await self.skip(key)
            self.problems.append(f"skipped {problem}; run `learn` to try it again")
        self._finish([key])
        self._rejoin_parts()

    async def _test_facts(self, work: DivisibleWork, suspects: list[Fact]) -> None:
        """Send one request to find out whether a known fact is at fault."""
        fitting = list(prompts.take_facts(suspects, _FACT_TEST_TOKENS)) or suspects[:1]
        facts = {_identify_revision(fact): fact for fact in fitting}
        splitter = BatchSplitter(facts, len(facts), self.progress.limits)
        batch = next(iter(splitter))
        chosen = [facts[key] for key in batch]
        if kind := self.progress.alone.get(batch[0]):
            await self._require_acceptance(work)
            await self.withhold_fact(chosen[0])
            self.problems.append(f"set aside fact {chosen[0].id}, which stays in the memory: {_REASONS[kind]}")
            self.progress.alone.clear()
            self._rejoin_parts()
        elif await self._ask_or_split(prompts.write_fact_test(chosen), splitter, batch) is not None:
            self.progress.accepted.update(batch)
            for key in batch:
                self.progress.limits.pop(key, None)

    async def _require_acceptance(self, work: DivisibleWork) -> None:
        try:
            await self.ask(prompts.write_test_request(work.task))
        except ProviderError as error:
            if not error.is_refusal:
                raise
            # The earlier refusals say nothing about the items.
            self.progress.alone.clear()
            self.progress.reduced.clear()
            raise Unavailable(f"{error.message}, even for a test without your text", error.hint) from None

    def _finish(self, keys: Sequence[str]) -> None:
        for key in keys:
            self.progress.limits.pop(key, None)
            self.progress.alone.pop(key, None)
            self.progress.reduced.pop(key, None)
        if not self.progress.limits:
            self.progress.accepted.clear()

    def _rejoin_parts(self) -> None:
        """Let the remaining items share a request again, now that the refused text is gone."""
        progress = self.progress
        self._finish(list(progress.limits.keys() - progress.alone.keys() - progress.reduced.keys()))


def _identify_revision(fact: Fact) -> str:
    return f"{fact.id} {fact.revision}"
