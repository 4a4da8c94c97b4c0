"""The notes with which `forget` says what else it erased, and where the text remains."""

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.memory.erasure_plan import ErasurePlan
from cortex.settings import kept_copies
from cortex.settings.kept_copies import KeptCopy

NAMED_MAX = 20


def describe_plan(plan: ErasurePlan, selected: Collection[str], *, is_preview: bool = False) -> list[str]:
    notes = []
    if others := sorted(set(plan.erased).difference(selected)):
        verb = "This includes" if is_preview else "Also erased:"
        notes.append(f"{verb} {format_count(len(others), 'other version')} ({format_ids(others)})")
    if plan.kept:
        notes.append(f"Versions without the forgotten lines are kept: {format_ids(plan.kept)}")
    if plan.files:
        notes.append(
            f"The text came from {_format_names(plan.files)}, which Cortex does not change: delete it there too. "
            "Imports hold back the forgotten lines"
        )
    if plan.has_headings:
        notes.append("A heading is imported again with any new text below it, so reword it if it must go too")
    if plan.spared:
        command = " ".join(["cortex forget", *map(shorten_id, plan.spared[:NAMED_MAX])])
        notes.append(
            f"Facts that were moved to another project are kept there ({format_ids(plan.spared)}): "
            f"to erase them too, run `{command}`"
        )
    if plan.has_hidden_spared:
        notes.append("A fact was moved to a project that this API key cannot access, and is kept there")
    if plan.copies:
        notes.append(_describe_copies(plan.copies))
    return notes


def describe_former_places(fact_ids: Sequence[str]) -> str:
    return (
        f"Earlier versions of other entries in the file have the text ({format_ids(fact_ids)}): forgetting them also "
        "erases their current versions, which `cortex import --restore-forgotten` brings back from the cleaned file"
    )


def describe_kept_copies(copies: Sequence[KeptCopy], *, is_local: bool) -> str:
    if not is_local:
        return "The server's own backups or .bak files may still contain the text: `cortex doctor` there names them"
    return f"Cortex's own copies may still contain the text; to remove them, run {kept_copies.format_removals(copies)}"


def drop_copies(result: Any, erased: Collection[str]) -> Any:
    """Update the result of an erasure after some of the facts in its `copies` were erased too."""
    copies = [one for one in result.copies if one not in erased]
    if copies == result.copies:
        return result
    note = result.note.replace(f"{_describe_copies(result.copies)}.", f"{_describe_copies(copies)}." if copies else "")
    return structs.replace(result, copies=copies, note=note.replace(".  ", ". ").strip())


def add_copies(result: Any, fact_ids: list[str], paths: list[Path]) -> Any:
    """Add the private facts and local files that still have the text to a server's result."""
    if not (fact_ids or paths):
        return result
    copies = [*result.copies, *fact_ids]
    notes = [_describe_copies(copies)] if copies else []
    note = ". ".join([*notes, *describe_files(paths), drop_copies(result, set(result.copies)).note])
    return structs.replace(result, state="erased" if paths else result.state, copies=copies, note=note)


def describe_files(paths: list[Path]) -> list[str]:
    return [f"{path} may still contain the text" for path in paths]


def format_ids(fact_ids: Sequence[str]) -> str:
    return _format_names([shorten_id(one) for one in fact_ids])


def _describe_copies(fact_ids: Sequence[str]) -> str:
    return f"Other facts still contain some of the text, and are not erased: {format_ids(fact_ids)}"


def _format_names(names: Sequence[str]) -> str:
    more = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {more:,} more" if more > 0 else "")
