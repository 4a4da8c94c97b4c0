"""The user's consent to background runs of `cortex learn`, with each project's spent budget and last attempt.

It is a file in Cortex's home and in no backup, so a restore brings back neither withdrawn consent nor spent tokens.
"""

import os
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct, structs

from cortex.base import times
from cortex.base.system import file_lock, files
from cortex.base.system.folder_identity import FolderIdentity, identify_folder
from cortex.errors import Unavailable
from cortex.settings import Settings, get_default_project
from cortex.settings.settings import LEARN_CONSENTS_FILE

DAILY_INTERVAL_SECONDS = 86_400
DAILY_CONSENTS_BYTES_MAX = 16 << 20
# With fewer tokens left, the day's budget counts as spent: a request would hold little more than the instructions.
RUN_TOKENS_MIN = 2_000
# While no session starts or ends, the open ones are read at this interval.
OPEN_SESSION_SECONDS = 4 * 3_600
# A day is busy once it has had this many runs, and half of its budget is spent. Runs then keep an interval, so that
# several sessions share one request, and the budget lasts until the evening.
BUSY_DAY_RUNS = 6
BUSY_DAY_INTERVAL_SECONDS = 3_600
# The pause after a failed run. It quadruples with each further failure, because a timeout is charged to the budget.
RUN_BACKOFF_SECONDS = 120
RUN_BACKOFF_SECONDS_MAX = 3_600

# The event of an agent session that may start a run.
RunTrigger = Literal["start", "turn", "end"]


class ModelRoute(Struct, frozen=True):
    """The host that gets a request, the kind of account that pays, and the model. None is a client's default model."""

    host: str
    account: Literal["sign-in", "API key", "no API key", "cloud account", "provider settings"]
    model: str | None = None


class DailyUsage(Struct, frozen=True):
    """The tokens that background runs sent on one local date, and the ids of the sessions that they read."""

    date: str = ""
    tokens: int = 0
    sessions: frozenset[str] = frozenset()
    runs: int = 0


class DailyConsent(Struct, frozen=True, kw_only=True):
    """Consent for one project of one memory. `recipients` has the recipient of each client's transcripts."""

    id: str
    # The `db` or `url` setting.
    memory: dict[str, str]
    project: str
    # True if a setting named the project. Otherwise the name follows the folder, as when it gets a git remote.
    is_named: bool
    raw_folder: bytes
    folder_identity: FolderIdentity | None
    home_identity: FolderIdentity | None = None
    recipients: dict[str, str]
    # The route of each recipient. Earlier releases recorded none.
    routes: dict[str, ModelRoute] = {}
    via: str | None
    max_tokens: int
    # True if the user agreed to a run after each session. Otherwise there is one run a day.
    is_auto: bool = False
    # The environment in which the user agreed: the values of some variables, and checksums of the others.
    variables: dict[str, bytes]
    salt: str
    checksums: dict[str, str]
    attempted_at: str | None = None
    is_unfinished: bool = False
    failure: str | None = None
    # The number of consecutive attempts that failed or were killed.
    failures: int = 0
    # The failure that a session's start has reported since the last success.
    announced_failure: str | None = None
    # The time at which the project's latest session end was saved.
    session_ended_at: str = ""
    usage: DailyUsage = DailyUsage()

    @property
    def folder(self) -> Path:
        return Path(os.fsdecode(self.raw_folder))

    @property
    def usage_today(self) -> DailyUsage:
        today = to_local_date(times.now())
        return self.usage if self.usage.date == today else DailyUsage(today)

    @property
    def tokens_left(self) -> int:
        return self.max_tokens - self.usage_today.tokens

    @property
    def is_budget_spent(self) -> bool:
        return self.is_auto and self.tokens_left < RUN_TOKENS_MIN

    def is_due(self, trigger: RunTrigger) -> bool:
        if self.is_budget_spent or (trigger == "start" and not self.is_auto):
            return False
        if self.attempted_at is None:
            return True
        # An attempt far in the future comes from a wrong clock, and must not stop the runs until then.
        elapsed = abs(times.parse(times.now()) - times.parse(self.attempted_at)).total_seconds()
        if not self.is_auto:
            return elapsed >= DAILY_INTERVAL_SECONDS
        if self.failures:
            return elapsed >= min(RUN_BACKOFF_SECONDS << 2 * (self.failures - 1), RUN_BACKOFF_SECONDS_MAX)
        if self.usage_today.runs >= BUSY_DAY_RUNS and 2 * self.tokens_left < self.max_tokens:
            return elapsed >= BUSY_DAY_INTERVAL_SECONDS
        return trigger != "turn" or elapsed >= OPEN_SESSION_SECONDS

    def covers(self, settings: Settings, project: str) -> bool:
        if self.memory != settings.place.flags:
            return False
        if project == self.project:
            return True
        unnamed = structs.replace(settings, project=None)
        return not self.is_named and project == get_default_project(unnamed, self.folder)


def to_local_date(time: str) -> str:
    return times.parse(time).astimezone().date().isoformat()


def locate_daily_lock(home: Path) -> Path:
    """Return the lock that a daily run holds from before its attempt is recorded until its outcome is."""
    return home / "daily-run.lock"


def list_consents(home: Path) -> list[DailyConsent]:
    """Read the consents. A damaged file grants nothing."""
    try:
        content = files.read_start(_locate_consents(home), DAILY_CONSENTS_BYTES_MAX)
        consents = msgspec.json.decode(content, type=list[DailyConsent])
    except FileNotFoundError, NotADirectoryError, ValueError, msgspec.DecodeError:
        return []
    except OSError as error:
        raise Unavailable(f"cannot read {_locate_consents(home)}: {error.strerror}", "fix or delete it") from None
    # A repository's client settings can point CORTEX_HOME into the clone, but cannot know that folder's identity.
    identity = identify_folder(home)
    return [consent for consent in consents if consent.home_identity == identity]


def find_consent(settings: Settings, project: str) -> DailyConsent | None:
    return next((each for each in list_consents(settings.home) if each.covers(settings, project)), None)


def read_consent(home: Path, consent_id: str) -> DailyConsent | None:
    return next((each for each in list_consents(home) if each.id == consent_id), None)


def replace_consent(settings: Settings, project: str, consent: DailyConsent | None) -> None:
    """Record a project's consent, or end it with None."""

    def replace(consents: list[DailyConsent]) -> list[DailyConsent]:
        others = [each for each in consents if not each.covers(settings, project)]
        if consent is None:
            return others
        usage = next((each.usage for each in consents if each not in others), consent.usage)
        return [*others, structs.replace(consent, usage=usage, home_identity=identify_folder(settings.home))]

    _update(settings.home, replace)


def withdraw_clients(home: Path, consent_id: str, clients: Collection[str]) -> None:
    """Stop reading these clients' transcripts. A consent without clients ends."""

    def withdraw(consent: DailyConsent) -> DailyConsent:
        remaining = {client: to for client, to in consent.recipients.items() if client not in clients}
        return structs.replace(consent, recipients=remaining)

    _update(home, lambda consents: [withdraw(each) if each.id == consent_id else each for each in consents])


def update_consent(home: Path, consent_id: str, **fields: object) -> None:
    """Change a consent, unless it has ended."""
    change = partial(structs.replace, **fields)
    _update(home, lambda consents: [change(each) if each.id == consent_id else each for each in consents])


def clear_failure(settings: Settings, project: str) -> None:
    """End the pause and the warnings after a failure, because a run has succeeded."""
    consent = find_consent(settings, project)
    if consent is not None and (consent.failure or consent.announced_failure):
        update_consent(settings.home, consent.id, failure=None, failures=0, announced_failure=None)


def add_usage(home: Path, consent_id: str, tokens: int = 0, sessions: Collection[str] = ()) -> None:
    """Add to today's usage. Negative `tokens` are a refund. A run passes its `sessions` when it ends."""

    def add(consent: DailyConsent) -> DailyConsent:
        today = consent.usage_today
        runs = today.runs + bool(sessions)
        usage = DailyUsage(today.date, max(0, today.tokens + tokens), today.sessions.union(sessions), runs)
        return structs.replace(consent, usage=usage)

    _update(home, lambda consents: [add(each) if each.id == consent_id else each for each in consents])


def _locate_consents(home: Path) -> Path:
    return home / LEARN_CONSENTS_FILE


def _update(home: Path, change: Callable[[list[DailyConsent]], list[DailyConsent]]) -> None:
    path = _locate_consents(home)
    try:
        home.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock = os.open(path.with_suffix(".lock"), os.O_RDWR | os.O_CREAT, 0o600)
        with os.fdopen(lock, "rb"), file_lock.hold_lock(lock, path):
            consents = [consent for consent in change(list_consents(home)) if consent.recipients]
            files.replace_atomically(path, msgspec.json.encode(consents))
    except OSError as error:
        raise Unavailable(f"cannot write {path}: {error.strerror}", "check the disk and the permissions") from None
