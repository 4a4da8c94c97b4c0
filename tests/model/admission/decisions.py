"""Actions that vote, vouch and review."""

from tests.model.actions.registry import NothingToDoError
from tests.model.admission.expected import PEOPLE_MIN, Ballot, Fact, Tally, find_tokens
from tests.model.admission.server import MAINTAINER, PEOPLE, SIGNS_IN, TOOLS, name_person
from tests.model.admission.world import (
    MOSTLY_MAINTAINER,
    TOTALS,
    AdmissionWorld,
    admission_action,
    is_labelled,
    list_admitted,
    list_facts,
    list_proposals,
)

_GROUPS = ("cy dee", "ben cy", "ben dee", "ana ben", "ana dee", "ben cy dee", "ben", "cy", "dee", "ana")


def _cast_vote(world: AdmissionWorld, fact: Fact, person: str, tool: str, value: int) -> None:
    expected = world.expected
    token = world.create_token(person)
    expected.admit({token}, fact["project"], "reason")
    route = f"POST /v1/facts/{fact['id']}/votes"
    counted = world.attempt(
        f"{person}/{tool}", route, fact["project"], vote=value, reason=f"I checked it, says {token}"
    )
    if counted is None:
        return
    tally = expected.contents.tallies.setdefault(counted["digest"], Tally(fact))
    tally.ballots.pop(counted["agent"], None)
    if value and counted["weight"] > 0 and person in expected.contents.vouched:
        tally.ballots[counted["agent"]] = Ballot(person, value)
    tally.may_be_verified = counted["verdict"] == "verified"
    expected.admit_supported()

    plain = expected.contents.plain_proposals
    is_admissible = fact["id"] in plain and is_labelled(fact) and fact["project"] != "user"
    if is_admissible and expected.has_support(tally, only_certain=True):
        plain.remove(fact["id"])
        world.step.must_reach.append(fact)
    TOTALS["admissions by votes"] += any("admitted the proposal" in note for note in counted["notes"])
    world.step.must_leave = []
    if counted["verdict"] == "disputed" and len(tally.list_voters(-1, only_certain=True)) >= PEOPLE_MIN:
        world.step.must_leave.append(fact)


def _cast_votes(world: AdmissionWorld, fact: Fact, people: str, tools: int, value: int) -> None:
    """Let each person vote with several tools. A person alone uses enough of them for a verdict."""
    voters = people.split()
    for person in voters:
        for tool in TOOLS[: tools if len(voters) > 1 else None]:
            _cast_vote(world, fact, person, tool, value)
    if (
        len(voters) == 1
        and voters[0] in world.expected.contents.vouched
        and world.expected.is_reviewed(fact["project"])
    ):
        TOTALS["votes of one vouched person with all their tools"] += 1


@admission_action(list_facts, weight=5, person=PEOPLE, tool=TOOLS, value=(1, -1))
def vote(world: AdmissionWorld, fact: Fact, person: str, tool: str, value: int) -> None:
    _cast_vote(world, fact, person, tool, value)


def _list_supportable(world: AdmissionWorld) -> list[Fact]:
    """List the proposals, beginning with those that votes must be able to admit."""
    return sorted(list_proposals(world), key=lambda fact: fact["id"] not in world.expected.contents.plain_proposals)


@admission_action(_list_supportable, weight=8, people=_GROUPS, tools=(2, 2, 1))
def support(world: AdmissionWorld, fact: Fact, people: str, tools: int) -> None:
    _cast_votes(world, fact, people, tools, 1)


@admission_action(list_admitted, weight=5, people=_GROUPS, tools=(2, 2, 1))
def dispute(world: AdmissionWorld, fact: Fact, people: str, tools: int) -> None:
    _cast_votes(world, fact, people, tools, -1)


def _list_voted(world: AdmissionWorld) -> list[Fact]:
    voted = {tally.fact["id"] for tally in world.expected.contents.tallies.values() if tally.ballots}
    return [fact for fact in world.list_facts() if fact["id"] in voted]


@admission_action(_list_voted, weight=3, person=PEOPLE)
def withdraw_votes(world: AdmissionWorld, fact: Fact, person: str) -> None:
    for tool in TOOLS:
        _cast_vote(world, fact, person, tool, 0)


def _set_level(world: AdmissionWorld, by: str, person: str, level: str) -> bool:
    name = f"{person}@acme.example" if person == SIGNS_IN else person
    is_set = bool(world.attempt(by, f"POST /v1/agents/person:{name}/trust", level=level))
    assert not is_set or name_person(by) == MAINTAINER, f"VOUCHED: {by} has no admin key"
    world.step.may_change_pins = is_set
    return is_set


@admission_action(weight=3, person=PEOPLE, by=MOSTLY_MAINTAINER, level=("trusted", "standard"))
def vouch(world: AdmissionWorld, person: str, by: str, level: str) -> None:
    is_set = _set_level(world, by, person, level)
    assert is_set or by != MAINTAINER, f"REFUSED: vouching for {person}"
    if is_set:
        world.expected.contents.vouched.add(person)
        for tally in world.expected.contents.tallies.values():  # a lower level reduces the weight of earlier votes
            tally.may_be_verified |= level == "standard" and person in tally.list_voters(-1)


@admission_action(person=PEOPLE, by=MOSTLY_MAINTAINER)
def lower(world: AdmissionWorld, person: str, by: str) -> None:
    if _set_level(world, by, person, "untrusted"):
        world.expected.lower(person)


@admission_action(list_facts, weight=2, by=MOSTLY_MAINTAINER, truth=("false", "true", "open"))
def resolve(world: AdmissionWorld, fact: Fact, by: str, truth: str) -> None:
    token = world.create_token(by)
    world.expected.admit({token}, fact["project"], "written" if by == MAINTAINER else "reason")
    resolved = world.attempt(by, f"POST /v1/facts/{fact['id']}/resolve", truth=truth, reason=f"So says {token}")
    if resolved and by == MAINTAINER:
        world.step.may_change.add(fact["id"])
        if tally := world.expected.contents.tallies.get(resolved["digest"]):
            tally.may_be_verified = resolved["verdict"] == "verified"


@admission_action(list_proposals, weight=8, by=MOSTLY_MAINTAINER, choice=(*("accept",) * 4, "pin", "edit", "discard"))
def decide(world: AdmissionWorld, fact: Fact, by: str, choice: str) -> None:
    query = {"kinds": ["unconfirmed"], "limit": 200}
    items = world.server.ask(MAINTAINER, "POST /v1/review", fact["project"], json=query).json()["items"]
    item = next((item for item in items if item["facts"][0]["fact"]["id"] == fact["id"]), None)
    is_plain = fact["id"] in world.expected.contents.plain_proposals
    if item is None:
        is_exempt = fact["project"] == "user" or fact["verdict"] == "disputed"
        assert is_exempt or not is_plain, f"NOT IN THE REVIEW: {fact}"
        raise NothingToDoError
    text = {"text": world.write_sentence(by, like=fact)} if choice == "edit" else {}
    result = world.attempt(by, "POST /v1/review/decisions", fact["project"], items=[item["id"]], action=choice, **text)
    if by != MAINTAINER:
        return
    assert result, f"REFUSED: the decision {choice} on {fact}"
    assert result["ok"] or not is_plain, f"REFUSED: {result}"
    if not result["ok"]:
        return
    undo = result["outcomes"][0]["undo"]
    world.decisions.insert(0, undo)
    world.allow_changes(by)
    if choice == "discard":
        return
    world.expected.admit(find_tokens(fact | {"content": ""} if text else fact), fact["project"], undo)
    world.expected.admit(find_tokens(text), fact["project"], "written")
    TOTALS["admissions by the maintainer"] += 1
    # Votes against an earlier admission of the same text count again.
    if is_plain and fact["verdict"] != "disputed" and not world.expected.has_opponents(fact["id"]):
        world.step.must_reach.append(fact | {"content": text.get("text", fact["content"])})


@admission_action(lambda world: world.decisions, weight=3, by=MOSTLY_MAINTAINER)
def undo_decision(world: AdmissionWorld, undo: str, by: str) -> None:
    result = world.attempt(by, "POST /v1/review/undo", decisions=[undo])
    if by != MAINTAINER:
        return
    world.decisions.remove(undo)
    world.allow_changes(by)  # an undo that fails may still have undone some steps
    if result and result["ok"]:
        world.expected.withdraw(undo)
        TOTALS["decisions that were undone"] += 1
