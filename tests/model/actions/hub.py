"""A colleague's actions on the server. A device may meanwhile have changes that it has not sent."""

from tests.model.actions.agents import end_session
from tests.model.actions.registry import action, select_current
from tests.model.expected import Statement, write_text
from tests.model.invariants import list_facts, sync_and_check, sync_hub
from tests.model.world import World

SHARED = select_current(lambda each: not each.state.is_private and each.origin != "relation")


def has_server(world: World) -> bool:
    return world.server is not None


@action(when=has_server, weight=2)
def sync(world: World) -> None:
    sync_and_check(world)


@action(when=has_server, weight=2)
def store_on_hub(world: World) -> None:
    statement = world.expected.add("hand")
    world.colleague.store(write_text(statement.state.markers), project=world.project)
    sync_and_check(world)


@action(SHARED, when=has_server, weight=2, change=("revise", "retract", "pin"))
def change_on_hub(world: World, statement: Statement, change: str) -> None:
    sync_hub(world)
    if change == "revise":
        world.colleague.revise(statement.id, content=world.expected.correct(statement))
    elif change == "pin":
        world.colleague.pin(statement.id)
        statement.change(is_pinned=True)
    else:
        world.colleague.retract(statement.id)
        statement.retract()
        world.decisions += 1
    sync_and_check(world)


@action(SHARED, when=has_server, weight=2)
def forget_on_hub(world: World, statement: Statement) -> None:
    """Forget the version that the hub has. The laptop may have edited or moved it since."""
    known = [fact.id for fact in list_facts(world.colleague).values() if fact.id in statement.state.ids]
    if not known:
        sync_hub(world)
    world.colleague.forget(known[0] if known else statement.id)
    world.expected.forget(statement)
    if world.is_client and statement.quoted_by:  # a client hears of it when it saves its next session
        end_session(world, has_lesson=False)
    world.decisions += 1
    sync_and_check(world)


@action(when=lambda world: has_server(world) and SHARED(world), weight=3)
def rename_on_hub(world: World) -> None:
    if world.project not in {fact.project for fact in list_facts(world.colleague).values()}:
        sync_hub(world)
    name = f"shop{world.expected.take_number()}"
    world.colleague.rename_project(world.project, name)
    sync_hub(world)
    world.use_project(name)
    sync_and_check(world)


@action(SHARED, when=lambda world: world.is_device, weight=2, winner=("hub", "laptop"))
def revise_on_both_sides(world: World, statement: Statement, winner: str) -> None:
    sync_hub(world)
    markers = {}
    for side, memory in (("laptop", world.memory), ("hub", world.colleague)):
        memory.revise(statement.id, content=world.expected.correct(statement))
        markers[side] = statement.state.markers
    sync_hub(world)
    is_winning = markers[winner] in list_facts(world.memory)
    world.memory.settle_conflict(statement.id, keep="kept" if is_winning else "other")
    statement.change(markers=markers[winner])
    sync_and_check(world)
