"""The pages for a server's people, their grants and their API keys."""

from starlette.responses import RedirectResponse, Response

from cortex.errors import CortexError, Invalid
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest
from cortex.trust.ops.people.api_keys import CreateKey, ListKeys, NewApiKey, RevokeKey
from cortex.trust.ops.people.people import AllowPerson, ListPeople, RemovePerson


async def show(request: PageRequest) -> Response:
    return rendering.render_page("people.html", request=request, listing=await request.call(ListPeople()))


async def remove(request: PageRequest) -> Response:
    await request.call(RemovePerson(person=request.form.get("id", "")))
    return RedirectResponse("/people", 303)


async def allow(request: PageRequest) -> Response:
    await request.call(AllowPerson(person=request.form.get("id", "")))
    return RedirectResponse("/people", 303)


async def end_grant(request: PageRequest) -> Response:
    await request.call(RevokeKey(id=request.form.get("id", "")))
    return RedirectResponse("/people", 303)


async def show_keys(request: PageRequest) -> Response:
    return await _render_page(request)


async def create(request: PageRequest) -> Response:
    try:
        new_key = await request.call(_read_create_form(request))
    except CortexError as error:
        return await _render_page(request, fault=error)
    return await _render_page(request, made=new_key)


async def revoke(request: PageRequest) -> Response:
    """Revoke an API key. Revoking the caller's own key signs the caller out."""
    await request.call(RevokeKey(id=request.form.get("id", "")))
    return RedirectResponse("/keys", 303)


async def _render_page(
    request: PageRequest, *, made: NewApiKey | None = None, fault: CortexError | None = None
) -> Response:
    listing = await request.call(ListKeys(revoked=True))
    own = request.context.caller.grant.key
    return rendering.render_page(
        "keys.html", 400 if fault else 200, request=request, keys=listing.keys, own=own, made=made, fault=fault
    )


def _read_create_form(request: PageRequest) -> CreateKey:
    form = {name: value.strip() for name, value in request.form.items()}
    rate = form.get("per_minute") or None
    if rate is not None and not (rate.isascii() and rate.isdigit() and len(rate) < 10):
        raise Invalid(
            f"invalid number of requests per minute: {rate[:40]!r}", "enter a whole number, or leave it empty"
        )
    return CreateKey(
        name=form.get("name", ""),
        scopes=[form.get("scope") or "read"],
        projects=[form["projects"]] if form.get("projects") else [],
        read_projects=[form["read_projects"]] if form.get("read_projects") else [],
        agent=form.get("agent") or None,
        per_minute=None if rate is None else int(rate),
        expires=form.get("expires") or None,
    )
