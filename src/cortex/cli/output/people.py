"""Text output of people and their grants."""

from collections.abc import Iterator

from cortex.base.plurals import format_count
from cortex.cli.terminal import Screen, one_line
from cortex.ops.node.people import ClientGrant, People, Person, RemovedPerson


def render_people(result: People, screen: Screen) -> Iterator[str]:
    for person in result.people:
        yield from render_person(person, screen)
    if result.key_grants:
        yield "Grants from API keys:"
        yield from (f"  {one_line(grant.holder)}{_format_grant(grant)}" for grant in result.key_grants)
    elif not result.people:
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
    yield f"Removed {one_line(person.name)}, and ended {format_count(len(person.ended), 'grant')}."
    yield from map(_format_grant, person.ended)
    yield f"To let them sign in again, run `cortex people allow {person.id}`."


def _format_grant(grant: ClientGrant) -> str:
    projects = "all projects" if grant.projects is None else f"projects {one_line(', '.join(grant.projects))}"
    if grant.read_projects:
        projects += f"  read-only {one_line(', '.join(grant.read_projects))}"
    use = "never used" if grant.last_used_at is None else f"last used {grant.last_used_at[:19]}Z"
    return f"  {one_line(grant.client)}  {grant.scope}  {projects}  {use}  {grant.id}"
