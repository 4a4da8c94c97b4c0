"""The checks of a server that any API key may make, for `cortex doctor` and `cortex status`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from cortex.admin.doctor import Check
from cortex.admin.health import Health, ReadHealth
from cortex.base import times
from cortex.client.client import Client
from cortex.client.connecting.checks import read_rights
from cortex.client.headers import find_sign_in
from cortex.client.history import checking, notices
from cortex.client.history.record import ServerHistory, read_history
from cortex.errors import CortexError, Unavailable
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.facts.read import ListFacts
from cortex.settings import Settings
from cortex.settings.server_folders import locate_server_folder
from cortex.sync.ops.subscriptions.state import SubscriptionState
from cortex.trust.access.api_key_records import expires_soon
from cortex.trust.ops.people.api_keys import KeyInfo, ReadKeyInfo

SERVER_CHECK_SECONDS = 10


@asynccontextmanager
async def _open_client(settings: Settings, project: str) -> AsyncIterator[Client]:
    # The current folder may belong to another team, so its name is not sent.
    async with Client(settings, settings.home, face="cli", project=project) as client:
        try:
            async with asyncio.timeout(SERVER_CHECK_SECONDS):
                yield client
        except TimeoutError:
            message = f"{settings.url} did not respond within {SERVER_CHECK_SECONDS} s"
            raise Unavailable(message, "check that the server is running", reason="outage") from None


async def count_server_facts(settings: Settings, project: str) -> int:
    """Count a project's current facts on the server, without the private ones."""
    async with _open_client(settings, project) as client:
        listed = await client.send_request(ListProjects())
        for each in listed.projects:
            if each.name == listed.current:
                return each.current_facts
        await client.send_request(ListFacts(project=project, limit=1))  # refused if the API key lacks the project
        return 0


async def is_read_only(settings: Settings, project: str) -> bool:
    async with _open_client(settings, project) as client:
        return (await read_rights(client, project)).is_read_only


async def read_key_info(settings: Settings, project: str) -> KeyInfo:
    async with _open_client(settings, project) as client:
        return await client.send_request(ReadKeyInfo())


async def check_server_history(settings: Settings, project: str) -> ServerHistory:
    async with Client(settings, settings.home, face="cli", project=project) as client:
        return await checking.check_history(client)


def read_saved_history(settings: Settings) -> ServerHistory:
    return read_history(locate_server_folder(settings))


def diagnose_history(settings: Settings, history: ServerHistory) -> Check:
    name = f"history of {settings.url}"
    if notice := notices.announce_history(settings, history):
        return Check(name=name, ok=False, found=notice, hint="")
    if history.problem or history.key is None:
        return Check(
            name=name, ok=True, found=f"not checked: {history.problem or 'the server is away'}", hint="", warning=True
        )
    found = f"both ledgers have only grown since {notices.format_time(history.since)}"
    return Check(name=name, ok=True, found=found, hint="")


async def check_server(settings: Settings, project: str) -> list[Check]:
    """Check the server's health, and the API key. `project` is a name or pattern that the server may learn."""
    name = f"server {settings.url}"
    try:
        async with _open_client(settings, project) as client:
            key = await client.send_request(ReadKeyInfo())
            checks = [_describe_health(name, await client.send_request(ReadHealth())), _describe_key(client, key)]
    except CortexError as error:
        earlier = diagnose_history(settings, read_saved_history(settings))
        failure = Check(name=name, ok=False, found=error.message, hint=error.hint)
        return [failure, earlier] if settings.is_connection and not earlier.ok else [failure]
    if settings.is_connection:  # With the setting `url`, the server's own checks include its subscriptions.
        checks += [_describe_subscription(settings, state) for state in key.subscriptions]
        checks.append(diagnose_history(settings, await check_server_history(settings, project)))
    if client.warning is not None:
        checks.append(Check(name="encryption", ok=True, found=client.warning, hint="", warning=True))
    return checks


def _describe_health(name: str, health: Health) -> Check:
    faults = "; ".join(f"{check.name}: {check.found}" for check in health.checks if check.status != "ok")
    if not faults:
        return Check(name=name, ok=True, found="healthy", hint="")
    return Check(name=name, ok=health.ok, found=faults, hint="tell the server's operator", warning=True)


def _describe_subscription(settings: Settings, state: SubscriptionState) -> Check:
    """Report a problem as a warning, because only the server's operator can fix it."""
    now = times.now()
    has_problem = state.error is not None or state.is_old(now)
    return Check(
        name=f"subscription of {settings.url}",
        ok=True,
        found=f"{state.name}: {state.describe(times.parse(now))}",
        hint="tell the server's operator" if has_problem else "",
        warning=has_problem,
    )


def _describe_key(client: Client, key: KeyInfo) -> Check:
    settings = client.settings
    name = f"API key for {settings.url}"
    access = f"scope {key.scope} in {', '.join(key.projects or ['all projects'])}"
    if key.read_projects:
        access += f"; read-only in {', '.join(key.read_projects)}"
    has_access = key.projects is None or ProjectAccess((*key.projects, *key.read_projects)).includes(client.project)
    if sign_in := find_sign_in(settings):
        finding = f"signed in as {key.person or 'the holder of an API key'}; {access}"
        hint = ""
        if sign_in.read_tokens().refresh_token is None:
            hint = f"it cannot be refreshed, so run `cortex connect {settings.url}` when it ends"
        if not has_access:
            hint = f"it has no access to {client.project!r}: run `cortex connect {settings.url}` there"
        return Check(name=f"sign-in to {settings.url}", ok=True, found=finding, hint=hint, warning=bool(hint))
    expiry = "never expires" if key.expires_at is None else f"expires at {key.expires_at[:19]}Z"
    finding = f"{access}; {expiry}"
    hint = ""
    if expires_soon(key.expires_at, times.now()):
        command = f"connect {settings.url} --key KEY" if settings.is_connection else "config set key KEY"
        hint = f"ask for a new API key, then run `cortex {command}`"
    elif not has_access:
        hint = f"it has no access to the current project, {client.project!r}"
    return Check(name=name, ok=True, found=finding, hint=hint, warning=bool(hint))
