"""The offer of `cortex learn` after `install`, and the end of background runs at `uninstall`."""

from collections.abc import Collection
from contextlib import suppress

from cortex.base.system.invocation import get_current_folder
from cortex.cli import exit_codes, terminal
from cortex.cli.commands.install_plan import Plan
from cortex.errors import Invalid
from cortex.memory.learned import daily
from cortex.memory.projects.project_location import locate_project
from cortex.settings import Settings, known_folders


def offer_learning(settings: Settings, plans: list[Plan], *, may_ask: bool) -> int:
    """Offer a first run and a run after each session, each with its own question. Return the exit code."""
    # Imported late, so that `uninstall` and the help start fast.
    from cortex.cli.commands.learn import Declined, LearnOptions, enable_background_runs, run_once
    from cortex.learning import consent
    from cortex.learning.transcripts.digests import CLIENTS

    folder = get_current_folder()
    plans = [plan for plan in plans if plan.host.name in CLIENTS and (plan.launch.keep or not plan.hooks)]
    if not plans:
        return exit_codes.DONE
    clients: tuple[str, ...] = ()
    if may_ask and known_folders.find_checkout(folder) and not consent.list_calling_clients():
        try:
            clients = tuple(consent.choose_models(settings, folder, [plan.host.name for plan in plans], None).models)
        except Invalid as error:
            terminal.note([f"note: cannot offer learning: {terminal.one_line(str(error))}"])
    if not clients:
        terminal.say(
            ["To learn from your past sessions, run `cortex learn` in a project. It asks before it sends them."]
        )
        return exit_codes.DONE
    terminal.note(["", "Cortex can learn your rules and decisions from this project's past sessions."])
    options = LearnOptions(clients=clients)
    code = exit_codes.DONE
    with suppress(Declined):
        code = run_once(settings, options)
    has_hooks = any(plan.hooks for plan in plans)
    if has_hooks and daily.find_consent(settings, locate_project(settings, folder).name) is None:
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
