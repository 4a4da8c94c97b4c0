"""Asks a model about the messages of an application's user, in smaller parts if it refuses them."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

from cortex.base import token_count
from cortex.base.request_base import Run
from cortex.errors import CortexError, NotFound, RevisionConflict, TooLarge
from cortex.memory.model import Fact
from cortex.memory.ops.facts.learned_messages import LEARN_MESSAGES_MAX
from cortex.memory.ops.users.requests import ApplyLearningReply, BuildLearningPrompt, LearningOutcome, LearningPrompt
from cortex.memory.state_records import RefusalProgress
from cortex.sessions.learning import instructions
from cortex.sessions.learning.model import UserLearnReport
from cortex.sessions.learning.refusals import PreparedRequest, RefusalKind, RefusalSearch
from cortex.sessions.learning.replies import parse_reply

# One call of `learn` asks the model at most this often, unless requests are refused or out of date.
LEARN_REQUESTS_MAX = 20
# With the parts of refused requests, it stops after this many, once it has read or set aside a message.
LEARN_PARTS_MAX = 100
# It gives up after this many replies that were out of date when they arrived.
_CONFLICTS_MAX = 3

type Ask = Callable[[str], Awaitable[str]]

_CONTEXTS: dict[RefusalKind | None, Literal["all", "facts", "none"]] = {None: "all", "content": "facts", "size": "none"}


async def learn_from_messages(
    call: Run, user: str, model: Ask, *, batches: int = LEARN_REQUESTS_MAX, sets_aside: bool = False
) -> UserLearnReport:
    """Read the oldest unread messages. With `sets_aside`, one that gets only unusable replies counts as read."""
    report = UserLearnReport()
    work = _MessageWork(call, user, model, report)
    search = RefusalSearch(work.ask, work.withhold_fact, RefusalProgress(), report.problems, work.skip, sets_aside)
    conflicts = 0
    while batches and (batch := await work.begin_batch()):
        try:
            await search.send_all(work, batch)
            batches -= 1
        except CortexError as error:
            conflicts += 1
            if conflicts == _CONFLICTS_MAX or not isinstance(error, RevisionConflict | NotFound):
                report.problems.append(str(error))
                return report
    return report


@dataclass
class _MessageWork:
    """The messages of one call of `learn`. `refused` has the revision of each fact that the provider refused."""

    call: Run
    user: str
    model: Ask
    report: UserLearnReport
    task: str = instructions.LEARN_USER
    refused: dict[str, int] = field(default_factory=dict)
    skipped: set[str] = field(default_factory=set)
    requests: int = 0
    has_advanced: bool = False
    unsent: LearningPrompt | None = None

    async def begin_batch(self) -> list[str]:
        """Return the oldest unread messages that fit in one prompt."""
        self.unsent = await self._fetch_prompt([], None)
        self.report.messages_left = self.unsent.unread
        return self.unsent.messages

    async def ask(self, text: str) -> str:
        # An unfinished search is not stored, so a call that stopped earlier would be repeated forever.
        if self.requests >= LEARN_PARTS_MAX and self.has_advanced:
            raise TooLarge(
                f"stopped after {self.requests} requests, because many had to be split", "call `learn` again"
            )
        self.requests += 1
        self.report.tokens += token_count.count(text)
        return await self.model(text)

    async def prepare(self, keys: Sequence[str], reduced: RefusalKind | None) -> PreparedRequest | None:
        prompt = self.unsent
        self.unsent = None
        if prompt is None or reduced or prompt.messages != keys:
            prompt = await self._fetch_prompt(keys, reduced)
        if not prompt.messages:
            return None
        return PreparedRequest(prompt.prompt, prompt.known, partial(self._store, prompt.ticket))

    async def set_aside(self, key: str) -> None:
        if ticket := (await self._fetch_prompt([key], "size")).ticket:
            self.refused[key] = 1  # no model has judged it
            await self._commit(ticket, '{"facts": []}')

    async def skip(self, key: str) -> None:
        self.skipped.add(key)
        self.has_advanced = True

    async def withhold_fact(self, fact: Fact) -> None:
        self.refused[fact.id] = fact.revision

    def describe(self, key: str) -> str:
        return f"message {key}"

    async def _fetch_prompt(self, keys: Sequence[str], reduced: RefusalKind | None) -> LearningPrompt:
        without = [*self.skipped, *self.refused]
        return await self.call(
            BuildLearningPrompt(user=self.user, only=list(keys), without=without, context=_CONTEXTS[reduced])
        )

    async def _store(self, ticket: str, reply: str) -> None:
        parse_reply(reply).read_lists("facts")  # raises UnusableReply, which a server would report only as Invalid
        outcome = await self._commit(ticket, reply.encode(errors="replace").decode())
        self.report.messages += outcome.messages
        self.report.learned += outcome.learned
        self.report.problems += outcome.problems

    async def _commit(self, ticket: str, reply: str) -> LearningOutcome:
        refused = dict(list(self.refused.items())[-LEARN_MESSAGES_MAX:])
        outcome = await self.call(ApplyLearningReply(user=self.user, ticket=ticket, reply=reply, refused=refused))
        self.has_advanced = True
        self.report.messages_left -= outcome.messages
        return outcome
