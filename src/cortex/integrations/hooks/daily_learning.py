"""The daily run of `cortex learn`. The saving process starts this module as a process, and does not wait for it."""

import asyncio
import os
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from cortex import settings
from cortex.base import times
from cortex.base.system import file_lock
from cortex.base.system.child_process import start_process
from cortex.base.system.folder_identity import identify_folder
from cortex.base.system.python_command import build_python_command
from cortex.errors import CortexError, Forbidden, Unavailable
from cortex.integrations.hooks import error_log, events
from cortex.learning import daily_environment
from cortex.learning.model import LanguageModel
from cortex.memory.learned import daily
from cortex.memory.learned.daily import DailyConsent
from cortex.settings import Settings

_AGREE_AGAIN = "nothing was sent; to agree again, run `cortex learn --daily` in the project"


def start_if_due(config: Settings, folder: Path) -> None:
    try:
        project = settings.get_default_project(config, folder)
        consent = daily.find_consent(config, project)
        if consent is not None and consent.is_due:
            environ = daily_environment.build_environment(consent) | {"CORTEX_HOME": str(config.home)}
            start_process(build_python_command("-m", __name__, consent.id, project), cwd=config.home, env=environ)
    except (CortexError, OSError) as error:  # the session is saved, and must not be queued again
        error_log.write_line(config.home, f"cannot start the daily run of `cortex learn`: {error}")


def _attempt_run(home: Path, consent_id: str, project: str) -> None:
    consent = daily.read_consent(home, consent_id)
    if consent is None or not consent.is_due:
        return
    # Recording the attempt first keeps a failed or killed run from being repeated on the same day.
    daily.update_consent(home, consent_id, attempted_at=times.now(), is_unfinished=True, failure=None)
    try:
        failure = asyncio.run(_learn(consent, project))
    except CortexError as error:
        failure = str(error)
    except Exception as error:  # noqa: BLE001  # this process has no terminal, so `status` reports the error
        failure = f"internal error ({type(error).__name__}); run `cortex learn` for details"
    daily.update_consent(home, consent_id, is_unfinished=False, failure=failure)


async def _learn(consent: DailyConsent, project: str) -> str | None:
    """Run within the consent, and return the last problem."""
    # The saving process does not need these.
    from cortex.client.learning import open_target
    from cortex.learning import planning, runs
    from cortex.learning.consent import choose_models, covers_route, plan_for_models

    folder = consent.folder
    if identify_folder(folder) != consent.folder_identity:
        raise Forbidden(f"the folder {str(folder)!r} was moved or replaced", _AGREE_AGAIN)
    if lost := daily_environment.list_lost_variables(consent):
        raise Forbidden(f"{lost[0]} is missing in the hooks, or has changed since you agreed", _AGREE_AGAIN)
    config = events.load_settings({**consent.memory, "project": project}, folder)
    choice = choose_models(config, folder, consent.recipients, consent.via)
    for client, model in choice.models.items():
        if model.recipient != consent.recipients[client]:
            raise Forbidden(f"the model changed from {consent.recipients[client]} to {model.recipient}", _AGREE_AGAIN)
        if not covers_route(consent, model):
            raise Forbidden(f"your consent does not cover {model.describe()}", _AGREE_AGAIN)
    async with open_target(config, folder) as target:
        digests = await planning.read_unread(target, folder, clients=list(consent.recipients), is_daily=True)
        plan, models = await plan_for_models(target, digests, choice, consent.max_tokens, is_daily=True)
        revocable = {step: _RevocableModel(model, config.home, consent) for step, model in models.items()}
        report = await runs.execute_run(target, plan, revocable)
    return next(reversed(report.problems), None)


@dataclass(frozen=True)
class _RevocableModel:
    """A model that receives no further request once the user has ended or narrowed the consent."""

    model: LanguageModel
    home: Path
    consent: DailyConsent

    @property
    def recipient(self) -> str:
        return self.model.recipient

    async def ask(self, prompt: str) -> str:
        current = daily.read_consent(self.home, self.consent.id)
        if current is None or current.recipients != self.consent.recipients:
            raise Forbidden("the run stopped because daily learning was turned off or changed")
        return await self.model.ask(prompt)


def main(consent_id: str, project: str) -> None:
    home = settings.home()
    try:
        lock = os.open(daily.locate_daily_lock(home), os.O_RDWR | os.O_CREAT, 0o600)
        with os.fdopen(lock, "rb"), ExitStack() as stack:
            try:
                # `status` holds the lock for a moment, to tell a live run from a killed one.
                stack.enter_context(file_lock.hold_lock(lock, "the daily run", seconds=1))
            except Unavailable:
                return  # Another project's run is active. A later save starts this one.
            _attempt_run(home, consent_id, project)
    except (CortexError, OSError) as error:
        error_log.write_line(home, f"cannot record the daily run of `cortex learn`: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
