"""Selection of the text renderer for a response."""

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct

from cortex.cli.output import facts, plain
from cortex.cli.terminal import Screen, block
from cortex.ops.catalog import find_output

# Renderers return lines that are safe to print: they escape all text from users and models with `terminal`.
# These are keyed by class name, which is unique, so that a command does not import other operations.
_RENDERERS_BY_NAME: dict[str, Callable[[Any, Screen], Iterable[str]]] = {
    "StoredFact": facts.stored,
    "StoredFacts": facts.stored_batch,
    "WrittenFact": facts.revised,
    "ChangedFact": facts.changed,
    "PinResult": facts.pin_result,
    "FactView": facts.fact_details,
    "FactPage": facts.page,
    "FactHistory": facts.history,
    "SearchResult": facts.search_results,
    "Briefing": facts.briefing,
    "ForgetReceipt": facts.receipt,
    "Projects": facts.projects,
    "ProjectSummary": facts.project,
    "BackedUp": plain.render_nonempty_fields,
    "FullBackup": plain.render_nonempty_fields,
    "ExportReport": plain.render_nonempty_fields,
}


def lines(result: Struct, screen: Screen) -> list[str]:
    if (output := find_output(result)) is not None:
        return [line for text in output.text(result) for line in block(text, "")]
    return list(_find_renderer(type(result))(result, screen))


def _find_renderer(response: type[Struct]) -> Callable[[Any, Screen], Iterable[str]]:
    if response.__name__ in _RENDERERS_BY_NAME:
        return _RENDERERS_BY_NAME[response.__name__]
    if response.__name__ == "Status":
        from cortex.cli.output import reports  # `status` is common too, but other commands do not need this module

        return reports.status
    from cortex.cli.output.report_renderers import RENDERERS  # imports nearly every operation

    return RENDERERS.get(response, plain.plain)
