"""Requests through a TLS-terminating proxy: the client address, and attempts to forge it."""

from collections.abc import Callable

import httpx2
import pytest
from in_process_node import InProcessNode

from cortex.server.dashboard import sessions
from cortex.trust.ops.people.api_keys import CreateKey
from memory_harness import Memory

PROXY = ("10.0.0.1", 5_000)
STRANGER = ("192.0.2.1", 5_000)


@pytest.fixture
def node(memory_factory: Callable[..., Memory]) -> InProcessNode:
    """A node that believes one network of proxies."""
    return InProcessNode(memory_factory(embedder_kind="none", serve_proxies="10.0.0.0/24"))


def enter(node: InProcessNode, through: tuple[str, int], asking: str, key: str = "ctx_wrong") -> httpx2.Response:
    """Sign in to the dashboard, by a proxy that says for which addresses it asks."""
    headers = {"origin": "http://localhost", "x-forwarded-for": asking, "x-forwarded-proto": "https"}
    return node.ask("POST", "/login", client=through, headers=headers, data={"key": key})


def test_wrong_keys_count_for_the_client_behind_the_proxy(node: InProcessNode) -> None:
    for number in range(sessions.LOGINS_FAILED_MAX):
        # What stands first came with the request: anybody can write it.
        assert enter(node, PROXY, f"203.0.113.{number}, 198.51.100.7").status_code == 401

    assert enter(node, PROXY, "203.0.113.99, 198.51.100.7, 10.0.0.2").status_code == 429
    assert enter(node, PROXY, "198.51.100.8").status_code == 401


def test_forwarded_headers_from_an_untrusted_peer_are_ignored(node: InProcessNode) -> None:
    answers = [
        enter(node, STRANGER, f"198.51.100.{number}").status_code for number in range(sessions.LOGINS_FAILED_MAX + 1)
    ]

    assert answers == [401] * sessions.LOGINS_FAILED_MAX + [429]


def test_cookie_is_secure_if_the_proxy_received_https(node: InProcessNode) -> None:
    key = node.memory.call(CreateKey(name="reader", scopes=["read"])).secret

    behind, direct = (enter(node, client, "198.51.100.7", key).headers["set-cookie"] for client in (PROXY, STRANGER))

    assert behind.startswith("__Host-cortex=")
    assert "; Secure" in behind
    assert "; Secure" not in direct


def test_no_proxy_is_trusted_by_default(memory_factory: Callable[..., Memory]) -> None:
    node = InProcessNode(memory_factory(embedder_kind="none"))

    answers = [
        enter(node, PROXY, f"198.51.100.{number}").status_code for number in range(sessions.LOGINS_FAILED_MAX + 1)
    ]

    assert answers[-1] == 429
