"""The warning that the identity provider may not enforce `serve.token_seconds`. A marker file passes it to `doctor`.

Without offline access, a refresh token may belong to the person's session at the provider, which can outlast their
account. Without a refresh token, that session signs them in again.
"""

from pathlib import Path

from cortex.db.connect import Tx, query_value
from cortex.settings import Settings
from cortex.trust.access.grants import logger

_FINDING = (
    "the identity provider has not confirmed offline access, so a disabled or deleted account may keep its access"
    " for longer than serve.token_seconds"
)


def warn_unconfirmed(settings: Settings) -> None:
    logger.warning(_FINDING, extra={"hint": _advise(settings)})
    try:
        _locate_marker(settings).touch(mode=0o600)
    except OSError as error:
        logger.warning("cannot save the warning for `cortex doctor`: %s", error)


def clear_warning(settings: Settings) -> None:
    try:
        _locate_marker(settings).unlink(missing_ok=True)
    except OSError as error:
        logger.warning("cannot remove the warning for `cortex doctor`: %s", error)


def has_warning(settings: Settings) -> bool:
    return _locate_marker(settings).exists()


def diagnose_offline_access(tx: Tx, settings: Settings, now: str) -> tuple[str, str] | None:
    """Return the doctor's finding and hint, or None if there is no warning or the provider is no longer used."""
    if not has_warning(settings):
        return None
    # The provider may be set only in the server's environment.
    has_grants = query_value(tx, "SELECT 1 FROM oauth_grant WHERE person_id IS NOT NULL AND ends_at > ?", (now,))
    if not settings.oidc_issuer and not has_grants:
        return None
    return _FINDING, _advise(settings)


def _advise(settings: Settings) -> str:
    step = "check that the provider allows this client offline access"
    if "offline_access" not in (settings.oidc_scopes or "").split():
        step += ", and add offline_access to oidc.scopes if it supports that scope"
    return f"run `cortex people remove PERSON` when someone leaves; {step}"


def _locate_marker(settings: Settings) -> Path:
    return Path(f"{settings.db}.sign-in-warning")
