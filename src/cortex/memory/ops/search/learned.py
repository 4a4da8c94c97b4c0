"""The records of `cortex learn` in operations that read, and the server's facts that they name."""

from cortex.base.request_base import Run
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.sources import Sources
from cortex.memory.state_records import has_learn_records
from cortex.sessions.learned.opening import NAMED_FACTS_MAX, open_records


async def has_learned(sources: Sources) -> bool:
    private = sources.private
    if private is None:
        return False
    exists = private.database.try_read_now(has_learn_records)
    return await private.database.read(has_learn_records) if exists is None else exists


async def fetch_named(sources: Sources, *, with_assessed: bool = False) -> dict[str, Fact]:
    """Fetch the server's facts that the records name."""
    private = sources.contexts[-1]
    if private.server is None or not await has_learned(sources):
        return {}
    from cortex.memory.ops.search.hook_request import SelectHookFacts  # only a server's client needs it

    def list_ids(files: list[FactSource], now: str) -> list[str]:
        records = open_records(files, TimeView(now), {})
        return records.list_server_ids(private.is_on_server, with_assessed=with_assessed) if records else []

    fact_ids = await sources.read(build_system_filters(None), list_ids)
    hidden = await sources.find_hidden_project()
    named: dict[str, Fact] = {}
    for start in range(0, len(fact_ids), NAMED_FACTS_MAX):
        selected = await private.server(SelectHookFacts(prompt="", named=fact_ids[start : start + NAMED_FACTS_MAX]))
        named |= selected.hide_project(hidden).named
    return named


async def select_briefed(run: Run, project: str | None, fact_ids: list[str]) -> set[str]:
    """Return those of these current facts that may enter the caller's briefings."""
    from cortex.memory.ops.search.hook_request import SelectHookFacts  # few requests need it

    briefed: set[str] = set()
    for start in range(0, len(fact_ids), NAMED_FACTS_MAX):
        request = SelectHookFacts(prompt="", project=project, named=fact_ids[start : start + NAMED_FACTS_MAX])
        briefed.update((await run(request)).named)
    return briefed
