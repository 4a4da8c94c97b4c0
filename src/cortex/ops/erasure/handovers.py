"""Applies an erasure to the recent agent sessions, so that no hand-over repeats the text from a transcript."""

from cortex.base.user_projects import is_user_project
from cortex.errors import Unavailable
from cortex.memory.erasure import forgotten_phrases
from cortex.memory.facts.text_lines import split_words
from cortex.memory.sessions import recent_sessions
from cortex.memory.sessions.recent_sessions import RecentSession
from cortex.ops.erasure.plan import Erasure
from cortex.settings import unkept
from cortex.settings.project_detection import USER


def clean_sessions(erasure: Erasure) -> None:
    """Withdraw each session whose episode or project was erased, and give the others the hashes of the erased text.

    An erasure that happened elsewhere has only ids. It looks like the move of an episode, which thus withdraws too.
    """
    settings = erasure.stores.settings
    outcome = erasure.outcome
    erased = {*outcome.erased, *(fact_id for store in erasure.stores.local for fact_id in store.erased)}
    parts = [part for part in erasure.done if part.role != "quote"]
    # A forgotten turn withdraws its own session. Its lines, such as "All tests pass", say nothing about the others.
    texts = [part.text.select_parts(lambda one: not one.is_turn) for part in parts]
    phrases = {words for text in texts for words in text.list_distinctive()}
    phrases.update(filter(None, [split_words(erasure.containing or "")]))
    projects: set[str | None] = {project for part in parts for project in part.projects}
    if (client := erasure.stores.client) and client.caller.project in projects:
        projects.add(client.caller.alias)  # the hooks may still use a project's former name
    # An episode that only lost a quote lives on in a copy. The hashes keep that quote out of the hand-over.
    copies = {quote.id: quote.replacement for quote in outcome.removed_quotes if phrases}

    def is_selected(entry: RecentSession) -> bool:
        return entry.episode in erased or entry.session in {*outcome.sessions, *outcome.withdrawn_sessions}

    def is_affected(entry: RecentSession) -> bool:
        return is_selected(entry) or (entry.uses_memory(settings) and not projects.isdisjoint((entry.project, USER)))

    try:
        _record_unkept(erasure)
        if not any(map(is_affected, recent_sessions.read_sessions(settings.home, with_expired=True))):
            return
        with recent_sessions.change_sessions(settings.home, is_durable=True) as sessions:
            for entry in filter(is_affected, sessions):
                entry.episode = copies.get(entry.episode) or entry.episode
                if is_selected(entry) or entry.project == erasure.deleted_project:
                    entry.withdraw()
                forgotten_phrases.add_phrases(entry, phrases)
    except OSError, Unavailable:
        if erasure.stores.is_owner:
            outcome.files_left.append(recent_sessions.locate_list(settings.home))


def _record_unkept(erasure: Erasure) -> None:
    """Keep the turns so far out of later readings of the transcripts, also if no conversation is kept yet."""
    home = erasure.stores.settings.home
    for session_id in erasure.outcome.sessions:
        unkept.record_erasure(home, ("session", session_id))
    if erasure.emptied_project and not is_user_project(erasure.emptied_project):
        unkept.record_erasure(home, ("project", erasure.emptied_project))
