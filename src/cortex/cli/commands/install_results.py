"""The results of `cortex install` and `cortex uninstall`, and their text output."""

import textwrap
from collections.abc import Iterator, Mapping

from msgspec import Struct, structs

from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.run import print_result
from cortex.integrations import clients

# The client name under which results list the git merge driver.
GIT = "git"

_PLAN_COLUMNS_MAX = 110
_PLAN_COLUMNS_MIN = 40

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

    @property
    def exit_code(self) -> int:
        return exit_codes.REFUSED if self.problems else exit_codes.DONE


class InstallResults(InstallResult, frozen=True, kw_only=True):
    """The result for each client, in `installed`. The inherited fields repeat the last client's result.

    `history` is None unless the project's existing sessions were read.
    """

    installed: list[InstallResult]
    history: History | None = None

    @property
    def exit_code(self) -> int:
        return self.history.exit_code if self.history else exit_codes.DONE


class UninstallResult(Struct, frozen=True, kw_only=True):
    """The clients that Cortex was removed from, and the changed files."""

    clients: list[str]
    files: list[ChangedFile]


def print_installed(results: list[InstallResult], options: Globals, *, history: History | None = None) -> int:
    if options.json:
        combined = InstallResults(**structs.asdict(results[-1]), installed=results, history=history)
        return print_result(combined, as_json=True)
    if plan := format_plan({result.client: result.plan for result in results if result.client != GIT}):
        terminal.say(["The plan:", *plan, ""])
    for result in results:
        if len(results) == 1:
            terminal.say(_format_result(result))
        else:
            terminal.say([_name_client(result.client), *(f"  {line}" for line in _format_result(result))])
    return 0


def format_plan(plans: Mapping[str, list[PlanItem]]) -> list[str]:
    topics: dict[str, dict[str, list[str]]] = {}
    for client, items in sorted(plans.items(), key=lambda each: -len(each[1])):
        for item in items:
            topics.setdefault(item.topic, {}).setdefault(item.text, []).append(_name_client(client))
    width = max(_PLAN_COLUMNS_MIN, min(terminal.detect_screen().width or _PLAN_COLUMNS_MAX, _PLAN_COLUMNS_MAX))
    wrapper = textwrap.TextWrapper(width, "- ", "  ", break_long_words=False, break_on_hyphens=False)
    lines: list[str] = []
    for topic, texts in topics.items():
        for text, titles in texts.items():
            client_note = f" ({', '.join(titles)})" if len(titles) < len(plans) else ""
            lines += wrapper.wrap(terminal.one_line(f"{topic.capitalize()}{client_note}: {text}"))
    return lines


def print_uninstalled(result: UninstallResult, options: Globals, *, dry_run: bool) -> None:
    if options.json:
        print_result(result, as_json=True)
        return
    summary = [] if dry_run else [f"Removed Cortex from {', '.join(map(_name_client, result.clients))}"]
    terminal.say([*(line for file in result.files for line in _describe_file(file)), *summary])


def _name_client(client: str) -> str:
    return GIT if client == GIT else clients.BY_NAME[client].title


def _format_result(result: InstallResult) -> Iterator[str]:
    for file in result.files:
        yield from _describe_file(file)
    if result.todo and result.agent:
        level = " (trust level: standard)" if result.trust == "standard" else ""
        yield f"agent name: {result.agent}{level}"
    if result.trust == "trusted":
        yield "trust level: trusted (its votes count)"
    elif result.trust not in {None, "standard"}:
        yield f"trust level: {result.trust} (its votes do not count)"
    for step in result.todo:
        yield f"next: {step}"


def _describe_file(file: ChangedFile) -> Iterator[str]:
    path = terminal.one_line(file.path)
    if file.text is not None:
        yield f"{path}:"
        yield from terminal.format_block(file.text, "")
        return
    backup = "" if file.backup is None else f"  (backup: {terminal.one_line(file.backup)})"
    yield f"{_ACTION_LABELS.get(file.done, file.done)}  {path}{backup}"
