"""Selection of the text renderer for a response."""

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct

from cortex.cli.output import facts, plain
from cortex.cli.terminal import Screen, format_block
from cortex.dispatch.catalog import find_output

# Renderers return lines that are safe to print, because they escape user and model text with `terminal`. The keys are
# unique class names instead of classes, so that a command does not import other operations.
_RENDERERS_BY_NAME: dict[str, Callable[[Any, Screen], Iterable[str]]] = {
    "StoredFact": facts.render_stored,
    "StoredFacts": facts.render_stored_batch,
    "WrittenFact": facts.render_revised,
    "ChangedFact": facts.render_changed,
    "PinResult": facts.render_pin_result,
    "FactView": facts.render_fact_details,
    "FactPage": facts.render_page,
    "FactHistory": facts.render_history,
    "SearchResult": facts.render_search_results,
    "Briefing": facts.render_briefing,
    "ForgetReceipt": facts.render_forget_receipt,
    "Projects": facts.render_projects,
    "RenamedProject": facts.render_renamed_project,
    "BackedUp": plain.render_nonempty_fields,
    "Embedded": plain.render_nonempty_fields,
    "FullBackup": plain.render_nonempty_fields,
    "ExportReport": facts.render_export,
}


def render_result(result: Struct, screen: Screen) -> list[str]:
    if (output := find_output(result)) is not None:
        return [line for text in output.text(result) for line in format_block(text, "")]
    return list(_find_renderer(type(result))(result, screen))


def _find_renderer(response: type[Struct]) -> Callable[[Any, Screen], Iterable[str]]:
    if response.__name__ in _RENDERERS_BY_NAME:
        return _RENDERERS_BY_NAME[response.__name__]
    from cortex.cli.output.report_renderers import RENDERERS  # imports nearly every operation

    return RENDERERS.get(response, plain.render_fields)
