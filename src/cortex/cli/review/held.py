"""The one question about all learned facts that an erasure holds back."""

import asyncio

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.client.learning import open_target
from cortex.memory.model import Fact
from cortex.sessions.learning import releasing
from cortex.settings import Settings


def ask_about_held(settings: Settings) -> None:
    """Show the held facts, and release them if the user agrees. Call this only at a terminal."""

    async def read() -> list[Fact]:
        async with open_target(settings, get_current_folder()) as target:
            return await releasing.list_held(target)

    async def release() -> int:
        async with open_target(settings, get_current_folder()) as target:
            return await releasing.release_facts(target, held)

    held = asyncio.run(read())
    if not held:
        return
    terminal.note(["You said these before you erased a fact. Its text is gone, so check that none says the same:"])
    terminal.note(f"  {shorten_id(fact.id)}  {terminal.one_line(fact.content)}" for fact in held)
    if not terminal.confirm("Use all of them?"):
        terminal.note(["They wait in `cortex review`. To erase one, run `cortex forget ID`."])
        return
    count = asyncio.run(release())
    terminal.note([f"Agents now see {format_count(count, 'more fact')}."])
    if count < len(held):
        terminal.note([f"Left out {format_count(len(held) - count, 'fact')} that changed in the meantime."])
