"""What people and their agents do in their clones."""

from contextlib import nullcontext

from tests.model.expected import write_sentence
from tests.model.team.agents import call_as_agent
from tests.model.team.history import invariants
from tests.model.team.history.world import FAILED, LEVELS, HistoryWorld, Level, Member, history_action
from tests.model.team.sharing import require

from cortex.errors import Forbidden

CLONES = ("ana", "bo", "cy", "ana", "bo")
RECENT = (0, 0, 0, 1, 1, 2, 3, 5, 8)


def _enter(world: HistoryWorld, at: str) -> Member:
    require(world.members[at].is_connected)
    return world.enter_clone(at)


def _is_in_step(world: HistoryWorld) -> bool:
    """Check that the server has every fact and a majority. Conflicts between members are not this model's subject."""
    return not world.host.is_lagging


def _create_text(world: HistoryWorld, edits: str | None = None) -> tuple[str, str]:
    """Return a new marker that the current action may send, and its sentence."""
    marker = world.expected.create_marker(edits=edits)
    world.asked.add(marker)
    return marker, write_sentence(marker)


def _expect_written(world: HistoryWorld, *markers: str) -> None:
    ids = world.read_facts()
    for marker in markers:
        assert marker in ids, f"LOST although acknowledged: {marker}"
        world.fact_ids[marker] = ids[marker]
    world.member.written.update(markers)
    world.change_history(current=world.history.current.union(markers))


def _expect_recalled(world: HistoryWorld, *markers: str) -> None:
    history = world.history
    world.change_history(current=history.current.difference(markers), recalled=history.recalled.union(markers))
    world.withdrawn.update(markers)


def _list_versions(world: HistoryWorld, fact_ids: set[str]) -> set[str]:
    """Return the markers of these facts, also of the revisions that the server has lost."""
    return {marker for marker, fact_id in world.fact_ids.items() if fact_id in fact_ids}


def _expect_ended(world: HistoryWorld, marker: str, fact_id: str) -> None:
    _expect_recalled(world, marker)
    world.withdrawn |= _list_versions(world, {fact_id})


def _pick_fact(world: HistoryWorld, recent: int, *, with_past: bool = False) -> tuple[str, str]:
    """Return the marker and the id of one of the project's facts."""
    facts = world.read_facts(with_past=with_past)
    markers = [marker for marker in facts if with_past or marker in world.history.current]
    markers = [marker for marker in markers if marker not in (world.forgery or ())]
    require(markers)
    marker = markers[recent % len(markers)]
    require(not world.forgery or facts[marker] != world.read_facts(with_past=True)[world.forgery[0]])
    return marker, facts[marker]


@history_action(when=lambda world: not world.forgery and _is_in_step(world), at=("cy", "ana", "bo"), uploads=(0, 1, 2))
def connect(world: HistoryWorld, at: str, uploads: int) -> None:
    """Connect a clone that has some facts of its own."""
    require(not world.members[at].is_connected)
    member = world.enter_clone(at)
    for _ in range(uploads):
        marker, text = _create_text(world)
        world.memory.store(text)
        member.uploads.add(marker)
    world.run_command("connect", world.gateway.url, "--key", member.key, "--yes")
    member.is_connected = True
    _expect_written(world, *member.uploads)
    invariants.expect_trust(world, member)


@history_action(weight=12, at=CLONES, way=("program", "command", "agent", "batch", "agent's batch"))
def store(world: HistoryWorld, at: str, way: str) -> None:
    _enter(world, at)
    texts = dict(_create_text(world) for _ in range(2 if "batch" in way else 1))
    batch = [{"content": text} for text in texts.values()]
    match way:
        case "program":
            world.memory.store(*texts.values())
        case "command":
            world.run_command("store", *texts.values())
        case "agent":
            call_as_agent(world, "cortex_store", **batch[0])
        case "batch":
            world.memory.store_batch(batch)
        case "agent's batch":
            call_as_agent(world, "cortex_store", batch=True, content=batch)
    _expect_written(world, *texts)


@history_action(weight=2, at=CLONES)
def store_in_outage(world: HistoryWorld, at: str) -> None:
    """Let an agent store a fact while the server is away. It waits in the review."""
    member = _enter(world, at)
    marker, text = _create_text(world)
    with world.cut_off():
        call_as_agent(world, "cortex_store", content=text)
    member.offers.add(marker)


@history_action(when=_is_in_step, weight=4, at=CLONES, recent=RECENT, way=("program", "command"))
def revise(world: HistoryWorld, at: str, recent: int, way: str) -> None:
    """Edit a fact. That also supersedes the author's own earlier edit, if the server has lost it."""
    member = _enter(world, at)
    old, fact_id = _pick_fact(world, recent)
    world.withdrawn |= _list_versions(world, {fact_id}) & member.written - member.offers
    marker, text = _create_text(world, edits=old)
    if way == "program":
        world.memory.revise(fact_id, content=text)
    else:
        world.run_command("revise", fact_id, text)
    _expect_recalled(world, old)
    _expect_written(world, marker)


@history_action(when=_is_in_step, weight=3, at=CLONES, recent=RECENT, way=("program", "agent"))
def replace(world: HistoryWorld, at: str, recent: int, way: str) -> None:
    _enter(world, at)
    old, fact_id = _pick_fact(world, recent)
    marker, text = _create_text(world, edits=old)
    if way == "program":
        world.memory.store(text, replaces=[fact_id])
    else:
        call_as_agent(world, "cortex_store", content=text, replaces=[fact_id])
    _expect_ended(world, old, fact_id)
    _expect_written(world, marker)


@history_action(when=_is_in_step, weight=2, at=CLONES, recent=RECENT)
def retract(world: HistoryWorld, at: str, recent: int) -> None:
    _enter(world, at)
    marker, fact_id = _pick_fact(world, recent)
    world.memory.retract(fact_id)
    _expect_ended(world, marker, fact_id)


@history_action(when=_is_in_step, weight=2, recent=RECENT)
def resolve_as_false(world: HistoryWorld, recent: int) -> None:
    _enter(world, "ana")
    marker, fact_id = _pick_fact(world, recent)
    world.run_command("resolve", fact_id, "false")
    _expect_ended(world, marker, fact_id)
    world.change_history(refuted=world.history.refuted | {marker})


@history_action(when=_is_in_step, weight=3, at=CLONES, recent=RECENT)
def forget(world: HistoryWorld, at: str, recent: int) -> None:
    """Forget a current or a recalled fact. Its offers go with their authors' next checks."""
    member = _enter(world, at)
    marker, fact_id = _pick_fact(world, recent, with_past=True)
    before = world.read_facts(with_past=True)
    try:
        world.memory.forget(fact_id)
    except Forbidden:  # Only a maintainer erases a colleague's text.
        assert at != "ana", f"REFUSED to a maintainer: {marker}"
        assert world.read_facts(with_past=True) == before, f"ERASED although refused: {marker}"
        return
    erased = before.keys() - world.read_facts(with_past=True).keys()
    assert marker in erased, f"SURVIVES on the server: {marker}"
    erased |= _list_versions(world, {before[each] for each in erased})
    world.withdrawn |= erased
    world.change_history(current=world.history.current - erased, erased=world.history.erased | erased)
    member.uploads -= {marker}
    invariants.check_erased(world, frozenset(erased - member.offers))


@history_action(when=_is_in_step, weight=4, at=CLONES, recent=RECENT, value=(1, -1))
def vote(world: HistoryWorld, at: str, recent: int, value: int) -> None:
    _enter(world, at)
    _, fact_id = _pick_fact(world, recent)
    world.memory.vote(fact_id, value, reason="I looked it up")


def _describe_fact(world: HistoryWorld, recent: int) -> str:
    """Return a fact's words without its marker, which only a store may send."""
    marker, _ = _pick_fact(world, recent, with_past=True)
    return write_sentence(marker).replace(f"{marker} ", "")


@history_action(weight=4, at=CLONES, recent=RECENT, way=("program", "command", "agent"))
def search(world: HistoryWorld, at: str, recent: int, way: str) -> None:
    _enter(world, at)
    query = _describe_fact(world, recent)
    match way:
        case "program":
            reply = repr(world.memory.search(query))
        case "command":
            _, reply = world.run_command("search", query)
        case "agent":
            _, reply = call_as_agent(world, "cortex_search", query=query)
    invariants.check_reply(world, reply, f"a search ({way})")


@history_action(weight=2, at=CLONES, recent=RECENT)
def send_prompt(world: HistoryWorld, at: str, recent: int) -> None:
    _enter(world, at)
    reply = world.call_hook("UserPromptSubmit", prompt=f"Is this still true? {_describe_fact(world, recent)}")
    invariants.check_hook_requests("UserPromptSubmit", invariants.check_exchanges(world))
    invariants.check_reply(world, reply, "a prompt")
    world.run_launched()


@history_action(weight=16, at=CLONES, is_away=(False,) * 7 + (True,))
def start_session(world: HistoryWorld, at: str, *, is_away: bool) -> None:
    """Run the start hook, and then its background check. The next session must announce what that can find."""
    _enter(world, at)
    with world.cut_off() if is_away else nullcontext():
        reply = world.call_hook("SessionStart", source="startup")
        invariants.check_hook_requests("SessionStart", invariants.check_exchanges(world))
        invariants.check_reply(world, reply, "a briefing")
        invariants.check_announcement(world, reply)
        invariants.check_exchanges(world)
        world.run_launched()
    invariants.check_secrecy(world, invariants.check_exchanges(world))
    if not is_away:
        invariants.expect_check(world)


@history_action(weight=2, at=CLONES, command=("status", "status", "doctor", "ledger verify"))
def check_now(world: HistoryWorld, at: str, command: str) -> None:
    """Run a command that checks the server at once. Ana's API key may read every project, and so may her commands."""
    member = _enter(world, at)
    code, output = world.run_command(*command.split(), exit_codes=(0, 1, 3))
    exchanges = invariants.check_exchanges(world)
    if at != "ana":
        invariants.check_secrecy(world, exchanges)
    invariants.expect_check(world)
    state = invariants.read_stored_state(world)
    invariants.check_state(world, state)
    if not LEVELS[state]:
        assert "ledger accept" not in output, f"FALSE announcement in {command}: {output}"
    elif state != FAILED:
        assert "ledger accept" in output, f"UNANNOUNCED in {command}: the state is {state}, but it says {output}"
    if member.due is Level.ALARM and command != "status":
        assert code == 1, f"UNANNOUNCED in {command}: it exits with {code} in the state {state}: {output}"


@history_action(when=lambda world: not world.forgery and _is_in_step(world), weight=6, at=CLONES)
def accept(world: HistoryWorld, at: str) -> None:
    """Accept the server's history, as people do once they have been told to, and sometimes without a reason."""
    member = _enter(world, at)
    code, output = world.run_command("ledger", "accept", exit_codes=(0, 1))
    if code:  # it may first report a finding that the person has not seen yet
        state = invariants.read_stored_state(world)
        assert LEVELS[state], f"REFUSED: `cortex ledger accept` fails in the state {state}: {output}"
        invariants.expect_check(world)
        invariants.check_state(world, state)
        world.run_command("ledger", "accept")
    world.figures["accepted before the second session"] += len(member.unannounced)
    invariants.expect_trust(world, member)
    invariants.check_secrecy(world, invariants.check_exchanges(world))
    invariants.expect_check(world)
    invariants.check_offers(world)


@history_action(when=_is_in_step, weight=6, at=CLONES, recent=RECENT)
def share_offer(world: HistoryWorld, at: str, recent: int) -> None:
    """Share a fact of the review. That may end other versions of it, which a restore has brought back."""
    member = _enter(world, at)
    markers = sorted(member.offers - world.history.erased - world.history.recalled, key=lambda marker: marker[5:])
    markers = [marker for marker in markers if not world.forgery or marker[:5] != world.forgery[0][:5]]
    require(markers)
    marker = markers[-1 - recent % len(markers)]
    offers = invariants.list_offers(world)
    member.offers.remove(marker)
    if marker not in offers and marker in world.withdrawn | world.history.current:
        return
    assert marker in offers, f"LOST in the review: {marker}"
    world.asked.add(marker)
    world.run_command("review", offers[marker], "--decide", "share")
    ended = world.history.current - world.read_facts().keys()
    for other in ended:
        if other[:5] == marker[:5]:
            _expect_ended(world, other, world.fact_ids[other])
    _expect_written(world, marker)
    world.shared_offers.add(marker)
    world.figures["offers shared"] += 1
