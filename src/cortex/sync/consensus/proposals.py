"""The queue of pending commands. Each is prepared, sent to etcd in a batch, and completed once applied."""

import asyncio
import secrets
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from msgspec import Raw

from cortex.base import limits
from cortex.base.protocol import PROTOCOL
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.db.sqlite_errors import to_caller_error
from cortex.errors import CortexError, Unavailable
from cortex.ops.journal import OutcomeUnknown
from cortex.sync.consensus import batches
from cortex.sync.consensus.apply import AnswerReader, StaleDecision
from cortex.sync.consensus.batches import BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, CommandBatch
from cortex.sync.consensus.housekeeping import wait_for_event
from cortex.sync.consensus.position import OrderPosition

# A batch whose callers timed out may still be committed. This many recent batches are remembered, so that their vote
# reasons can still be stored.
SENT_BATCHES_MAX = 8
GATHER_SECONDS_MAX = 0.015

# Prepares a command in a read transaction. Returns the encoded command, and a function that reads its result once it is
# applied.
PrepareCommand = Callable[[Tx], tuple[bytes, AnswerReader]]


@dataclass(eq=False)
class WaitingCaller:
    """A caller that waits for its command. If `prepare` is None, it waits for any batch sent after it arrived."""

    prepare: PrepareCommand | None
    future: asyncio.Future[object]
    is_sent: bool = False

    def finish(self, outcome: object) -> None:
        if self.future.done():
            return
        if isinstance(outcome, Exception):
            self.future.set_exception(outcome)
        else:
            self.future.set_result(outcome)

    def give_up(self, cause: CortexError) -> None:
        if self.is_sent and self.prepare is not None:
            self.finish(OutcomeUnknown(cause.message))
        else:
            self.finish(Unavailable(cause.message, cause.hint, cause.retry_after_ms))


@dataclass
class _SentBatch:
    number: int
    batch: CommandBatch
    callers: list[WaitingCaller]
    readers: list[AnswerReader]
    begun: float = field(default_factory=time.monotonic)


class ProposalQueue:
    """One node's waiting callers. Its in-flight batches all claim the same number, so at most one is committed."""

    def __init__(self, database: Database, node: str) -> None:
        self._database = database
        self._node = node
        self._waiting: deque[WaitingCaller] = deque()
        self._sent: deque[_SentBatch] = deque(maxlen=SENT_BATCHES_MAX)
        # How many callers just got a result and may send another command, and the deadline for waiting for them.
        self._expected = 0
        self._gather_until = 0.0
        self._gathered = asyncio.Event()

    @property
    def readers(self) -> dict[str, list[AnswerReader]]:
        return {sent.batch.id: sent.readers for sent in self._sent}

    def add(self, prepare: PrepareCommand | None) -> WaitingCaller:
        while self._waiting and self._waiting[0].future.done():
            self._waiting.popleft()
        if len(self._waiting) >= limits.QUEUE_OPS_MAX:
            raise Unavailable(
                f"too many changes are waiting for the cluster (limit {limits.QUEUE_OPS_MAX})", "try again", 100
            )
        caller = WaitingCaller(prepare, asyncio.get_running_loop().create_future())
        self._waiting.append(caller)
        self._expected -= 1
        if self._expected == 0:
            self._gathered.set()
        return caller

    async def choose_batch(self, position: OrderPosition, may_propose: Callable[[], bool]) -> CommandBatch | None:
        """Return the batch to send: the previous one if a caller is still waiting for it, otherwise a new one."""
        if self._sent and not all(caller.future.done() for caller in self._sent[-1].callers):
            return self._sent[-1].batch
        await self._wait_for_more_callers()
        while callers := self._select_callers(may_propose):
            number = position.get_next_number(self._node)
            previous = position.last_ids.get(self._node, "")
            sent = _SentBatch(number, CommandBatch(secrets.token_hex(8), PROTOCOL, previous, []), [], [])
            await self._fill_batch(sent, callers)
            if sent.callers:
                self._sent.append(sent)
                return sent.batch
        return None

    def complete_callers(self, position: OrderPosition, outcomes: Mapping[str, list[object]]) -> None:
        """Deliver the applied batch's results. If another batch took a batch's number, its callers must retry."""
        while self._sent and self._sent[0].number < position.get_next_number(self._node):
            sent = self._sent.popleft()
            now = time.monotonic()
            self._expected, self._gather_until = len(sent.callers), now + min(now - sent.begun, GATHER_SECONDS_MAX)
            answers = iter(outcomes.get(sent.batch.id, ()))
            for caller in sent.callers:
                if sent.batch.id not in outcomes:
                    caller.finish(StaleDecision())
                else:
                    caller.finish(None if caller.prepare is None else next(answers))

    def give_up_sent(self, cause: CortexError) -> None:
        while self._sent:
            for caller in self._sent.pop().callers:
                caller.give_up(cause)

    def give_up_all(self, cause: CortexError) -> None:
        self.give_up_sent(cause)
        while self._waiting:
            self._waiting.pop().give_up(cause)

    async def _wait_for_more_callers(self) -> None:
        """Wait briefly for busy clients to send their next command, so that they share one batch instead of two."""
        if self._expected > 0 and (seconds := self._gather_until - time.monotonic()) > 0:
            self._gathered.clear()
            await wait_for_event(self._gathered, seconds)

    def _select_callers(self, may_propose: Callable[[], bool]) -> list[WaitingCaller]:
        self._waiting = deque(caller for caller in self._waiting if not (caller.is_sent or caller.future.done()))
        allowed = bool(self._waiting) and may_propose()
        return [caller for caller in self._waiting if allowed or caller.prepare is None][:BATCH_COMMANDS_MAX]

    async def _fill_batch(self, sent: _SentBatch, callers: list[WaitingCaller]) -> None:
        decisions = await self._database.read(lambda tx: _prepare_commands(tx, callers))
        for caller, decision in zip(callers, decisions, strict=False):
            if isinstance(decision, Exception):
                caller.finish(decision)
            elif not caller.future.done():
                caller.is_sent = True
                sent.callers.append(caller)
                if decision is not None:
                    sent.batch.commands.append(Raw(decision[0]))
                    sent.readers.append(decision[1])


def _prepare_commands(tx: Tx, callers: list[WaitingCaller]) -> list[tuple[bytes, AnswerReader] | Exception | None]:
    """Prepare the commands of as many callers as fit in a batch."""
    decisions: list[tuple[bytes, AnswerReader] | Exception | None] = []
    size = 0
    for caller in callers:
        try:
            decision = None if caller.prepare is None else caller.prepare(tx)
            if decision is not None:
                size += len(decision[0])
                if size > BATCH_BYTES_MAX and decisions:
                    break
                batches.decode_command(decision[0])  # A command that cannot be decoded would halt every member.
            decisions.append(decision)
        except Exception as error:  # noqa: BLE001  # only this caller gets the error; the rest of the batch continues
            decisions.append(to_caller_error(error, tx.filename))
    return decisions
