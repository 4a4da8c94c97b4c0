"""Automatic cluster formation: settings, signed reports, and which node may bootstrap."""

import asyncio
import itertools
import os
from dataclasses import replace

import pytest
from msgspec import structs

from cortex import settings
from cortex.errors import Conflict, CortexError, Invalid, Unauthenticated
from cortex.sync.membership import discovery
from cortex.sync.membership.discovery import ListedNode, NodeReport, PeerList, PeerSurvey, choose_issuer
from cortex.sync.membership.roster import Roster, RosterEntry

NODES = tuple(ListedNode(name, "127.0.0.1", port) for name, port in (("a", 1), ("b", 3), ("c", 5)))
ENTRIES = tuple(RosterEntry(id=n.node, node=n.node, host=n.host, port=n.port, etcd_port=n.port + 1) for n in NODES)
FORMING = Roster(cluster="one", size=3, first="a", entries=ENTRIES)
FORMED = structs.replace(FORMING, founders=("a", "b", "c"))
REMOVED = FORMED.remove_member(ENTRIES[1]).remove_member(ENTRIES[2])
PEERS = PeerList(NODES, NODES[0], b"s" * 32)
LISTED = "a=127.0.0.1:1,b=127.0.0.1:3,c=127.0.0.1:5"


def decide(own: int, *answers: dict[str, object] | None) -> str:
    """What a node does when the three report these fields, or nothing."""
    survey = PeerSurvey()
    for peer, fields in zip(NODES, answers, strict=True):
        if fields is None:
            survey.failures.append(f"{peer.node} is down")
        else:
            empty = NodeReport(id=peer.node, node=peer.node, listed=NODES, votes=0)
            survey.reports[peer] = structs.replace(empty, **fields)
    try:
        token = choose_issuer(replace(PEERS, own=NODES[own]), NODES[own].node, survey)
    except CortexError as error:
        return error.message if isinstance(error, Conflict) else "wait"
    return "found" if token is None else f"join {token.issuer}"


def test_first_node_bootstraps_only_if_all_report_no_cluster() -> None:
    answers = [None, {}, *({"roster": roster} for roster in (FORMING, FORMED, REMOVED))]

    cases = itertools.product(range(3), answers, answers, answers)

    assert [case for case in cases if decide(*case) == "found"] == [(0, {}, {}, {})]


@pytest.mark.parametrize(
    ("case", "expected"),
    [
        ((0, {}, None, {"roster": FORMED}), "join c"),
        ((0, {}, {"roster": FORMED}, {"roster": FORMED, "votes": 9}), "join c"),
        ((0, {}, {"roster": FORMING}, None), "wait"),
        ((0, {}, {"roster": FORMING}, {}), "join b"),
        ((2, {}, {"roster": FORMING}, {}), "wait"),
        ((0, {}, {"roster": REMOVED}, {}), "wait"),
        ((0, {"id": "twin"}, {}, {}), "another node is already running as a"),
        ((0, {}, {"listed": NODES[::-1]}, {}), "b has a different cluster.peers"),
        ((0, {}, {}, {"votes": 2}), "c has more votes than a"),
        ((0, {}, {"roster": FORMED}, {"roster": structs.replace(FORMED, cluster="two")}), "different clusters"),
    ],
)
def test_node_joins_waits_or_reports_misconfiguration(case: tuple, expected: str) -> None:
    assert expected in decide(*case)


def test_report_needs_the_secret_and_cannot_be_replayed(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = []

    async def repeat_first_answer(peer: ListedNode, question: bytes) -> bytes:
        answers.append(PEERS.answer_challenge(question, "id", 0, None))
        return answers[0]

    monkeypatch.setattr(discovery, "_post_challenge", repeat_first_answer)

    assert asyncio.run(PEERS.fetch_report(NODES[0])).id == "id"
    for asker in (PEERS, replace(PEERS, secret=b"t" * 32)):
        with pytest.raises(Unauthenticated):
            asyncio.run(asker.fetch_report(NODES[0]))
    assert len(answers) == 2


@pytest.mark.parametrize(
    ("variable", "value", "problem"),
    [
        ("PEERS", "a=127.0.0.1:1,b=127.0.0.1:3", "lists 2 nodes"),
        ("PEERS", "127.0.0.1,127.0.0.2,127.0.0.3", "same name"),
        ("PEERS", LISTED.replace(":3", ":2"), "share a port"),
        ("PEERS", "a=127.0.0.1:65535", "cannot use"),
        ("PEERS", "a=127.0.0.1:65536", "invalid address"),
        ("PEERS", "a=http://127.0.0.1", "CORTEX_CLUSTER_PEERS"),
        ("NODE", "d", "does not match any node"),
        ("SECRET", "", "needs a secret"),
        ("SECRET", "s" * 31, "needs a secret"),
    ],
)
def test_wrong_settings_are_refused(variable: str, value: str, problem: str) -> None:
    given = {"PEERS": LISTED, "NODE": "a", "SECRET": "s" * 32, variable: value}
    environment = {f"CORTEX_CLUSTER_{name}": text for name, text in given.items()}

    with pytest.raises(Invalid, match=problem):
        discovery.read_peer_list(settings.load(environ={**os.environ, **environment}))
