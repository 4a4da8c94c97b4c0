"""The offer of `cortex learn` after `install`, and the end of background runs at `uninstall`."""

import shutil
from collections.abc import Collection
from contextlib import suppress

from cortex.base.system.agent_shell import list_calling_clients
from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.cli.commands import install_parts
from cortex.cli.commands.install_plan import Plan, can_keep_conversations
from cortex.cli.commands.install_results import wrap_text
from cortex.errors import Invalid
from cortex.memory.projects.project_location import locate_project
from cortex.sessions.learned import daily
from cortex.settings import Settings

_PART = "learning"
_OFFER = (
    "Cortex can also learn your rules and decisions from the past sessions. That sends their text to a language"
    " model, usually your client's."
)


def offer_learning(settings: Settings, plans: list[Plan], project: str) -> int | None:
    """Offer a first run, and then a run after each session. Return the exit code, or None if nothing was learned."""
    plans = [plan for plan in plans if can_keep_conversations(plan.host) and (plan.launch.keep or not plan.hooks)]
    has_model = settings.learn_url or any(shutil.which(command) for plan in plans for command in plan.host.commands)
    if not (plans and has_model) or install_parts.was_decided(settings.home, _PART, project):
        return None
    if daily.find_consent(settings, project) is not None:
        return None
    terminal.note([""])
    terminal.note(wrap_text(_OFFER))
    if terminal.choose("See what it would send?", default=False) != "yes":
        install_parts.record_decision(settings.home, _PART, project)
        return None
    return _learn(settings, plans)


def _learn(settings: Settings, plans: list[Plan]) -> int | None:
    # Imported late, because they are slow to import and most users decline at first.
    from cortex.cli.commands.learn import Declined, LearnOptions, enable_background_runs, run_once
    from cortex.sessions.learning import consent
    from cortex.sessions.learning.transcripts.digests import CLIENTS

    names = [plan.host.name for plan in plans if plan.host.name in CLIENTS]
    try:
        choice = consent.choose_models(settings, get_current_folder(), names, None)
    except Invalid as error:
        terminal.note([f"note: cannot learn: {terminal.one_line(str(error))}"])
        return None
    if list_calling_clients():
        terminal.note(["note: cannot learn inside an agent's session: run `cortex learn` in your own terminal"])
        return None
    if not choice.models:
        terminal.note(f"note: cannot learn: {terminal.one_line(str(error))}" for error in choice.errors.values())
        return None
    options = LearnOptions(clients=tuple(choice.models))
    code = None
    with suppress(Declined):
        code = run_once(settings, options)
    if any(plan.hooks for plan in plans):
        terminal.note([""])
        with suppress(Declined):
            enable_background_runs(settings, options, is_auto=True)
    return code


def end_daily_learning(settings: Settings, clients: Collection[str], *, is_project_only: bool) -> None:
    """End the background runs that read from these clients or send to them. No clients means all."""
    for consent in daily.list_consents(settings.home):
        if is_project_only and not consent.covers(settings, locate_project(settings, get_current_folder()).name):
            continue
        ended = [name for name, to in consent.recipients.items() if not clients or name in clients or to in clients]
        if ended:
            daily.withdraw_clients(settings.home, consent.id, ended)
            terminal.note(
                [terminal.one_line(f"ended background learning from {', '.join(ended)} in {consent.project}")]
            )
