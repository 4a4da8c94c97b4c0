"""`cortex people add`, which gives a person an API key, a role and weight for their votes."""

import shlex
from typing import Annotated, Literal

from msgspec import Meta, json, structs

from cortex.base import limits
from cortex.base.urls import is_loopback_url
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Invalid
from cortex.memory.gate.audience import FIRST_KEY
from cortex.ops.client.addresses import check_url
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Remote, Request, Serving, Terminal, operation
from cortex.settings import Settings
from cortex.trust.access import grants
from cortex.trust.access.api_key_records import ApiKeyRecord, has_expired
from cortex.trust.ops.agents import trust_people
from cortex.trust.ops.people import api_keys, roles
from cortex.trust.ops.people.roles import HolderName, KeyHolder, RoleField

UrlSource = Literal["request", "public_url", "connection", "running_server", "guess"]


class AddedPerson(KeyHolder, frozen=True, kw_only=True):
    """A new person with their API key, which cannot be shown again."""

    secret: str
    url: str
    url_source: Annotated[UrlSource, Meta(description="Where the server's URL was found.")]
    command: Annotated[str, Meta(description="The command that the person runs in their clone.")]
    command_limits: Annotated[list[str], Meta(description="Why the command may not work as it is.")] = []
    notes: list[str] = []
    problems: Annotated[list[str], Meta(description="The steps that failed. The API key works nevertheless.")] = []
    confirmed: Annotated[dict[str, bool], Meta(description="In a cluster: which members have confirmed it.")] = {}

    @property
    def exit_code(self) -> int:
        """1 if a step failed, otherwise 0."""
        return int(bool(self.problems))


class AddPerson(Request[AddedPerson], frozen=True, kw_only=True):
    """Add a person to a server."""

    person: HolderName
    role: RoleField | None = None
    projects: api_keys.Projects = []
    expires: api_keys.Expiry | None = None
    server_url: (
        Annotated[
            str,
            Meta(
                description="The URL at which the person reaches the server. Default: serve.public_url, or else the"
                " address of your connection or of the server.",
                max_length=limits.ENDPOINT_URL_CHARS_MAX,
            ),
        ]
        | None
    ) = None

    def check(self) -> None:
        _build_key_request(self).check()
        if self.person.lower() == FIRST_KEY:
            raise Invalid(f"the name {FIRST_KEY!r} is reserved for the database's owner", "choose another name")
        if self.server_url is not None:
            check_url(self.server_url, "server", has_ca=False)


def _build_key_request(request: AddPerson, earlier: ApiKeyRecord | None = None) -> api_keys.CreateKey:
    """By default, a new person contributes to all projects. One who returns gets no more than their `earlier` key."""
    was_reader = earlier is not None and earlier.scope == "read"
    scopes: list[str] = [roles.ROLE_SCOPES[request.role or ("reader" if was_reader else "contributor")]]
    projects = request.projects
    if not projects and earlier is not None and earlier.projects is not None:
        projects = json.decode(earlier.projects, type=list[str])
    return api_keys.CreateKey(name=request.person, scopes=scopes, projects=projects, expires=request.expires)


@operation(
    "people.add",
    effect="write",
    runs_on="server",
    order="consensus",
    method="add_person",
    cli=(Cli("people add PERSON"),),
    http=("POST /v1/people",),
    example={"person": "ben", "role": "contributor", "projects": ["billing*"]},
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(secret=True),
    remote=Remote(on_client="invite", on_device="refuse"),
    terminal=Terminal(step="invite"),
)
async def add_person(ctx: Context, request: AddPerson) -> AddedPerson:
    """Add a person, and show the command with which they connect.

    This creates their API key, which is shown only once, and vouches for them. If only the vouching fails, the exit
    code is 1. The default role is contributor. Someone whose key was revoked or has expired gets a new one, and stays
    the same person, with their projects. A reader stays a reader.
    """
    name = request.person
    earlier = await ctx.database.read(lambda tx: _check_name(tx, name, ctx.now()))
    await trust_people.ask_for_passphrase(ctx)
    key = await api_keys.create_key(ctx, _build_key_request(request, earlier))
    notes = list(key.warnings)
    if earlier is not None:
        notes.append(f"{name} had an API key before, and keeps its facts and reputation")
    holder = await ctx.database.read(lambda tx: roles.require_holder(tx, name))
    problems = []
    try:
        if not holder.is_vouched:  # or this could lower their level
            notes += (await trust_people.set_level(ctx, f"person:{name}", "standard")).notes
            holder = structs.replace(holder, is_vouched=True)
    except CortexError as error:  # The request must not fail, because only its response has the secret.
        problems.append(
            f"{name} is not vouched for, so their votes have no weight: {error.message}; to finish, run"
            f" `{roles.format_vouching(name)}` on the server's machine"
        )
    added = AddedPerson(
        **structs.asdict(holder),
        secret=key.secret,
        url="",
        url_source="guess",
        command="",
        notes=[*notes, *roles.list_role_limits(holder)],
        problems=problems,
        confirmed=key.confirmed,
    )
    if request.server_url is not None:
        return offer_url(added, request.server_url, "request")
    if ctx.settings.serve_public_url is not None:
        return offer_url(added, ctx.settings.serve_public_url, "public_url")
    return offer_url(added, _guess_url(ctx.settings), "guess")


def _check_name(tx: Tx, name: str, now: str) -> ApiKeyRecord | None:
    """Raise Conflict unless the name is new or its API keys have ended. Return the last such key."""
    keys = roles.read_keys(tx, name)
    if any(key.revoked_at is None and not has_expired(key.expires_at, now) for key in keys):
        raise Conflict(
            f"{name!r} already has an API key",
            "to change their role, run `cortex people set`; to replace a lost key, first run `cortex key revoke`",
        )
    if keys:
        return keys[-1]
    if grants.match_person_ids(tx, name):
        raise Conflict(
            f"cannot add {name!r}: they sign in, and an API key would make them a second person",
            "they connect with `cortex connect URL`; if they were removed, run `cortex people allow`",
        )
    return None


def _guess_url(settings: Settings) -> str:
    host = next(iter(settings.serve_names), settings.serve_host)
    # A client cannot connect to these addresses.
    if host in {"0.0.0.0", "::"}:  # noqa: S104  # nosec B104
        host = "127.0.0.1"
    scheme = "http" if settings.serve_tls_cert is None else "https"
    return f"{scheme}://{f'[{host}]' if ':' in host else host}:{settings.serve_port}"


def offer_url(added: AddedPerson, url: str, source: UrlSource, *, has_ca: bool = False) -> AddedPerson:
    """Put a URL into the person's command, unless it has one that is not a guess.

    Only the caller knows its connection, or finds the server that runs on its machine.
    """
    if added.url_source != "guess":
        return added
    url = url.rstrip("/")
    doubts = []
    if source == "guess":
        doubts.append("the URL is a guess from the settings: check that the server runs there, or pass --server-url")
    if is_loopback_url(url):
        doubts.append("the URL works only on this machine: others must replace its host with the server's address")
    if has_ca:
        doubts.append("the server has a private CA: send its PEM file too, and add --ca FILE to the command")
    command = shlex.join(["cortex", "connect", url, "--key", added.secret])
    return structs.replace(added, url=url, url_source=source, command=command, command_limits=doubts)
