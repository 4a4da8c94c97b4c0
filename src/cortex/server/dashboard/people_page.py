"""The page for listing people with their grants, and for removing them."""

from starlette.responses import RedirectResponse, Response

from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest
from cortex.trust.ops.people.api_keys import RevokeKey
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
