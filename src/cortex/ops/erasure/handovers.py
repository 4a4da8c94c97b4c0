"""Applies an erasure to the recent agent sessions, so that no hand-over repeats the text from a transcript."""

from cortex.errors import Unavailable
from cortex.memory import forgotten_phrases, recent_sessions
from cortex.memory.forgotten_phrases import FORGOTTEN_PHRASES_MAX
from cortex.memory.text_lines import PHRASE_WORDS_MIN, Words, split_words
from cortex.ops.erasure.plan import Erasure
from cortex.settings.project_detection import USER


def clean_sessions(erasure: Erasure) -> None:
    """Drop each session whose episode or project was erased, and give the others the hashes of the erased text."""
    home = erasure.stores.settings.home
    path = recent_sessions.locate_list(home)
    erased = {*erasure.outcome.erased, *(fact_id for store in erasure.stores.local for fact_id in store.erased)}
    if not (erased and path.exists()):
        return
    parts = [part for part in erasure.done if part.role != "quote"]
    phrases = {words for part in parts for words in part.text.list_phrases()}
    projects = {project for part in parts for project in part.projects}
    # An episode that only lost a quote lives on in a copy. The hashes keep that quote out of the hand-over.
    copies = {quote.id: quote.replacement for quote in erasure.outcome.removed_quotes if phrases}
    try:
        with recent_sessions.change_sessions(home, is_durable=True) as sessions:
            for entry in list(sessions):
                entry.episode = copies.get(entry.episode) or entry.episode
                has_room = len(entry.forgotten) + len(phrases) <= FORGOTTEN_PHRASES_MAX
                is_in_project = entry.project in projects or USER in projects
                is_erased = entry.episode in erased or entry.project == erasure.deleted_project
                if is_erased or (is_in_project and not has_room):
                    sessions.remove(entry)
                elif phrases and has_room:
                    forgotten_phrases.add_phrases(entry, phrases)
                    entry.title = _clean_title(entry.title, phrases)
    except (OSError, Unavailable):
        if path not in erasure.outcome.files_left:
            erasure.outcome.files_left.append(path)


def _clean_title(title: str, phrases: set[Words]) -> str:
    """Drop a title that may quote the text. A title can end in the middle of a phrase, so its beginning counts."""
    words = f" {' '.join(split_words(title))} "
    return "" if any(f" {' '.join(phrase[:PHRASE_WORDS_MIN])} " in words for phrase in phrases) else title
