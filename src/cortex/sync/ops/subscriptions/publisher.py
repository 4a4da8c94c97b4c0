"""The subscriber's requests to a publisher. They name only the publisher's own project, facts and logs."""

import ssl
from functools import partial
from http import HTTPStatus

import msgspec

from cortex.base.protocol import build_project_header
from cortex.base.quoting import abridge
from cortex.base.system import http_post
from cortex.errors import CortexError, Invalid, TooLarge, Unavailable
from cortex.memory.background.bounded_call import call_in_daemon_thread
from cortex.ops.client import responses
from cortex.sync.ops.subscriptions.publishing import FEED_PATH, ReadFeed
from cortex.sync.ops.subscriptions.records import SubscriptionRecord
from cortex.sync.subscriptions.feed import REPLY_BYTES_MAX, Feed

REQUEST_SECONDS = 30
# The part of a publisher's error message that is kept.
QUOTED_CHARS_MAX = 200

_PUBLISHER = "the source server"
_KEY_HINT = "ask the source server for an API key that may read the project, and pass it with --key"


async def request_feed(record: SubscriptionRecord, request: ReadFeed) -> Feed:
    """Send a request. Raises a CortexError for anything but a well-formed reply."""
    return await call_in_daemon_thread(partial(_send, record, request))


def _send(record: SubscriptionRecord, request: ReadFeed) -> Feed:
    reply = http_post.post(
        record.url + FEED_PATH,
        msgspec.json.encode(request),
        kind=http_post.JSON,
        max_bytes=REPLY_BYTES_MAX,
        seconds=REQUEST_SECONDS,
        headers={"Authorization": f"Bearer {record.key}"} | build_project_header(),
        trust=None if record.ca is None else ssl.create_default_context(cadata=record.ca),
    )
    if isinstance(reply, http_post.HttpFailure):
        raise _explain_failure(reply, has_ca=record.ca is not None)
    if reply.status != HTTPStatus.OK:
        raise _explain_refusal(reply)
    try:
        return msgspec.json.decode(reply.body, type=Feed)
    except responses.JSON_ERRORS as error:
        raise Unavailable(
            f"the source server's reply is not valid ({_quote(str(error))})", "check the URL, and any proxy in between"
        ) from None


def _explain_failure(failure: http_post.HttpFailure, *, has_ca: bool) -> CortexError:
    if failure.kind == "large":
        return TooLarge(f"the source server's reply is larger than {REPLY_BYTES_MAX >> 20} MiB", "check the URL")
    if failure.kind == "slow":
        return Unavailable(
            f"the source server did not answer within {REQUEST_SECONDS} s", "check the URL and the server"
        )
    if "CERTIFICATE_VERIFY_FAILED" in failure.why:
        hint = "check the URL's host name, and the file passed with --ca" if has_ca else "pass its CA with --ca FILE"
        return Invalid(f"the source server's certificate is not trusted ({failure.why})", hint)
    return Unavailable(
        f"cannot reach the source server ({_quote(failure.why)})",
        "check the network, the URL, and whether it needs https",
    )


def _explain_refusal(reply: http_post.HttpReply) -> CortexError:
    """Build an error of our own. Passed on, the publisher's would seem to be about the caller's credential."""
    problem = responses.decode_problem(reply.body)
    if problem is None:
        return responses.make_proxy_error(reply.status, _PUBLISHER)
    if reply.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        return Invalid(f"the source server refused the API key: {_quote(problem.detail)}", _KEY_HINT)
    if (error := responses.decode_error(reply.status, reply.body, _PUBLISHER)).reason == "protocol_mismatch":
        return error
    if reply.status in (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED):
        return Invalid("the source server does not offer subscriptions", "check the URL")
    return Unavailable(f"the source server reports an error: {_quote(problem.detail)}", "ask its operator")


def _quote(text: str) -> str:
    shown = "".join(char if char.isprintable() else " " for char in text[: 2 * QUOTED_CHARS_MAX])
    return abridge(shown, QUOTED_CHARS_MAX)
