"""Starts the background learning of a server, or of a program that has passed `learn` to `cortex.open`."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from cortex.app import App
from cortex.base.system.loop_thread import LoopThread
from cortex.errors import Invalid, Unavailable, make_closed_error
from cortex.ops.context import Context
from cortex.sessions.learned.queue import open_queue
from cortex.sessions.learning.background import STOP_SECONDS, BackgroundLearner, LearningSite, choose_poll_seconds
from cortex.sessions.learning.messages import Ask
from cortex.sessions.learning.models import failures
from cortex.sessions.learning.models.choosing import choose_application_model
from cortex.settings import Settings
from cortex.sync.ops.cluster.status import read_status

if TYPE_CHECKING:
    from cortex.postgres.store import PostgresStore


def choose_model(settings: Settings, function: Callable[[str], Any] | None) -> Ask:
    """Return the model. Raises Invalid if there is none, or if the messages are another machine's to learn from."""
    if settings.url is not None or settings.has_hub_file or settings.hub_url:
        raise Invalid(
            "cannot learn in the background on a server's client or on a device",
            "set serve.learn on the server or hub, or call `for_user(id).learn`",
        )
    # A dropped request may be billed, so only another turn, which is charged, repeats it.
    return choose_application_model(settings, function, failures.RETRIES._replace(repeats_drops=False)).ask


@asynccontextmanager
async def learn_in_server(memory: App | PostgresStore, settings: Settings) -> AsyncIterator[None]:
    """Learn on the running event loop until the block ends."""
    learner = BackgroundLearner(partial(_find_site, memory), choose_model(settings, None), settings)
    task = asyncio.create_task(learner.run())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task], timeout=STOP_SECONDS)


class ProgramLearner:
    """The learning thread of a program, in one process.

    A forked child shares the connections of a model's client that its parent has used, and could receive the parent's
    replies. So a process that forks before it has added a message or asked the model, as `gunicorn --preload` does,
    leaves the learning to its children until it adds one. The children of any other process do not learn.
    """

    def __init__(self, open_memory: Callable[[], Any], settings: Settings, model: Ask) -> None:
        self._has_handed_over = False
        self._open_memory = open_memory
        self._settings = settings
        self._is_in_use = False
        self._model = model
        self._thread = LoopThread("cortex-learning", partial(asyncio.sleep, 0), make_closed_error)
        self._thread.submit(self._run())

    def mark_in_use(self) -> None:
        self._is_in_use = True
        self._has_handed_over = False

    def enter_parent(self) -> None:
        self._has_handed_over = not self._is_in_use

    def enter_child(self) -> ProgramLearner | None:
        return None if self._is_in_use else ProgramLearner(self._open_memory, self._settings, self._model)

    def close(self) -> None:
        self._thread.close()

    async def _ask(self, prompt: str) -> str:
        self.mark_in_use()
        try:
            return await self._model(prompt)
        except (SystemExit, asyncio.CancelledError) as error:  # either would end the learning without a trace
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            raise Unavailable(f"the model function raised {type(error).__name__}", "raise an Exception") from None

    async def _run(self) -> None:
        await asyncio.sleep(choose_poll_seconds(self._settings))  # the process may be about to fork or exit
        await BackgroundLearner(self._find_site, self._ask, self._settings).run()

    async def _find_site(self) -> LearningSite | None:
        if self._has_handed_over:
            return None
        return await _find_site(await asyncio.to_thread(self._open_memory))


async def _find_site(memory: App | PostgresStore) -> LearningSite | None:
    if not isinstance(memory, App):
        return LearningSite(
            memory.learning, lambda user, asked: memory.call(asked, replace(memory.caller, project=user))
        )
    ctx = memory.context
    if ctx.settings.has_hub_file or (ctx.settings.roster_path.exists() and not await _leads_cluster(ctx)):
        return None
    return LearningSite(
        open_queue(ctx.database, ctx.settings),
        lambda user, asked: memory.call(asked, context=replace(ctx, caller=replace(ctx.caller, project=user))),
    )


async def _leads_cluster(ctx: Context) -> bool:
    """Check whether this member is the one that learns. If so, fetch what an earlier one has learned."""
    status = await read_status(ctx)
    reachable = [member.node for member in status.members if member.reachable]
    if 2 * len(reachable) <= len(status.members) or (status.leader or min(reachable)) != status.node:
        return False
    await ctx.sync.sync_now()
    return True
