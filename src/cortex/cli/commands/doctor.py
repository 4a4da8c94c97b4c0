"""`cortex doctor`: the file or the node, then whether the programs in which agents work reach Cortex from here."""

import asyncio
import shlex

import click
from msgspec import structs

from cortex.base.plurals import counted
from cortex.base.system.invocation import current_folder
from cortex.cli.click_classes import globals_of
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.run import call_operation, print_result
from cortex.errors import CortexError
from cortex.integrations import config_paths, find_installed, git_driver, self_test
from cortex.integrations.hooks import error_log, recall_from_file, save_queue
from cortex.memory.project_location import locate_project
from cortex.ops.facts.projects import ListProjects
from cortex.ops.node.doctor import Check, Diagnose, Diagnosis
from cortex.ops.operation import Cli, Operation
from cortex.ops.private.enable import SHARED_FOUND, SHARED_HINT
from cortex.ops.sync.repair_clock import RepairClock
from cortex.settings import Settings, default_project, project_detection

_BESIDES = (
    "Where `cortex install` was used on this machine, it also starts the server and the hooks as those programs do, and"
    " looks whether a fact really reaches an agent."
)


class DoctorCommand(OperationCommand):
    """The operation's command, and what it cannot know: how it is on the machine where somebody asks."""

    def __init__(self, operation: Operation, line: Cli) -> None:
        super().__init__(operation, line)
        self.help = f"{operation.about}\n\n{_BESIDES}"
        about = "First repair a ledger that is dated in the future. Check this machine's clock before."
        self.params.append(click.Option(["--repair-clock"], is_flag=True, help=about))

    def _run(self, **options: object) -> int:
        given = globals_of(click.get_current_context())
        settings = load(given).settings
        repairs = [_repair_clock(settings)] if options.get("repair_clock") else []
        checks = [*repairs, *_memory(settings), *_check_private(settings), *_hosts(settings), *_renamed(settings)]
        checks += _check_merge_driver()
        return print_result(Diagnosis(ok=all(check.ok for check in checks), checks=checks), as_json=given.json)


def _repair_clock(settings: Settings) -> Check:
    result = call_operation(settings, RepairClock())
    done = f"began a new origin and recorded {counted(result.facts, 'fact')} again"
    return Check(name="clock repair", ok=True, found=done if result.repaired else "not needed", hint="")


def _memory(settings: Settings) -> list[Check]:
    """What the file or the node says of itself. One that cannot be asked is a finding, and hosts are still tried."""
    try:
        return call_operation(settings, Diagnose()).checks
    except CortexError as error:
        return [Check(name="memory", ok=False, found=error.message, hint=error.hint)]


def _check_private(settings: Settings) -> list[Check]:
    """Advice for a device or a client of a node. Sharing `user` is no fault: the machines may be one person's."""
    if settings.url is None and not settings.hub_file.exists():
        return []
    try:
        is_private = recall_from_file.keeps_user(settings)
    except CortexError as error:
        return [Check(name="personal facts", ok=False, found=error.message, hint=error.hint)]
    found = f"`user` facts stay in {settings.private_db}" if is_private else SHARED_FOUND
    return [Check(name="personal facts", ok=True, found=found, hint="" if is_private else SHARED_HINT)]


def _check_merge_driver() -> list[Check]:
    """Advise an upgrade of git's merge driver. An outdated one is no fault: it still works."""
    try:
        scopes = [] if project_detection.user_home() is None else git_driver.find_outdated_scopes()
    except CortexError as error:
        return [Check(name="merge driver", ok=True, found=f"not checked: {error.message}", hint=error.hint)]
    return [
        Check(
            name="merge driver",
            ok=True,
            found=f"another version of Cortex wrote the driver in git's {scope} configuration",
            hint=f"update it with `cortex install --git-merge --scope {scope}`",
        )
        for scope in scopes
    ]


def _renamed(settings: Settings) -> list[Check]:
    """Where facts of the project that somebody is in lie under a name that it had before: they seem to be lost."""
    person = project_detection.user_home()
    if settings.project is not None or person is None:
        return []
    now, location = default_project(settings, None), locate_project(settings, current_folder())
    names = (location.name, *location.elsewhere, *project_detection.earlier_names(current_folder(), home=person))
    before = [name for name in names if name != now]
    try:
        facts = (
            {project.name: project.facts for project in call_operation(settings, ListProjects()).projects}
            if before
            else {}
        )
    except CortexError:
        return []  # that the memory cannot be asked is said already
    old = next((name for name in before if facts.get(name)), None)
    if old is None:
        return []
    joining = " --join" if now in facts else ""
    mending = f"`cortex project rename {shlex.join((old, now))}{joining}`"
    told = f"this is {now!r}; {counted(facts[old], 'fact')} lie under its earlier name {old!r}"
    return [Check(name="project", ok=True, found=told, hint=mending)]


def _hosts(settings: Settings) -> list[Check]:
    """What there is to say of hosts here; nothing where Cortex is in none."""
    found = (
        []
        if project_detection.user_home() is None
        else find_installed.find_installed(settings.home, config_paths.this_machine())
    )
    checks = asyncio.run(self_test.check(found))
    if noted := error_log.read_lines(settings.home):
        # It may be long past: what is wrong now is found by trying.
        told = f"the last trouble was at {noted[-1]}"
        checks.append(Check(name="hooks", ok=True, found=told, hint=f"{error_log.log_path(settings.home)} has it all"))
    if stuck := save_queue.count_stuck_rules(settings.home):
        told = f"{counted(stuck, 'rule')} from your prompts could not be stored yet"
        checks.append(
            Check(name="rules", ok=False, found=told, hint="fix the hooks' trouble, then `cortex hook --waiting`")
        )
    if settings.url is None:
        return checks
    return [structs.replace(check, name=f"on this machine, {check.name}") for check in checks]
