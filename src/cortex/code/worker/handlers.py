"""The list of all job handlers. Each takes `ctx` and `job`, and the annotation of `job` selects its job type."""

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from cortex.code.anchors import handlers as anchors
from cortex.code.context import JobContext
from cortex.code.export import handlers as export
from cortex.code.flush import handlers as flush
from cortex.code.locks import handlers as locks
from cortex.code.queries import handlers as queries
from cortex.code.search import handlers as search
from cortex.code.sessions import handlers as sessions
from cortex.code.vfs import handlers as vfs
from cortex.code.workspaces import handlers as workspaces

Handler = Callable[[JobContext, Any], Struct]

HANDLERS: tuple[Handler, ...] = (
    *workspaces.HANDLERS,
    *queries.HANDLERS,
    *vfs.HANDLERS,
    *search.HANDLERS,
    *anchors.HANDLERS,
    *sessions.HANDLERS,
    *flush.HANDLERS,
    *locks.HANDLERS,
    *export.HANDLERS,
)
