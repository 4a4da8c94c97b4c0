"""The first checks of every request: host, origin, headers and length."""

import pytest
from tests.conftest import MemoryFactory

from cortex.base import limits
from cortex.server import host_check
from web import Web


@pytest.mark.parametrize(
    "host", ["localhost", "LOCALHOST:8484", "127.0.0.1:1", "[::1]:8484", "10.1.2.3", "memory.example:443"]
)
def test_own_host_names_and_ip_addresses_are_accepted(memory_factory: MemoryFactory, host: str) -> None:
    web = Web(memory_factory(serve_names="memory.example,node"))

    assert 200 == web.ask("GET", "/v1/projects", headers={"host": host}).status_code


@pytest.mark.parametrize(
    "host", ["evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "a@localhost:x", "é"]
)
def test_unknown_host_is_refused(web: Web, host: str) -> None:
    answer = web.ask("GET", "/v1/projects", headers={"host": host.encode()})

    assert 421 == answer.status_code


def test_duplicate_critical_header_is_refused(web: Web) -> None:
    twice = [("authorization", f"Bearer {web.secret}"), ("authorization", "Bearer ctx_other")]

    answer = web.ask("GET", "/v1/projects", key=None, headers=twice)

    assert (400, "duplicate authorization header") == (answer.status_code, answer.json()["detail"])


def test_too_many_headers_and_long_urls_are_refused(web: Web) -> None:
    many = {f"x-{number}": "1" for number in range(limits.HTTP_HEADERS_MAX + 1)}

    assert 431 == web.ask("GET", "/v1/projects", headers=many).status_code
    assert 414 == web.ask("GET", f"/v1/search?query={'a' * host_check.HTTP_URL_CHARS_MAX}").status_code


def test_cross_origin_requests_need_an_allowed_origin(memory_factory: MemoryFactory) -> None:
    web = Web(memory_factory(serve_origins="https://desk.example"))
    asked = {"access-control-request-method": "POST", "access-control-request-headers": "authorization"}

    strange = web.ask("GET", "/v1/projects", headers={"origin": "https://evil.example"})
    own = web.ask("GET", "/v1/projects", headers={"origin": "http://localhost"})
    listed = web.ask("GET", "/v1/projects", headers={"origin": "https://desk.example"})
    before = web.ask("OPTIONS", "/v1/facts", key=None, headers={"origin": "https://desk.example", **asked})
    strange_before = web.ask("OPTIONS", "/v1/facts", key=None, headers={"origin": "https://evil.example", **asked})

    assert (403, False) == (strange.status_code, "access-control-allow-origin" in strange.headers)
    assert (200, False) == (own.status_code, "access-control-allow-origin" in own.headers)
    assert (200, "https://desk.example") == (listed.status_code, listed.headers["access-control-allow-origin"])
    assert (204, "authorization") == (before.status_code, before.headers["access-control-allow-headers"])
    assert 403 == strange_before.status_code
