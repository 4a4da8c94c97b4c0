"""Who may read each fact, and who is briefed with it."""

from tests.model.expected import find_markers
from tests.model.invariants import require_none
from tests.model.team.world import Note, TeamWorld


def name_reader(world: TeamWorld) -> str:
    """Return who the current machine counts as. A device counts as the owner of its hub's database."""
    return "the hub's owner" if world.person.role == "device" else world.person.name


def is_personal(world: TeamWorld, marker: str) -> bool:
    return marker in world.authors and marker not in world.pinned


def is_briefed(world: TeamWorld, marker: str, reader: str) -> bool:
    return not is_personal(world, marker) or world.authors[marker] == reader


def record_edit(world: TeamWorld, old: str, new: str) -> None:
    """Let a new version continue a fact. Whoever rewords a preference becomes its author."""
    if old in world.authors:
        world.authors[new] = name_reader(world)
    if old in world.pinned:
        world.pinned.add(new)
    if old in world.unshared:
        world.unshared[new] = world.unshared[old]


def check_briefing(world: TeamWorld, text: str, reader: str, place: str) -> None:
    require_none(f"FOREIGN {place}", (marker for marker in find_markers(text) if not is_briefed(world, marker, reader)))


def check_audience(world: TeamWorld, note: Note, audience: str | None) -> None:
    """Check what the reply to a store said about a new note."""
    person = world.person
    ((database, marker),) = note.copies.items()
    if note.project is world.user:  # it is in the local database until there is a private one
        true = {"private", "local"}
    elif database == person.private:
        true = {"private"}
    elif database == person.local and person.role == "connected":
        true = {"local"}
    else:
        true = {"author" if is_personal(world, marker) else "shared"}
    assert audience in true, f"AUDIENCE: {marker} is in {database}, but the reply says {audience}"
