"""Finds the errors that keep returning in a project's agent sessions. It needs no model, and runs nothing."""

import asyncio
import re
from collections.abc import Iterator
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from cortex.base import fences, times
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.base.sensitive.secret_text import SessionSecrets, remove_sensitive, shorten
from cortex.base.sentences import split_sentences
from cortex.documents.formats import discovery, rule_imports
from cortex.documents.formats.private_text import split_private
from cortex.errors import CortexError
from cortex.sessions.learning.known_facts import read_secrets
from cortex.sessions.learning.planning import DEFAULT_DAYS
from cortex.sessions.learning.target import LearnTarget
from cortex.sessions.learning.transcripts.digests import find_transcripts, is_turned_off
from cortex.sessions.learning.transcripts.finding import TranscriptFile, TranscriptSearch, describe_failure
from cortex.sessions.learning.transcripts.user_turns import read_session
from cortex.sessions.opening import OpenedSession
from cortex.sessions.transcripts.lines import READ_ERRORS
from cortex.sessions.transcripts.model import TurnStep
from cortex.settings.document_naming import build_naming_context
from cortex.trust.checking.failed_commands import (
    ERROR_WORD,
    ShellRun,
    find_failed_step,
    is_setup_error,
    list_words,
    reduce_step,
    split_steps,
)

ERROR_SESSIONS_MIN = 3
# An exit code must confirm the error in this many of them.
FAILED_SESSIONS_MIN = 2
# An error counts as gone after this many sessions have run commands without it.
QUIET_SESSIONS_MIN = 5
# The commands and edits after an error that are searched for its end.
LATER_STEPS_MAX = 50
QUOTE_CHARS_MAX = 200

# A word that starts like this is a comment or a placeholder, and ends the literal part of a command.
_NOT_LITERAL = ("#", "<", "[", "{", "$", '"', "'", "...", "…")


class RecurringError(Result, frozen=True, kw_only=True):
    """An error line that several sessions met. All texts are screened, and `rule_path` is relative to the checkout."""

    error: str
    command: str
    sessions: int
    first_at: str
    last_at: str
    # The other sessions that have run commands after `last_at`.
    sessions_since: int
    is_gone: bool
    rule_path: str | None
    rule_line: int | None
    rule_text: str | None


class SessionErrors(Result, frozen=True, kw_only=True):
    sessions: int
    since: str
    errors: list[RecurringError]
    problems: list[str]
    notes: list[str]


class _Occurrence(NamedTuple):
    session: int
    run: ShellRun
    is_setup: bool
    is_quotable: bool


async def find_recurring_errors(target: LearnTarget, folder: Path, since: str | None) -> SessionErrors:
    """Read the sessions of the project in `folder`. The errors that still occur come first, then the commonest."""
    start = times.read_span(since or f"{DEFAULT_DAYS}d", target.private.now())[0]
    search, files, notes = await asyncio.to_thread(find_transcripts, target.settings, folder, start)
    audit = _SessionAudit(start, dict(await read_secrets(target)) if files else {})
    return await asyncio.to_thread(audit.run, target, folder, search, files, notes)


class _SessionAudit:
    def __init__(self, since: str, secrets: dict[str, str]) -> None:
        self._since = since
        self._secrets = secrets
        self._has_private_text = False
        self._seen_turns: set[str] = set()
        # The time of each session's last command, or "" if it ran none.
        self._last_runs: list[str] = []
        self._by_signature: dict[str, list[_Occurrence]] = {}

    def run(
        self, target: LearnTarget, folder: Path, search: TranscriptSearch, files: list[TranscriptFile], notes: list[str]
    ) -> SessionErrors:
        settings = target.settings
        for file in files:
            try:
                session = read_session(settings, file, search, partial(reduce_step, file.client, {}))
                if not (session.is_subagent or is_turned_off(session, notes)):
                    self._add_session(session)
                    if session.damaged_lines or session.lacks_history or session.is_truncated:
                        notes.append(f"left out part of {file.path}: it is damaged, incomplete or too long")
            except (*READ_ERRORS, CortexError) as error:
                search.problems.append(describe_failure(file.path, error))
        recurring = list(filter(_is_recurring, self._by_signature.values()))
        rules = list(_read_rule_commands(folder, target.project, search.problems)) if recurring else []
        errors = [self._describe(group, rules) for group in recurring if any(seen.is_quotable for seen in group)]
        errors.sort(key=lambda error: (error.is_gone, -error.sessions))
        if withheld := len(recurring) - len(errors):
            notes.append(f"left out {format_count(withheld, 'error')} that may quote private text")
        count = len(self._last_runs)
        return SessionErrors(sessions=count, since=self._since, errors=errors, problems=search.problems, notes=notes)

    def _add_session(self, session: OpenedSession) -> None:
        screen = session.screen
        self._secrets |= screen.secrets.kinds
        # An agent can paraphrase private text in a command, or pass it to a later session in a plan or a summary.
        is_private = bool(screen.private_parts) or screen.is_blind or screen.secrets.is_incomplete
        prompts = [prompt for turn in session.turns if (prompt := (turn.original or turn).prompt)]
        is_continued = session.has_foreign_context or any(prompt.is_handover for prompt in prompts)
        self._has_private_text |= is_private
        is_quotable = not (is_private or (is_continued and self._has_private_text))
        steps: list[TurnStep] = []
        for turn in session.turns:
            if turn.prompt is None or turn.prompt.key not in self._seen_turns:  # a fork copies its parent's turns
                steps += turn.steps
        self._seen_turns |= {prompt.key for prompt in prompts if prompt.key}
        last_run = ""
        for place, run in enumerate(steps, start=1):
            if isinstance(run, ShellRun):
                run.time = last_run = times.to_stored(run.time or session.began)
                if run.error and run.time >= self._since:
                    is_setup = is_setup_error(run, steps[place : place + LATER_STEPS_MAX])
                    occurrence = _Occurrence(len(self._last_runs), run, is_setup, is_quotable)
                    self._by_signature.setdefault(run.signature, []).append(occurrence)
        self._last_runs.append(last_run)

    def _describe(self, group: list[_Occurrence], rules: list[RuleCommand]) -> RecurringError:
        quotable = (seen for seen in group if seen.is_quotable)
        example = max(quotable, key=lambda seen: (seen.is_setup, seen.run.has_failed, seen.run.time)).run
        sessions = {seen.session for seen in group}
        last_at = max(seen.run.time for seen in group)
        sessions_since = sum(at > last_at for session, at in enumerate(self._last_runs) if session not in sessions)
        rule = _find_rule(rules, find_failed_step(example.command, example.error), example.error)
        line = self._screen(example.error)
        return RecurringError(
            # The next sentence is often advice, such as how to turn a check off.
            error=shorten(split_sentences(line)[0], QUOTE_CHARS_MAX),
            command=shorten(find_failed_step(self._screen(example.command), line), QUOTE_CHARS_MAX),
            sessions=len(sessions),
            first_at=min(seen.run.time for seen in group),
            last_at=last_at,
            sessions_since=sessions_since,
            is_gone=sessions_since >= QUIET_SESSIONS_MIN,
            rule_path=rule.path if rule else None,
            rule_line=rule.line if rule else None,
            rule_text=shorten(self._screen(rule.text), QUOTE_CHARS_MAX) if rule else None,
        )

    def _screen(self, text: str) -> str:
        return remove_sensitive(SessionSecrets(known=self._secrets).remove_from(text))


def _is_recurring(group: list[_Occurrence]) -> bool:
    """Check that a line is a setup error in enough sessions, and in most of those that have it."""
    sessions = {seen.session for seen in group}
    setup = sessions - {seen.session for seen in group if not seen.is_setup}
    failed = {seen.session for seen in group if seen.run.has_failed}
    return len(failed) >= FAILED_SESSIONS_MIN and len(setup) >= ERROR_SESSIONS_MIN and 2 * len(setup) > len(sessions)


class RuleCommand(NamedTuple):
    path: str
    line: int
    text: str
    words: list[str]


def _read_rule_commands(folder: Path, project: str, problems: list[str]) -> Iterator[RuleCommand]:
    """Yield the commands in the code spans and code blocks of the rule files. Add unreadable files to `problems`."""
    here = build_naming_context(folder, project, shared=False)
    files, skipped = discovery.discover(here, reads_home=False)
    problems += [f"cannot read {file.path}: {file.reason}" for file in skipped if file.unread]
    for file in files:
        if file.kind in discovery.PASSIVE_KINDS or here.root is None or here.root not in file.path.parents:
            continue
        text = rule_imports.read_rules(file.path)
        public = set(split_private(text)[0].split("\n"))
        for number, (line, is_code) in enumerate(fences.mark_code(text.split("\n")), start=1):
            if line not in public:
                continue
            code = line.strip().removeprefix("$ ") if is_code else "\n".join(re.findall(r"`([^`]+)`", line))
            for step in split_steps(code):
                words = takewhile(lambda word: not word.startswith(_NOT_LITERAL), list_words(step))
                yield RuleCommand(file.path.relative_to(here.root).as_posix(), number, line, list(words))


def _find_rule(rules: list[RuleCommand], step: str, error: str) -> RuleCommand | None:
    """Return the first rule that shares the longest start with a failed step, if that start explains the error."""
    words = list_words(step)
    named = set(ERROR_WORD.findall(error))
    # A program's name alone, as in "we use `git`", prescribes no command.
    for count in range(len(words), 1 if len(words) > 1 else 0, -1):
        start = words[:count]
        for rule in rules:
            if rule.words == start or (rule.words[:count] == start and named.intersection(start)):
                return rule
        if start[-1] in named:
            break  # the error is about an argument that no rule has
    return None
