"""The pipeline's last step for an erasure, which reaches all stores itself instead of being routed."""

import asyncio
from typing import cast

from msgspec import Struct, structs

from cortex.base.request_base import Request
from cortex.base.system.files import refuse_unreadable
from cortex.errors import Corrupt, Internal, Invalid, NotFound
from cortex.memory.ops.erasure.operations import erase
from cortex.memory.ops.erasure.requests import BulkErasure, DeleteProject, ErasureRequest, ForgetFacts, ForgottenFacts
from cortex.memory.ops.erasure.stores import open_client_stores
from cortex.memory.ops.facts.write import ForgetFact
from cortex.ops.calls import Backend
from cortex.ops.code_files import FORGET_VERSIONS, WORK_FILES, count_workspaces


async def run_erasure(backend: Backend, request: ErasureRequest) -> Struct:
    """Erase facts, and then the file versions on this machine that have the same text or project."""
    # With CORTEX_URL or --url, the project is the server's, and so are its workspaces.
    is_elsewhere = backend.settings.url is not None and not backend.settings.is_connection
    if isinstance(request, ForgetFact) or is_elsewhere or not _selects_versions(request):
        return await _erase_facts(backend, request)
    refuse_unreadable(backend.settings.code_folder, WORK_FILES)
    if not count_workspaces(backend.settings):
        return await _erase_facts(backend, request)
    selector = request.to_selector()
    missing = None
    try:
        result = cast("ForgottenFacts", await _erase_facts(backend, request))
    except NotFound as error:  # a project may have only code
        missing = error
        result = ForgottenFacts(state="scrubbed" if request.yes else "preview", facts=0, digest="")
    project = None if selector.all_projects else selector.project or backend.caller.project
    forget = FORGET_VERSIONS.require("erase file versions")
    files, left = await asyncio.to_thread(forget, backend.settings, project, selector.containing, request.yes)
    if missing and not (files or left):
        raise missing
    return structs.replace(result, file_versions=files, file_versions_left=left)


def _selects_versions(request: BulkErasure) -> bool:
    """Check for a project or a text. Any other filter, such as a tag or a date, can select only facts."""
    if not isinstance(request, ForgetFacts):
        return isinstance(request, DeleteProject)
    labels = (request.tags, request.source, request.types, request.thread, request.meta, request.agent)
    return bool(request.containing) and not any((*labels, request.since, request.until))


async def _erase_facts(backend: Backend, request: ErasureRequest) -> Struct:
    if not isinstance(request, ForgetFact) and not request.to_selector().ids and (loss := backend.find_loss()):
        raise loss.make_error()  # a filter selects private facts too, in any project
    try:
        if backend.local is None:
            with backend.open_copies() as copies:
                return await erase(await open_client_stores(backend, copies), request)
        return await backend.send(cast("Request[Struct]", request))
    except (Corrupt, Internal, Invalid) as error:
        if backend.has_private():
            from cortex.dispatch import missing_private  # a database is rarely damaged

            await missing_private.require_damage(backend, request, error)  # raises an error that names the damage
        raise
