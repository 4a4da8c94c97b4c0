"""The `cortex review` command. It runs an interactive review, lists the queue, or applies scripted decisions."""

import shlex
import sys
from contextlib import chdir
from typing import TYPE_CHECKING, Any, cast

import click

from cortex.base.plurals import format_count
from cortex.base.system.invocation import require_own_process
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load
from cortex.errors import Conflict, Invalid
from cortex.memory.ops.review.model import DecideReview

if TYPE_CHECKING:
    from cortex.memory.ops.review.model import ListReview, ReviewOutcome
    from cortex.settings import Settings

_KINDS = "disputed, update, stale, changed, unconfirmed, duplicates, junk, new or unshared"


@click.command(cls=CommandLine, remote=True)
@click.argument("items", nargs=-1, metavar="[ITEM...]")
@click.option(
    "--kind", "kinds", multiple=True, metavar="KIND", help=f"Review only this kind: {_KINDS}. May be repeated."
)
@click.option("--all-projects", is_flag=True, help="Review every project.")
@click.option("--decide", "action", metavar="ACTION", help="Apply an action to the ITEMs, or to all items of a --kind.")
@click.option("--text", help="The new text for `--decide edit`.")
@click.option("--yes", is_flag=True, help="Skip the confirmation for --decide with --kind.")
@click.option("--undo", is_flag=True, help="Undo your latest decision, or those whose `undo` values you pass.")
@click.option("--limit", type=int, metavar="N", help="List up to N items in full.  [default with --json: 50]")
@click.option("--offset", type=int, metavar="N", help="Skip the first N items of the list.")
@click.option("--before", metavar="CURSOR", help="Review older facts, from the cursor that a list printed.")
@click.pass_context
def review(
    ctx: click.Context,
    /,
    items: tuple[str, ...],
    action: str | None,
    text: str | None,
    *,
    yes: bool,
    undo: bool,
    **rest: Any,
) -> int:
    """Review related facts, duplicates, stale facts and junk, with one key for each decision.

    The most harmful items come first. Every decision can be undone, and keeping a fact is your vote for it. Without a
    terminal, the command prints a summary. With --json or --limit, it lists the items in full, for a script to decide:

    \b
      cortex review --json
      cortex review update-8c1d4f3a9c2e-5b07e1 --decide replace
      cortex review --kind junk --decide retract --yes
    """  # noqa: D301 - click needs the backspace character
    # Imported here, so that the help starts fast.
    from cortex.cli.run import call_operation, follow_project, print_result, require_memory
    from cortex.dispatch.invoke import decode
    from cortex.memory.ops.review import deciding, listing, undoing

    options = read_globals(ctx)
    selection = {name: value for name, value in rest.items() if value is not False and value not in (None, ())}
    _check_options(items, action, selection, has_text=text is not None, undo=undo)
    settings = load(options).settings
    require_memory(settings, options)
    if undo:
        return print_result(call_operation(settings, decode(undoing.undo, {"decisions": items})), as_json=options.json)
    if items:
        decision = decode(deciding.decide, {"items": items, "action": action, "text": text})
        return print_result(call_operation(settings, decision), as_json=options.json)
    request = cast("ListReview", decode(listing.list_queue, selection))
    follow_project(settings)
    if request.project:
        settings = _enter_project(ctx, settings, request.project)
    if action is not None:
        outcome = _decide_kinds(settings, request, action, yes=yes)
        return print_result(outcome, as_json=options.json)
    has_terminal = terminal.is_interactive() and terminal.is_terminal(sys.stdout)
    if options.json or "limit" in selection or (request.offset and not has_terminal):
        return print_result(call_operation(settings, request), as_json=options.json)
    if not has_terminal:
        return _print_summary(settings, request)
    from cortex.cli.review.sitting import review_at_terminal

    return review_at_terminal(settings, request)


def _print_summary(settings: Settings, request: ListReview) -> int:
    """Print the start of the queue, with the items that need a decision first."""
    from cortex.cli.output.review import format_summary
    from cortex.cli.run import call_operation

    queue = call_operation(settings, request)
    pending = [item for item in queue.items if not item.optional]
    if len(queue.items) == request.limit and (narrowed := request.narrow_to_pending(queue)):
        pending = [item for item in call_operation(settings, narrowed).items if not item.optional]
    optional = [item for item in queue.items if item.optional]
    terminal.say(format_summary(queue, [*pending, *optional], terminal.detect_screen()))
    return queue.exit_code


def _check_options(
    items: tuple[str, ...], action: str | None, selection: dict[str, Any], *, has_text: bool, undo: bool
) -> None:
    if undo and (action is not None or has_text or selection):
        raise Invalid("cannot combine --undo with other options", "run `cortex review --undo` alone")
    if items and not undo and action is None:
        raise Invalid("no action specified for the items", "pass --decide ACTION")
    if items and selection:
        raise Invalid("cannot combine item ids with a filter", "pass item ids, or select items with --kind")
    if has_text and not items:
        raise Invalid("--text needs an item", "run `cortex review ITEM --decide edit --text TEXT`")
    if action is not None and not items and (set(selection) - {"all_projects", "before"}) != {"kinds"}:
        raise Invalid("no items selected", "pass item ids, or --kind without --limit and --offset")


def _enter_project(ctx: click.Context, settings: Settings, project: str) -> Settings:
    """Make a project of another server the caller's. A decision names only ids, which go to the caller's server."""
    from msgspec import structs

    from cortex.settings import get_default_project
    from cortex.settings.connections import find_connection

    if find_connection(settings, project) == find_connection(settings, get_default_project(settings, None)):
        return settings
    require_own_process()
    ctx.with_resource(chdir(settings.db.parent))  # This folder's clone and subfolder belong to another project.
    return structs.replace(settings, project=project)


def _decide_kinds(settings: Settings, request: ListReview, action: str, *, yes: bool) -> ReviewOutcome:
    from msgspec import structs

    from cortex.cli.run import call_operation
    from cortex.dispatch.invoke import decode
    from cortex.memory.ops.review import deciding
    from cortex.memory.ops.review.actions import ACTIONS
    from cortex.memory.ops.review.model import REVIEW_ITEMS_MAX, ReviewItem, describe_left_items, join_outcomes

    for kind in request.kinds:
        if action not in (names := [one.name for one in ACTIONS[kind] if not one.needs_text]):
            raise Invalid(
                f"cannot apply {action[:40]!r} to all items of the kind {kind!r}", f"use {' or '.join(names)}"
            )
    listed: list[ReviewItem] = []
    while True:
        queue = call_operation(settings, structs.replace(request, limit=REVIEW_ITEMS_MAX, offset=len(listed)))
        listed += queue.items
        if len(queue.items) < REVIEW_ITEMS_MAX:
            break
    taken = [item.id for item in listed if item.allows_bulk(action)]
    pages = [taken[start : start + REVIEW_ITEMS_MAX] for start in range(0, len(taken), REVIEW_ITEMS_MAX)]
    count = format_count(len(taken), "item")
    if taken and not yes and not (terminal.is_interactive() and terminal.confirm(f"Apply `{action}` to {count}?")):
        raise Conflict(f"nothing was decided: this would apply `{action}` to {count}", "pass --yes to confirm")
    decisions = (cast("DecideReview", decode(deciding.decide, {"items": ids, "action": action})) for ids in pages)
    outcome = join_outcomes([call_operation(settings, decision) for decision in decisions])
    notes = [] if listed or queue.incomplete else ["There are no items of that kind to review."]
    notes += [f"Older facts were not examined: add --before={shlex.quote(queue.older)}"] if queue.older else []
    if queue.incomplete:
        notes += queue.notes
    left = [item for item in listed if not item.allows_bulk(action)]
    notes += describe_left_items(left, action)
    ok = outcome.ok and not left and not queue.incomplete
    return structs.replace(outcome, ok=ok, notes=list(dict.fromkeys((*outcome.notes, *notes))))
