"""What `cortex install` and `cortex uninstall` report."""

import textwrap
from collections.abc import Iterator, Mapping

from msgspec import Struct, structs

from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.run import print_result
from cortex.integrations import clients

# Stands for the merge driver where results name a client.
GIT = "git"

_PLAN_COLUMNS_MAX = 110
_PLAN_COLUMNS_MIN = 40


class ChangedFile(Struct, frozen=True, kw_only=True):
    """A file of a host and what was done with it; `text` is what would be added to it."""

    path: str
    done: str
    backup: str | None = None
    text: str | None = None


class PlanItem(Struct, frozen=True, kw_only=True):
    """One thing that Cortex does or does not do in a client, and how to change that."""

    topic: str
    enabled: bool
    text: str


class InstallResult(Struct, frozen=True, kw_only=True):
    """The files written for a client, its agent name, and the steps left to the user.

    `plan` says what Cortex does there from now on. `allowed_tools` run without a prompt. `trust` is the agent's level
    in the votes log; None after a dry run, and if a node or a hub keeps that log.
    """

    client: str
    agent: str
    files: list[ChangedFile]
    todo: list[str]
    plan: list[PlanItem] = []
    allowed_tools: list[str] = []
    trust: str | None = None


class InstallResults(InstallResult, frozen=True, kw_only=True):
    """The result for each client in `installed`. The other fields are those of the last one."""

    installed: list[InstallResult]


class UninstallResult(Struct, frozen=True, kw_only=True):
    """What was undone, and for which clients."""

    clients: list[str]
    files: list[ChangedFile]


def print_installed(results: list[InstallResult], given: Globals) -> int:
    if given.json:
        return print_result(InstallResults(**structs.asdict(results[-1]), installed=results), as_json=True)
    if plan := format_plan({result.client: result.plan for result in results if result.client != GIT}):
        terminal.say(["The plan:", *plan, ""])
    for result in results:
        if len(results) == 1:
            terminal.say(_lines(result))
        else:
            terminal.say([_name_client(result.client), *(f"  {line}" for line in _lines(result))])
    return 0


def format_plan(plans: Mapping[str, list[PlanItem]]) -> list[str]:
    """The items of each client as a wrapped list. An item that several clients share appears once."""
    topics: dict[str, dict[str, list[str]]] = {}
    for client, items in sorted(plans.items(), key=lambda each: -len(each[1])):
        for item in items:
            topics.setdefault(item.topic, {}).setdefault(item.text, []).append(_name_client(client))
    width = max(_PLAN_COLUMNS_MIN, min(terminal.screen().width or _PLAN_COLUMNS_MAX, _PLAN_COLUMNS_MAX))
    wrapper = textwrap.TextWrapper(width, "- ", "  ", break_long_words=False, break_on_hyphens=False)
    lines: list[str] = []
    for topic, texts in topics.items():
        for text, titles in texts.items():
            some = f" ({', '.join(titles)})" if len(titles) < len(plans) else ""
            lines += wrapper.wrap(terminal.one_line(f"{topic.capitalize()}{some}: {text}"))
    return lines


def print_uninstalled(result: UninstallResult, given: Globals, *, dry_run: bool) -> None:
    if given.json:
        print_result(result, as_json=True)
        return
    left = [] if dry_run else [f"Cortex is out of {', '.join(map(_name_client, result.clients))}"]
    terminal.say([*(line for file in result.files for line in _describe_file(file)), *left])


def _name_client(client: str) -> str:
    return GIT if client == GIT else clients.BY_NAME[client].title


def _lines(result: InstallResult) -> Iterator[str]:
    for file in result.files:
        yield from _describe_file(file)
    if result.todo and result.agent:
        yield f"its agents write as {result.agent}"
    if result.trust in {"standard", "trusted"}:
        yield f"their votes count: you vouch for them as {result.trust}"
    elif result.trust is not None:
        yield f"their votes do not count: they are {result.trust}"
    for step in result.todo:
        yield f"now {step}"


def _describe_file(file: ChangedFile) -> Iterator[str]:
    path = terminal.one_line(file.path)
    if file.text is not None:
        yield f"{path}:"
        yield from terminal.block(file.text, "")
        return
    backup = "" if file.backup is None else f"  (as it was: {terminal.one_line(file.backup)})"
    yield f"{file.done}  {path}{backup}"
