"""The pipeline's last step for an erasure, which reaches all stores itself instead of being routed."""

from typing import cast

from msgspec import Struct

from cortex.base.request_base import Request
from cortex.errors import Corrupt, Internal, Invalid
from cortex.ops.calls import Backend
from cortex.ops.erasure.operations import erase
from cortex.ops.erasure.requests import ErasureRequest
from cortex.ops.erasure.stores import open_client_stores
from cortex.ops.facts.write import ForgetFact


async def run_erasure(backend: Backend, request: ErasureRequest) -> Struct:
    if not isinstance(request, ForgetFact) and (loss := backend.find_loss()):
        from cortex.dispatch import missing_private  # a database is rarely lost

        if missing_private.needs_private_database(loss, request.to_selector(), backend.caller.project):
            raise loss.make_error()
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
