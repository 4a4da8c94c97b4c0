"""Attacks that modify existing entries: rows 1 to 9, 13, 14 and 21 of the table of attacks."""

from datetime import timedelta

from cortex.base import times
from cortex.bench.attacks import forgeries
from cortex.bench.attacks.attacker import EDIT, Attack, Attacker, AttackStep
from cortex.bench.attacks.fixture import START

_HEAVY = 5_000_000


def _edit_vote(change: str) -> AttackStep:
    return lambda at: at.update_entry(at.target, change)


def _flip_final_vote(at: Attacker) -> None:
    at.update_entry(at.find_vote("bob", "sky"), "vote = -vote")


def _change_weight_copy(at: Attacker) -> None:
    at.update_entry(at.target, "vote_weight = vote_weight + 1")


def _skip_a_month(at: Attacker) -> None:
    later = times.to_stored(times.parse(at.log.ts) + timedelta(days=31))
    at.update_entry(at.log.size, "timestamp = ?", (later,))


def _raise_weight(at: Attacker) -> None:
    at.weights[at.target] = _HEAVY
    at.update_entry(at.target, f"weight_e6 = {_HEAVY}, vote_weight = {_HEAVY} / 1e6")


def _count_raised_weight(at: Attacker) -> None:
    at.edit(
        "UPDATE vote_tally SET vouched_sum = vouched_sum + 1000000, sigma_e6 = sigma_e6 + 1000000 WHERE"
        f" (fact, digest) = (SELECT fact_id, fact_digest FROM vote_ledger WHERE id = {at.target})",
        f"UPDATE vote_current SET weight_e6 = {_HEAVY} WHERE leaf = {at.target - 1}",
    )


def _swap_ids(at: Attacker) -> None:
    previous = at.target - 1
    for old, new in ((previous, -1), (previous + 1, previous), (-1, previous + 1)):
        at.edit(f"UPDATE vote_ledger SET id = {new} WHERE id = {old}")


def _replace_agent_key(at: Attacker) -> None:
    number = at.find_last_event("agent", "json_extract(event, '$.agent') = 'ann'")
    at.update_entry(
        number,
        "event = replace(event, json_extract(event, '$.key'), ?)",
        (forgeries.encode_public_key(forgeries.STRANGER),),
    )


def _replace_device_key(at: Attacker) -> None:
    number = at.find_last_event("key", "json_extract(event, '$.agent') = 'ann'")
    at.update_entry(
        number,
        "event = replace(event, json_extract(event, '$.key'), ?)",
        (forgeries.encode_public_key(forgeries.STRANGER),),
    )


def _replace_admin_key(at: Attacker) -> None:
    at.update_entry(
        1, "event = replace(event, json_extract(event, '$.key'), ?)", (forgeries.encode_public_key(forgeries.STRANGER),)
    )


def _replace_log_key(at: Attacker) -> None:
    at.update_entry(1, "event = replace(event, json_extract(event, '$.vkey'), ?)", (at.own_vkey,))


def _edit_event(kind: str, old: str, new: str) -> AttackStep:
    return lambda at: at.update_entry(at.find_last_event(kind), f"event = replace(event, '{old}', '{new}')")


ATTACKS = (
    Attack("1", "a vote flipped", _edit_vote("vote = -vote")),
    Attack("1", "a vote flipped by which agents were judged", _flip_final_vote),
    Attack("2", "the mirror of a weight changed", after=_change_weight_copy),
    Attack("3", "a later time", _edit_vote("timestamp = substr(timestamp, 1, 20) || '500000Z'")),
    Attack("3", "a time before the entry before", _edit_vote(f"timestamp = '{START}'")),
    Attack("3", "a time a month later than the entry before", _skip_a_month),
    Attack("3", "another time of signing", _edit_vote(f"at = '{START}'")),
    Attack("4", "another agent", _edit_vote("agent_id = 'cay'")),
    Attack("4", "an agent that does not exist", _edit_vote("agent_id = 'nobody'")),
    Attack("5", "a signature of zeros", _edit_vote("signature = zeroblob(64)")),
    Attack("5", "a signature for another one",
           _edit_vote("signature = (SELECT signature FROM vote_ledger WHERE id = 8)")),
    Attack("6", "another digest", _edit_vote("fact_digest = zeroblob(32)")),
    Attack("6", "another fact", _edit_vote("(fact_id, fact_digest) = (SELECT fact_id, fact_digest FROM vote_ledger"
                                      " WHERE id = 8)")),
    Attack("6", "another author", _edit_vote("author = 'mallory'")),
    Attack("6", "another reason", _edit_vote("reason_digest = zeroblob(32)")),
    Attack("7", "characters moved from fact to agent", _edit_vote("agent_id = substr(fact_id, -4) || agent_id,"
                                                             " fact_id = substr(fact_id, 1, 32)")),
    Attack("8", "a hash overwritten", _edit_vote("hash = zeroblob(32)"), levels=(EDIT,)),
    Attack("8", "a link overwritten", _edit_vote("prev_hash = zeroblob(32)"), levels=(EDIT,)),
    Attack("13", "a heavier weight", _raise_weight),
    Attack("13", "a heavier weight that counts", _raise_weight, _count_raised_weight),
    Attack("13", "another truth in a resolution", _edit_event("resolve", '"truth":1', '"truth":-1')),
    Attack("13", "another trust", _edit_event("trust", '"trust":"standard"', '"trust":"trusted"')),
    Attack("13", "another quorum in a policy", _edit_event("policy", '"quorum":3', '"quorum":1')),
    Attack("14", "two ids swapped", _swap_ids),
    Attack("21", "the key of an agent swapped", _replace_agent_key),
    Attack("21", "the key of a device swapped", _replace_device_key),
    Attack("21", "the admin key swapped in the genesis", _replace_admin_key),
    Attack("21", "the log's key swapped in the genesis", _replace_log_key),
    Attack("form", "an unknown version", _edit_vote("v = 2")),
    Attack("form", "an unknown kind", lambda at: at.update_entry(at.find_last_event("policy"), "kind = 'bless'")),
    Attack("form", "a vote of an unknown kind", _edit_vote("kind = 'ballot'"), levels=(EDIT,)),
    Attack("form", "an event that is none", _edit_event("policy", '"v":1', '"v":2')),
)  # fmt: skip
