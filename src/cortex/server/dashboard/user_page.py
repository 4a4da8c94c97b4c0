"""The page of one application user. Every request for a user is a POST, which keeps the id out of URLs and logs."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol
from urllib.parse import unquote

import msgspec
from starlette.responses import Response

from cortex.base.user_projects import DEFAULT_PREFIX, make_user_project
from cortex.errors import CortexError, Invalid, NotFound, TooLarge
from cortex.memory.messages.rules import is_message
from cortex.memory.model import Fact
from cortex.memory.ops.export.download import DOWNLOAD_BYTES_MAX
from cortex.memory.ops.export.export import encode_line
from cortex.memory.ops.facts.threads import ThreadMessage, to_thread_message
from cortex.memory.ops.users import requests
from cortex.memory.ops.users.operations import export_all
from cortex.ops.permissions import Permissions
from cortex.server.dashboard import rendering
from cortex.server.problems import get_http_status
from cortex.sessions.learned.messages import LEARNED_FROM

_THREADS_SHOWN = 20
_MESSAGES_SHOWN = 30
# No filter leaves out messages, so the page reads lists of this length until it has enough facts.
_LIST_LENGTH = 100
_LISTS_MAX = 30
_FACTS_WANTED = 20


class UserPageRequest(Protocol):
    """A signed-in caller's request, on SQLite or PostgreSQL."""

    @property
    def grant(self) -> Permissions: ...

    @property
    def form(self) -> Mapping[str, str]: ...

    @property
    def call(self) -> Callable[[Any], Awaitable[Any]]: ...


@dataclass(frozen=True)
class UserFact:
    """A fact about a user, and the message from which it was learned, if that still exists."""

    fact: Fact
    is_learned: bool
    message: ThreadMessage | None


async def show(request: UserPageRequest) -> Response:
    return _render(request)


async def act(request: UserPageRequest) -> Response:
    user = {"user": _read_user_id(request), "prefix": request.form.get("prefix", "").strip() or DEFAULT_PREFIX}
    try:
        project = make_user_project(user["user"], user["prefix"])
        request.grant.check_project(project)
        request.grant.refuse_read_only(project)
        action = _ACTIONS.get(request.form.get("action", "show"))
        if action is None:
            raise Invalid("unknown action in the form", "use the buttons on the page")
        return await action(request, user)
    except CortexError as error:
        return _render(request, get_http_status(error), fault=error)


def _read_user_id(request: UserPageRequest) -> str:
    """Read the id as it was typed, or as a button repeats it.

    A button's values are percent-encoded. A page writes out invisible characters, which would name another user.
    """
    return request.form.get("user") or unquote(request.form.get("encoded_user", ""))


def _render(request: UserPageRequest, status: int = 200, **values: object) -> Response:
    prefix = request.form.get("prefix") or DEFAULT_PREFIX
    return rendering.render_page(
        "users.html", status, request=request, user_id=_read_user_id(request), prefix=prefix, **values
    )


async def _show_user(request: UserPageRequest, user: dict[str, Any]) -> Response:
    form = request.form
    threads = await request.call(
        requests.ListUserThreads(**user, limit=_THREADS_SHOWN, cursor=form.get("threads_cursor") or None)
    )
    thread = unquote(form.get("thread", "")) or next((summary.thread for summary in threads.threads), None)
    messages = None
    if thread is not None:
        cursor = form.get("messages_cursor") or None
        messages = await request.call(
            requests.ListUserMessages(**user, thread=thread, last=_MESSAGES_SHOWN, cursor=cursor)
        )
    facts, more_facts = await _read_facts(request, user, form.get("facts_cursor") or None)
    if not (threads.threads or facts or more_facts or await _has_history(request, user)):
        raise _make_unknown_error()
    return _render(request, threads=threads, thread=thread, messages=messages, facts=facts, more_facts=more_facts)


async def _has_history(request: UserPageRequest, user: dict[str, Any]) -> bool:
    """Check for ended and retracted texts, which an admin must still be able to export and erase."""
    for listing in (
        requests.ListUserFacts(**user, every=True, limit=1),
        requests.ListUserFacts(**user, every=True, retracted=True, limit=1),
    ):
        if (await request.call(listing)).facts:
            return True
    return False


async def _read_facts(
    request: UserPageRequest, user: dict[str, Any], cursor: str | None
) -> tuple[list[UserFact], str | None]:
    """Read the current facts other than messages, and return the cursor for older ones."""
    facts: list[Fact] = []
    messages: dict[str, Fact] = {}
    for _ in range(_LISTS_MAX):
        page = await request.call(requests.ListUserFacts(**user, limit=_LIST_LENGTH, cursor=cursor))
        facts += [fact for fact in page.facts if not is_message(fact)]
        messages |= {fact.id: fact for fact in page.facts if is_message(fact)}
        cursor = page.next
        if cursor is None or len(facts) >= _FACTS_WANTED:
            break
    return [await _add_message(request, user, fact, messages) for fact in facts], cursor


async def _add_message(request: UserPageRequest, user: dict[str, Any], fact: Fact, known: dict[str, Fact]) -> UserFact:
    if LEARNED_FROM not in (fact.meta or {}) or fact.source is None:
        return UserFact(fact, is_learned=False, message=None)
    source = known.get(fact.source)
    if source is None:
        with suppress(NotFound, Invalid):  # the message was erased, or the application has changed the source
            source = (await request.call(requests.ReadUserHistory(**user, id=fact.source))).revisions[-1]
    if source is None or source.retired_at is not None or not is_message(source):
        return UserFact(fact, is_learned=True, message=None)
    return UserFact(fact, is_learned=True, message=to_thread_message(source))


async def _export(request: UserPageRequest, user: dict[str, Any]) -> Response:
    """Return the same file as `cortex export --user ID --history`."""
    size = 0

    async def read_page(listing: requests.ExportUser) -> requests.UserExportPage:
        nonlocal size
        page: requests.UserExportPage = await request.call(msgspec.structs.replace(listing, **user))
        size += len(msgspec.json.encode(page.facts))
        if size > DOWNLOAD_BYTES_MAX:
            raise TooLarge(
                f"cannot export this user: the file would exceed {DOWNLOAD_BYTES_MAX >> 20} MiB",
                "run `cortex export FILE --user ID --history`, which has no limit",
            )
        return page

    facts = await export_all(read_page, "", history=True)
    if not facts:
        raise _make_unknown_error()
    body = b"".join(encode_line(fact, None, None) for fact in facts)
    headers = {"content-disposition": 'attachment; filename="user-export.jsonl"'}
    return Response(body, media_type="application/x-ndjson", headers=headers)


async def _ask_to_erase(request: UserPageRequest, _user: dict[str, Any]) -> Response:
    return _render(request, is_confirming=True)


async def _erase(request: UserPageRequest, user: dict[str, Any]) -> Response:
    try:
        erased = await request.call(requests.EraseUser(**user))
    except CortexError as error:
        # The texts may be unreadable already, so a lookup would not lead back to this button.
        return _render(request, get_http_status(error), fault=error, is_confirming=True)
    return _render(request, erased=erased)


def _make_unknown_error() -> NotFound:
    return NotFound(
        "no messages or facts are stored for this id", "ids are compared exactly, including case and spaces"
    )


_ACTIONS = {"show": _show_user, "export": _export, "ask_to_erase": _ask_to_erase, "erase": _erase}
