"""A model that the calling program provides as a function."""

import inspect
from collections.abc import Awaitable, Callable

from anyio import to_thread

from cortex.base.providers.causes import ProviderLabel
from cortex.errors import Invalid, Unavailable
from cortex.learning.models.failures import identify_reported_cause, require_text


class FunctionModel:
    """A synchronous or asynchronous function from the prompt to the reply. It sets its own time limit and retries."""

    recipient = "function"

    def __init__(self, function: Callable[[str], str | Awaitable[str]]) -> None:
        if not callable(function):
            raise Invalid("the model is not a function", "pass a function that takes a prompt and returns the reply")
        self._function = function

    async def ask(self, prompt: str) -> str:
        try:
            # A synchronous function would block the event loop. An asynchronous one only creates its coroutine here.
            reply = await to_thread.run_sync(self._function, prompt, abandon_on_cancel=True)
            if inspect.isawaitable(reply):
                reply = await reply
        except Exception as error:
            hint = "catch the exception inside the function to see its details"
            if (cause := identify_reported_cause(str(error))) != "unknown":
                label = ProviderLabel("the model", {"unknown": hint})
                raise label.make_error(cause, f"the model function raised {type(error).__name__}") from error
            raise Unavailable(f"the model function raised {type(error).__name__}", hint) from error
        return require_text("the model function", reply)
