"""A call on its way through the request pipeline, and the backend at the pipeline's end."""

from collections.abc import Awaitable, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from msgspec import Struct, structs

from cortex.base.request_base import Request
from cortex.memory.projects.private_record import PrivateLoss
from cortex.ops.context import Caller, Context
from cortex.ops.operation import Operation
from cortex.settings import Settings


class Backend(Protocol):
    """One caller's access to the shared facts, in a local database or on a server, and to the private database."""

    settings: Settings
    caller: Caller
    # The context of the shared database, or None if that is on a server.
    local: Context | None

    def call[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        """Run another request as the same caller, with all checks and steps."""

    def run_shared[R: Struct](self, operation: Operation, request: Request[R]) -> Awaitable[R]:
        """Run a valid request on the shared facts, without the steps of the pipeline."""

    def send[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        """Like `run_shared`, for a request of any operation."""

    def send_unchanged[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        """Like `send`, but a client also skips the operation's `on_client` step."""

    def has_private(self) -> bool:
        """Check whether the private database exists."""

    def find_loss(self) -> PrivateLoss | None:
        """Return the loss if the private database is missing although it existed."""

    def open_private(self) -> Awaitable[Context]:
        """Open the private database. Create it if there never was one."""

    def open_copies(self) -> AbstractContextManager[Context | None]:
        """Open the local database if the shared facts are on a connected server. It has copies of the uploaded ones."""

    def follow_renames(self, project: str) -> Awaitable[None]:
        """Apply other machines' renames to this one's private facts and followed files, before a read of `project`."""


class PipelineStep(Protocol):
    """A step of the pipeline. It calls `call.proceed` to continue, and may change the request and the response."""

    def __call__[R: Struct](self, call: OperationCall, request: Request[R], /) -> Awaitable[R]:
        """Run the step."""


class OperationCall(Struct, frozen=True):
    """A permitted and valid call of an operation, with the steps that remain."""

    backend: Backend
    operation: Operation
    _steps: Sequence[PipelineStep]

    def proceed[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        """Pass a request of this operation to the next step, or to the backend after the last step."""
        if not self._steps:
            return self.backend.run_shared(self.operation, request)
        return self._steps[0](OperationCall(self.backend, self.operation, self._steps[1:]), request)


def add_notes[R: Struct](response: R, notes: Sequence[str]) -> R:
    """Add a step's notes to a response, if its type has the field `notes`."""
    if not (notes and hasattr(response, "notes")):
        return response
    return structs.replace(response, notes=list(dict.fromkeys((*response.notes, *notes))))
