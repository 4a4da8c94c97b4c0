"""The background run of `cortex learn`. The saving process starts this module as a process, and does not wait."""

import asyncio
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, cast

from cortex import settings
from cortex.base import times, token_count
from cortex.base.providers.retries import ProviderError
from cortex.base.system import file_lock
from cortex.base.system.child_process import start_process
from cortex.base.system.folder_identity import identify_folder
from cortex.base.system.python_command import build_python_command
from cortex.errors import CortexError, Forbidden, Unavailable
from cortex.hooks import error_log, events
from cortex.sessions.learned import daily
from cortex.sessions.learned.daily import DailyConsent, RunTrigger
from cortex.sessions.learning import daily_environment
from cortex.sessions.learning.model import LanguageModel, SessionDigest
from cortex.settings import Settings

# A run waits this long for another one. After that, its prompts are left to the next session's start or end.
RUN_WAIT_SECONDS = 1_800
# Unless a session has ended, a run starts only while the day's sessions have cost less than this on average.
SESSION_AVERAGE_TOKENS = 2_500


class _RunOutcome(NamedTuple):
    """A run's last problem. One that did not stop the run, such as a skipped session, must not delay the next."""

    problem: str | None
    has_failed: bool


def start_if_due(config: Settings, folder: Path, trigger: RunTrigger = "end", session: str = "") -> None:
    try:
        project = settings.get_default_project(config, folder)
        consent = daily.find_consent(config, project)
        if consent is None:
            return
        if consent.is_auto and trigger == "end":
            daily.update_consent(config.home, consent.id, session_ended_at=times.now())
        # An active run may have missed this session's last prompts. The new process waits for it, and then decides.
        if consent.is_due(trigger) or (consent.is_auto and consent.is_unfinished and trigger != "turn"):
            environ = daily_environment.build_environment(consent) | {"CORTEX_HOME": str(config.home)}
            command = build_python_command("-m", __name__, consent.id, project, trigger, session)
            start_process(command, cwd=config.home, env=environ)
    except (CortexError, OSError, ValueError) as error:  # the session is saved, and must not be queued again
        error_log.write_line(config.home, f"cannot start `cortex learn` in the background: {error}")


def _attempt_run(home: Path, consent_id: str, project: str, trigger: RunTrigger, session: str) -> None:
    consent = daily.read_consent(home, consent_id)
    if consent is None or not consent.is_due(trigger):
        return
    # The attempt counts as failed until it ends, so that a killed run also backs off.
    failures = consent.failures + 1
    daily.update_consent(
        home, consent_id, attempted_at=times.now(), is_unfinished=True, failure=None, failures=failures
    )
    try:
        outcome = asyncio.run(_learn(consent, project, trigger, session))
    except CortexError as error:
        outcome = _RunOutcome(str(error), has_failed=True)
    except Exception as error:  # noqa: BLE001  # this process has no terminal, so `status` reports the error
        outcome = _RunOutcome(
            f"internal error ({type(error).__name__}); run `cortex learn` for details", has_failed=True
        )
    if not outcome.has_failed:
        failures = 0
    daily.update_consent(home, consent_id, is_unfinished=False, failure=outcome.problem, failures=failures)


async def _learn(consent: DailyConsent, project: str, trigger: RunTrigger, session: str) -> _RunOutcome:
    # The saving process does not need these.
    from cortex.client.learning import open_target
    from cortex.sessions.learned.status import locate_run_lock
    from cortex.sessions.learning import planning, progress, runs
    from cortex.sessions.learning.consent import choose_models, covers_route, plan_for_models

    option = "--auto" if consent.is_auto else "--daily"
    hint = f"nothing was sent; to agree again, run `cortex learn {option}` in the project"
    folder = consent.folder
    if identify_folder(folder) != consent.folder_identity:
        raise Forbidden(f"the folder {str(folder)!r} was moved or replaced", hint)
    if lost := daily_environment.list_lost_variables(consent):
        raise Forbidden(f"{lost[0]} is missing in the hooks, or has changed since you agreed", hint)
    config = events.load_settings({**consent.memory, "project": project}, folder)
    choice = choose_models(config, folder, consent.recipients, consent.via)
    for client, model in choice.models.items():
        if model.recipient != consent.recipients[client]:
            raise Forbidden(f"the model changed from {consent.recipients[client]} to {model.recipient}", hint)
        if not covers_route(consent, model):
            raise Forbidden(f"your consent does not cover {model.describe()}", hint)
    async with open_target(config, folder) as target:
        with _hold_lock(locate_run_lock(target.settings), RUN_WAIT_SECONDS):
            pass  # Wait for a run that the user started.
        digests = await planning.read_unread(target, folder, clients=list(consent.recipients), is_daily=True)
        left = consent.tokens_left if consent.is_auto else None
        plan, models = await plan_for_models(
            target, digests, choice, consent.max_tokens, is_daily=True, tokens_left=left
        )
        planned = [digest for batch in plan.batches for digest in batch.sessions]
        if consent.is_auto and not _is_worth_sending(consent, planned, trigger, session):
            return _RunOutcome(next(reversed(plan.digests.problems), None), has_failed=False)
        limited = {step: _ConsentedModel(model, config.home, consent) for step, model in models.items()}
        report = await runs.execute_run(target, plan, limited)
        # `status` lists these separately, and no later run retries them.
        left_out = {line for run in await progress.list_runs(target) for line in run.left_out}
    problems = [problem for problem in report.problems if problem not in left_out]
    if report.sessions:
        daily.clear_failure(config, project)
    daily.add_usage(config.home, consent.id, sessions={digest.id for digest in planned})
    return _RunOutcome(next(reversed(problems), None), has_failed=bool(problems) and not report.sessions)


def _is_worth_sending(consent: DailyConsent, planned: list[SessionDigest], trigger: RunTrigger, session: str) -> bool:
    """Check whether to read the planned sessions now. Each request for an open one repeats the instructions."""
    if trigger == "end":
        # After `/clear`, another run may have read the ended session, and left only the next one's first prompt.
        return any(digest.turns[0].at <= consent.session_ended_at for digest in planned)
    session_ids = {digest.id for digest in planned}
    if not planned or (trigger == "start" and session_ids == {session}):
        return False
    if consent.failures:
        return True
    usage = consent.usage_today
    return usage.tokens < SESSION_AVERAGE_TOKENS * len(usage.sessions | session_ids)


@dataclass(frozen=True)
class _ConsentedModel:
    """A model that receives no request beyond the budget, or after the user has ended or narrowed the consent."""

    model: LanguageModel
    home: Path
    consent: DailyConsent

    @property
    def recipient(self) -> str:
        return self.model.recipient

    async def ask(self, prompt: str) -> str:
        current = daily.read_consent(self.home, self.consent.id)
        if current is None or current.recipients != self.consent.recipients:
            raise Forbidden("the run stopped because background learning was turned off or changed")
        tokens = token_count.count(prompt)
        if current.is_auto and tokens > current.tokens_left:
            raise Forbidden("the run stopped because today's budget is spent")
        daily.add_usage(self.home, current.id, tokens)  # first, because the process may be killed while it waits
        try:
            return await self.model.ask(prompt)
        except ProviderError as error:
            if not error.may_be_billed:
                daily.add_usage(self.home, current.id, -tokens)
            raise


@contextmanager
def _hold_lock(path: Path, seconds: float) -> Iterator[None]:
    handle = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    with os.fdopen(handle, "rb"), file_lock.hold_lock(handle, path, seconds=seconds):
        yield


def main(consent_id: str, project: str, trigger: str = "end", session: str = "") -> None:
    home = settings.home()
    try:
        with ExitStack() as stack:
            try:
                # One waiting process is enough, because it reads the transcripts only when its turn comes.
                with _hold_lock(home / f"daily-{consent_id}-{trigger}.lock", 0):
                    stack.enter_context(_hold_lock(daily.locate_daily_lock(home), RUN_WAIT_SECONDS))
            except Unavailable:
                return
            _attempt_run(home, consent_id, project, cast("RunTrigger", trigger), session)
    except (CortexError, OSError) as error:
        error_log.write_line(home, f"cannot record the background run of `cortex learn`: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
