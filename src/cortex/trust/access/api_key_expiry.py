"""Expiry of API keys: parsing of `expires`, and the warning in `doctor`."""

import re
from typing import Any

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.errors import Invalid

WARNING_DAYS = 14
NAMED_KEYS_MAX = 5

_DAY_SECONDS = 86_400
_DURATION = re.compile(r"\d{1,9}[smhdwy]", re.ASCII)
_DATE = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_HINT = "pass a duration (90d, 12h; units s, m, h, d, w, y), a date (2030-01-31, 2030-01, tomorrow) or a time"


def parse_expiry(text: str, now: str) -> str:
    """Convert a duration, date or time to a stored time. A date means 00:00 UTC. Raises Invalid for a past time."""
    text = text.strip()
    try:
        expires_at = times.read_span(f"{text}T00:00:00Z" if _DATE.fullmatch(text) else text, now, ahead=True)[0]
    except Invalid:
        if not _DURATION.fullmatch(text):
            raise Invalid(f"invalid expiry {text[:40]!r}", _HINT) from None
        expires_at = times.LAST  # beyond the year 9999
    if expires_at <= now:
        raise Invalid(f"the expiry {text!r} is not in the future", _HINT)
    return expires_at


def has_expired(expires_at: str | None, now: str) -> bool:
    return expires_at is not None and expires_at <= now


def expires_soon(expires_at: str | None, now: str) -> bool:
    return has_expired(expires_at, times.add_seconds(now, seconds=WARNING_DAYS * _DAY_SECONDS))


def diagnose_expiry(tx: Tx, now: str) -> tuple[str, str] | None:
    """Return the doctor's finding, and a hint if a key expires soon. None if no key has an expiry."""
    keys: list[Any] = tx.execute(
        "SELECT name, expires_at FROM api_key WHERE revoked_at IS NULL AND expires_at IS NOT NULL ORDER BY expires_at"
    ).fetchall()
    if not keys:
        return None
    expired = [f"{name!r} expired at {at[:19]}Z" for name, at in reversed(keys) if has_expired(at, now)]
    soon = [f"{name!r} expires at {at[:19]}Z" for name, at in keys[len(expired) :] if expires_soon(at, now)]
    parts = [*(soon or [f"none expires within {WARNING_DAYS} days"]), *expired]
    if len(parts) > NAMED_KEYS_MAX:
        parts[NAMED_KEYS_MAX:] = [f"`cortex key list` shows {format_count(len(parts) - NAMED_KEYS_MAX, 'other')}"]
    hint = "create a replacement with `cortex key create`, then run `cortex key revoke NAME`"
    return "; ".join(parts), hint if soon else ""
