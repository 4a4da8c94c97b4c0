"""The summary of an agent session as one fact: the files written, the commits, and the outcome.

No model writes it, so it consists of shortened quotes. Prompts go in `meta`, so that a full-text search
finds a session by what was done.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec import Struct

from cortex.base import token_count
from cortex.base.sentences import split_sentences
from cortex.importers.transcripts.outcomes import extract_prose, find_former_lessons, find_lessons
from cortex.importers.transcripts.private_text import PrivateWords, strip_wrappers
from cortex.importers.transcripts.rules import StatedRules
from cortex.importers.transcripts.secret_text import SessionSecrets, remove_sensitive
from cortex.integrations.hooks.transcripts import SessionLog, SessionTurn
from cortex.memory import session_turns
from cortex.memory.kept_sessions import COMMITS, FILES, FOUND, OUTCOME, remove_sentences
from cortex.memory.prompts import terms

# Above this size an episode lists fewer files, because file names are the part that prompts match least often.
EPISODE_TOKENS = 330
EPISODE_PROMPTS = 4
EPISODE_PROMPT_CHARS = 140
EPISODE_FILES = 10
EPISODE_FILES_MIN = 3
EPISODE_PATH_CHARS = 80
EPISODE_COMMITS = 12
EPISODE_COMMIT_CHARS = 80
# The characters of prose shared among all turns, and the most that one turn gets.
EPISODE_ANSWER_CHARS = 7_000
EPISODE_TURN_CHARS = 500
EPISODE_TURNS = 20
# A long answer loses its sentences with fewer subject words, such as "All done." A lead-in or question needs more.
SENTENCE_WORDS_MIN = 3
LEAD_IN_WORDS_MIN = 5
ANNOUNCEMENT_CHARS = 200
LESSON_CHARS = 300
TURN_LESSONS_MAX = 3
SESSION_LESSONS_MAX = 12
# A session that wrote no files is saved only if a prompt and its answer have at least these sizes.
FINDING_ASKED_BYTES = 12
FINDING_BYTES = 40


class SessionSummary(Struct, frozen=True):
    """A session's fact text, its shortened prompts, and the storable parts of its file list and last answer.

    `at` is the time of the last turn in the text, if the transcript has times.
    """

    content: str
    asked: list[str]
    files: list[str] = []
    answer: str = ""
    lessons: list[str] = []
    at: str | None = None
    turn_prompts: list[str] = []


class Lesson(Struct, frozen=True):
    """A sentence that states a cause or advice for next time, and the time of its turn.

    `former_text` is the longer or shorter text under which an earlier release may have stored it.
    """

    text: str
    at: str | None
    former_text: str


class _Outcome(Struct, frozen=True):
    turn: SessionTurn
    prose: str


class _Screen:
    """A filter that removes secrets, private text and the user's rules from a session's texts."""

    def __init__(self, log: SessionLog, forgotten: Sequence[str] = ()) -> None:
        self._forgotten = forgotten
        self.private = PrivateWords(log.private, log.prompts)
        self.remove_secrets = SessionSecrets(log.prompts).remove_from
        self.rules = StatedRules(map(self.remove_secrets, log.prompts), log.notes)

    def read_answer(self, answer: str) -> str:
        prose = extract_prose(remove_sensitive(self.remove_secrets(answer)))
        return remove_sentences(self.rules.remove_echoes(self.private.remove_sentences(prose)), self._forgotten)

    def read_prompt(self, prompt: str) -> str:
        return remove_sentences(self.rules.remove_from(self.remove_secrets(prompt)), self._forgotten)

    def list_commits(self, log: SessionLog) -> list[str]:
        commits = [*log.commits.items(), *(("", subject) for subject in log.quiet_commits)]
        return [
            _shorten(f"{digest} {self.remove_secrets(subject)}", EPISODE_COMMIT_CHARS)
            for digest, subject in commits
            if not (self.private.occur_in(subject) or self.rules.are_quoted_in(subject))
        ]


def summarize(title: str, log: SessionLog, folder: Path, forgotten: Sequence[str] = ()) -> SessionSummary | None:
    """Summarize a session of the client `title`, or return None if nothing was written, committed or found.

    Omit private text, and every file, commit and sentence that may quote it. Also omit `forgotten` lessons.
    """
    screen = _Screen(log, forgotten)
    files = [path for path in (_make_relative(path, folder) for path in log.files) if not screen.private.occur_in(path)]
    commits = screen.list_commits(log)
    has_changes = bool(files or commits)
    outcomes = _choose_outcomes(log, screen, has_changes=has_changes)
    if not (has_changes or outcomes):
        return None
    paths = [_shorten(path, EPISODE_PATH_CHARS) for path in files[-EPISODE_FILES:]]
    results = [
        *_format_list(COMMITS, commits[-EPISODE_COMMITS:], len(commits)),
        *_format_outcomes(outcomes, OUTCOME if has_changes else FOUND),
    ]
    for files_max in range(EPISODE_FILES, EPISODE_FILES_MIN - 1, -1):
        lines = [f"Session in {title}", *_format_list(FILES, paths[-files_max:], len(files)), *results]
        # Filter again, because truncating and joining may create text that is rejected as sensitive.
        content = remove_sensitive("\n".join(lines))
        if token_count.count(content) <= EPISODE_TOKENS:
            break
    answer = outcomes[-1].prose if outcomes else ""
    prompts = map(screen.read_prompt, log.prompts)
    return SessionSummary(
        content,
        _choose_prompts(list(filter(None, prompts))),
        files,
        _shorten(answer, EPISODE_PROMPT_CHARS),
        [_shorten(lesson, LESSON_CHARS) for lesson in find_lessons(answer)[:TURN_LESSONS_MAX]],
        outcomes[-1].turn.at if outcomes else log.read_time(),
        [_shorten(strip_wrappers(screen.read_prompt(one.turn.prompt)), session_turns.PROMPT_CHARS) for one in outcomes],
    )


def collect_lessons(log: SessionLog) -> list[Lesson]:
    turns = [turn for turn in log.turns if turn.explanations]
    if not turns:
        return []
    screen = _Screen(log)
    lessons: dict[str, Lesson] = {}
    for turn in turns:
        prose = "\n".join(map(screen.read_answer, turn.explanations))
        former = find_former_lessons(prose)
        # Prefer a turn's last lessons, because the model knew the most when it wrote them.
        for sentence in list(dict.fromkeys(find_lessons(prose)))[-TURN_LESSONS_MAX:]:
            text = _shorten(sentence, LESSON_CHARS)
            overlapping = (one for one in former if one in sentence or sentence in one)
            former_text = text if sentence in former else _shorten(next(overlapping, sentence), LESSON_CHARS)
            lessons.setdefault(text, Lesson(text, turn.at, former_text))
        if len(lessons) >= SESSION_LESSONS_MAX:
            break
    return list(lessons.values())[:SESSION_LESSONS_MAX]


def _choose_outcomes(log: SessionLog, screen: _Screen, *, has_changes: bool) -> list[_Outcome]:
    """Return the answers of the turns that committed, wrote or found something, in order."""
    answered = [turn for turn in log.turns if turn.answer and not _is_announcement(turn)]
    turns = [turn for turn in answered if (has_changes and (turn.committed or turn.wrote)) or _has_found(log, turn)]
    turns = [turn for turn in turns if not _is_receipt(turn)]
    if has_changes and not turns:
        turns = answered[-1:]
    # If not all turns fit, prefer the last one, then those with commits, those that explain a cause, and the earliest.
    ranks = [(turn is not turns[-1], not turn.committed, not turn.explanations) for turn in turns]
    ranked = sorted(enumerate(turns), key=lambda one: ranks[one[0]])
    by_prose: dict[str, tuple[int, SessionTurn]] = {}
    for position, turn in ranked:
        if prose := screen.read_answer(turn.answer):
            by_prose.setdefault(prose, (position, turn))
        if len(by_prose) == EPISODE_TURNS:
            break
    return [_Outcome(turn, prose) for prose, (_, turn) in sorted(by_prose.items(), key=lambda one: one[1][0])]


def _is_announcement(turn: SessionTurn) -> bool:
    """Check whether a turn was interrupted after a remark such as "Let me look at the tests"."""
    return turn.is_unfinished and len(turn.answer) < ANNOUNCEMENT_CHARS and not find_lessons(turn.answer)


def _is_receipt(turn: SessionTurn) -> bool:
    """Check whether a turn only committed earlier work. The list of commits already says that."""
    if not turn.committed or turn.wrote or turn.explanations:
        return False
    return "commit" in turn.prompt.lower() or not terms.extract_request(strip_wrappers(turn.prompt))


def _has_found(log: SessionLog, turn: SessionTurn) -> bool:
    """Check whether a turn answers a question that the model investigated, in this turn or another."""
    looked = turn.looked or not log.known or (log.looked and ("?" in turn.prompt or bool(turn.explanations)))
    # Use the longest prompt, since a short one such as "Go on" continues an earlier question.
    asked = max(log.prompts, key=len, default="") if turn.looked else turn.prompt
    asked_bytes, answer_bytes = (len(text.encode(errors="replace")) for text in (asked, turn.answer))
    return looked and asked_bytes >= FINDING_ASKED_BYTES and answer_bytes >= FINDING_BYTES


def _format_outcomes(outcomes: list[_Outcome], name: str) -> list[str]:
    """Format one line per turn. The turns share the space evenly, and short ones leave more for the others."""
    texts = {}
    chars = EPISODE_ANSWER_CHARS
    for done, prose in enumerate(sorted((one.prose for one in outcomes), key=len)):
        texts[prose] = _excerpt_answer(prose, min(EPISODE_TURN_CHARS, chars // (len(outcomes) - done)))
        chars -= len(texts[prose])
    return [f"{name}: “{texts[one.prose]}”" for one in outcomes]


def _excerpt_answer(prose: str, max_chars: int) -> str:
    """Return a short answer in full, and otherwise its first sentences that have a subject."""
    excerpt = ""
    if len(prose) > session_turns.EMBEDDED_ANSWER_CHARS:
        for sentence in split_sentences(prose):
            is_lead_in = sentence.endswith((":", "\uff1a")) or terms.is_question(sentence)
            if terms.count_subject_words(sentence) >= (LEAD_IN_WORDS_MIN if is_lead_in else SENTENCE_WORDS_MIN):
                excerpt += f" {sentence}"
            if len(excerpt) > max_chars:
                break
    return _shorten(excerpt or prose, max_chars)


def _choose_prompts(prompts: list[str]) -> list[str]:
    """Return the first prompt, which gives the session's topic, and the last few, all shortened."""
    selected = prompts if len(prompts) <= EPISODE_PROMPTS else [prompts[0], *prompts[1 - EPISODE_PROMPTS :]]
    return [_shorten(prompt, EPISODE_PROMPT_CHARS) for prompt in selected]


def _format_list(name: str, last: list[str], count: int) -> Iterable[str]:
    if last:
        yield f"{name}: {', '.join(last)}{f' and {count - len(last)} more' * (count > len(last))}"


def _make_relative(path: str, folder: Path) -> str:
    try:
        return Path(path).relative_to(folder).as_posix()
    except ValueError:
        return path


def _shorten(text: str, max_chars: int) -> str:
    """Return a text on one line and without sensitive data. Truncate a long text at a word boundary.

    Only complete credentials are detected, so remove them before truncating. Remove them again after each step, because
    a step may create text that looks like a credential.
    """
    flat = remove_sensitive(" ".join(remove_sensitive(text).split()))
    if len(flat) <= max_chars:
        return flat
    cut = flat[: max_chars - 1]
    return remove_sensitive((cut.rpartition(" ")[0] or cut) + "…")
