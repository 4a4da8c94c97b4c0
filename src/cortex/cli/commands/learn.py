"""The `cortex learn` command, which has a language model find facts in past agent sessions."""

import asyncio
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
from msgspec import Struct, structs

from cortex.base import times
from cortex.base.system.invocation import get_current_folder
from cortex.cli import exit_codes, sandbox, terminal
from cortex.cli.click_classes import CommandLine, read_explicit_options, read_globals
from cortex.cli.load_settings import load
from cortex.cli.output import learning as output
from cortex.cli.review.held import ask_about_held
from cortex.cli.run import follow_project, print_result
from cortex.client.learning import open_target
from cortex.documents.formats.decoding import UTF8, find_encoding, find_unicode_codec
from cortex.errors import Invalid, TooLarge
from cortex.memory.projects.project_location import locate_project
from cortex.sessions.learned import daily
from cortex.sessions.learned.status import DailyLearning, read_daily_learning
from cortex.sessions.learning import consent, planning, printing, runs, undoing
from cortex.sessions.learning.model import ConfiguredModel, LearnReport
from cortex.sessions.learning.transcripts.digests import CLIENTS
from cortex.settings import Settings

REPLY_FILE_BYTES_MAX = 1 << 20

_LAST_RUN = "last"
# The options that select an action other than a run, and the further options that each one accepts.
_ACTIONS = {
    "--print": {"--client", "--since", "--max-tokens", "--yes"},
    "--apply": {"--client", "--yes"},
    "--undo": {"--yes"},
    "--auto": {"--client", "--via", "--max-tokens", "--yes"},
    "--no-auto": {"--yes"},
    "--daily": {"--client", "--via", "--max-tokens", "--yes"},
    "--no-daily": {"--yes"},
}


class Declined(click.exceptions.Exit):
    """The user answered no."""


@dataclass(frozen=True, kw_only=True)
class LearnOptions:
    """The options that several actions share."""

    clients: tuple[str, ...] = ()
    via: str | None = None
    since: str | None = None
    max_tokens: int | None = None
    yes: bool = False
    as_json: bool = False


class NextRequest(Struct, frozen=True):
    """The result of --print. `text` is null if nothing is left."""

    text: str | None
    problems: list[str]
    notes: list[str]


class DailyChoice(Struct, frozen=True):
    """The result of turning background learning on or off."""

    project: str
    daily: DailyLearning | None


@click.command(cls=CommandLine, remote=True)
@click.option(
    "--client",
    "clients",
    multiple=True,
    type=click.Choice(CLIENTS),
    help="Read only this client's sessions. May be repeated.",
)
@click.option("--via", metavar="CLIENT|URL", help="Send everything to this client or OpenAI-compatible API.")
@click.option("--since", metavar="TIME", help=f"Read prompts from this time on.  [default: {planning.DEFAULT_DAYS}d]")
@click.option(
    "--max-tokens",
    metavar="N",
    type=click.IntRange(min=daily.RUN_TOKENS_MIN),
    help=f"Send or print at most this many tokens. Background runs default to {consent.DAILY_TOKENS:,} a day.",
)
@click.option("--yes", is_flag=True, help="Agree without asking. With --print, show an agent other clients' sessions.")
@click.option("--print", "print_only", is_flag=True, help="Print the next request, and send nothing.")
@click.option("--apply", metavar="FILE", help="Store a model's reply to a printed request. `-` reads standard input.")
@click.option("--undo", metavar="[RUN]", is_flag=False, flag_value=_LAST_RUN, help="Undo a run, by default the last.")
@click.option(
    "--auto/--no-auto", "is_auto", default=None, help="Turn learning after each of this project's sessions on or off."
)
@click.option("--daily/--no-daily", "is_daily", default=None, help="Like --auto, but with at most one run a day.")
@click.pass_context
def learn(
    ctx: click.Context,
    /,
    *,
    print_only: bool,
    apply: str | None,
    undo: str | None,
    is_auto: bool | None,
    is_daily: bool | None,
    **shared: Any,
) -> int:
    """Learn rules and decisions from your past agent sessions.

    A language model reads excerpts of this project's sessions in Claude Code, Codex and Gemini CLI, along with stored
    facts. By default, a session goes only to the client that wrote it. Cortex shows the recipients and the size, and
    asks before it sends anything. Learned facts are private, and each has a quote of your own words.
    """
    _check_options(ctx)
    options = LearnOptions(**shared, as_json=read_globals(ctx).json)
    if options.since is not None:
        times.read_span(options.since, times.now())  # an invalid time must not create a database
    # The prompt and the skill pass --db to these two steps, only to locate the memory.
    settings = load(read_globals(ctx), is_installed=print_only or apply is not None).settings
    if is_auto is False or is_daily is False:
        # Ending consent must work even if the memory cannot be opened.
        project = locate_project(settings, get_current_folder()).name
        daily.replace_consent(settings, project, None)
        return _print_daily(settings, project, options)
    sandbox.check_event_loop()
    follow_project(settings)
    if is_auto or is_daily:
        return enable_background_runs(settings, options, is_auto=bool(is_auto))
    if print_only:
        return asyncio.run(_print_request(settings, options))
    if apply is not None:
        return asyncio.run(_apply_reply(settings, read_reply(apply), options))
    if undo is not None:
        return asyncio.run(_undo(settings, undo, options))
    return run_once(settings, options)


def _check_options(ctx: click.Context) -> None:
    explicit = read_explicit_options(ctx)
    passed = [
        option.secondary_opts[0] if explicit[option.name] is False else option.opts[0]
        for option in ctx.command.params
        if option.name in explicit
    ]
    for action in filter(_ACTIONS.__contains__, passed):
        for option in passed:
            if option != action and option not in _ACTIONS[action]:
                raise Invalid(f"cannot combine {action} with {option}", "omit one of them")


def _ask_for_consent(question: str, options: LearnOptions) -> None:
    """Raise unless the user agrees. Call this outside an event loop, which would hold back Ctrl-C."""
    if options.yes:
        return
    if options.as_json or not terminal.is_interactive():
        raise Invalid(
            "nothing was sent: cannot ask for consent without a terminal, or with --json",
            "pass --yes to agree, or read the request first with `cortex learn --print`",
        )
    if not terminal.confirm(question):
        terminal.note(["Nothing was sent or changed."])
        raise Declined(exit_codes.REFUSED)


def run_once(settings: Settings, options: LearnOptions) -> int:
    """Show the size of a run, ask for consent, and run it. Return the exit code."""
    folder = get_current_folder()
    choice = consent.choose_models(settings, folder, options.clients, options.via)

    async def prepare() -> tuple[planning.RunPlan, dict[str | None, ConfiguredModel]]:
        async with open_target(settings, folder) as target:
            digests = await planning.read_unread(target, folder, options.since, options.clients)
            plan, models = await consent.plan_for_models(target, digests, choice, options.max_tokens)
            if models:
                terminal.note(output.describe_plan(target.project, plan, models))
            elif not (options.as_json or plan.digests.problems):
                terminal.say(output.describe_no_sessions(target.project, options.since, options.clients))
            return plan, models

    def show_reply(part: LearnReport, done: int, _total: int) -> None:
        # The number of tidy requests is not known in advance.
        is_tidying = part.judged or done > len(plan.batches)
        step = "Request to tidy stored facts" if is_tidying else f"Request {done} of {len(plan.batches)}"
        terminal.note([f"{step}: {'had a problem' if part.problems else 'done'}"])
        _print_changes(part, options)

    async def execute() -> LearnReport:
        async with open_target(settings, folder) as target:
            report = await runs.execute_run(target, plan, models, on_reply=show_reply)
        if report.sessions and not report.problems:
            daily.clear_failure(settings, target.project)
        return report

    if terminal.is_interactive():
        terminal.note(["Reading sessions and stored facts on this machine."])
    plan, models = asyncio.run(prepare())
    if models:
        _ask_for_consent("Send this now?", options)
        terminal.note(["Waiting for the model. If you stop with Ctrl-C, the next run continues from there."])
    exit_code = _print_summary(asyncio.run(execute()), options)
    if terminal.is_interactive() and not (options.yes or options.as_json):
        ask_about_held(settings)
    return exit_code


def enable_background_runs(settings: Settings, options: LearnOptions, *, is_auto: bool) -> int:
    """Ask for consent to a run after each session or once a day, and record it. Return the exit code."""
    folder = get_current_folder()
    choice = consent.choose_models(settings, folder, options.clients, options.via)
    if choice.errors and (options.clients or not choice.models):
        raise next(iter(choice.errors.values()))

    async def draft() -> daily.DailyConsent:
        async with open_target(settings, folder) as target:
            earlier = daily.find_consent(settings, target.project)
            max_tokens = options.max_tokens or (earlier.max_tokens if earlier else None)
            return consent.draft_daily_consent(target, folder, choice.models, options.via, max_tokens)

    drafted = structs.replace(asyncio.run(draft()), is_auto=is_auto)
    terminal.note(output.describe_daily(drafted, choice.models))
    _ask_for_consent(f"Learn {'after each session' if is_auto else 'once a day'} in the background?", options)
    daily.replace_consent(settings, drafted.project, drafted)
    return _print_daily(settings, drafted.project, options)


def _print_daily(settings: Settings, project: str, options: LearnOptions) -> int:
    result = DailyChoice(project, read_daily_learning(settings, project))
    if options.as_json:
        return print_result(result, as_json=True)
    if result.daily is None:
        terminal.say([f"Background learning is off for {terminal.one_line(project)}."])
        return exit_codes.DONE
    name = "Learning after each session" if result.daily.is_auto else "Daily learning"
    terminal.say([f"{name} is on for {terminal.one_line(project)}."])
    terminal.say(["The hooks of `cortex install --hooks` start it.", "To end it, run `cortex learn --no-auto`."])
    return exit_codes.DONE


async def _print_request(settings: Settings, options: LearnOptions) -> int:
    folder = get_current_folder()
    clients = options.clients if options.yes else consent.restrict_to_caller(options.clients)
    async with open_target(settings, folder) as target:
        request = await printing.print_request(
            target, folder, options.since, clients, options.max_tokens, is_for_caller=not options.yes
        )
    if options.as_json:
        print_result(NextRequest(request.text, request.problems, request.notes), as_json=True)
    elif request.text is None:
        terminal.note([f"No request is left for {terminal.one_line(target.project)}."])
    elif terminal.is_terminal(sys.stdout):
        terminal.say(terminal.format_block(request.text, ""))
    else:
        terminal.say([request.text])
    return print_problems(request.problems, request.notes)


def read_reply(name: str) -> str:
    try:
        with click.open_file(name, "rb") as file:
            content: bytes = file.read(REPLY_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise Invalid(f"cannot read {name}: {error.strerror}", "pass the file with the model's reply") from None
    if len(content) > REPLY_FILE_BYTES_MAX:
        raise TooLarge(f"the reply is larger than {REPLY_FILE_BYTES_MAX >> 20} MiB", "pass only the model's reply")
    try:
        codec = find_unicode_codec(content) or UTF8
        if name != "-" and Path(name).is_file():  # guessing a legacy encoding reads the file again
            codec = find_encoding(Path(name)).codec
        return content.decode(codec).removeprefix("\ufeff")
    except UnicodeDecodeError:
        raise Invalid("cannot determine the reply's encoding", "save it as UTF-8") from None


async def _apply_reply(settings: Settings, reply: str, options: LearnOptions) -> int:
    folder = get_current_folder()
    async with open_target(settings, folder) as target:
        report = await printing.apply_reply(target, folder, reply)
    _print_changes(report, options)
    return _print_summary(report, options, is_printed=True)


async def _undo(settings: Settings, run: str, options: LearnOptions) -> int:
    async with open_target(settings, get_current_folder()) as target:
        result = await undoing.undo_run(target, None if run == _LAST_RUN else run)
    if options.as_json:
        return print_result(result, as_json=True)
    terminal.say(output.render_undone(result))
    return exit_codes.DONE


def _print_changes(report: LearnReport, options: LearnOptions) -> None:
    if not options.as_json:
        terminal.say(output.render_changes(report, terminal.detect_screen()))


def _print_summary(report: LearnReport, options: LearnOptions, *, is_printed: bool = False) -> int:
    if options.as_json:
        print_result(report, as_json=True)
    else:
        terminal.say(output.render_summary(report, is_printed=is_printed))
    return print_problems(report.problems, report.notes)


def print_problems(problems: list[str], notes: list[str]) -> int:
    terminal.note(f"note: {terminal.one_line(note)}" for note in dict.fromkeys(notes))
    terminal.note(f"error: {terminal.one_line(problem)}" for problem in problems)
    return exit_codes.REFUSED if problems else exit_codes.DONE
