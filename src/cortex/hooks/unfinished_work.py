"""The hooks' replies about unfinished work: one line at the start, and a hand-over for a first prompt that asks."""

from typing import TYPE_CHECKING

from cortex.hooks import activity, sessions
from cortex.hooks.events import Event
from cortex.memory.projects.project_location import locate_project
from cortex.sessions.kept import recent_sessions
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.sessions.unfinished import SessionState


def announce_work(event: Event, config: Settings, project: str) -> str | None:
    """Return the line for a new conversation. One that goes on has work of its own."""
    if event.source in ("resume", "fork", "compact") or event.name.lower() == "postcompaction":
        with sessions.open_session_state(config.home, event.session) as state:
            state.prompts += 1
        return None
    if not any(entry.project == project for entry in recent_sessions.read_sessions(config.home)):
        return None
    from cortex.sessions import unfinished  # it loads the readers of all clients' transcripts

    return unfinished.announce_work(_list_others(event, config, project))


def hand_over(event: Event, config: Settings) -> list[str]:
    from cortex.sessions import tasks  # the start hook does not need it

    prompt = event.prompt.strip()
    if "</" in prompt:
        from cortex.documents.formats import private_text  # few prompts have markup
        from cortex.memory.prompts import terms

        prompt = private_text.strip_wrappers(terms.shorten_prompt(private_text.split_private(prompt)[0]))
    if not (config.recall_prompt_tokens and tasks.find_continuation(prompt)):
        return []
    from cortex.sessions import (
        handover,
        unfinished,  # they read transcripts
    )

    project = locate_project(config, event.folder).name
    states = _list_others(event, config, project)
    chosen = unfinished.choose_session(prompt, states)
    budget = min(config.recall_tokens, handover.HANDOVER_TOKENS)
    if chosen is None or budget < handover.HANDOVER_TOKENS_MIN:
        return []
    text = handover.write_handover(config, chosen, states, budget)
    unfinished.record_takeover(config.home, event.session, chosen)
    activity.record_reply(config, event, project, "prompt", text)
    return [text]


def _list_others(event: Event, config: Settings, project: str) -> list[SessionState]:
    from cortex.sessions import unfinished  # the prompt hook rarely needs it

    states = unfinished.list_states(config, project, event.folder)
    return [state for state in states if state.entry.session != event.session]
