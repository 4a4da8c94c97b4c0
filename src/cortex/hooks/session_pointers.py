"""Pointers to the earlier sessions that may have settled a prompt's subject."""

from collections.abc import Sequence

from cortex import settings
from cortex.base import ids, times
from cortex.base.limits import PROMPT_TOKENS_MAX
from cortex.base.plurals import format_count
from cortex.base.quoting import quote
from cortex.base.system import invocation
from cortex.db.connect import Tx
from cortex.hooks import sessions
from cortex.hooks.conversation import Conversation
from cortex.hooks.events import RUN, Event
from cortex.hooks.pointers import LABEL_CHARS, POINTERS_MAX, Pointer, describe_show, offer_pointers
from cortex.hooks.recall_from_file import TOLD, HookFiles
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource, build_sources
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.prompts import terms
from cortex.sessions.kept import conversations, kept_sessions, turn_ranking, turns
from cortex.sessions.kept.turn_ranking import RankedTurn
from cortex.sessions.kept.turn_vectors import QueryVector
from cortex.settings import Settings

# The lead over the other sessions that the first prompt with a subject needs, with and without a vector. It states
# the task. A later prompt mostly continues the session's own work, so it needs a far better match.
OPENING_LEAD = 0.1
OPENING_WORDS_LEAD = 0.05
LATER_LEAD = 0.45
LATER_WORDS_MIN = 0.3
# A prompt with fewer subject words, such as "yes, do that", is no label.
_LABEL_WORDS_MIN = 2
_HEADING = "Cortex: the user may have settled this subject in an earlier session. If one of these concerns your task,"


def point_to_sessions(
    files: HookFiles, event: Event, project: str, prompt: str, episodes: Sequence[Fact], *, is_opening: bool
) -> list[str]:
    """Return the reply with a prompt's pointers, if it has any. `episodes` are the saved sessions that match it."""
    config = files.settings
    with files.read_private() as tx:
        found = _find_turns(config, tx, event, project, prompt, is_opening=is_opening) if tx else []
        found += [_point_to_episode(episode) for episode in episodes[:1] if not (tx and _has_turns(tx, episode))]
    if not found:
        return []
    heading = f"{_HEADING} read it first with {describe_show(config)}:"
    reply = offer_pointers(
        config, event, project, found, heading=heading, max_tokens=PROMPT_TOKENS_MAX, is_known=Conversation.has_turn
    )
    with sessions.open_session_state(settings.home(), event.context) as state:
        state.pointer_replies += len(reply)
    return reply


def _find_turns(
    config: Settings, tx: Tx, event: Event, project: str, prompt: str, *, is_opening: bool
) -> list[Pointer]:
    tx.execute("COMMIT; BEGIN")  # The selection of facts may have just embedded some turns.
    (source,) = build_sources(None, tx, Filters(reader=TOLD, projects=(project,)))
    view = TimeView(times.now())
    ranker = turn_ranking.TurnRanker(source, view, prompt)
    if not ranker.has_turns() or (not is_opening and ranker.find_words_max() < LATER_WORDS_MIN):
        return []
    vector = _embed_prompt(config, prompt)
    ranked = [turn for turn in ranker.rank_turns(vector) if turn.thread != turns.name_thread(event.session)]
    opening_lead = OPENING_WORDS_LEAD if vector is None else OPENING_LEAD
    chosen = turn_ranking.choose_sessions(ranked, opening_lead if is_opening else LATER_LEAD)
    return [_point_to_turn(source, view, turn) for turn in chosen[:POINTERS_MAX]]


def _embed_prompt(config: Settings, prompt: str) -> QueryVector | None:
    """Embed a prompt if this is the resident process. Any other process would take too long to load the model."""
    if not (invocation.CURRENT.get().is_forwarded and config.embedder_kind == "local"):
        return None
    if (known := RUN.get().prompt_vector) is not None:
        return known
    from cortex.memory.embed import choose, embedder  # the resident process has already imported both

    if choose.explain_unavailable(config):
        return None
    model = choose.open_embedder(config)
    return QueryVector(model.name, embedder.embed_texts(model, [terms.extract_request(prompt)])[0])


def _point_to_turn(source: FactSource, view: TimeView, ranked: RankedTurn) -> Pointer:
    """Label a turn with its prompt, or else with the last prompt before it that has a subject."""
    tx, filters = source
    turn = gated.read_row(tx, filters.reader.admit_turns(), ranked.row)
    thread = conversations.read_thread(tx, filters.reader, turn.project, ranked.thread, view)
    earlier = [fact for fact in thread if fact.valid_from <= turn.valid_from][-conversations.OPENED.before - 1 :]
    prompts = (turns.read_text(fact).prompt[: 2 * LABEL_CHARS] for fact in reversed(earlier))
    labels = (prompt for prompt in prompts if terms.count_subject_words(prompt) >= _LABEL_WORDS_MIN)
    return _build_pointer(turn, next(labels, turn.content), format_count(len(thread), "turn"))


def _point_to_episode(episode: Fact) -> Pointer:
    return _build_pointer(episode, kept_sessions.read_title(episode.content), "summary")


def _build_pointer(fact: Fact, label: str, detail: str) -> Pointer:
    day = times.parse(fact.valid_from).astimezone().date()
    line = f"- [{ids.shorten_id(fact.id)} {day}, {detail}] {quote(label, LABEL_CHARS)}"
    return Pointer(fact, line, (fact.thread or fact.key or fact.id)[-8:])


def _has_turns(tx: Tx, episode: Fact) -> bool:
    """Check whether an episode's conversation is kept. Its turns then decide, because they have the user's words."""
    return bool(turns.find_threads(tx, episode.project, episode.key or ""))
