"""The `cortex check` command, which tests facts against the repository and past sessions."""

import asyncio
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import click
from msgspec import structs

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import exit_codes, sandbox, terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.commands.learn import print_problems, read_reply
from cortex.cli.load_settings import load
from cortex.cli.output import checking as output
from cortex.cli.output.checking import render_session_errors
from cortex.cli.run import follow_project, print_result
from cortex.client.learning import open_target
from cortex.errors import CortexError, Invalid
from cortex.sessions.learning.model import ConfiguredModel
from cortex.sessions.learning.models.choosing import choose_model
from cortex.sessions.learning.planning import DEFAULT_DAYS
from cortex.settings import Settings
from cortex.trust.checking import runs
from cortex.trust.checking.checkup import Checkup, open_checkup
from cortex.trust.checking.model import CheckReport


@dataclass(frozen=True, kw_only=True)
class CheckOptions:
    """The options of a run."""

    ids: tuple[str, ...]
    via: str | None
    since: str | None
    max_tokens: int | None
    yes: bool
    as_json: bool


class CheckStep(CheckReport, frozen=False, kw_only=True):  # type: ignore[misc]
    """The result of --print or --apply. `text` is the request or the search results, or null if there are none."""

    text: str | None


@click.command(cls=CommandLine, remote=True)
@click.argument("ids", metavar="[ID]...", nargs=-1)
@click.option("--via", metavar="CLIENT|URL", help="Ask this client or OpenAI-compatible API.")
@click.option(
    "--since",
    metavar="TIME",
    help=f"Read sessions, and count removals as new, from then on.  [default: {DEFAULT_DAYS}d]",
)
@click.option(
    "--max-tokens",
    metavar="N",
    type=click.IntRange(min=runs.RUN_TOKENS_MIN),
    help=f"Send at most this many tokens.  [default: {runs.RUN_TOKENS}]",
)
@click.option("--yes", is_flag=True, help="Agree to send facts and source code to the model.")
@click.option("--print", "print_only", is_flag=True, help="Print the next request, and send nothing.")
@click.option("--apply", metavar="FILE", help="Apply a model's reply to a printed request. `-` reads standard input.")
@click.pass_context
def check(ctx: click.Context, /, *, print_only: bool, apply: str | None, **shared: Any) -> int:
    """Check facts and rule files against the repository.

    Lists the paths and scripts that are gone, and the errors that keep returning in agent sessions. If you agree, a
    language model then checks facts against the default branch: proposals, contested facts, rule files and the most
    delivered facts, or those that you name. Each result is a vote with a verified quote. No file is changed. The exit
    code is 1 if there are new findings.
    """
    options = CheckOptions(**shared, as_json=read_globals(ctx).json)
    is_step = print_only or apply is not None
    has_run_options = options.via or options.since or options.max_tokens or options.yes
    if is_step and (has_run_options or (print_only and apply is not None)):
        raise Invalid("cannot combine --print or --apply with each other, or with options of a run", "omit them")
    if options.since is not None:
        times.read_span(options.since, times.now())  # an invalid time must not create a database
    # The MCP prompt passes --db to these two steps, only to locate the memory.
    settings = load(read_globals(ctx), is_installed=is_step).settings
    sandbox.check_event_loop()
    follow_project(settings)
    if is_step:
        return asyncio.run(_run_step(settings, None if apply is None else read_reply(apply), options))
    return _run_check(settings, options)


def _run_check(settings: Settings, options: CheckOptions) -> int:
    folder = get_current_folder()
    screen = terminal.detect_screen()

    async def prepare(stack: ExitStack) -> tuple[Checkup, ConfiguredModel | None]:
        async with open_target(settings, folder) as target:
            checkup = await open_checkup(target, folder, stack)
            if not options.ids:
                await checkup.find_without_model(target, folder, options.since)
            try:
                await checkup.select_facts(target, options.ids)
                return checkup, choose_model(settings, None, options.via, folder=folder) if checkup.due else None
            except CortexError as error:
                if options.ids:
                    raise
                # The part without a model is useful by itself, so it fails only if the user asked for more.
                is_wanted = options.yes or options.via is not None
                (checkup.report.problems if is_wanted else checkup.report.notes).append(f"no model was asked: {error}")
                return checkup, None

    async def execute(checkup: Checkup, model: ConfiguredModel) -> None:
        def show_progress() -> None:
            terminal.note([f"Checked {len(checkup.report.checked)} of {format_count(len(checkup.due), 'fact')}."])

        async with open_target(settings, folder) as target:
            await runs.run_model(checkup, target, model, options.max_tokens or runs.RUN_TOKENS, show_progress)

    with ExitStack() as stack:
        checkup, model = asyncio.run(prepare(stack))
        report = checkup.report
        if not options.as_json and report.sessions is not None:
            terminal.say(output.render_gone(report.gone, screen))
            terminal.say(render_session_errors(report.sessions, screen))
        is_sent = model is not None and _ask_for_consent(checkup, model, options)
        if model is not None and is_sent:
            asyncio.run(execute(checkup, model))
    report.new = report.count_new()
    if options.as_json:
        print_result(report, as_json=True)
    else:
        terminal.say(output.render_contradictions(report, screen, is_new=False))
        terminal.say(output.render_contradictions(report, screen, is_new=True))
        if is_sent:
            terminal.say(output.render_summary(report))
        elif report.facts_left == 0:
            terminal.say(["No fact waits for a model's check."])
    return print_problems(report.problems, report.notes) or (exit_codes.REFUSED if report.new else exit_codes.DONE)


def _ask_for_consent(checkup: Checkup, model: ConfiguredModel, options: CheckOptions) -> bool:
    """Consent to `learn` does not count, since that sends no source code. An event loop would hold back Ctrl-C."""
    if not options.yes and (options.as_json or not terminal.is_interactive()):
        advice = f"To send them with source code to {model.describe()}, pass --yes."
        remarks = checkup.report.problems if options.ids else checkup.report.notes
        remarks.append(f"A model can check {format_count(len(checkup.due), 'fact')}. {advice}")
        return False
    terminal.note(output.describe_plan(checkup, model, options.max_tokens or runs.RUN_TOKENS))
    if not (options.yes or terminal.confirm("Send this now?")):
        terminal.note(["Nothing was sent."])
        return False
    terminal.note(["Waiting for the model. If you stop with Ctrl-C, the next run continues from there."])
    return True


async def _run_step(settings: Settings, reply: str | None, options: CheckOptions) -> int:
    """Print the next request, or apply a reply. Findings do not fail a step, so that an agent goes on."""
    folder = get_current_folder()
    async with open_target(settings, folder) as target:
        with ExitStack() as stack:
            checkup = await open_checkup(target, folder, stack)
            await checkup.select_facts(target, options.ids)
            text = runs.print_request(checkup) if reply is None else await runs.apply_reply(checkup, target, reply)
    report = checkup.report
    report.new = report.count_new()
    if options.as_json:
        print_result(CheckStep(**structs.asdict(report), text=text or None), as_json=True)
    elif text:
        terminal.say(terminal.format_block(text, "") if terminal.is_terminal(sys.stdout) else [text])
    elif reply is None:
        terminal.note(["No fact waits for a model's check."])
    if report.checked and not options.as_json:
        terminal.say(output.render_contradictions(report, terminal.detect_screen(), is_new=True))
        terminal.say(output.render_summary(report))
    return print_problems(report.problems, report.notes)
