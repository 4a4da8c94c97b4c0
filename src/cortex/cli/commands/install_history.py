"""The part of `cortex install --keep-conversations` that reads the project's existing sessions."""

from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.cli.commands.install_plan import Plan
from cortex.cli.commands.install_results import History
from cortex.cli.progress import show_progress
from cortex.errors import CortexError
from cortex.integrations import past_sessions
from cortex.integrations.hooks import events
from cortex.settings import Settings

_PROBLEMS_SHOWN = 5


def count_past_sessions(plans: list[Plan]) -> int:
    folder = get_current_folder()
    searches = [past_sessions.find_past_sessions(target, folder) for target in _list_targets(plans)]
    return len({file.path for past in searches for file in past.files})


def keep_history(plans: list[Plan]) -> History | None:
    """Keep the project's existing sessions. Return None if no plan asks for that."""
    folder = get_current_folder()
    targets = _list_targets(plans)
    history = History()
    for target in targets:
        try:
            past = past_sessions.find_past_sessions(target, folder)
            with show_progress() as progress:
                kept = past_sessions.keep_past_sessions(target, folder, past, progress)
        except CortexError as error:  # the clients are already connected, and the result must say so
            history.problems.append(f"cannot keep the existing sessions: {error}")
            continue
        history.sessions += kept.sessions
        history.turns += kept.turns
        history.problems += [problem for problem in kept.problems if problem not in history.problems]
        history.notes += [note for note in kept.notes if note not in history.notes]
    return history if targets else None


def print_history(history: History) -> int:
    """Print the counts and the first problems. Return the exit code."""
    if history.turns:
        sessions = format_count(history.sessions, "existing session")
        terminal.say([f"Kept {format_count(history.turns, 'turn')} from {sessions} of this project."])
    else:
        terminal.say(["Kept no new turns from existing sessions of this project."])
    terminal.note(f"note: {terminal.one_line(note)}" for note in history.notes)
    terminal.note(map(terminal.one_line, history.problems[:_PROBLEMS_SHOWN]))
    if hidden := history.problems[_PROBLEMS_SHOWN:]:
        terminal.note([f"and {format_count(len(hidden), 'more problem')}, which --json lists"])
    return history.exit_code


def _list_targets(plans: list[Plan]) -> list[Settings]:
    """Return the settings that the hooks use in this folder. Clients may differ in their database or project."""
    distinct = {(plan.settings.db, plan.settings.project): plan.settings for plan in plans if plan.reads_history}
    return [events.bind_folder(target, get_current_folder()) for target in distinct.values()]
