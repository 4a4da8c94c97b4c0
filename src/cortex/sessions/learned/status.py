"""The state of `cortex learn` in one project, and of learning from users' messages, for `status` and `doctor`."""

import os
from pathlib import Path
from typing import Literal

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.base.system import file_lock
from cortex.db.connect import Tx
from cortex.memory.projects import projects
from cortex.memory.state_records import LEARN_RUNS, USER_REPEATS, LearnRun
from cortex.sessions.learned import daily
from cortex.settings import Settings

_LEFT_OUT_SECONDS = 30 * 86_400
_BACKLOG_SECONDS_MAX = 86_400
_INTERRUPTED = "the run was stopped before it finished; `cortex learn` continues it"

LearnRunState = Literal["running", "finished", "incomplete", "failed", "interrupted", "undone"]


class LastLearnRun(Result, frozen=True, kw_only=True):
    """A run of `cortex learn`. `tokens` estimates what it sent."""

    run: str
    started_at: str
    state: LearnRunState
    recipients: list[str]
    sessions: int
    facts: int
    tokens: int
    failure: str | None


class DailyLearning(Result, frozen=True, kw_only=True):
    """The agreed background runs, with the recipient of each client's sessions, and the last attempt.

    With `is_auto`, a run follows each session. Otherwise there is one a day. `max_tokens` is the budget of a day.
    """

    recipients: dict[str, str]
    max_tokens: int
    attempted_at: str | None
    is_running: bool
    failure: str | None
    is_auto: bool = False
    tokens_today: int = 0
    is_budget_spent: bool = False


class LearningStatus(Result, frozen=True, kw_only=True):
    """The state of `cortex learn` in the current project.

    `repeats` counts the times that the user stated a known fact again, and `repeats_after_shown` those of them in which
    the agent had already been shown the fact. `left_out` names the prompts and facts that background runs set aside or
    skipped in the last 30 days, newest first.
    """

    last_run: LastLearnRun | None
    daily: DailyLearning | None
    repeats: int
    repeats_after_shown: int
    left_out: list[str] = []


class MessageLearning(Result, frozen=True):
    """The state of background learning from the messages of an application's users.

    `users_waiting` may have unread messages, and the last turn failed for `users_failing` of them. `day` is the last
    day, in UTC, on which a process looked for work. The next four fields describe that day. Until
    `backs_off_until`, failed or unfinished turns delay some or all of the users.
    """

    users_waiting: int
    users_failing: int
    waiting_since: str | None
    day: str
    tokens: int
    daily_tokens: int
    problems: int
    last_problem: str | None
    backs_off_until: str | None = None

    def describe(self) -> str:
        backlog = f"{format_count(self.users_waiting, 'user')} waiting, {self.users_failing:,} failing"
        if self.users_waiting and self.backs_off_until:
            backlog += f", backing off until {self.backs_off_until[:16]}Z"
        problems = (
            f"; {format_count(self.problems, 'problem')}, the last in {self.last_problem}" if self.problems else ""
        )
        return f"{backlog}; {self.tokens:,} of {self.daily_tokens:,} tokens on {self.day}{problems}"

    def advise(self, now: str) -> str:
        """Say what to do about failures or an old backlog, if there are any."""
        if self.users_failing:
            return "fix the cause, which the log also names; each user is then tried again after the back-off"
        if self.waiting_since and self.waiting_since < times.add_seconds(now, seconds=-_BACKLOG_SECONDS_MAX):
            return "users have waited for over a day: check that a process is learning, or raise learn.daily_tokens"
        return ""


def read_learning_status(tx: Tx, settings: Settings, project: str) -> LearningStatus | None:
    """Read the private database. Return None if the project has never used `cortex learn`."""
    runs = {run.run: run for run in list_project_runs(tx, project)}
    daily_learning = read_daily_learning(settings, project)
    if not runs and daily_learning is None:
        return None
    repeats = [repeat for repeat in USER_REPEATS.read_all(tx).values() if repeat.run in runs and not repeat.is_copy]
    last = max(runs.values(), key=lambda run: run.started_at, default=None)
    since = times.add_seconds(times.now(), seconds=-_LEFT_OUT_SECONDS)
    recent = [run for run in runs.values() if run.is_daily and not run.is_undone and run.started_at > since]
    return LearningStatus(
        last_run=None if last is None else _describe_run(settings, last),
        daily=daily_learning,
        repeats=len(repeats),
        repeats_after_shown=sum(repeat.was_shown for repeat in repeats),
        left_out=[f"run {run.run} {line}" for run in reversed(recent) for line in run.left_out],
    )


def list_project_runs(tx: Tx, project: str) -> list[LearnRun]:
    """List a project's runs, oldest first, including those from before it was renamed."""
    runs = LEARN_RUNS.read_all(tx).values()
    names = {name for name in {run.project for run in runs} if project in (name, projects.follow_renames(tx, name))}
    return sorted((run for run in runs if run.project in names), key=lambda run: run.started_at)


def read_daily_learning(settings: Settings, project: str) -> DailyLearning | None:
    consent = daily.find_consent(settings, project)
    is_running = False
    if consent is not None and consent.is_unfinished:
        is_running = _is_locked(daily.locate_daily_lock(settings.home))
        consent = daily.find_consent(settings, project)  # the run may have ended just before the check
    if consent is None:
        return None
    return DailyLearning(
        recipients=consent.recipients,
        max_tokens=consent.max_tokens,
        attempted_at=consent.attempted_at,
        is_running=is_running,
        failure=_INTERRUPTED if consent.is_unfinished and not is_running else consent.failure,
        is_auto=consent.is_auto,
        tokens_today=consent.usage_today.tokens,
        is_budget_spent=consent.is_budget_spent,
    )


def locate_run_lock(settings: Settings) -> Path:
    return Path(settings.learn_lock)


def _describe_run(settings: Settings, run: LearnRun) -> LastLearnRun:
    state = _find_state(settings, run)
    return LastLearnRun(
        run=run.run,
        started_at=run.started_at,
        state=state,
        recipients=list(run.recipients),
        sessions=run.sessions,
        facts=run.facts,
        tokens=run.tokens,
        failure=_INTERRUPTED if state == "interrupted" else run.failure,
    )


def _find_state(settings: Settings, run: LearnRun) -> LearnRunState:
    if run.is_undone:
        return "undone"
    if run.ended_at is None:
        return "running" if _is_locked(locate_run_lock(settings)) else "interrupted"
    if not run.failure:
        return "finished"
    return "incomplete" if run.sessions or run.judged or run.marks else "failed"


def _is_locked(path: Path) -> bool:
    try:
        handle = os.open(path, os.O_RDWR)
    except OSError:
        return False  # no run could have opened it either
    with os.fdopen(handle, "rb"), file_lock.try_lock(handle) as is_acquired:
        return not is_acquired
