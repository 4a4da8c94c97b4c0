"""The summary of an agent session as one fact: its plans and causes, the files written, the commits, and the outcome.

No model writes it, so it consists of shortened quotes. They are all the agent's. The user's words are in kept turns.
"""

from collections.abc import Iterable
from itertools import islice
from pathlib import Path

from msgspec import Struct

from cortex.base import token_count
from cortex.base.sensitive import credentials, personal
from cortex.base.sensitive.secret_text import remove_sensitive, shorten
from cortex.base.sentences import split_sentences
from cortex.documents.formats.private_text import strip_wrappers
from cortex.memory.prompts import terms
from cortex.parts import LIST_TOUCHED
from cortex.sessions import tasks
from cortex.sessions.episodes.model import (
    EPISODE_UNITS_MAX,
    EpisodeData,
    EpisodeOutcome,
    parse_session,
    read_commit_subjects,
)
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.sessions.kept.kept_sessions import (
    CAUSE,
    CLIENT,
    COMMITS,
    FILES,
    FOUND,
    OUTCOME,
    PLAN,
    UNFINISHED,
)
from cortex.sessions.kept.session_turns import TurnChanges
from cortex.sessions.screen import TextScreen
from cortex.sessions.session_log import SessionLog, SessionTurn
from cortex.sessions.transcripts.outcomes import find_causes, find_former_lessons, find_lessons
from cortex.settings import Settings
from cortex.settings.project_detection import find_worktree

# If its files, commits and outcomes exceed this size, an episode lists fewer files. Prompts rarely match those.
EPISODE_TOKENS = 330
LAST_ANSWER_CHARS = 140
EPISODE_FILES = 10
EPISODE_FILES_MIN = 3
EPISODE_PATH_CHARS = 80
EPISODE_COMMITS = 12
EPISODE_COMMIT_CHARS = 80
# The characters of prose shared among all turns, and the most that one turn gets.
EPISODE_ANSWER_CHARS = 7_000
EPISODE_TURN_CHARS = 500
EPISODE_TURNS = 20
# An episode has up to this many plans and causes each, of this length.
REASONS_MAX = 3
REASON_CHARS = 700
UNFINISHED_CHARS = 300
CHANGED_FILES_MAX = 200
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

_ADDRESS_BYTES_MAX = 300


class SessionSummary(Struct, frozen=True):
    """A session's fact text, the ids of its quoted turns, and the storable parts of its file list and last answer.

    `at` is the time of the last turn in the text, if the transcript has times.
    """

    content: str
    quoted_turns: list[str]
    files: list[str] = []
    answer: str = ""
    lessons: list[str] = []
    at: str | None = None
    changes: list[TurnChanges] = []
    had_private_text: bool = False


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


def summarize(
    client: str,
    log: SessionLog,
    folder: Path,
    screen: TextScreen | None = None,
    *,
    is_cut_off: bool = False,
) -> SessionSummary | None:
    """Summarize a session that ran in `folder`, or return None if nothing was written, committed or found.

    Omit private text, and every file, commit and sentence that may quote it.
    """
    screen = screen or TextScreen(log)
    files = screen.list_files(log.files, folder, folder)
    commits = _list_commits(log, screen)
    has_changes = bool(files or commits)
    outcomes = _choose_outcomes(log, screen, has_changes=has_changes)
    if not (has_changes or outcomes):
        return None
    paths = [shorten(path, EPISODE_PATH_CHARS) for path in files[-EPISODE_FILES:]]
    results = [
        *_format_list(COMMITS, commits[-EPISODE_COMMITS:], len(commits)),
        *_format_outcomes(outcomes, OUTCOME if has_changes else FOUND),
    ]
    for files_max in range(EPISODE_FILES, EPISODE_FILES_MIN - 1, -1):
        work = [*_format_list(FILES, paths[-files_max:], len(files)), *results]
        if token_count.count("\n".join(work)) <= EPISODE_TOKENS:
            break
    reasons = [*_format_plans(log, screen), *_format_causes(log, screen, "\n".join(work))]
    content = "\n".join([CLIENT + client, *reasons, *work, *_format_unfinished(log, screen, is_cut_off)])
    content = remove_sensitive(content)
    # A briefing shows the title, and must not state a lesson that nobody has confirmed.
    title = next(title for title in kept_sessions.list_titles(content) if not find_lessons(title))
    answer = outcomes[-1].prose if outcomes else ""
    return SessionSummary(
        # Filter again, because truncating and joining may create text that is rejected as sensitive.
        remove_sensitive(f"{title}\n{content}"),
        [outcome.turn.id for outcome in outcomes],
        files,
        shorten(answer, LAST_ANSWER_CHARS),
        [shorten(lesson, LESSON_CHARS) for lesson in find_lessons(answer)[:TURN_LESSONS_MAX]],
        outcomes[-1].turn.at if outcomes else log.read_time(),
        _list_changes(log, screen, folder, outcomes),
        screen.has_private_text,
    )


def _format_plans(log: SessionLog, screen: TextScreen) -> list[str]:
    proposed = (tasks.read_task(screen.remove_secrets(turn.plan), screen.read_text) for turn in log.turns if turn.plan)
    # A revised plan keeps its title.
    plans = {plan.title: f"{plan.title}. {plan.prose}" if plan.is_plan else plan.prose for plan in proposed if plan}
    return _format_reasons(PLAN, plans.values())


def _format_causes(log: SessionLog, screen: TextScreen, quoted: str) -> list[str]:
    """Format the causes that the agent named on its way, unless they are `quoted` already."""
    explanations = (screen.read_answer(text) for turn in log.turns for text in turn.explanations)
    causes = dict.fromkeys(shorten(cause, LESSON_CHARS) for text in explanations for cause in find_causes(text))
    return _format_reasons(CAUSE, [cause for cause in causes if cause not in quoted])


def _format_reasons(label: str, texts: Iterable[str]) -> list[str]:
    return [f"{label}: “{shorten(text, REASON_CHARS)}”" for text in islice(filter(None, texts), REASONS_MAX)]


def _format_unfinished(log: SessionLog, screen: TextScreen, is_cut_off: bool) -> list[str]:
    if not (is_cut_off or log.progress.has_steps_left()):
        return []
    steps = filter(None, (screen.read_text(step.text) for step in log.progress.list_open_steps()))
    if text := shorten("; ".join(steps), UNFINISHED_CHARS):
        return [f"{UNFINISHED}: “{text}”"]
    return [f"{UNFINISHED}: {kept_sessions.CUT_OFF}"] if is_cut_off else []


def _list_commits(log: SessionLog, screen: TextScreen) -> list[str]:
    commits = [*log.commits.items(), *(("", subject) for subject in log.quiet_commits)]
    return [
        shorten(f"{digest} {screen.remove_secrets(subject)}", EPISODE_COMMIT_CHARS)
        for digest, subject in commits
        if not (screen.may_quote(subject) or screen.rules.are_quoted_in(subject))
    ]


def _list_changes(log: SessionLog, screen: TextScreen, folder: Path, outcomes: list[_Outcome]) -> list[TurnChanges]:
    """List the files of each turn. A file that several turns wrote counts for each, up to a limit for the session."""
    places = {id(outcome.turn): place for place, outcome in enumerate(outcomes)}
    root = find_worktree(folder)
    changes = []
    room = CHANGED_FILES_MAX
    commit = ""
    for turn in reversed(log.turns):
        commit = turn.commit if turn.committed else commit
        names = screen.list_files(turn.files, root, folder)
        files = [name for name in names if not Path(name).is_absolute() and remove_sensitive(name) == name][:room]
        room -= len(files)
        if files:
            changes.append(TurnChanges(files, places.get(id(turn)), commit, turn.at))
    return changes[::-1]


def collect_lessons(log: SessionLog, screen: TextScreen | None = None) -> list[Lesson]:
    turns = [turn for turn in log.turns if turn.explanations]
    if not turns:
        return []
    screen = screen or TextScreen(log)
    lessons: dict[str, Lesson] = {}
    for turn in turns:
        prose = "\n".join(map(screen.read_answer, turn.explanations))
        former = find_former_lessons(prose)
        # Prefer a turn's last lessons, because the model knew the most when it wrote them.
        for sentence in list(dict.fromkeys(find_lessons(prose)))[-TURN_LESSONS_MAX:]:
            text = shorten(sentence, LESSON_CHARS)
            overlapping = (one for one in former if one in sentence or sentence in one)
            former_text = text if sentence in former else shorten(next(overlapping, sentence), LESSON_CHARS)
            lessons.setdefault(text, Lesson(text, turn.at, former_text))
        if len(lessons) >= SESSION_LESSONS_MAX:
            break
    return list(lessons.values())[:SESSION_LESSONS_MAX]


def _choose_outcomes(log: SessionLog, screen: TextScreen, *, has_changes: bool) -> list[_Outcome]:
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
    return shorten(excerpt or prose, max_chars)


def _format_list(name: str, last: list[str], count: int) -> Iterable[str]:
    if last:
        yield f"{name}: {', '.join(last)}{f' and {count - len(last)} more' * (count > len(last))}"


def describe_episode(
    settings: Settings, host: str, folder: Path, log: SessionLog, summary: SessionSummary
) -> EpisodeData | None:
    """Return a session's episode data, or None if it would add nothing to the summary's text."""
    has_code = uses_code_memory(settings)
    is_tested = log.tests_passed is not None and bool(summary.files or log.commits or log.quiet_commits)
    if not (summary.lessons or (summary.files and has_code) or is_tested):
        return None
    units: list[str] = []
    # A symbol's name may quote private text.
    if has_code and summary.files and not summary.had_private_text and (list_touched := LIST_TOUCHED.find()):
        since = f"{next(iter(log.commits))}^" if log.commits else None
        units = list_touched(settings, host, folder, [folder / path for path in summary.files], since)
    subjects = read_commit_subjects(summary.content)
    outcome = _judge_outcome(log, has_commits=bool(subjects))
    return EpisodeData(
        task=subjects or summary.answer or parse_session(summary.content).task,
        outcome=outcome,
        basis="assumed" if outcome == "unknown" else "tested",
        lessons=summary.lessons,
        units=list(filter(_is_storable, (units or summary.files)[:EPISODE_UNITS_MAX])),
    )


def uses_code_memory(settings: Settings) -> bool:
    return settings.code_enabled != "off" and settings.code_folder.is_dir()


def _judge_outcome(log: SessionLog, *, has_commits: bool) -> EpisodeOutcome:
    """Judge the outcome by the tests. A commit alone is not a success, since a rollback is a commit too."""
    if not (log.files or has_commits):
        return "unknown"
    if log.tests_passed is False:
        return "partial" if has_commits else "failure"
    return "success" if log.tests_passed else "unknown"


def _is_storable(address: str) -> bool:
    is_plain = address.isprintable() and len(address.encode()) <= _ADDRESS_BYTES_MAX
    return is_plain and not (credentials.find(address) or personal.find(address))
