"""The screen of `cortex install` at a terminal, and its question. A part that sends text elsewhere has its own."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from cortex.base.plurals import format_count
from cortex.cli import terminal
from cortex.cli.commands import file_groups, install_parts
from cortex.cli.commands.import_discover import PREVIEW_LINES_MAX, ask_to_leave_out
from cortex.cli.commands.import_leftovers import shorten_path
from cortex.cli.commands.install_findings import Findings
from cortex.cli.commands.install_parts import PARTS, Part
from cortex.cli.commands.install_plan import Choices, Plan, describe_destinations, list_fact_recipients, list_warnings
from cortex.cli.commands.install_results import wrap_text
from cortex.integrations import config_paths
from cortex.integrations.installation import has_server_entry

_NAMES_SHOWN = 4


class Consent:
    """The decisions about the parts that the options leave open. `replan` applies other choices to a plan.

    Enter turns on only what is new: every part of a client that is not connected yet, and the parts of a project that
    the user has not decided about.
    """

    def __init__(self, home: Path, findings: Findings, replan: Callable[[Plan, Choices], Plan]) -> None:
        self._home = home
        self._findings = findings
        self._replan = replan
        self._decided: set[tuple[str, str]] = set()
        self.was_asked = False

    def propose(self, plans: list[Plan], *, are_named: bool) -> list[Plan]:
        """Return the plans that Enter would lead to."""
        if not are_named:
            plans = [plan for plan in plans if not self._was_left_out(plan)] or plans
        for part in PARTS:
            wanted = [plan for plan in self._list_open(part, plans) if self._is_new(part, plan)]
            plans = self._turn_on(part, plans, wanted)
        return plans

    def ask(self, plans: list[Plan], *, are_named: bool) -> list[Plan]:
        """Show the screen and ask. Return the plans with the answers applied, or none if the user declines."""
        if are_named and not any(self._list_open(part, plans) for part in PARTS):
            return plans
        self.was_asked = True
        proposed = self.propose(plans, are_named=are_named)
        terminal.note(self._format_screen(plans, proposed))
        is_local = not any(any(list_fact_recipients(plan.settings)) for plan in plans)
        answer = terminal.choose("Set up Cortex?", default=is_local, other="choose parts")
        if answer == "no":
            return []
        is_choosing = answer == "choose"
        if is_choosing and not are_named and len(plans) > 1:
            plans = [plan for plan in plans if self._is_connected(plan) or self._ask_for_client(plan)]
        else:
            plans = [plan for plan in plans if plan.host in [each.host for each in proposed]]
        for part in PARTS:
            plans = self._ask_for_part(part, plans, is_choosing=is_choosing)
        return plans

    def record(self, plans: list[Plan]) -> None:
        """Remember the clients and the project's parts that the answers and options declined."""
        if any(plan.choices.notes is False for plan in plans):
            self._decided.add(("notes", self._findings.project))
        for name, subject in self._decided:
            install_parts.record_decision(self._home, name, subject)

    def _ask_for_client(self, plan: Plan) -> bool:
        if terminal.choose(f"Connect {plan.host.title}?", default=not self._was_left_out(plan)) == "yes":
            return True
        self._decided.add((install_parts.CLIENT, plan.host.name))
        return False

    def _ask_for_part(self, part: Part, plans: list[Plan], *, is_choosing: bool) -> list[Plan]:
        offered = self._list_open(part, plans)
        wanted = [plan for plan in offered if self._is_new(part, plan)]
        recipients = _name_recipients(part, offered)
        if not (offered and is_choosing) and not (wanted and recipients):
            return self._turn_on(part, plans, wanted)
        asked = wanted or offered
        question = f"{part.action[0].upper()}{part.action[1:]}?"
        if recipients:
            question += f" This sends {part.sent_text} to {recipients}."
        if terminal.choose(question, default=bool(wanted) and not recipients) != "yes":
            if part.is_per_project:
                self._decided.add((part.name, self._findings.project))
            return plans
        if is_choosing and part.name == "notes":
            terminal.note(f"  {name}" for name in _list_groups(list(self._findings.note_names)))
            ask_to_leave_out(self._findings.notes)
        return self._turn_on(part, plans, asked)

    def _list_open(self, part: Part, plans: list[Plan]) -> list[Plan]:
        offered = [plan for plan in plans if part.is_open(plan)]
        if offered and part.name == "history" and not self._findings.session_count:
            return []
        if offered and part.name == "notes" and (not self._findings.note_names or self._findings.follows_notes()):
            return []
        return offered

    def _turn_on(self, part: Part, plans: list[Plan], accepted: Sequence[Plan]) -> list[Plan]:
        changed = {plan.host.name: self._replan(plan, plan.choices._replace(**{part.name: True})) for plan in accepted}
        return [changed.get(plan.host.name, plan) for plan in plans]

    def _is_new(self, part: Part, plan: Plan) -> bool:
        if part.is_per_project:
            return not install_parts.was_decided(self._home, part.name, self._findings.project)
        return not self._is_connected(plan)

    def _was_left_out(self, plan: Plan) -> bool:
        is_decided = install_parts.was_decided(self._home, install_parts.CLIENT, plan.host.name)
        return is_decided and not self._is_connected(plan)

    def _is_connected(self, plan: Plan) -> bool:
        machine = config_paths.read_machine_paths()
        return any(has_server_entry(plan.host, scope, machine, self._home) for scope in (plan.scope, "user"))

    def _format_screen(self, plans: list[Plan], proposed: list[Plan]) -> Iterator[str]:
        yield from self._format_findings(plans)
        where = "in all your projects" if plans[0].scope == "user" else "in this project"
        yield ""
        yield "Cortex will:"
        yield from wrap_text(f"connect {_list_titles(proposed)} {where}, with tools to search and store facts", "  - ")
        for part in PARTS:
            if enabled := [plan for plan in proposed if part.is_on(plan)]:
                yield from wrap_text(_describe_part(part, enabled, self._list_open(part, proposed)), "  - ")
        if any(part.is_open(plan) and any(part.list_recipients(plan.settings)) for part in PARTS for plan in plans):
            yield "A part that sends text off this machine has its own question."
            yield "Conversations and the clients' own notes are kept only if you accept the hooks."
        others = [plan.host.title for plan in plans if plan.host not in [each.host for each in proposed]]
        unused = (part for part in PARTS if not any(map(part.is_on, proposed)))
        others += [part.title for part in unused if self._list_open(part, proposed)]
        if others:
            yield from wrap_text(f"Only if you choose them: {', '.join(others)}.")
        yield ""
        yield from format_consequences(proposed)
        yield from wrap_text("`cortex uninstall` restores your clients' files. `--dry-run` shows the details.")
        yield ""

    def _format_findings(self, plans: list[Plan]) -> Iterator[str]:
        names = self._findings.note_names
        rows = {
            "clients": _list_titles(plans),
            "rule files": _join_groups([name for name, is_rule in names.items() if is_rule]),
            "notes": _join_groups([name for name, is_rule in names.items() if not is_rule]),
            "past sessions": str(self._findings.session_count or "none"),
        }
        if self._findings.follows_notes():
            rows["notes"] += "; Cortex already follows the files"
        if others := self._findings.count_other_markdown():
            rows["not imported"] = f"{format_count(others, 'other Markdown file')}; see `cortex import --discover`"
        yield terminal.one_line(f"Found for {self._findings.project}:")
        for label, text in rows.items():
            yield from wrap_text(text, f"  {label:<15}")


def format_consequences(plans: list[Plan]) -> Iterator[str]:
    """Yield the warnings, and say where the facts and conversations go."""
    for warning in dict.fromkeys(warning for plan in plans for warning in list_warnings(plan)):
        yield from wrap_text(warning)
    plan = plans[0]
    if plan.connections or any(list_fact_recipients(plan.settings)):
        sentences = list(describe_destinations(plan))
    else:
        folder = shorten_path(str(plan.settings.db.parent))
        sentences = [f"All of this stays on this machine, in {folder}, and in the backups that you make."]
    yield from wrap_text(" ".join([*sentences, "An agent shows what it reads from Cortex to its own provider."]))


def _describe_part(part: Part, enabled: list[Plan], lacking: list[Plan]) -> str:
    text = part.action
    if part.name == "hooks" and not any(plan.launch.keep for plan in enabled):
        text = "add hooks that brief each session, and save nothing"
    if lacking:
        text += f", but not in {_list_titles(lacking)}"
    if recipients := _name_recipients(part, enabled):
        text += f" (this sends {part.sent_text} to {recipients})"
    return text


def _name_recipients(part: Part, plans: list[Plan]) -> str:
    names = dict.fromkeys(name for plan in plans for name in part.list_recipients(plan.settings))
    return terminal.one_line(" and ".join(names))


def _join_groups(names: list[str]) -> str:
    groups = file_groups.group_by_folder(names, _NAMES_SHOWN)
    largest = sorted(groups, key=lambda label: -len(groups[label]))
    text = ", ".join(file_groups.name_group(label, groups[label]) for label in largest[:_NAMES_SHOWN])
    if hidden := sum(len(groups[label]) for label in largest[_NAMES_SHOWN:]):
        text += f" and {format_count(hidden, 'more file')}"
    return text or "none"


def _list_groups(names: list[str]) -> list[str]:
    groups = file_groups.group_by_folder(names, PREVIEW_LINES_MAX)
    return [terminal.one_line(file_groups.name_group(label, members)) for label, members in groups.items()]


def _list_titles(plans: list[Plan]) -> str:
    return ", ".join(plan.host.title for plan in plans)
