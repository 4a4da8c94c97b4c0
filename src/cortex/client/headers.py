"""The headers that identify a client in each request."""

from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from cortex.base.protocol import build_project_header
from cortex.base.version import __version__
from cortex.errors import Unauthenticated
from cortex.server.request_info import AGENT, FOR_MODEL, HEADS, SUBFOLDER
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.client.sign_in import SavedSignIn


def build_headers(settings: Settings, project: str, *, for_model: bool = False) -> dict[str, str]:
    """Return headers with the client's protocol and project, plus its agent name and API key if they are set."""
    values = {"user-agent": f"cortex/{__version__}"} | build_project_header(project)
    if settings.agent is not None:
        values[AGENT] = quote(settings.agent, safe="")
    if settings.key is not None and not _is_signed_in(settings):
        values |= build_bearer_header(settings.key)
    if for_model:
        values[FOR_MODEL] = "1"
    if settings.is_connection or settings.is_connecting:
        values[HEADS] = "1"
    return values


def build_bearer_header(secret: str) -> dict[str, str]:
    return {"authorization": f"Bearer {secret!s}"}


def require_credentials(settings: Settings) -> None:
    """Raise Unauthenticated for a connection that a restore has brought back without its API key or sign-in."""
    if settings.is_connection and not settings.key:
        raise Unauthenticated(
            f"this project is connected to {settings.url}, but a backup holds no API key or sign-in",
            f"run `cortex connect {settings.url}`, or `cortex disconnect` to use the restored copies",
            reason="outage",
        )


def find_sign_in(settings: Settings) -> SavedSignIn | None:
    """Return the sign-in whose access token must be added to each request, or None for an API key."""
    if not _is_signed_in(settings):
        return None
    from cortex.client.sign_in import SavedSignIn  # a hook with an API key does not need it

    return SavedSignIn(Path(f"{settings.db}.sign-ins/{settings.key!s}"), settings.place.name, settings.url_ca)


def _is_signed_in(settings: Settings) -> bool:
    if not (settings.is_connection or settings.is_connecting):
        return False
    from cortex.settings.connections import SignInId  # only a connected project needs it

    return isinstance(settings.key, SignInId)


def build_subfolder_header(subfolder: str) -> dict[str, str]:
    return {SUBFOLDER: quote(subfolder)} if subfolder else {}


def make_missing_key_error(node: str) -> Unauthenticated:
    return Unauthenticated(
        f"{node} needs an API key, and none is set",
        "set CORTEX_KEY (the setting `key`); to create a key, run `cortex key create --name NAME` on the server",
        reason="outage",
    )


def make_rejection_error(settings: Settings, host: str, cause: str) -> Unauthenticated:
    if _is_signed_in(settings):
        hint = f"run `cortex connect {settings.url}` to sign in again"
        return Unauthenticated(f"{host} denied access: {cause}", hint, reason="outage")
    step = "set it as CORTEX_KEY (the setting `key`)"
    if settings.is_connection:
        step = f"run `cortex connect {settings.url}`"
    elif settings.is_connecting:
        step = "pass it with --key"
    return Unauthenticated(f"{host} denied access: {cause}", f"ask for a new API key, then {step}", reason="outage")
