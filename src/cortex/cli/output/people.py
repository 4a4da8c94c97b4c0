"""Text output of people, their roles, their grants and their API keys."""

from collections.abc import Iterator

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli.terminal import Screen, one_line
from cortex.trust.ops.people.api_keys import ApiKey, ApiKeys, NewApiKey
from cortex.trust.ops.people.people import AffectedProposal, ClientGrant, Departure, People, Person, RemovedPerson
from cortex.trust.ops.people.people_adding import AddedPerson
from cortex.trust.ops.people.roles import ChangedRole, KeyHolder


def render_added_person(person: AddedPerson, screen: Screen) -> Iterator[str]:
    """Put the command on its own line, so that it is easy to copy."""
    yield f"Added {_format_holder(person)}"
    yield f"Send {one_line(person.name)} this command, to run in their clone. Its API key is shown only once."
    yield one_line(person.command)
    yield from _format_remarks("warning", person.command_limits)
    yield from format_confirmations(person.confirmed)
    yield from _format_remarks("note", person.notes)
    yield from _format_remarks("not done", person.problems)


def render_changed_role(person: ChangedRole, screen: Screen) -> Iterator[str]:
    yield _format_holder(person)
    yield from format_confirmations(person.confirmed)
    yield from _format_remarks("note", person.notes)


def render_people(result: People, screen: Screen) -> Iterator[str]:
    yield from map(_format_holder, result.key_holders)
    for person in result.people:
        yield from render_person(person, screen)
    if result.key_grants:
        yield "Grants from API keys:"
        yield from (f"  {one_line(grant.holder)}{_format_grant(grant)}" for grant in result.key_grants)
    elif not (result.people or result.key_holders):
        yield "No one has signed in to this memory. To ask another server, run this in a project connected to it."
    if result.more:
        yield "The list is incomplete. To see one person, run `cortex people list PERSON`."


def render_person(person: Person, screen: Screen) -> Iterator[str]:
    state = f"may sign in, {format_count(len(person.grants), 'grant')}"
    if person.removed_at is not None:
        state = f"removed {person.removed_at[:19]}Z"
    yield f"{one_line(person.name)}  {state}  {person.id}"
    yield from map(_format_grant, person.grants)


def render_removed_person(person: RemovedPerson, screen: Screen) -> Iterator[str]:
    ended = f", and ended {format_count(len(person.ended), 'grant')}" if person.issuer or person.ended else ""
    yield f"Removed {one_line(person.name)}{ended}."
    yield from map(_format_grant, person.ended)
    if person.departure is not None:
        yield from _format_departure(person.departure)
    if person.issuer:
        yield f"To let them sign in again, run `cortex people allow {person.id}`."


def _format_departure(departure: Departure) -> Iterator[str]:
    yield f"Revoked {format_count(len(departure.revoked_keys), 'API key')}."
    yield from format_confirmations(departure.confirmed)
    if departure.is_vouching_withdrawn:
        count = format_count(len(departure.proposals), "open proposal")
        yield f"They are no longer vouched for, which affects {count}."
    yield from map(_format_proposal, departure.proposals)
    yield from _format_remarks("note", departure.notes)
    yield from _format_remarks("not done", departure.problems)


def _format_proposal(proposal: AffectedProposal) -> str:
    effect = "lost their vote for it"
    if proposal.is_admitted:
        effect = "is now admitted by the remaining votes"
    elif proposal.vote < 0:
        effect = "still shows their objection, which has no weight"
    return f"  {shorten_id(proposal.id)}  {one_line(proposal.project)}  {effect}"


def _format_holder(holder: KeyHolder) -> str:
    parts = [holder.name, holder.role, "vouched for" if holder.is_vouched else "not vouched for"]
    parts.append("all projects" if holder.projects is None else f"projects {', '.join(holder.projects)}")
    if holder.checks:
        parts.append(f"checker of {', '.join(holder.checks)}")
    if holder.publishes:
        parts.append(f"publishes files of {', '.join(holder.publishes)}")
    if holder.expires_at is not None:
        parts.append(f"until {holder.expires_at[:19]}Z")
    return "  ".join(map(one_line, parts))


def _format_remarks(label: str, remarks: list[str]) -> Iterator[str]:
    return (f"  {label}: {one_line(remark)}" for remark in remarks)


def _format_grant(grant: ClientGrant) -> str:
    projects = "all projects" if grant.projects is None else f"projects {one_line(', '.join(grant.projects))}"
    if grant.read_projects:
        projects += f"  read-only {one_line(', '.join(grant.read_projects))}"
    use = "never used" if grant.last_used_at is None else f"last used {grant.last_used_at[:19]}Z"
    return f"  {one_line(grant.client)}  {grant.scope}  {projects}  {use}  {grant.id}"


def render_new_key(key: NewApiKey, screen: Screen) -> Iterator[str]:
    """Put the secret on its own line, so that it is easy to copy."""
    yield key.secret
    yield f"  {_format_key(key)}"
    yield "  This key is shown only once. Clients send it as `Authorization: Bearer …`."
    yield from format_confirmations(key.confirmed)
    yield from (f"  warning: {warning}" for warning in key.warnings)


def render_keys(result: ApiKeys, screen: Screen) -> Iterator[str]:
    for key in result.keys:
        yield _format_key(key)
    if not result.keys:
        yield "No API keys. To create one, run `cortex key create --name NAME`."


def render_changed_key(key: ApiKey, screen: Screen) -> Iterator[str]:
    yield _format_key(key)
    yield from format_confirmations(key.confirmed)


def format_confirmations(members: dict[str, bool]) -> Iterator[str]:
    if done := [node for node, confirmed in members.items() if confirmed]:
        yield f"  Applied on {one_line(', '.join(done))}."
    if waiting := [node for node, confirmed in members.items() if not confirmed]:
        yield f"  Pending on {one_line(', '.join(waiting))} until the member can reach a majority of the cluster."


def _format_key(key: ApiKey) -> str:
    parts = [one_line(key.name), ", ".join(key.scopes)]
    parts.append("all projects" if key.projects is None else f"projects {one_line(', '.join(key.projects))}")
    if key.read_projects:
        parts.append(f"read-only {one_line(', '.join(key.read_projects))}")
    if key.agent is not None:
        parts.append(f"as {key.agent}")
    if key.per_minute is not None:
        parts.append(f"{key.per_minute} per minute")
    if key.expires_at is not None:
        parts.append(f"{'expired' if key.expired else 'expires'} {key.expires_at[:19]}Z")
    if key.revoked_at is not None:
        parts.append(f"revoked {key.revoked_at}")
    elif key.last_used_at is not None:
        parts.append(f"last used {key.last_used_at}")
    parts.append(key.id)  # the server's log identifies keys by this id
    return "  ".join(parts)
