"""Helpers for reading the forms that change facts, and for redirecting afterwards."""

from typing import Any

import msgspec
from starlette.responses import RedirectResponse, Response

from cortex.errors import Invalid
from cortex.server.dashboard import invisible, rendering
from cortex.server.dashboard.notices import ActionNotice
from cortex.server.dashboard.request import PageRequest

_REVISION_DIGITS_MAX = 15


def read_text(request: PageRequest, name: str = "content") -> str:
    """Read a textarea, converting CRLF to LF.

    Pages show invisible characters as `[U+202E]`. The form lists those in the original text, and they are restored.
    """
    text = request.form.get(name, "").replace("\r\n", "\n")
    return invisible.restore_unseen(text, request.form.get("unseen", ""))


def read_line(request: PageRequest, name: str) -> str | None:
    return read_text(request, name).strip() or None


def split_words(text: str | None) -> list[str]:
    return [word.strip() for word in (text or "").split(",") if word.strip()]


def parse_meta(text: str | None) -> dict[str, Any] | None:
    """Parse a filter on `meta`, which is a JSON object or `key=text` as on the command line."""
    if text is None:
        return None
    key, sign, value = text.partition("=")
    if key and sign and not key.startswith("{"):
        return {key: value}
    try:
        return msgspec.json.decode(text, type=dict[str, Any])
    except msgspec.DecodeError, RecursionError:
        raise Invalid("invalid filter on meta", 'enter kind=a, or a JSON object such as {"n": {"$gt": 3}}') from None


def parse_revision(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= _REVISION_DIGITS_MAX):
        raise Invalid("the form has no valid revision", "reload the page and try again")
    return int(text)


def redirect_with_notice(request: PageRequest, notice: ActionNotice, *segments: str, **query: object) -> Response:
    token = request.notices.add(request.context.caller.grant.key, notice)
    return RedirectResponse(rendering.build_link(*segments, **query, done=token), 303)


def pop_notice(request: PageRequest) -> ActionNotice | None:
    return request.notices.pop(request.context.caller.grant.key, request.query.get("done", ""))
