"""What a clone must announce, offer and keep to itself. A failure's message starts with the kind of fault."""

import json
from collections import Counter

from tests.model.expected import find_markers
from tests.model.invariants import require_absent, require_none, scan_folder
from tests.model.team.history.gateway import Exchange
from tests.model.team.history.world import ALARMS, FAILED, LEVELS, PROJECT, HistoryWorld, Level, Member
from tests.model.team.invariants import UNVERIFIED_MARK, read_history_state

from cortex.memory.ops.review.model import REVIEW_ITEMS_MAX

# The requests that each hook made before it answered, when clones did not check their server yet.
HOOK_REQUESTS = {
    "SessionStart": Counter({"/v1/hook-facts": 1, "/v1/review": 1}),
    "UserPromptSubmit": Counter({"/v1/hook-facts": 1}),
}


def judge_server(world: HistoryWorld, member: Member) -> Level:
    """Return the least that a clone must find if it checks the server now."""
    if world.is_honest:
        return Level.QUIET
    restores = world.history.restores - member.accepted_restores
    lost = member.seen.keys() - world.read_entries()
    # A restore explains a loss only if the server did not have that restore when the clone last saw the entry.
    if any(restores <= member.seen[entry] for entry in lost):
        return Level.ALARM
    if member.signing_key != world.read_signing_key():
        return Level.NEW_KEY
    if lost or any(restore.is_blind for restore in restores):
        return Level.RESTORED
    return Level.QUIET


def expect_server_change(world: HistoryWorld, before: frozenset[bytes], *, is_declared: bool) -> None:
    """Allow each clone the states that a change of the server's history justifies."""
    dropped = before - world.read_entries()
    kind = "declared" if is_declared else "undeclared"
    world.figures[f"{kind} losses"] += bool(dropped)
    for member in world.list_connected():
        has_seen = not dropped.isdisjoint(member.seen)
        world.figures[f"clones that saw an entry of a loss, {kind}"] += has_seen
        if (has_seen and not is_declared) or judge_server(world, member) is Level.ALARM:
            member.allowed |= ALARMS
        if world.forgery:
            member.allowed.add(FAILED)
        if member.signing_key != world.read_signing_key():
            member.allowed.add("key_rotated")
        if world.history.restores - member.accepted_restores:
            member.allowed.add("restored")


def expect_restore_undone(world: HistoryWorld) -> None:
    """Allow an alarm about the losses that a restore explained, because the server no longer declares it."""
    for member in world.list_connected():
        if member.seen.keys() - world.read_entries():
            member.allowed |= ALARMS


def expect_trust(world: HistoryWorld, member: Member) -> None:
    """Expect a clone to take the server's present history and key as its starting point."""
    member.seen = {}
    member.signing_key = world.read_signing_key()
    member.accepted_restores = world.history.restores
    member.found = Level.QUIET
    member.unannounced = set()
    member.allowed = {"ok", "unchecked"}


def check_exchanges(world: HistoryWorld) -> list[Exchange]:
    """Check the current clone's requests since the last call, and record that the responses named the logs' heads."""
    exchanges = world.gateway.take_exchanges()
    for exchange in exchanges:
        require_none(f"RESENT unasked to {exchange.path}", set(find_markers(exchange.request)) - world.asked)
    if any(exchange.response for exchange in exchanges):
        world.member.seen |= dict.fromkeys(world.read_entries(), world.history.restores)
    return exchanges


def check_secrecy(world: HistoryWorld, exchanges: list[Exchange]) -> None:
    for exchange in exchanges:
        text = f"{exchange.request}\n{exchange.response}"
        leaked = [word for word in world.foreign if word in text]
        assert not leaked, f"LEAK of another project: {leaked} in\n{text[:3000]}"


def check_hook_requests(event: str, exchanges: list[Exchange]) -> None:
    extra = Counter(exchange.path for exchange in exchanges) - HOOK_REQUESTS[event]
    require_none(f"MORE requests before {event} answers", extra.elements())


def expect_check(world: HistoryWorld) -> None:
    """After a clone's check, expect it to know the server's state, and to have no text that the server has erased."""
    member = world.member
    level = judge_server(world, member)
    if level > member.found:
        member.found = level
        member.unannounced.add(level.name)
    if world.forgery and not member.has_found_forgery:
        member.unannounced.add(FAILED)
        member.has_found_forgery = True
    member.allowed.discard("unchecked")
    if not world.host.is_lagging:
        check_erased(world, world.history.erased)


def check_erased(world: HistoryWorld, markers: frozenset[str]) -> None:
    """Search the current clone's files. The originals of its uploads are outside the reach of others' `forget`."""
    files = scan_folder(world, world.state_folder)
    for path in files:
        if path.name in {"cortex.db", "cortex.db-wal"}:
            files[path] = files[path] - world.member.uploads
    require_absent("SURVIVES in a clone", set(markers), files)


def check_state(world: HistoryWorld, state: str) -> None:
    """Check a state that the current clone reports. It must go on reporting that much until it accepts."""
    member = world.member
    name = member.person.name
    assert LEVELS[state] >= member.due, f"MISSED {member.due.name}: {name} reports {state}"
    assert state in member.allowed, f"FALSE {state}: {name} may report only {sorted(member.allowed)}"
    if state != FAILED:  # this one may end with the server's repair
        member.found = LEVELS[state]


def read_stored_state(world: HistoryWorld) -> str:
    """Return the state without letting `status` check the server, which would hide a session's failure to do so."""
    with world.cut_off():
        return read_history_state(world)


def check_announcement(world: HistoryWorld, reply: str) -> None:
    """Check that a session's start names the server exactly if there is something to announce."""
    member = world.member
    data = json.loads(reply or "{}")
    text = f"{data.get('systemMessage', '')}\n{data.get('hookSpecificOutput', {}).get('additionalContext', '')}"
    lines = [line for line in text.splitlines() if line.startswith("Cortex: ") and world.gateway.url in line]
    assert lines or not member.due, f"UNANNOUNCED {member.due.name}: {member.person.name}'s session starts with {reply}"
    if lines:
        state = read_stored_state(world)
        check_state(world, state)
        assert LEVELS[state], f"FALSE announcement: {lines} in the state {state}"
    while member.unannounced:
        world.figures[f"announced by the second session, {member.unannounced.pop().lower()}"] += 1


def check_reply(world: HistoryWorld, text: str, place: str) -> None:
    """Check the server's facts in a briefing or a search, and their mark."""
    member = world.member
    markers = set(find_markers(text)) - member.offers
    if not world.host.is_lagging:
        require_none(f"REVIVED in {place}", markers & (world.history.recalled | world.history.erased))
    if member.due >= Level.NEW_KEY and markers & world.history.current:
        assert UNVERIFIED_MARK in text, f"UNMARKED in {place}: {text}"
    if max(LEVELS[state] for state in member.allowed) < Level.NEW_KEY:
        assert UNVERIFIED_MARK not in text, f"FALSE mark in {place}: {text}"


def list_offers(world: HistoryWorld) -> dict[str, str]:
    """Return the id of each item of `cortex review --kind unshared`, by marker."""
    queue = world.memory.review(kinds=["unshared"], limit=REVIEW_ITEMS_MAX)
    offers = [(find_markers(item.facts[0].fact.content)[0], item.id) for item in queue.items]
    counts = Counter(marker for marker, _ in offers)
    require_none("DOUBLED in the review", (marker for marker, count in counts.items() if count > 1))
    return dict(offers)


def check_offers(world: HistoryWorld) -> None:
    """After `ledger accept`, check that the review has exactly the clone's facts that the server has lost."""
    member = world.member
    history = world.history
    offers = set(list_offers(world))
    added = offers - member.offers
    require_none("LOST", (member.written | member.offers) - world.withdrawn - history.current - offers)
    require_none("OFFERED although erased", offers & history.erased)
    require_none("OFFERED although recalled", added & history.recalled)
    require_none("OFFERED although the server has it", added & history.current - world.shared_offers)
    require_none("OFFERED to another person", added - member.written)
    world.figures["facts offered again"] += len(added)
    member.offers = offers


def check_server(world: HistoryWorld) -> None:
    if world.host.is_lagging:
        return
    history = world.history
    current = world.read_facts().keys() - history.refuted
    require_none("LOST on the server", history.current - current)
    require_none("REVIVED on the server", current - history.current)


def check_restored(world: HistoryWorld) -> None:
    """Check that a restored server has no erased text, and briefs nobody with a recalled fact."""
    history = world.history
    require_absent("SURVIVES a restore", set(history.erased), scan_folder(world, world.host.db.parent))
    briefing = world.host.call("POST", "/v1/recall", {"project": PROJECT, "max_tokens": 8000})
    briefed = set(find_markers(json.dumps(briefing)))
    require_none("REVIVED by a restore", briefed - history.current)
    require_none("LOST in the briefing after a restore", history.current - briefed)
