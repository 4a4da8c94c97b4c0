"""The results of `cortex install` and `cortex uninstall`, and their text output."""

import textwrap
from collections.abc import Iterator, Mapping

from msgspec import Struct, structs

from cortex.base.plurals import format_count
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.run import print_result
from cortex.integrations import clients

# The client name under which results list the git merge driver.
GIT = "git"

_PLAN_COLUMNS_MAX = 110
_PLAN_COLUMNS_MIN = 40
_PROBLEMS_SHOWN = 5

# Labels for the values of `ChangedFile.done`, which are part of the JSON output.
_ACTION_LABELS = {
    "added to": "updated",
    "as it should be": "unchanged",
    "taken out of": "removed Cortex from",
    "to be taken out of": "would remove Cortex from",
    "to be removed": "would remove",
}


class ChangedFile(Struct, frozen=True, kw_only=True):
    """A configuration file and the action taken on it. In a dry run, `text` is the content to be added."""

    path: str
    done: str
    backup: str | None = None
    text: str | None = None


class PlanItem(Struct, frozen=True, kw_only=True):
    """A feature that is on or off in a client, and how to change that."""

    topic: str
    enabled: bool
    text: str


class InstallResult(Struct, frozen=True, kw_only=True):
    """The files written for a client, its agent name, and the steps left to the user.

    `plan` describes what Cortex now does in the client. `allowed_tools` run without a prompt. `trust` is the agent's
    trust level. It is None after a dry run, or if the vote ledger is on a server or a hub.
    """

    client: str
    agent: str
    files: list[ChangedFile]
    todo: list[str]
    plan: list[PlanItem] = []
    allowed_tools: list[str] = []
    trust: str | None = None


class History(Struct, kw_only=True):
    """The numbers of existing sessions and turns that were newly kept. `problems` says what is missing."""

    sessions: int = 0
    turns: int = 0
    problems: list[str] = []
    notes: list[str] = []


class ImportedNotes(Struct, kw_only=True):
    """The numbers of rule files and notes, and of their new or changed facts. `problems` says what is missing."""

    files: int = 0
    facts: int = 0
    problems: list[str] = []
    notes: list[str] = []


class InstallResults(InstallResult, frozen=True, kw_only=True):
    """The result for each client, in `installed`. The inherited fields repeat the last client's result.

    `history` is None unless the project's existing sessions were read, and `imported` unless its notes were.
    """

    installed: list[InstallResult]
    history: History | None = None
    imported: ImportedNotes | None = None

    @property
    def exit_code(self) -> int:
        has_problems = any(part and part.problems for part in (self.history, self.imported))
        return exit_codes.REFUSED if has_problems else exit_codes.DONE


class UninstallResult(Struct, frozen=True, kw_only=True):
    """The clients that Cortex was removed from, and the changed files."""

    clients: list[str]
    files: list[ChangedFile]


def combine_results(
    results: list[InstallResult], history: History | None = None, imported: ImportedNotes | None = None
) -> InstallResults:
    return InstallResults(**structs.asdict(results[-1]), installed=results, history=history, imported=imported)


def print_details(results: list[InstallResult], options: Globals) -> int:
    """Print every feature and every file."""
    if options.json:
        return print_result(combine_results(results), as_json=True)
    if plan := _format_plan({result.client: result.plan for result in results if result.client != GIT}):
        terminal.say(["The plan:", *plan, ""])
    for result in results:
        lines = [line for file in result.files for line in _describe_file(file)]
        lines += [f"next: {step}" for step in result.todo]
        if len(results) == 1:
            terminal.say(lines)
        else:
            terminal.say([_name_client(result.client), *(f"  {line}" for line in lines)])
    return exit_codes.DONE


def print_connected(results: list[InstallResult]) -> None:
    """Print a line for each client, with the steps that are left to the user."""
    for result in results:
        changed = sum(file.done != "as it should be" for file in result.files)
        outcome = f"changed {format_count(changed, 'file')}" if changed else "already set up"
        text = f"{_name_client(result.client)}: {outcome}."
        if result.trust == "trusted":
            text += " Its trust level is trusted, so its votes count."
        elif result.trust not in {None, "standard"}:
            text += f" Its trust level is {result.trust}, so its votes do not count."
        if changed:
            text += f" Next, {', and '.join(result.todo)}."
        terminal.say(wrap_text(text, "", "  "))


def print_imported(result: InstallResults) -> None:
    """Print the counts of notes and sessions, and the first problems."""
    if (imported := result.imported) is not None:
        facts = format_count(imported.facts, "new fact")
        terminal.say([f"Imported {facts} from {format_count(imported.files, 'file')}."])
        _print_problems(imported)
    if (history := result.history) is not None:
        sessions = format_count(history.sessions, "existing session")
        text = f"{format_count(history.turns, 'turn')} from {sessions}"
        terminal.say([f"Kept {text if history.turns else 'no new turns from existing sessions'} of this project."])
        _print_problems(history)


def _print_problems(part: History | ImportedNotes) -> None:
    terminal.note(f"note: {terminal.one_line(note)}" for note in part.notes)
    terminal.note(map(terminal.one_line, part.problems[:_PROBLEMS_SHOWN]))
    if hidden := part.problems[_PROBLEMS_SHOWN:]:
        terminal.note([f"and {format_count(len(hidden), 'more problem')}, which --json lists"])


def wrap_text(text: str, prefix: str = "", indent: str | None = None) -> list[str]:
    """Wrap a text after a prefix. Later lines are indented as far as the prefix, unless `indent` says otherwise."""
    width = max(_PLAN_COLUMNS_MIN, min(terminal.detect_screen().width or _PLAN_COLUMNS_MAX, _PLAN_COLUMNS_MAX))
    indent = " " * len(prefix) if indent is None else indent
    wrapper = textwrap.TextWrapper(width, prefix, indent, break_long_words=False, break_on_hyphens=False)
    return wrapper.wrap(terminal.one_line(text))


def _format_plan(plans: Mapping[str, list[PlanItem]]) -> list[str]:
    topics: dict[str, dict[str, list[str]]] = {}
    for client, items in sorted(plans.items(), key=lambda each: -len(each[1])):
        for item in items:
            topics.setdefault(item.topic, {}).setdefault(item.text, []).append(_name_client(client))
    lines: list[str] = []
    for topic, texts in topics.items():
        for text, titles in texts.items():
            client_note = f" ({', '.join(titles)})" if len(titles) < len(plans) else ""
            lines += wrap_text(f"{topic.capitalize()}{client_note}: {text}", "- ")
    return lines


def print_uninstalled(result: UninstallResult, options: Globals, *, dry_run: bool) -> None:
    if options.json:
        print_result(result, as_json=True)
        return
    summary = [] if dry_run else [f"Removed Cortex from {', '.join(map(_name_client, result.clients))}"]
    terminal.say([*(line for file in result.files for line in _describe_file(file)), *summary])


def _name_client(client: str) -> str:
    return GIT if client == GIT else clients.BY_NAME[client].title


def _describe_file(file: ChangedFile) -> Iterator[str]:
    path = terminal.one_line(file.path)
    if file.text is not None:
        yield f"{path}:"
        yield from terminal.format_block(file.text, "")
        return
    backup = "" if file.backup is None else f"  (backup: {terminal.one_line(file.backup)})"
    yield f"{_ACTION_LABELS.get(file.done, file.done)}  {path}{backup}"
