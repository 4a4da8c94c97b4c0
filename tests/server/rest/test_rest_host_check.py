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

    assert web.ask("GET", "/v1/projects", headers={"host": host}).status_code == 200


@pytest.mark.parametrize(
    "host", ["evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "a@localhost:x", "é"]
)
def test_unknown_host_is_refused(web: Web, host: str) -> None:
    answer = web.ask("GET", "/v1/projects", headers={"host": host.encode()})

    assert answer.status_code == 421


def test_duplicate_critical_header_is_refused(web: Web) -> None:
    twice = [("authorization", f"Bearer {web.secret}"), ("authorization", "Bearer ctx_other")]

    answer = web.ask("GET", "/v1/projects", key=None, headers=twice)

    assert answer.status_code == 400
    assert answer.json()["detail"] == "duplicate authorization header"


def test_too_many_headers_and_long_urls_are_refused(web: Web) -> None:
    many = {f"x-{number}": "1" for number in range(limits.HTTP_HEADERS_MAX + 1)}

    assert web.ask("GET", "/v1/projects", headers=many).status_code == 431
    assert web.ask("GET", f"/v1/search?query={'a' * host_check.HTTP_URL_CHARS_MAX}").status_code == 414


def test_cross_origin_requests_need_an_allowed_origin(memory_factory: MemoryFactory) -> None:
    web = Web(memory_factory(serve_origins="https://desk.example"))
    asked = {"access-control-request-method": "POST", "access-control-request-headers": "authorization"}

    strange = web.ask("GET", "/v1/projects", headers={"origin": "https://evil.example"})
    own = web.ask("GET", "/v1/projects", headers={"origin": "http://localhost"})
    listed = web.ask("GET", "/v1/projects", headers={"origin": "https://desk.example"})
    before = web.ask("OPTIONS", "/v1/facts", key=None, headers={"origin": "https://desk.example", **asked})
    strange_before = web.ask("OPTIONS", "/v1/facts", key=None, headers={"origin": "https://evil.example", **asked})

    assert strange.status_code == 403
    assert "access-control-allow-origin" not in strange.headers
    assert own.status_code == 200
    assert "access-control-allow-origin" not in own.headers
    assert listed.status_code == 200
    assert listed.headers["access-control-allow-origin"] == "https://desk.example"
    assert before.status_code == 204
    assert before.headers["access-control-allow-headers"] == "authorization"
    assert strange_before.status_code == 403
