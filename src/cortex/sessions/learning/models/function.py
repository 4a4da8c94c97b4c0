"""A model that the calling program provides as a function."""

import errno
import inspect
from collections.abc import Awaitable, Callable
from contextlib import suppress

from anyio import to_thread

from cortex.base import outgoing
from cortex.base.providers.retries import REFUSALS, Cause, ProviderLabel, identify_cause
from cortex.errors import Invalid, Unavailable
from cortex.sessions.learning.models.failures import require_text

_HINT = "catch the exception inside the function to see its details"
# The exception classes of Python, httpx, urllib3, aiohttp and botocore, on which SDKs are built. They may be absent.
_NETWORK_ERRORS: dict[Cause, str] = {
    "unreachable": """ConnectionRefusedError gaierror SSLCertVerificationError ConnectError ConnectTimeout
        ConnectTimeoutError ClientConnectorError ConnectionTimeoutError EndpointConnectionError""",
    "timeout": "TimeoutError ReadTimeout",
    "dropped": """ConnectionResetError ReadError WriteError RemoteProtocolError ServerDisconnectedError
        ClientPayloadError""",
}


class FunctionModel:
    """A synchronous or asynchronous function from the prompt to the reply. It sets its own time limit and retries."""

    recipient = "function"

    def __init__(self, function: Callable[[str], str | Awaitable[str]]) -> None:
        if not callable(function):
            raise Invalid("the model is not a function", "pass a function that takes a prompt and returns the reply")
        self._function = function

    async def ask(self, prompt: str) -> str:
        prompt = outgoing.screen(prompt, "request")
        try:
            # A synchronous function would block the event loop. An asynchronous one only creates its coroutine here.
            reply = await to_thread.run_sync(self._function, prompt, abandon_on_cancel=True)
            if inspect.isawaitable(reply):
                reply = await reply
        except Exception as error:
            raise _explain_failure(error) from error
        return require_text("the model function", reply)


def _explain_failure(error: Exception) -> Unavailable:
    """Read the HTTP status or the network error among an exception's causes."""
    label = ProviderLabel("the model", {"unknown": _HINT})
    detail = f"the model function raised {type(error).__name__}"
    chain = _list_causes(error)
    network_cause = _find_network_cause(chain)
    # An exception that was only being handled cannot make a request free, since the handler may have paid a fallback.
    if not network_cause and (earlier := _find_network_cause(_list_causes(error, implicit=True))) != "unreachable":
        network_cause = earlier
    for link in chain:
        if status := _read_status(link):
            cause = identify_cause(status, _read_body(link))
            if cause in REFUSALS or network_cause is None:  # LiteLLM makes up a status for a network error
                return label.make_error(cause, detail, status=status)
    if network_cause:
        return label.make_error(network_cause, detail)
    if (cause := identify_cause(None, str(error))) in REFUSALS:  # a model in this process has no status
        return label.make_error(cause, detail)
    return Unavailable(detail, _HINT)


def _list_causes(error: BaseException, *, implicit: bool = False) -> list[BaseException]:
    """List an exception and those that it wraps, outermost first. `implicit` adds those that were being handled."""
    chain = [error]
    for link in chain:
        members = link.exceptions if isinstance(link, BaseExceptionGroup) else link.args
        causes = (*members, link.__cause__, link.__context__ if implicit else None)
        chain += [cause for cause in causes if isinstance(cause, BaseException) and cause not in chain]
    return chain


def _find_network_cause(chain: list[BaseException]) -> Cause | None:
    return next(filter(None, map(_identify_network_error, chain)), None)


def _identify_network_error(error: BaseException) -> Cause | None:
    if isinstance(error, OSError) and error.errno in {errno.ENETUNREACH, errno.EHOSTUNREACH}:
        return "unreachable"
    classes = {kind.__name__ for kind in type(error).__mro__}
    return next((cause for cause, names in _NETWORK_ERRORS.items() if classes.intersection(names.split())), None)


def _read_status(error: BaseException) -> int | None:
    response = getattr(error, "response", None)
    if isinstance(response, dict):  # boto3
        status = response.get("ResponseMetadata", {}).get("HTTPStatusCode")
    else:
        status = getattr(response, "status_code", None)
    own = (getattr(error, name, None) for name in ("status_code", "status", "code"))
    return next((value for value in (*own, status) if isinstance(value, int) and 300 <= value < 600), None)


def _read_body(error: BaseException) -> str:
    with suppress(AttributeError, RuntimeError):  # there is no response, or it is an unread stream
        body = error.response.text  # type: ignore[attr-defined]
        if body and isinstance(body, str):
            return body
    return str(error)
