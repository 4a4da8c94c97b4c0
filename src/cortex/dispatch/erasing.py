"""The pipeline's step for erasures, and their routes."""

from contextlib import suppress
from functools import partial
from typing import Any

from cortex.errors import CortexError
from cortex.importers.following import sources
from cortex.ops.calls import OperationCall
from cortex.ops.facts import erase_files
from cortex.ops.facts.forget_many import DeleteProject
from cortex.ops.private import forgetting, learned_quotes, lesson_quotes
from cortex.ops.private.files import BothFiles


async def prepare_erasure(call: OperationCall, request: Any) -> Any:
    """Create a client's private database if the erased text may wait in the save queue or return from a file."""
    backend = call.backend
    if backend.local is not None or backend.has_private() or backend.find_loss():
        return await call.proceed(request)
    if sources.locate_folder(backend.settings).exists() or erase_files.has_queued_text(backend.settings):
        await backend.open_private()
        return await call.proceed(request)
    if isinstance(request, DeleteProject):
        return await call.proceed(request)

    private = None
    # The erasure reports the server's errors. A machine that cannot create the database imports nothing privately.
    with suppress(CortexError):
        if ids := await forgetting.list_imported(backend.send, request):
            private = await backend.open_private()
    if private is None:
        return await backend.send(request)
    return await forgetting.erase_on_server(private, backend.send, request, ids)


async def forget(both: BothFiles, request: Any) -> Any:
    erase = partial(lesson_quotes.forget_with_quotes, forgetting.forget)
    return await learned_quotes.forget_with_quotes(erase, both, request)


async def forget_many(both: BothFiles, request: Any) -> Any:
    if isinstance(request, DeleteProject):  # its lessons and their episodes are erased together
        return await learned_quotes.forget_with_quotes(forgetting.remove_many, both, request)
    erase = partial(lesson_quotes.forget_with_quotes, forgetting.remove_many)
    return await learned_quotes.forget_with_quotes(erase, both, request)
