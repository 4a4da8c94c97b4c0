"""API keys: who may reach this memory, and making and revoking them."""

from starlette.responses import RedirectResponse, Response

from cortex.errors import CortexError, Invalid
from cortex.ops.node.api_keys import CreateKey, ListKeys, NewApiKey, RevokeKey
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest


async def show(request: PageRequest) -> Response:
    """Every key, those that were revoked too."""
    return await _page(request)


async def create(request: PageRequest) -> Response:
    """Make a key, and show it this once."""
    try:
        made = await request.call(_wanted(request))
    except CortexError as error:
        return await _page(request, fault=error)
    return await _page(request, made=made)


async def revoke(request: PageRequest) -> Response:
    """Revoke a key; who revokes the one they came with is signed out by it."""
    await request.call(RevokeKey(id=request.form.get("id", "")))
    return RedirectResponse("/keys", 303)


async def _page(request: PageRequest, *, made: NewApiKey | None = None, fault: CortexError | None = None) -> Response:
    found = await request.call(ListKeys(revoked=True))
    own = request.context.caller.grant.key
    return rendering.page(
        "keys.html", 400 if fault else 200, request=request, keys=found.keys, own=own, made=made, fault=fault
    )


def _wanted(request: PageRequest) -> CreateKey:
    form = {name: given.strip() for name, given in request.form.items()}
    rate = form.get("per_minute") or None
    if rate is not None and not (rate.isascii() and rate.isdigit() and len(rate) < 10):
        raise Invalid(f"{rate[:40]!r} is not a number of requests", "give a whole number, or leave it out")
    return CreateKey(
        name=form.get("name", ""),
        scopes=[form.get("scope") or "read"],
        projects=[form["projects"]] if form.get("projects") else [],
        agent=form.get("agent") or None,
        per_minute=None if rate is None else int(rate),
        expires=form.get("expires") or None,
    )
