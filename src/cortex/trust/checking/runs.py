"""Takes the due facts through a model, or through an agent that carries the requests itself."""

import asyncio
from collections.abc import Callable, Sequence

from cortex.base import token_count
from cortex.base.ids import shorten_id
from cortex.base.providers.causes import ProviderError
from cortex.errors import CortexError, TooLarge
from cortex.sessions.learning.model import LanguageModel, UnusableReply
from cortex.sessions.learning.target import LearnTarget
from cortex.trust.checking import prompts, searching
from cortex.trust.checking.checkup import Checkup
from cortex.trust.checking.selection import DueFact
from cortex.trust.checking.verdicts import VerifiedReply, verify_reply

RUN_TOKENS = 200_000
RUN_TOKENS_MIN = 20_000
# A batch of facts takes up to this many requests. The last one allows no searches.
ROUNDS = 4
RESULT_TOKENS_MAX = 8_000
RESULT_TOKENS_MIN = 1_000
# Claude Code shows 30,000 characters of a command's output.
PRINTED_RESULT_TOKENS = 6_000
# A run ends after this many refused requests or unusable replies.
FAILURES_MAX = 8
_FEEDBACK_TOKENS = 200
# For the heading and the line breaks around a round's results.
_FRAME_TOKENS = 20


async def run_model(
    checkup: Checkup, target: LearnTarget, model: LanguageModel, max_tokens: int, on_batch: Callable[[], None]
) -> None:
    """Check the due facts until the tokens are spent. The caller must have the user's consent."""
    try:
        await _ModelRun(checkup, target, model, max_tokens).check_all(on_batch)
    except CortexError as error:
        checkup.report.problems.append(str(error))
    await checkup.read_admissions(target)


class _ModelRun:
    """A run in progress."""

    def __init__(self, checkup: Checkup, target: LearnTarget, model: LanguageModel, max_tokens: int) -> None:
        self._checkup = checkup
        self._report = checkup.report
        self._target = target
        self._model = model
        self._max_tokens = max_tokens
        self._listing = searching.list_folders(checkup.files.paths)
        self._failures = 0

    async def check_all(self, on_batch: Callable[[], None]) -> None:
        waiting = self._checkup.due
        while waiting:
            batch = prompts.take_batch(waiting)
            if not await self._check_or_split(batch):
                break
            waiting = waiting[len(batch) :]
            on_batch()
        if waiting and not self._report.tokens:
            raise TooLarge(f"the first facts do not fit in {self._max_tokens:,} tokens", "raise --max-tokens")

    async def _check_or_split(self, batch: list[DueFact]) -> bool:
        """Return False if the tokens are spent. A fact that makes requests fail must not hold up the others."""
        result_tokens = self._plan_result_tokens(batch)
        if result_tokens < RESULT_TOKENS_MIN:
            return False
        try:
            await self._check_batch(batch, result_tokens)
        except (UnusableReply, ProviderError) as error:
            self._failures += 1
            if self._failures >= FAILURES_MAX or (isinstance(error, ProviderError) and not error.is_refusal):
                raise
            done = {checked.id for checked in self._report.checked}
            rest = [item for item in batch if item.fact.id not in done]
            if len(rest) > 1:
                middle = len(rest) // 2
                return await self._check_or_split(rest[:middle]) and await self._check_or_split(rest[middle:])
            self._report.problems += (f"cannot check {shorten_id(item.fact.id)}: {error}" for item in rest)
        return True

    def _plan_result_tokens(self, batch: list[DueFact]) -> int:
        """Return the room for one round's results, so that all rounds fit. A hurried verdict would stay for good."""
        fixed = token_count.count(prompts.build_request(batch, self._listing, [], ROUNDS - 1))
        room = self._max_tokens - self._report.tokens - ROUNDS * fixed
        return min(RESULT_TOKENS_MAX, room // sum(range(ROUNDS)) - _FEEDBACK_TOKENS - _FRAME_TOKENS)

    async def _check_batch(self, batch: list[DueFact], result_tokens: int) -> None:
        files = self._checkup.files
        results: list[str] = []
        for number in range(1, ROUNDS + 1):
            request = prompts.build_request(batch, self._listing, results, ROUNDS - number)
            self._report.tokens += token_count.count(request)
            reply = await asyncio.to_thread(verify_reply, files, batch, await self._model.ask(request))
            await _record_results(self._checkup, self._target, batch, reply)
            batch = [item for item in batch if item.label not in reply.results]
            if not batch or number == ROUNDS:
                break
            results.append(await asyncio.to_thread(searching.run_searches, files, reply.searches, result_tokens))
            results.append(token_count.cut("\n".join(reply.rejections), _FEEDBACK_TOKENS))
        self._report.problems += reply.rejections
        if batch:
            names = ", ".join(shorten_id(item.fact.id) for item in batch)
            self._report.problems.append(f"the model gave no valid verdict for {names}")


async def _record_results(
    checkup: Checkup, target: LearnTarget, asked: Sequence[DueFact], reply: VerifiedReply
) -> None:
    for item in asked:
        if item.label in reply.results:
            await checkup.record_result(target, item, reply.results[item.label])


def print_request(checkup: Checkup) -> str | None:
    """Return the first request for the next facts. Nothing is stored, so it is the same until they have verdicts."""
    if not checkup.due:
        return None
    listing = searching.list_folders(checkup.files.paths)
    return prompts.build_request(prompts.take_batch(checkup.due), listing, [], ROUNDS - 1)


async def apply_reply(checkup: Checkup, target: LearnTarget, text: str) -> str:
    """Record the verdicts in the reply to a printed request, and return the results of its searches."""
    reply = await asyncio.to_thread(verify_reply, checkup.files, checkup.due, text)
    await _record_results(checkup, target, checkup.due, reply)
    await checkup.read_admissions(target)
    checkup.report.problems += reply.rejections
    return await asyncio.to_thread(searching.run_searches, checkup.files, reply.searches, PRINTED_RESULT_TOKENS)
