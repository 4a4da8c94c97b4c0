"""Opens the memory for `cortex learn`, whether its shared facts are local or on a server."""

from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cortex.app import App
from cortex.base.request_base import Run
from cortex.client.client import Client
from cortex.client.opening import open_memory
from cortex.errors import Invalid
from cortex.memory.projects.project_location import locate_project
from cortex.sessions.learning import planning, runs
from cortex.sessions.learning.messages import learn_from_messages
from cortex.sessions.learning.model import LearnReport, UserLearnReport
from cortex.sessions.learning.models.choosing import choose_application_model
from cortex.sessions.learning.models.function import FunctionModel
from cortex.sessions.learning.target import LearnTarget
from cortex.settings import Settings, holds_projects
from cortex.settings.connections import bind_settings, unbind_settings

if TYPE_CHECKING:
    from cortex.client.lifetime import OpenMemory


@asynccontextmanager
async def open_target(settings: Settings, folder: Path) -> AsyncIterator[LearnTarget]:
    async with open_memory(unbind_settings(settings), folder) as memory:
        yield await make_target(memory)


async def make_target(app: App | Client) -> LearnTarget:
    if isinstance(app, Client):
        return LearnTarget(app.settings, app.call, await app.open_private(), local=None)
    ctx = app.current_context()
    settings = bind_settings(ctx.settings, ctx.caller.project)
    private = replace(await ctx.private.open(ctx), is_on_server=partial(holds_projects, settings))
    return LearnTarget(settings, app.call, private, local=ctx)


async def learn_in_view(
    app: OpenMemory, call: Run, user: str, function: Callable[[str], Any] | None
) -> UserLearnReport:
    return await learn_from_messages(call, user, choose_application_model(app.settings, function).ask)


async def learn_with_function(
    app: App | Client,
    function: Callable[[str], Any],
    folder: Path,
    *,
    since: str | None,
    clients: Collection[str],
    max_tokens: int | None,
) -> LearnReport:
    model = FunctionModel(function)
    target = await make_target(app)
    if (project := locate_project(target.settings, folder).name) != target.project:
        raise Invalid(
            f"cannot learn into {target.project} from a folder of the project {project}",
            f"open the memory with `project={project!r}`",
        )
    plan = await planning.plan_run(target, await planning.read_unread(target, folder, since, clients), max_tokens)
    return await runs.execute_run(target, plan, dict.fromkeys(plan.sizes, model))
