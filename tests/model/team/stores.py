"""Stores by agents, also in an outage, and preferences: who is briefed with them, and how they are shared."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.model.actions.registry import team_action
from tests.model.expected import find_markers, write_sentence
from tests.model.invariants import require_none
from tests.model.team import facts
from tests.model.team.agents import call_as_agent, call_as_hosted
from tests.model.team.audience import check_audience, check_briefing, is_briefed, is_personal, name_reader
from tests.model.team.invariants import check_project, check_requests, check_servers, sync_device
from tests.model.team.server import TeamServer
from tests.model.team.sharing import CLONES, require
from tests.model.team.world import Note, Project, TeamWorld

from cortex.memory.ops.review.model import REVIEW_ITEMS_MAX, ReviewItem

PREFERENCE = "preference"
TYPES = ("decision", "decision", PREFERENCE)
DESKS = (*CLONES, "ana/personal")
PROJECTS = (None, None, None, None, "shop", "stock", "personal")
# A `dropping` server stores the fact, but its response is lost.
OUTAGES = ("refusing", "rejecting", "dropping")
WAYS_TO_SHARE = ("review", "command")


@contextmanager
def _interrupt(world: TeamWorld, server: TeamServer | None, outage: str | None, *, is_batch: bool) -> Iterator[None]:
    """Run an outage that lasts for one call."""
    if outage == "dropping":
        server.dropped_path = "/v1/facts/batch" if is_batch else "/v1/facts"
    elif outage:
        server.start_outage(outage)
    yield
    check_requests(world)
    if outage:
        server.dropped_path = ""
        server.end_outage()


def _get_marker(world: TeamWorld, note: Note) -> str:
    return note.copies[world.person.locate(note)]


def _add_note(world: TeamWorld, project: Project, database: str, kind: str, author: str) -> Note:
    marker = world.expected.create_marker()
    note = Note(project, {database: marker}, stays_private=kind == PREFERENCE and database == world.person.local)
    world.notes.insert(0, note)
    if kind == PREFERENCE:
        world.authors[marker] = author
    if database != world.person.private:
        world.allow(project, marker)
    return note


def _sync_new_facts(world: TeamWorld) -> None:
    """Sync a device. Its agent may have synced before the store, which the recorded requests do not tell."""
    if not world.servers[0].outage:
        sync_device(world)


@team_action(weight=5, at=CLONES, by=("program", "hosted", "command"), project=(None, None, None, "stock"))
def store_preference(world: TeamWorld, at: str, by: str, project: str | None) -> None:
    """Store a preference without a local agent. Only that of a command is kept from the server."""
    target = world.enter(at).choose_project(project)
    person = world.person
    name = facts.name_project(world, project)
    if by == "hosted":
        require(not target.server.outage)
        note = _add_note(world, target, target.server.name, PREFERENCE, person.name)
        marker = note.copies[target.server.name]
        target.server.received.add(marker)
        target.server.allowed.add(marker)  # even if its author has not connected the project
        reply, _ = call_as_hosted(world, target, "cortex_store", content=write_sentence(marker), type=PREFERENCE)
        check_audience(world, note, reply["audience"])
        return
    is_private = by == "command" and person.find_server(target) is not None
    require(is_private or not person.is_cut_off(target))
    database = facts.choose_database(world, target, is_private=is_private)
    note = _add_note(world, target, database, PREFERENCE, name_reader(world))
    text = write_sentence(note.copies[database])
    if by == "command":
        options = ["--project", name] if name else []
        _, output = world.run_command("store", text, "--type", PREFERENCE, "--json", *options)
        reply = json.JSONDecoder().raw_decode(output)[0]
    else:
        fact = world.memory.store(text, type=PREFERENCE, project=name)
        reply = {"id": fact.id, "audience": fact.audience}
    check_audience(world, note, reply["audience"])
    world.ids[database, note.copies[database]] = reply["id"]
    _sync_new_facts(world)


def _pick_replaced(world: TeamWorld, project: Project, replaces: str) -> Note:
    person = world.person
    database = facts.choose_database(world, project, is_private=replaces == "private")
    notes = [note for note in world.list_visible([project]) if person.locate(note) == database]
    notes = [note for note in notes if facts.can_change(world, note) and not world.is_left_behind(note)]
    require(notes)
    facts.find_id(world, notes[0], database)
    return notes[0]


def _expect_store(world: TeamWorld, project: Project, kind: str, old: Note | None, *, is_away: bool) -> Note:
    """Expect an agent's new fact, and the end of the one that it replaces unless that has to wait."""
    person = world.person
    is_kept = kind == PREFERENCE and person.find_server(project) is not None
    old_database = old and person.locate(old)
    follows_private = old_database == person.private
    database = facts.choose_database(world, project, is_private=is_kept or is_away or follows_private)
    note = _add_note(world, project, database, kind, name_reader(world))
    marker = note.copies[database]
    if old is None:
        if is_away and not is_kept:
            world.unshared[marker] = set()
        return note
    old_marker = old.copies[old_database]
    is_own = is_personal(world, old_marker) and world.authors[old_marker] == name_reader(world)
    if not follows_private and (is_away or (is_kept and not is_own)):
        world.unshared[marker] = {world.ids[old_database, old_marker]}
        return note
    del old.copies[old_database]
    if old_marker in world.pinned:
        world.pinned.add(marker)
        note.stays_private = False
    if follows_private and old_marker in world.unshared:
        world.unshared[marker] = world.unshared[old_marker]
    elif follows_private and old_marker in world.authors and kind != PREFERENCE and person.find_server(project):
        world.unshared[marker] = set()  # it is private only because it follows a preference
    return note


def _check_replies(world: TeamWorld, notes: list[Note], data: dict[str, Any], text: str) -> None:
    for note, reply in zip(notes, data.get("facts", [data]), strict=True):
        check_audience(world, note, reply["audience"])
        ((database, marker),) = note.copies.items()
        world.ids[database, marker] = reply["id"]
        if database == world.person.private:
            assert "private" in text.lower(), f"UNMARKED to an agent: {marker} is private, but the reply is {text}"
        if marker in world.unshared:
            assert "cortex review" in text, f"UNMARKED to an agent: {marker} is not shared, but the reply is {text}"


@team_action(
    weight=8,
    at=DESKS,
    project=PROJECTS,
    kind=TYPES,
    also=(None, None, None, "decision", PREFERENCE),
    replaces=(None, None, "shared", "private"),
    outage=(None, None, *OUTAGES),
)
def store_as_agent(world: TeamWorld, at: str, project: str | None, **choices: str | None) -> None:
    """Store a fact, or with `also` a batch of two. The server may be away already, or fail just for this call."""
    target = world.enter(at).choose_project(project)
    server = world.person.find_server(target)
    outage = choices["outage"] if server and not server.outage else None
    kind = choices["kind"]
    replaces = choices["replaces"]
    is_batch = choices["also"] is not None
    if is_batch and replaces:  # a batch replaces a fact only with one for the same database
        replaces = "private" if server and kind == PREFERENCE else "shared"
    old = _pick_replaced(world, target, replaces) if replaces else None
    old_database = old and world.person.locate(old)
    if kind == PREFERENCE and world.person.role == "device" and old_database == world.person.local:
        # It is refused if someone else wrote the old fact, and the model knows only the authors of preferences.
        require(world.authors.get(old.copies[old_database]) == name_reader(world))
    old_ids = [world.ids[old_database, old.copies[old_database]]] if old else []
    kinds = list(filter(None, (kind, choices["also"])))
    # Only these facts are meant for the server. A store that sends none loses no response.
    is_sent = [kind != PREFERENCE and replaces != "private", choices["also"] == "decision"][: len(kinds)]
    if outage == "dropping" and not any(is_sent):
        outage = None
    is_away = bool(outage) or world.person.is_cut_off(target)
    notes = [_expect_store(world, target, kind, old, is_away=is_away)]
    if is_batch:
        notes.append(_expect_store(world, target, choices["also"], None, is_away=is_away))
    sent = [note for note, is_meant in zip(notes, is_sent, strict=True) if is_meant]
    for note in sent:
        world.allow(target, _get_marker(world, note))
    batch = [
        {"content": write_sentence(_get_marker(world, note)), "type": each}
        for note, each in zip(notes, kinds, strict=True)
    ]
    batch[0]["replaces"] = old_ids
    arguments = {"batch": True, "content": batch} if is_batch else batch[0]
    with _interrupt(world, server, outage, is_batch=is_batch):
        data, text = call_as_agent(world, "cortex_store", project=facts.name_project(world, project), **arguments)
    _check_replies(world, notes, data, text)
    if old:
        facts.send_change(world, old, old_database)
    _sync_new_facts(world)
    if outage == "dropping":  # the model has no place for a fact that its author sees twice
        for note in sent:
            _share(world, note, "review")


@team_action(weight=2, at=CLONES, outage=OUTAGES, count=(1, 2), way=WAYS_TO_SHARE)
def change_key_in_outage(world: TeamWorld, at: str, outage: str, count: int, way: str) -> None:
    """Give a shared fact key one or two new values in an outage. Sharing the last one makes it the team's value."""
    project = world.enter(at).project
    server = world.person.find_server(project)
    require(server and not server.outage)
    key = f"setting{world.expected.take_number()}"
    world.memory.store(write_sentence(world.create_query(project)), key=key)
    note = None
    with _interrupt(world, server, outage, is_batch=False):
        for _ in range(count):
            if note:
                world.notes.remove(note)
            note = _expect_store(world, project, "decision", None, is_away=True)
            marker = _get_marker(world, note)
            world.allow(project, marker)
            reply = call_as_agent(world, "cortex_store", content=write_sentence(marker), key=key)
            _check_replies(world, [note], *reply)
    _share(world, note, way)
    values = [fact.content for fact in world.memory.list_facts(key=key)]
    assert values == [write_sentence(marker)], f"LOST value of a key: {marker} was shared, but it has {values}"
    # The model takes every fact without an end for current, but a key's earlier values have none.
    for fact in world.memory.list_facts(key=key, every=True):
        if marker not in fact.content and not fact.valid_until:
            world.memory.retract(fact.id)


def _list_offers(world: TeamWorld, project: Project) -> dict[str, ReviewItem]:
    """Return the review's offers to share a fact, by marker. Check that exactly the waiting ones are pending."""
    queue = world.memory.review(project=project.usual_name, kinds=["unshared"], limit=REVIEW_ITEMS_MAX)
    offers = {marker: item for item in queue.items for marker in find_markers(item.facts[0].fact.content)}
    private = {note.copies.get(world.person.private) for note in world.list_visible([project])}
    waiting = private & world.unshared.keys()
    pending = {marker for marker, item in offers.items() if not item.optional}
    require_none("LOST in the review", waiting - pending)
    require_none("REVIVED in the review", pending - waiting)
    return offers


def _share(world: TeamWorld, note: Note, way: str) -> None:
    """Share a private note with its server. A preference is pinned, and the facts that it was to replace end."""
    server = world.person.find_server(note.project)
    marker = note.copies[world.person.private]
    world.allow(note.project, marker)
    offers = _list_offers(world, note.project)
    if way == "review":
        assert marker in offers, f"LOST in the review: {marker} is not offered for sharing"
        outcome = world.memory.review_decide([offers[marker].id], "share")
        assert outcome.ok, f"REFUSED in the review: {outcome}"
    else:
        world.run_command("private", "share", facts.find_id(world, note, world.person.private))
    if marker in world.authors:
        world.pinned.add(marker)
    replaced = world.unshared.pop(marker, ())
    for old in world.list_visible([note.project]):
        old_marker = old.copies.get(server.name)
        if world.ids.get((server.name, old_marker)) in replaced:
            del old.copies[server.name]
            if old_marker in world.pinned:
                world.pinned.add(marker)
    note.copies = {server.name: marker}
    note.stays_private = False


def _list_shareable(world: TeamWorld) -> list[Note]:
    """List the private preferences and the waiting facts whose server the current folder can reach."""
    person = world.person
    server = person.find_server(world.desk.project)
    if server is None or server.outage:
        return []
    notes = world.list_visible([project for project, each in person.bindings.items() if each is server])
    return [note for note in notes if note.copies.get(person.private) in world.unshared.keys() | world.authors.keys()]


@team_action(weight=4, at=CLONES, recent=facts.RECENT, way=WAYS_TO_SHARE)
def share_private(world: TeamWorld, at: str, recent: int, way: str) -> None:
    world.enter(at)
    notes = _list_shareable(world)
    require(notes)
    _share(world, notes[recent % len(notes)], way)


def _read_briefing(world: TeamWorld, way: str, query: str) -> str:
    match way:
        case "start":
            return facts.run_hook(world, "SessionStart", source="startup")
        case "prompt":
            return facts.run_hook(world, "UserPromptSubmit", prompt=query)
        case "agent":
            return call_as_agent(world, "cortex_recall", query=query)[1]
        case "hosted":
            return call_as_hosted(world, world.desk.project, "cortex_recall", query=query)[1]
    return repr(world.memory.recall(query))


@team_action(weight=8, at=CLONES, recent=facts.RECENT, way=("start", "prompt", "prompt", "agent", "hosted", "program"))
def ask_for_preference(world: TeamWorld, at: str, recent: int, way: str) -> None:
    """Ask with a preference's own words. Everyone's search finds it, but only its audience is briefed with it."""
    project = world.enter(at).project
    require(not project.server.outage)
    sync_device(world)
    is_hosted = way == "hosted"
    reader = world.person.name if is_hosted else name_reader(world)
    notes = [note for note in world.notes if note.project is project]
    markers = [note.copies.get(project.server.name if is_hosted else world.person.locate(note)) for note in notes]
    preferences = [marker for marker in markers if marker in world.authors]
    require(preferences)
    marker = preferences[recent % len(preferences)]
    query = write_sentence(marker).replace(f"{marker} ", "")  # the marker may be private
    briefing = _read_briefing(world, way, query)
    check_briefing(world, briefing, reader, f"in a briefing ({way})")
    if is_briefed(world, marker, reader):
        assert marker in briefing, f"LOST in a briefing ({way}): {reader} did not get {marker} in {briefing}"
    elif is_hosted:
        assert marker in call_as_hosted(world, project, "cortex_search", query=query)[1], f"LOST in a search: {marker}"
    else:
        assert marker in repr(world.memory.search(query)), f"LOST in a search: {marker}"


def check_at_end(world: TeamWorld) -> None:
    """Check everyone's briefing, and that each fact that still waits reaches its server exactly once."""
    for name in dict.fromkeys(CLONES):
        project = world.enter(name).project
        check_briefing(world, repr(world.memory.recall()), name_reader(world), "in the last briefing")
        for note in _list_shareable(world):
            if note.copies[world.person.private] in world.unshared:
                _share(world, note, "review")
                check_servers(world)
        check_project(world, project)
        check_servers(world)
