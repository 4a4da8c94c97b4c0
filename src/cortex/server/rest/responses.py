"""What goes back: the answer of an operation with its status and headers, prepared for each route once."""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import quote, urlencode

import msgspec
from msgspec import Struct

from cortex.errors import Invalid
from cortex.ops.operation import Operation
from cortex.server.problems import HttpError

Headers = list[tuple[bytes, bytes]]

_TYPE = (b"content-type", b"application/json")
_PLAIN = (b"x-content-type-options", b"nosniff")
# What was answered to one key is for nobody else; it may be kept, and asked after by its tag.
_KEPT = (b"cache-control", b"private, no-cache")
# Of what was done or made nothing may be kept.
UNKEPT = (_PLAIN, (b"cache-control", b"no-store"))

_TAG = re.compile(r'(?:W/)?"([^"]*)"')
_REVISION = re.compile(r"([1-9][0-9]{0,15})(?:-[0-9a-f]+)?")


@dataclass(frozen=True)
class EncodedResponse:
    """An answer as it is sent."""

    status: int
    headers: Headers
    body: bytes


@dataclass(frozen=True)
class ResponseHeaders:
    """What the answers of a route say in headers.

    `revised`: their tag names the revision of a fact. `pages`: they may have a next page. `member`: the path below
    which what was made is found, and the field that names it.
    """

    revised: bool
    pages: bool
    member: tuple[str, str] | None


def response_headers(operation: Operation, member: tuple[str, str] | None) -> ResponseHeaders:
    """The form of an operation's answers."""
    answered, asked = operation.response.__struct_fields__, operation.request.__struct_fields__
    # In code memory a revision is that of a tree, which no If-Match can name.
    about_facts = operation.order != "home"
    return ResponseHeaders(
        revised=about_facts and "revision" in answered and "id" in answered,
        pages="next" in answered and "cursor" in asked,
        member=member if member is not None and member[1] in answered else None,
    )


def get_response(
    form: ResponseHeaders, path: str, query: bytes, headers: Mapping[str, str], answer: Struct
) -> EncodedResponse:
    """The reply to a GET: with a tag, by which a client may ask whether anything changed."""
    body = msgspec.json.encode(answer)
    tag = f'"{hashlib.blake2b(body, digest_size=12).hexdigest()}"'
    if form.revised:
        tag = f'"{answer.revision}-{tag[1:]}'  # type: ignore[attr-defined]
    known = headers.get("if-none-match")
    if known is not None and (known.strip() == "*" or tag[1:-1] in _TAG.findall(known)):
        return EncodedResponse(304, [(b"etag", tag.encode()), _KEPT], b"")
    sent = [_TYPE, (b"content-length", b"%d" % len(body)), _PLAIN, _KEPT, (b"etag", tag.encode())]
    if form.pages and (following := answer.next) is not None:  # type: ignore[attr-defined]
        sent.append((b"link", _next(path, query, following)))
    return EncodedResponse(200, sent, body)


def change_response(form: ResponseHeaders, answer: Struct) -> EncodedResponse:
    """The reply to every other method: 201 with the place of what was made, where something was."""
    body = msgspec.json.encode(answer)
    sent = [_TYPE, (b"content-length", b"%d" % len(body)), *UNKEPT]
    if form.revised:
        sent.append((b"etag", b'"%d"' % answer.revision))  # type: ignore[attr-defined]
    if form.member is None or getattr(answer, "duplicate", False):
        return EncodedResponse(200, sent, body)
    below, name = form.member
    return EncodedResponse(
        201, [*sent, (b"location", f"{below}/{quote(str(getattr(answer, name)), safe='')}".encode())], body
    )


def revision(condition: str) -> int | None:
    """The revision that an `If-Match` names; None for any. Raises HttpError for what no fact can have."""
    if condition.strip() == "*":
        return None
    found = [_REVISION.fullmatch(tag) for tag in _TAG.findall(condition)]
    revisions = {int(tag[1]) for tag in found if tag is not None}
    if len(revisions) > 1:
        raise Invalid(f"If-Match names {len(revisions)} revisions", "give the ETag of one")
    if not revisions:
        raise HttpError(
            f"{condition[:60]!r} is not the ETag of a fact", "give the one that came with the fact", status=412
        )
    return revisions.pop()


def _next(path: str, query: bytes, cursor: str) -> bytes:
    """The address of the following page: the same query with another cursor."""
    kept = "&".join(part for part in query.decode("latin-1").split("&") if part and not part.startswith("cursor="))
    return f'<{path}?{kept}{"&" if kept else ""}{urlencode({"cursor": cursor})}>; rel="next"'.encode("latin-1")
