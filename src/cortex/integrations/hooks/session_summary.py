"""What is kept of a session as one fact: which files were written, what was committed, what came of it.

No model makes it, so it says what was said, shortened. What was asked stands beside it, where no search looks: a
session is found by what was done.
"""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from msgspec import Struct

from cortex import token_count
from cortex.integrations.hooks.transcripts import SessionLog
from cortex.memory.kept_sessions import COMMITS, FILES
from cortex.sensitive import credentials, personal
from cortex.sensitive.match import redact
from cortex.transcripts.outcomes import find_lessons
from cortex.transcripts.private_text import PrivateWords

# What is kept of a session. A briefing has a quarter of its budget for the last one.
EPISODE_TOKENS = 300
EPISODE_PROMPTS = 4
EPISODE_PROMPT_CHARS = 140
EPISODE_FILES = 10
EPISODE_PATH_CHARS = 80
EPISODE_COMMITS = 5
EPISODE_COMMIT_CHARS = 70
EPISODE_ANSWER_CHARS = 300
EPISODE_LESSONS = 3
# A session that wrote nothing found something where a question of so many bytes has an answer of so many.
FINDING_ASKED_BYTES = 12
FINDING_BYTES = 40
# Secrets from prompts that are also removed where they are repeated: how many, and from what length.
REPEATED_SECRETS_MAX = 100
REPEATED_SECRET_CHARS_MIN = 6


class SessionSummary(Struct, frozen=True):
    """The text of the fact, the beginnings of what was asked, and what may be kept of files and the last answer."""

    content: str
    asked: list[str]
    files: list[str] = []
    answer: str = ""
    lessons: list[str] = []


def summarize(title: str, happened: SessionLog, folder: Path) -> SessionSummary | None:
    """What is kept of a session of the host `title` in `folder`; None where nothing was written, committed or found.

    What is private stays out, with every file, commit and sentence that may quote it.
    """
    private = PrivateWords(happened.private, happened.prompts)
    happened = _redact_repeated_secrets(happened)
    files = [path for path in (_near(path, folder) for path in happened.files) if not private.are_in(path)]
    commits = [f"{digest} {subject}" for digest, subject in happened.commits.items() if not private.are_in(subject)]
    commits += [subject for subject in happened.quiet_commits if not private.are_in(subject)]
    answer = private.leave_out(happened.answer)
    if not (files or commits or (answer and _has_found(happened))):
        return None
    told = [_short(commit, EPISODE_COMMIT_CHARS) for commit in commits]
    outcome = [f"{'Outcome' if files or commits else 'Found'}: “{_short(answer, EPISODE_ANSWER_CHARS)}”"] * bool(answer)
    for most in range(EPISODE_FILES, 0, -1):
        parts = [f"Session in {title}"]
        parts += _list(FILES, [_short(path, EPISODE_PATH_CHARS) for path in files[-most:]], len(files))
        parts += _list(COMMITS, told[-min(most, EPISODE_COMMITS) :], len(told))
        # Once more: where texts were cut and put together, a memory may see what it refuses.
        content = _clean("\n".join([*parts, *outcome]))
        if token_count.count(content) <= EPISODE_TOKENS:
            break
    lessons = [_short(lesson, EPISODE_ANSWER_CHARS) for lesson in find_lessons(_clean(answer))[:EPISODE_LESSONS]]
    return SessionSummary(content, _asked(happened.prompts), files, _short(answer, EPISODE_PROMPT_CHARS), lessons)


def _redact_repeated_secrets(log: SessionLog) -> SessionLog:
    """Remove the prompts' secrets everywhere: repeated without the word "password", one is no longer recognised.

    Plain words are exempt, since the password of a local database is often "postgres".
    """
    kinds = {prompt[one.start : one.end]: one.kind for prompt in log.prompts for one in credentials.find(prompt)}
    secrets = [secret for secret in kinds if len(secret) >= REPEATED_SECRET_CHARS_MIN and not secret.isalpha()]
    longest_first = sorted(secrets[-REPEATED_SECRETS_MAX:], key=len, reverse=True)
    if not longest_first:
        return log

    def remove(text: str) -> str:
        # Whole credentials go first: with a part replaced, the rest would not be recognised.
        text = redact(text, credentials.find(text))
        for secret in longest_first:
            text = text.replace(secret, f"[{kinds[secret]} removed]")
        return text

    return replace(
        log,
        prompts=[remove(prompt) for prompt in log.prompts],
        answer=remove(log.answer),
        commits={digest: remove(subject) for digest, subject in log.commits.items()},
        quiet_commits=dict.fromkeys(map(remove, log.quiet_commits)),
    )


def _has_found(happened: SessionLog) -> bool:
    """Whether the answer is one to a question, for which the model looked at something as far as that is known."""
    asked = max((len(prompt.encode(errors="replace")) for prompt in happened.prompts), default=0)
    looked = happened.looked or not happened.known
    return looked and asked >= FINDING_ASKED_BYTES and len(happened.answer.encode(errors="replace")) >= FINDING_BYTES


def _asked(prompts: list[str]) -> list[str]:
    """The first prompt says what a session was about, the last ones how it went on."""
    chosen = prompts if len(prompts) <= EPISODE_PROMPTS else [prompts[0], *prompts[1 - EPISODE_PROMPTS :]]
    return [_short(prompt, EPISODE_PROMPT_CHARS) for prompt in chosen]


def _list(name: str, last: list[str], count: int) -> Iterable[str]:
    """The last of `count` entries in one line, and how many there are besides."""
    if last:
        yield f"{name}: {', '.join(last)}{f' and {count - len(last)} more' * (count > len(last))}"


def _near(path: str, folder: Path) -> str:
    """A path as it is called in the session's folder."""
    try:
        return Path(path).relative_to(folder).as_posix()
    except ValueError:
        return path


def _clean(text: str) -> str:
    """A text without credentials and personal data: nobody asked for those to be kept."""
    text = redact(text, credentials.find(text))
    return redact(text, personal.find(text))


def _short(text: str, most: int) -> str:
    """A text in one line, without what `_clean` leaves out; of a long one the beginning, up to the end of a word.

    Credentials are known by their whole form alone, so they go before anything is cut; and again after each step, which
    may produce such a form.
    """
    flat = _clean(" ".join(_clean(text).split()))
    if len(flat) <= most:
        return flat
    cut = flat[: most - 1]
    return _clean((cut.rpartition(" ")[0] or cut) + "…")
