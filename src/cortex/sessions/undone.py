"""Corrects what the hooks took from turns which the user has since taken back."""

import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol

from cortex.importers.private_text import split_private, strip_client_text
from cortex.memory.facts.text_lines import split_words
from cortex.memory.model import Fact
from cortex.memory.sessions import captured, kept_sessions
from cortex.memory.sessions.recent_sessions import RecentSession
from cortex.memory.statements.identity import identify_statement
from cortex.sessions import session_log
from cortex.sessions.opening import open_recent
from cortex.sessions.transcripts import cues, rules
from cortex.sessions.transcripts.lines import READ_ERRORS
from cortex.sessions.transcripts.model import AgentAnswer, ParsedSession, TranscriptTurn, iter_steps, parse_seconds
from cortex.sessions.transcripts.outcomes import extract_prose
from cortex.settings import Settings


class CapturedFact(Protocol):
    """The fields that stored and recalled facts share."""

    @property
    def id(self) -> str: ...
    @property
    def content(self) -> str: ...
    @property
    def tags(self) -> list[str]: ...
    @property
    def key(self) -> str | None: ...
    @property
    def valid_from(self) -> str: ...
    @property
    def pinned(self) -> bool: ...
    @property
    def revision(self) -> int: ...


class UndoneTexts:
    """The rules and the lessons that only a session's undone turns state."""

    def __init__(self, session_id: str, session: ParsedSession) -> None:
        self.key = kept_sessions.make_session_key(session_id)
        self._rules = _map_rules([*session.turns, *session.rewound_turns])
        self._undone_prose = _join_explanations(session.rewound_turns)
        self._surviving_prose = _join_explanations(session.turns) if self._undone_prose else ""

    def include(self, fact: CapturedFact) -> bool:
        if fact.pinned:
            return False
        if captured.LESSON_TAG not in fact.tags:
            is_rule = captured.RULE_TAG in fact.tags or captured.CANDIDATE_TAG in fact.tags
            return is_rule and {is_undone for _, is_undone in self._rules[identify_statement(fact.content)]} == {True}
        # A lesson may have been shortened, or have lost a secret.
        words = _join_words(max(re.split(r"\[[^\]]*\]|…", fact.content), key=len))
        return bool(words.strip()) and words in self._undone_prose and words not in self._surviving_prose

    def find_surviving(self, history: Sequence[Fact]) -> Fact | None:
        """Return the revision with the latest statement of a rule that was not taken back."""
        # A later date than the current one was taken back before, perhaps in another session.
        kept = (fact for fact in history if fact.stated_at <= history[-1].stated_at and not self._is_undone(fact))
        return max(kept, key=lambda fact: fact.stated_at, default=None)

    def _is_undone(self, revision: Fact) -> bool:
        """Check the prompt that is nearest to a revision's date. The hook and the client each read the clock."""
        prompts = self._rules[identify_statement(revision.content)]
        at = parse_seconds(revision.stated_at)
        _, is_undone = min(prompts, key=lambda prompt: abs(prompt[0] - at), default=(at, False))
        return is_undone and (revision.meta or {}).get(captured.STATED_IN_KEY) == self.key


def make_stale_check(settings: Settings, entries: Sequence[RecentSession]) -> Callable[[CapturedFact], bool]:
    """Return a check for the facts that the next save of these rewound sessions will retract or revise."""
    keys = {kept_sessions.make_session_key(entry.session) for entry in entries}
    undone = []
    for entry in entries:
        with suppress(*READ_ERRORS):  # the save reports it
            session = open_recent(settings, entry)
            undone.append((entry, UndoneTexts(entry.session, session)))

    def is_stale(fact: CapturedFact) -> bool:
        is_lesson = captured.LESSON_TAG in fact.tags
        return fact.key in keys or any(
            fact.revision == 1
            and texts.include(fact)
            and (is_lesson or parse_seconds(fact.valid_from) >= entry.began_at)
            for entry, texts in undone
        )

    return is_stale


def _map_rules(turns: list[TranscriptTurn]) -> dict[str, list[tuple[float, bool]]]:
    """Map each rule and candidate of these turns to the times of its prompts, and whether each was taken back."""
    stated: dict[str, list[tuple[float, bool]]] = defaultdict(list)
    for turn in turns:
        if turn.prompt and cues.may_hint_at_rule(turn.prompt.text):
            typed = strip_client_text(split_private(turn.prompt.text, rules.GAP)[0])
            for rule in (*rules.find_explicit(typed), *rules.find_candidates(typed)):
                stated[identify_statement(rule)].append((parse_seconds(turn.prompt.time), turn.is_undone))
    return stated


def _join_explanations(turns: list[TranscriptTurn]) -> str:
    answers = (step.text[: session_log.HOOK_TEXT_CHARS] for step in iter_steps(turns) if isinstance(step, AgentAnswer))
    return "".join(_join_words(extract_prose(answer)) for answer in answers if cues.may_hold_lesson(answer))


def _join_words(text: str) -> str:
    return f" {' '.join(split_words(text))} "
