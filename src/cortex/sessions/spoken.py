"""The turns of a transcript that are worth keeping: what a person typed, and the agent's final answer, screened."""

from msgspec import Struct

from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.documents.formats import private_text
from cortex.sessions import identity
from cortex.sessions.kept import turns
from cortex.sessions.kept.turns import TurnText
from cortex.sessions.opening import OpenedSession
from cortex.sessions.transcripts.model import REMOVED, AgentAnswer, Prompt, TranscriptTurn
from cortex.sessions.transcripts.screen import SessionScreen

# Secrets are removed before a text is cut, because a part of one is not detected. This bounds that work.
_SCREENED_CHARS_MAX = 64 << 10
# Claude Code writes the first of these itself.
_NO_ANSWERS = ("No response requested.", REMOVED)


class SpokenTurn(Struct, kw_only=True):
    """A prompt and its final answer. Its `id` is the same in every copy of the transcript, including a fork."""

    id: str
    prompt: Prompt
    at: str
    answer: str = ""
    answered_at: str = ""


def list_turns(session: OpenedSession, *, attended: str) -> list[SpokenTurn]:
    """List a session's own turns. A turn without a valid time is left out.

    A script's prompts are no decisions of the user. The setting `attended` says whether a person wrote them.
    """
    senders = {"on": ("person", "script"), "off": ()}.get(attended, ("person",))
    spoken: dict[str, SpokenTurn] = {}
    for turn in session.turns:
        if turn.prompt is not None and identity.begins_turn(turn.prompt):
            at = identity.read_time(turn.prompt.time)
            if at and not turn.inherited_from and turn.prompt.sender in senders:
                spoken[turn.id] = SpokenTurn(id=turn.id, prompt=turn.prompt, at=at)
        if turn.id in spoken:
            _add_answer(spoken[turn.id], turn)
    # A command such as /exit has neither words nor an answer.
    return [turn for turn in spoken.values() if turn.answer or private_text.strip_client_text(turn.prompt.text)]


def _add_answer(spoken: SpokenTurn, turn: TranscriptTurn) -> None:
    """Take a turn's last message. If a notice of the client woke the agent again, the longer answer counts."""
    answers = [step for step in turn.steps if isinstance(step, AgentAnswer) and step.text.strip() not in _NO_ANSWERS]
    if answers and len(answers[-1].text) > len(spoken.answer):
        spoken.answer = answers[-1].text.strip()
        spoken.answered_at = identity.read_time(answers[-1].time) or spoken.at


def screen_turn(screen: SessionScreen, turn: SpokenTurn) -> TurnText:
    """Return a turn without secrets and private text, within the size limits."""
    typed = identity.read_typed(private_text.split_private(turn.prompt.text)[0])
    answer = private_text.split_private(turn.answer)[0]
    text = TurnText(*(turns.cut_middle(part, _SCREENED_CHARS_MAX) for part in (typed, answer)))
    if screen.is_blind:
        # Earlier turns are missing, so any of the agent's words may quote private text.
        has_agents_words = turn.prompt.is_reply or turn.prompt.is_handover
        text = TurnText(private_text.split_private(turn.prompt.own_words)[0] if has_agents_words else text.prompt, "")
    prompt, answer = map(remove_sensitive, screen_again(screen, text))
    cut = turns.cut_middle(prompt, turns.PROMPT_CHARS_MAX), turns.cut_middle(answer, turns.ANSWER_CHARS_MAX)
    # A cut may create text that looks like a secret.
    return TurnText(*(part if turns.GAP not in part else remove_sensitive(part) for part in cut))


def screen_again(screen: SessionScreen, text: TurnText) -> TurnText:
    """Remove what the session's prompts reveal as secret or private. A later prompt may reveal more."""
    return TurnText(*(screen.mask_private(screen.remove_secrets(part)).strip() for part in text))
