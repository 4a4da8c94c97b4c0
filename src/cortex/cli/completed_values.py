"""Shell completion of the values that depend on the memory: fact ids, projects, types and tags."""

from contextlib import suppress

import click
from click.shell_completion import CompletionItem

from cortex import settings
from cortex.base.ids import shorten_id
from cortex.cli import terminal
from cortex.cli.click_classes import read_globals
from cortex.cli.run import call_operation
from cortex.errors import CortexError
from cortex.memory.model import KNOWN_TYPES
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.facts.read import ListFacts

# Ids, types and tags are taken from this many of the most recently changed facts.
_RECENT_FACTS = 200
_DESCRIPTION_CHARS = 60
# bash inserts a completion without quotes, and anyone who shares the memory can choose a name.
_SAFE_PUNCTUATION = "_-./@+:"


def list_completions(ctx: click.Context, kind: str, incomplete: str) -> list[CompletionItem]:
    described = dict.fromkeys(sorted(KNOWN_TYPES), "") if kind == "type" else {}
    with suppress(CortexError):  # An error would garble the line being typed. Running the command reports it.
        described |= _read_values(ctx, kind)
    return [
        CompletionItem(value, help=terminal.one_line(text) or None)
        for value, text in described.items()
        if value.startswith(incomplete) and all(char.isalnum() or char in _SAFE_PUNCTUATION for char in value)
    ]


def _read_values(ctx: click.Context, kind: str) -> dict[str, str]:
    loaded = settings.load(flags=read_globals(ctx).flags)
    if kind == "project":
        return {project.name: "" for project in call_operation(loaded, ListProjects()).projects}
    facts = call_operation(loaded, ListFacts(limit=_RECENT_FACTS, retracted=ctx.params.get("undo") is True)).facts
    if kind == "id":
        return {shorten_id(fact.id): fact.content[:_DESCRIPTION_CHARS] for fact in facts}
    if kind == "type":
        return {fact.type: "" for fact in facts}
    return {tag: "" for fact in facts for tag in fact.tags}
