"""Encoding of operation results as HTTP responses, with header rules prepared once per route."""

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
# A response is private to its API key. Clients may cache it, but must revalidate with its ETag.
_REVALIDATE = (b"cache-control", b"private, no-cache")
# Downloads and responses to writes must not be cached.
NO_STORE = (_PLAIN, (b"cache-control", b"no-store"))

_TAG = re.compile(r'(?:W/)?"([^"]*)"')
_REVISION = re.compile(r"([1-9][0-9]{0,15})(?:-[0-9a-f]+)?")


@dataclass(frozen=True)
class EncodedResponse:
    """A response that is ready to send."""

    status: int
    headers: Headers
    body: bytes


@dataclass(frozen=True)
class ResponseHeaders:
    """The headers that a route's responses need.

    `revised` means that the ETag contains a fact's revision, and `pages` that there may be a next page. `member` holds
    the collection path and the ID field from which the Location of a created resource is built.
    """

    revised: bool
    pages: bool
    member: tuple[str, str] | None


def plan_headers(operation: Operation, member: tuple[str, str] | None) -> ResponseHeaders:
    answered = operation.response.__struct_fields__
    asked = operation.request.__struct_fields__
    # In code memory, `revision` refers to a tree and cannot be used with If-Match.
    about_facts = operation.order != "home"
    return ResponseHeaders(
        revised=about_facts and "revision" in answered and "id" in answered,
        pages="next" in answered and "cursor" in asked,
        member=member if member is not None and member[1] in answered else None,
    )


def encode_get_response(
    form: ResponseHeaders, path: str, query: bytes, headers: Mapping[str, str], answer: Struct
) -> EncodedResponse:
    body = msgspec.json.encode(answer)
    tag = f'"{hashlib.blake2b(body, digest_size=12).hexdigest()}"'
    if form.revised:
        tag = f'"{answer.revision}-{tag[1:]}'  # type: ignore[attr-defined]
    known = headers.get("if-none-match")
    if known is not None and (known.strip() == "*" or tag[1:-1] in _TAG.findall(known)):
        return EncodedResponse(304, [(b"etag", tag.encode()), _REVALIDATE], b"")
    sent = [_TYPE, (b"content-length", b"%d" % len(body)), _PLAIN, _REVALIDATE, (b"etag", tag.encode())]
    if form.pages and (following := answer.next) is not None:  # type: ignore[attr-defined]
        sent.append((b"link", _build_next_link(path, query, following)))
    return EncodedResponse(200, sent, body)


def encode_write_response(form: ResponseHeaders, answer: Struct) -> EncodedResponse:
    body = msgspec.json.encode(answer)
    sent = [_TYPE, (b"content-length", b"%d" % len(body)), *NO_STORE]
    if form.revised:
        sent.append((b"etag", b'"%d"' % answer.revision))  # type: ignore[attr-defined]
    if form.member is None or getattr(answer, "duplicate", False):
        return EncodedResponse(200, sent, body)
    below, name = form.member
    return EncodedResponse(
        201, [*sent, (b"location", f"{below}/{quote(str(getattr(answer, name)), safe='')}".encode())], body
    )


def parse_if_match(condition: str) -> int | None:
    """Return the revision in an If-Match header, or None for `*`. Raises HttpError if it is not a fact's ETag."""
    if condition.strip() == "*":
        return None
    matches = [_REVISION.fullmatch(tag) for tag in _TAG.findall(condition)]
    revisions = {int(tag[1]) for tag in matches if tag is not None}
    if len(revisions) > 1:
        raise Invalid(f"If-Match names {len(revisions)} revisions", "send a single ETag")
    if not revisions:
        raise HttpError(
            f"{condition[:60]!r} is not the ETag of a fact", "send the ETag that was returned with the fact", status=412
        )
    return revisions.pop()


def _build_next_link(path: str, query: bytes, cursor: str) -> bytes:
    parameters = "&".join(
        part for part in query.decode("latin-1").split("&") if part and not part.startswith("cursor=")
    )
    return f'<{path}?{parameters}{"&" if parameters else ""}{urlencode({"cursor": cursor})}>; rel="next"'.encode(
        "latin-1"
    )
