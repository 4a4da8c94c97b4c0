"""Results for people: a renderer for each type of response that has one, a plain listing for every other."""

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct

from cortex.cli.output import (
    facts,
    plain,
)
from cortex.cli.terminal import Screen, block
from cortex.memory.model import ChangedFact, ForgetReceipt, StoredFact, WrittenFact
from cortex.memory.recall.briefings import Briefing
from cortex.ops.catalog import find_output
from cortex.ops.facts.pin import PinResult
from cortex.ops.facts.projects import Projects, ProjectSummary
from cortex.ops.facts.read import FactHistory, FactPage, FactView
from cortex.ops.facts.write import StoredFacts
from cortex.ops.search.search import SearchResult

# A renderer answers lines that are printable already: everything that people or models wrote went through `terminal`.
_FACT_RENDERERS: dict[type[Struct], Callable[[Any, Screen], Iterable[str]]] = {
    StoredFact: facts.stored,
    StoredFacts: facts.stored_batch,
    WrittenFact: facts.revised,
    ChangedFact: facts.changed,
    PinResult: facts.pin_result,
    FactView: facts.fact_details,
    FactPage: facts.page,
    FactHistory: facts.history,
    SearchResult: facts.search_results,
    Briefing: facts.briefing,
    ForgetReceipt: facts.receipt,
    Projects: facts.projects,
    ProjectSummary: facts.project,
}


def lines(result: Struct, screen: Screen) -> list[str]:
    """A result as lines for people."""
    if (output := find_output(result)) is not None:
        return [line for text in output.text(result) for line in block(text, "")]
    if (renderer := _FACT_RENDERERS.get(type(result))) is None:
        from cortex.cli.output.report_renderers import RENDERERS  # imports nearly every operation

        renderer = RENDERERS.get(type(result), plain.plain)
    return list(renderer(result, screen))
