"""The turns of a transcript that are worth keeping: what a person typed, and the agent's final answer, screened."""

from pathlib import Path

from msgspec import Struct

from cortex.base import ids, times
from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.errors import Invalid
from cortex.importers import private_text
from cortex.memory.sessions import turns
from cortex.memory.sessions.turns import TurnText
from cortex.sessions.transcripts import reading
from cortex.sessions.transcripts.model import AgentAnswer, ParsedSession, Prompt, TranscriptTurn, TurnStep
from cortex.sessions.transcripts.screen import SessionScreen

# Secrets are removed before a text is cut, because a part of one is not detected. This bounds that work.
_SCREENED_CHARS_MAX = 64 << 10
_SUMMARY = "This session is being continued from a previous conversation"
# Claude Code writes this answer itself.
_NO_RESPONSE = "No response requested."


class SpokenTurn(Struct, kw_only=True):
    """A turn before it is screened. Its `id` is the same in every copy of the transcript, including a fork."""

    id: str
    prompt: Prompt
    at: str
    is_undone: bool
    answer: str = ""
    answered_at: str = ""


def read_transcript(path: Path) -> ParsedSession:
    """Read a session's prompts and answers, without its tool calls. Raises one of `lines.READ_ERRORS`."""
    reader = reading.SessionReader(_keep_message)
    if present := reading.locate_transcript(path):
        reader.add_files(reading.list_files(present))
        reader.add_ancestors(present)
    return reader.finish()


def _keep_message(step: TurnStep) -> TurnStep | None:
    return step if isinstance(step, Prompt | AgentAnswer) else None


def list_turns(session: ParsedSession, *, attended: str) -> list[SpokenTurn]:
    """List a session's own turns, including the undone ones. A turn without a valid time is left out.

    A script's prompts are no decisions of the user. The setting `attended` says whether a person wrote them.
    """
    senders = {"on": ("person", "script"), "off": ()}.get(attended, ("person",))
    spoken: dict[str, SpokenTurn] = {}
    current = None
    for turn in session.turns:
        if turn.prompt is not None and begins_turn(turn.prompt):
            at = _read_time(turn.prompt.time)
            is_kept = at and not turn.inherited_from and turn.prompt.sender in senders
            turn_id = identify_turn(turn.prompt)
            current = SpokenTurn(id=turn_id, prompt=turn.prompt, at=at, is_undone=turn.is_undone) if is_kept else None
            if current is not None and not (turn.is_undone and turn_id in spoken):
                spoken[turn_id] = current
        if current is not None and current.is_undone == turn.is_undone:
            _add_answer(current, turn)
    # A command such as /exit has neither words nor an answer.
    return [turn for turn in spoken.values() if turn.answer or private_text.strip_client_text(turn.prompt.text)]


def identify_turn(prompt: Prompt) -> str:
    """Return the id of a prompt's turn. Forgotten turns keep their ids, so this must never change."""
    return ids.uuid8(f"turn\n{prompt.key or _read_time(prompt.time)}")


def begins_turn(prompt: Prompt) -> bool:
    is_summary = prompt.is_handover and prompt.text.startswith(_SUMMARY)
    return prompt.sender != "client" and not is_summary and bool(_read_typed(prompt.text))


def _read_typed(text: str) -> str:
    command = private_text.read_command_name(text)
    return private_text.strip_client_text(text) or (command and f"/{command}")


def _add_answer(spoken: SpokenTurn, turn: TranscriptTurn) -> None:
    """Take a turn's last message. If a notice of the client woke the agent again, the longer answer counts."""
    answers = [step for step in turn.steps if isinstance(step, AgentAnswer) and step.text.strip() != _NO_RESPONSE]
    if answers and len(answers[-1].text) > len(spoken.answer):
        spoken.answer = answers[-1].text.strip()
        spoken.answered_at = _read_time(answers[-1].time) or spoken.at


def _read_time(time: str) -> str:
    try:
        return times.to_stored(time)
    except Invalid:
        return ""


def screen_turn(screen: SessionScreen, turn: SpokenTurn) -> TurnText:
    """Return a turn without secrets and private text, within the size limits."""
    typed = _read_typed(private_text.split_private(turn.prompt.text)[0])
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
