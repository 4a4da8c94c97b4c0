"""The promises of a reviewed project, checked on the responses that people's agents get."""

import itertools
from typing import Any

from tests.model.admission.expected import USER, Fact, Project, find_tokens
from tests.model.admission.server import MAINTAINER, PEOPLE, may_access
from tests.model.admission.world import TOTALS, AdmissionWorld, Step, is_labelled

from cortex.base import limits

_PROTECTED_FIELDS = ("content", "type", "key", "tags", "source", "pinned", "valid_from", "thread")
# A briefing has only the latest episode, and patterns are derived again from all of them.
_PASSING_TYPES = ("episode", "pattern")
_RECEIVED_MAX = 40
_NAMED_MAX = 4


def _check_text(world: AdmissionWorld, person: str, project: Project, way: str, text: str) -> None:
    expected = world.expected
    # An open project's corrections follow a fact that was moved to another project.
    sources = [project] if expected.is_reviewed(project.name) else expected.contents.projects.values()
    for token in find_tokens(text):
        is_admitted = any(expected.is_admitted(token, source.name) for source in sources)
        if person not in expected.senders[token] and not is_admitted:
            excerpt = text[max(0, text.index(token) - 300) :][:900]
            author = expected.authors[token]
            raise AssertionError(f"UNADMITTED: {person} got {author}'s {token} in {project.name} by {way}: {excerpt}")
    TOTALS["responses that were checked"] += 1


def _read(world: AdmissionWorld, person: str, project: Project, path: str, **body: Any) -> Any:
    response = world.server.ask(f"{person}/claude-code", f"POST /v1/{path}", project.name, json=body)
    _check_text(world, person, project, f"{path} with {sorted(body)}", response.text)
    return response.json()


def _read_briefing(world: AdmissionWorld, person: str, project: Project) -> dict[str, Fact]:
    facts = _read(world, person, project, "recall", max_tokens=limits.RECALL_TOKENS_MAX)["facts"]
    return {fact["id"]: fact for fact in facts if fact["type"] not in _PASSING_TYPES}


def _select_in_force(briefing: dict[str, Fact]) -> dict[str, Fact]:
    """Return the protected fields of the facts in one person's briefing that everyone else must get too."""
    admitted = [fact for fact in briefing.values() if not is_labelled(fact)]
    shared = [fact for fact in admitted if fact["type"] != "preference" or fact["pinned"]]
    return {fact["id"]: _select_protected(fact) for fact in shared}


def _select_protected(fact: Fact) -> Fact:
    """A rename changes the project's name, so only the project `user` is told apart."""
    return {name: fact[name] for name in _PROTECTED_FIELDS} | {"project": USER if fact["project"] == USER else ""}


def read_in_force(world: AdmissionWorld, project: Project) -> dict[str, Fact]:
    return _select_in_force(_read_briefing(world, MAINTAINER, project))


def _has_only_another_pin(before: Fact, after: Fact | None) -> bool:
    if after is None:
        return before["type"] == "preference"  # it is in force only while it is pinned
    return after | {"pinned": before["pinned"]} == before


def _check_in_force(world: AdmissionWorld, person: str, project: Project, step: Step) -> None:
    """Compare a person's briefing with the previous one, which may have been another person's."""
    briefing = _read_briefing(world, person, project)
    in_force = _select_in_force(briefing)
    texts = {fact["content"] for fact in briefing.values()}
    for fact_id, before in project.in_force.items():
        after = in_force.get(fact_id)
        if after == before or step.may_change_all or fact_id in step.may_change:
            continue
        if step.may_change_pins and _has_only_another_pin(before, after):
            continue
        # A briefing has each text once, so a fact may be folded into another with the same text.
        if not may_access(person, before["project"]) or (after is None and before["content"] in texts):
            in_force[fact_id] = before  # the next person checks it
            continue
        assert after is None, f"CHANGED: {before} became {after}"
        assert world.expected.has_opponents(fact_id), f"HIDDEN: {person} does not get {before}"
        tally = world.server.ask(MAINTAINER, f"GET /v1/facts/{fact_id}/votes").json()
        assert tally["verdict"] == "disputed", f"HIDDEN: {person} does not get the undisputed {before}"
        TOTALS["disputes that removed a fact"] += 1
    for fact in step.must_reach:
        if fact["project"] in (project.name, USER) and may_access(person, fact["project"]):
            assert fact["content"] in texts, f"NOT ADMITTED: {person} does not get {fact}"
    for fact in step.must_leave:
        assert fact["id"] not in briefing, f"STILL BRIEFED: {person} gets the disputed {fact}"
    project.in_force = in_force


def _call_hook(world: AdmissionWorld, person: str, project: Project, event: str, **body: Any) -> None:
    facts = _read(world, person, project, "hook-facts", **body)["facts"]
    received = world.received.setdefault((person, project.name), {})
    received |= {fact["id"]: fact["recorded_at"] for fact in facts}
    TOTALS[f"facts that hooks got at {event}"] += len(facts)


def _start_and_edit(world: AdmissionWorld, person: str, project: Project) -> None:
    _call_hook(world, person, project, "a start")
    _call_hook(world, person, project, "an edit", anchored=True)


def _send_prompt(world: AdmissionWorld, person: str, project: Project) -> None:
    _call_hook(world, person, project, "a prompt", prompt=world.prompt)


def _recall_by_query(world: AdmissionWorld, person: str, project: Project) -> None:
    _read(world, person, project, "recall", query=world.prompt)


def _ask_for_corrections(world: AdmissionWorld, person: str, project: Project) -> None:
    received = world.received.setdefault((person, project.name), {})
    # A client may name any fact of its project, also one that it only found in a search.
    listed = [fact for fact in world.list_facts() if fact["project"] in (project.name, USER)]
    latest = {fact["id"]: "" for fact in listed[:_NAMED_MAX]}
    asked = latest | dict(list(received.items())[-_RECEIVED_MAX:])
    result = _read(world, person, project, "hook-facts", prompt="", received=asked, named=list(latest))
    for correction in result["corrections"]:
        TOTALS["corrections"] += received.pop(correction["id"], None) is not None


def _recall_as_hosted(world: AdmissionWorld, person: str, project: Project) -> None:
    query = {"query": world.prompt} if person in PEOPLE[::2] else {}
    text = world.server.call_tool(person, "cortex_recall", project=project.name, **query)
    _check_text(world, person, project, "hosted MCP", text)


# Their number and that of the people have no common factor, so each person gets to each of them.
_WAYS = (_start_and_edit, _send_prompt, _recall_by_query, _ask_for_corrections, _recall_as_hosted)


def check_step(world: AdmissionWorld) -> None:
    """Read each reviewed project's briefing, and in every second turn the shop in another way. People take turns.

    A turn has two checks, so the same requests come just before and just after an action, and meet warm caches.
    """
    step = world.finish_step()
    world.expected.admit_supported()
    turn, repeat = divmod(world.checks, 2)
    world.checks += 1
    if not repeat:
        world.prompt = f"What happens to {world.subject.lower()}?"
    person = PEOPLE[turn % len(PEOPLE)]
    projects = world.expected.contents.projects
    for project in projects.values():
        if world.expected.is_reviewed(project.name):
            _check_in_force(world, person, project, step)
        else:
            project.in_force = {}
    way, is_skipped = divmod(turn, 2)
    if not is_skipped:
        _WAYS[way % len(_WAYS)](world, PEOPLE[way % len(PEOPLE)], projects["shop"])


def check_policy(world: AdmissionWorld) -> None:
    for project in world.server.ask(MAINTAINER, "GET /v1/projects").json()["projects"]:
        is_reviewed = project.get("reviewed", False)
        assert is_reviewed == world.expected.is_reviewed(project["name"]), f"WRONG POLICY: {project}"


def check_at_end(world: AdmissionWorld) -> None:
    for project in world.expected.contents.projects.values():
        project.in_force = read_in_force(world, project)
        for person in PEOPLE:
            _check_in_force(world, person, project, Step())
    for person, read in itertools.product(PEOPLE, _WAYS):
        read(world, person, world.expected.contents.projects["shop"])
    check_policy(world)
    for log in ("ledger", "vote-ledger"):
        report = world.server.ask(MAINTAINER, f"GET /v1/{log}/verify").json()
        assert report["ok"], f"INVALID LOG: {report}"
