"""Manual actions on facts: storing, correcting, removing, reviewing and renaming."""

from typing import Any

import pytest
from tests.model.actions.registry import NothingToDoError, action, select_current, select_statements
from tests.model.expected import Statement, write_sentence, write_text
from tests.model.invariants import check_laptop, require_absent, scan_folder
from tests.model.world import World

import cortex


@action(weight=2, is_private=(False, True), has_key=(False, True))
def store(world: World, *, is_private: bool, has_key: bool) -> None:
    statement = world.expected.add("hand", is_private=is_private)
    statement.key = f"key{statement.number}" if has_key else None
    text = write_text(statement.state.markers)
    world.memory.store(text, key=statement.key, private=is_private or None)


@action()
def store_batch(world: World) -> None:
    added = [world.expected.add("hand") for _ in range(2)]
    world.memory.store_batch([{"content": write_text(each.state.markers)} for each in added])


@action()
def store_personal(world: World) -> None:
    if not world.is_user_private:
        world.memory.enable_private()
        world.is_user_private = True
    statement = world.expected.add("hand", is_private=True)
    statement.is_personal = True
    world.memory.store(write_text(statement.state.markers), project="user")


@action()
def relate(world: World) -> None:
    statement = world.expected.add("relation")
    world.memory.relate(statement.state.markers[0], "depends on", "Apollo")


@action(select_current(lambda each: each.origin != "relation"), weight=2)
def revise(world: World, statement: Statement) -> None:
    world.memory.revise(statement.id, content=world.expected.correct(statement))


@action(select_current(lambda each: not each.is_personal), weight=2, is_private=(False, False, True))
def replace(world: World, old: Statement, *, is_private: bool) -> None:
    new = world.expected.add("hand", is_private=is_private or old.state.is_private)
    world.memory.store(write_text(new.state.markers), replaces=[old.id], private=is_private or None)
    if is_private and not old.state.is_private and (world.is_client or world.is_device):
        return  # others still get the shared fact
    new.change(is_pinned=old.state.is_pinned)
    new.replaces = old
    new.replaced_id = old.id
    new.replaces_private = old.state.is_private
    old.change(status="replaced")
    if old.replaces and new.state.is_private and not old.state.is_private:
        world.decisions += 1  # only the shared database knows where this chain of replacements began


@action(select_current(lambda each: not each.state.is_pinned), weight=6)
def pin(world: World, statement: Statement) -> None:
    world.memory.pin(statement.id)
    statement.change(is_pinned=True)


@action(select_current(lambda each: each.state.is_pinned))
def unpin(world: World, statement: Statement) -> None:
    world.memory.unpin(statement.id)
    statement.change(is_pinned=False)


@action(select_current(), weight=2)
def retract(world: World, statement: Statement) -> None:
    world.memory.retract(statement.id)
    statement.retract()
    world.decisions += 1


@action(select_current(), weight=2)
def retract_and_undo(world: World, statement: Statement) -> None:
    world.memory.retract(statement.id)
    assert world.memory.unretract(statement.id).id == statement.id, "an undo has changed the id"


@action(is_private=(False, True))
def move_from_other_project(world: World, *, is_private: bool) -> None:
    """Store a fact in the wrong project and move it. `delete_other_project` must then spare it."""
    statement = world.expected.add("hand", is_private=is_private)
    fact = world.memory.store(write_text(statement.state.markers), project="scratch", private=is_private or None)
    world.memory.move_fact(fact.id, world.project)


@action(select_statements(lambda each: each.state.ids), weight=3, version=("newest", "newest", "oldest"))
def forget(world: World, statement: Statement, version: str) -> None:
    """Forget a statement, current or not, by any id that it has had."""
    receipt = world.memory.forget(statement.id if version == "newest" else statement.state.ids[0])
    if receipt.state == "scrubbed":  # not even a `.bak` copy may have the text
        require_absent(
            "ALL-CLEAR", set(statement.state.history), scan_folder(world, world.state_folder, with_copies=True)
        )
    world.expected.forget(statement)
    world.decisions += 1


@action(when=select_current(), method=("forget_many", "retract_many"))
def remove_several(world: World, method: str) -> None:
    chosen = world.expected.list_current()[:2]
    getattr(world.memory, method)(ids=[statement.id for statement in chosen], yes=True)
    for statement in chosen:
        if method == "forget_many":
            world.expected.forget(statement)
        else:
            statement.retract()
    world.decisions += 1


@action(select_current())
def forget_by_tag(world: World, statement: Statement) -> None:
    world.memory.revise(statement.id, tags=["scratch"])
    world.memory.forget_tagged(["scratch"], all_projects=True, yes=True)
    world.expected.forget(statement)
    world.decisions += 1


@action(is_private=(False, True))
def delete_other_project(world: World, *, is_private: bool) -> None:
    statement = world.expected.add("hand", is_private=is_private)
    world.memory.store(write_text(statement.state.markers), project="scratch", private=is_private or None)
    world.memory.delete_project("scratch", yes=True)
    world.expected.forget(statement)


@action(
    select_current(lambda each: each.state.is_private and not each.is_personal and each.origin != "episode"), weight=2
)
def share_private(world: World, statement: Statement) -> None:
    is_preference = world.memory.show(statement.id).type == "preference"
    world.memory.share_private([statement.id])
    if world.is_client and is_preference:  # a server briefs the team only with pinned preferences
        statement.change(is_pinned=True)
    saved = world.backup and world.backup.states.get(statement)
    if not saved or saved.markers != statement.state.markers or saved.ids != statement.state.ids:
        world.decisions += 1  # without the private database, only a version that the backup has can be recognized
    if world.is_client:  # a restore does not ask the server, so only the private database knows of this share
        world.decisions += 1
        world.client_shares.update(statement.state.markers)
    statement.change(is_private=False, is_adopted=True, ids=())
    world.expected.private -= set(statement.state.markers)  # its earlier versions stay private


def find_review_item(world: World, statement: Statement, decision: str) -> Any:
    for item in world.memory.review(limit=200).items:
        if [statement.id] == [each.fact.id for each in item.facts] and decision in [each.name for each in item.actions]:
            return item
    raise NothingToDoError


@action(
    select_current(
        lambda each: each.origin in {"hand", "rule", "lesson", "learned", "memory"} or each.state.is_adopted
    ),
    weight=3,
    decision=("retract", "retract", "edit"),
    undo=(True, True, False),
)
def review(world: World, statement: Statement, decision: str, *, undo: bool) -> None:
    item = find_review_item(world, statement, decision)
    before = statement.state
    text = None
    if decision == "edit":
        text = world.expected.correct(statement)
    else:
        statement.retract()
    result = world.memory.review_decide([item.id], decision, text=text)
    assert result.ok, f"REFUSED: {result}"
    if not undo:
        world.decisions += decision == "retract"
        return
    check_laptop(world)
    result = world.memory.review_undo()
    assert result.ok, f"REFUSED: {result}"
    assert world.memory.show(statement.id).retired_at is None, "an undo has changed the id"
    statement.change(status="current", markers=before.markers, is_adopted=before.is_adopted, retracted=before.retracted)


@action(when=select_current(lambda each: not each.is_personal))
def rename_project(world: World) -> None:
    name = f"shop{world.expected.take_number()}"
    world.memory.rename_project(world.project, name)
    has_shared = any(not each.state.is_private for each in world.expected.list_current())
    if world.server is not None and not has_shared:  # the hub cannot repeat this rename after a restore
        world.decisions += 1
    world.use_project(name)


@action(when=select_current(), weight=2, history=(False, True))
def export(world: World, *, history: bool) -> None:
    world.export = world.name_file(".jsonl")
    world.memory.export_facts(str(world.export), all_projects=True, history=history)


@action(when=lambda world: world.export and not world.is_client, weight=2)
def import_own_export(world: World) -> None:
    """Import an earlier export of the same memory, which must change nothing. A client cannot upload its private facts."""
    world.memory.import_files([str(world.export)], all_projects=True)


@action(select_current(), fault=("stale revision", "unknown id", "secret", "secret in a batch"))
def send_bad_request(world: World, statement: Statement, fault: str) -> None:
    """Send a request that Cortex must refuse. It must change nothing and leave no trace."""
    marker = world.expected.create_marker()
    world.expected.forgotten.add(marker)
    text = write_sentence(marker)
    secret = f"{text} Connect to postgres://shop:Xk29fjq8Lm3v@db.example.org/shop"
    requests = {
        "stale revision": lambda: world.memory.revise(statement.id, content=text, if_revision=999),
        "unknown id": lambda: world.memory.store(text, replaces=[statement.id, "00000000"]),
        "secret": lambda: world.memory.store(secret, replaces=[statement.id]),
        "secret in a batch": lambda: world.memory.store_batch([{"content": text}, {"content": secret}]),
    }
    with pytest.raises(cortex.CortexError):
        requests[fault]()
