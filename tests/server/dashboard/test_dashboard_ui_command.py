"""`cortex ui` as a process: opening the browser, access control and shutdown."""

import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import httpx2
import pytest
from local_dashboard import WITHOUT_USER_CHECK, LocalDashboard, start_dashboard

import cortex
from cortex.base.system import socket_owner
from cortex.requests import ListKeys
from suites import needs_program, skip_for_privilege

NOBODY = 65534
_GET_AS_NOBODY = f"""
import encodings.idna, http.client, os, sys
os.setuid({NOBODY})
connection = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]))
connection.request("GET", sys.argv[2], headers={{"cookie": sys.argv[3]}})
print(connection.getresponse().status)
"""


@pytest.fixture
def browser_program(tmp_path: Path) -> Path:
    """A browser that writes its argument to the pipe `opened` beside it."""
    os.mkfifo(tmp_path / "opened")
    program = tmp_path / "browser"
    program.write_text(f'#!/bin/sh\nprintf %s "$1" > "{tmp_path}/opened"\n')
    program.chmod(0o700)
    return program


@pytest.mark.quick
def test_it_opens_the_browser_in_an_empty_home_and_leaves_no_key(tmp_path: Path, browser_program: Path) -> None:
    home = tmp_path / ".cortex"
    with (
        start_dashboard(tmp_path, BROWSER=str(browser_program), CORTEX_LOG_LEVEL="debug") as dashboard,
        httpx2.Client(base_url=dashboard.url, follow_redirects=True) as browser,
    ):
        link = (tmp_path / "opened").read_text()
        assert "cortex install" in browser.get(link).text
        with cortex.open(home / "cortex.db", home=home, project="shop", embedder_kind="none") as memory:
            memory.store("Parcels to Malta take nine days")
            assert memory.call(ListKeys(revoked=True)).keys == []

        assert "Parcels to Malta" in browser.get("/").text
        assert httpx2.get(link).status_code == 401
        assert {browser.get(path).status_code for path in ("/v1/facts", "/mcp", "/metrics", "/health")} == {404}
        dashboard.process.send_signal(signal.SIGINT)
        code, errors = dashboard.wait()

    assert code == 0
    assert link.partition("=")[2] not in errors
    left = {path.name for path in home.rglob("*") if path.is_file()}
    assert {"cortex.db", "cortex.db.key", "cortex.db.folders", "cortex.db.folders.lock"} >= left


def test_without_a_browser_it_prints_the_link_and_signing_out_stops_it(tmp_path: Path) -> None:
    with start_dashboard(tmp_path, BROWSER="") as dashboard, httpx2.Client(base_url=dashboard.url) as browser:
        browser.get(dashboard.link)

        assert browser.post("/logout", headers={"origin": dashboard.url}).status_code == 200
        code, errors = dashboard.wait()

    assert code == 0
    assert "Could not open a browser" in errors
    assert "you signed out" in errors


def test_it_stops_when_idle(tmp_path: Path) -> None:
    before = "from cortex.server.dashboard import link_login; link_login.IDLE_MINUTES = 0"
    with start_dashboard(tmp_path, "--no-open", "--json", before=before) as dashboard:
        httpx2.get(json.loads(dashboard.link)["url"])
        code, errors = dashboard.wait()

    assert code == 0
    assert "it was not used" in errors
    assert "browser" not in errors


def test_without_a_user_check_the_link_is_not_passed_to_a_program(tmp_path: Path, browser_program: Path) -> None:
    with start_dashboard(tmp_path, before=WITHOUT_USER_CHECK, BROWSER=str(browser_program)) as dashboard:
        assert httpx2.get(f"http://127.0.0.1:{dashboard.port}/").status_code == 421
        # Nobody else can take the port on ::1, where browsers look first. Without IPv6 this fails too.
        with pytest.raises(OSError, match="Errno"):
            socket.create_server(("::1", dashboard.port), family=socket.AF_INET6)
        dashboard.process.terminate()
        code, errors = dashboard.wait()

    assert code == 0
    assert ".localhost:" in dashboard.link
    assert "Paste the link" in errors


def test_a_client_of_a_node_opens_the_nodes_dashboard(tmp_path: Path, browser_program: Path) -> None:
    url = "http://127.0.0.1:8484"
    with start_dashboard(tmp_path, BROWSER=str(browser_program), CORTEX_URL=url) as dashboard:
        opened = (tmp_path / "opened").read_text()
        code, errors = dashboard.wait()

    assert code == 0
    assert dashboard.link == url
    assert opened == url
    assert "API key" in errors
    assert not (tmp_path / ".cortex" / "cortex.db").exists()


def get_as_nobody(dashboard: LocalDashboard, path: str, cookie: str = "") -> int:
    command = [sys.executable, "-c", _GET_AS_NOBODY, str(dashboard.port), path, cookie]
    return int(subprocess.run(command, capture_output=True, check=True).stdout)


@pytest.mark.system("root")
def test_another_user_gets_in_with_neither_the_link_nor_the_cookie(tmp_path: Path) -> None:
    if os.geteuid() != 0:
        skip_for_privilege("only root can act as another user")
    with start_dashboard(tmp_path, "--no-open") as dashboard:
        assert get_as_nobody(dashboard, dashboard.link.removeprefix(dashboard.url)) == 403
        cookie = httpx2.get(dashboard.link).headers["set-cookie"].partition(";")[0]

        assert httpx2.get(dashboard.url, headers={"cookie": cookie}).status_code == 200
        assert get_as_nobody(dashboard, "/", cookie) == 403


@pytest.mark.parametrize("source", ["proc", pytest.param("lsof", marks=needs_program("lsof", "apt-get install lsof"))])
def test_own_connection_must_be_open_and_owned_by_this_user(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if source == "lsof":
        monkeypatch.setattr(socket_owner, "_PROC_NET", tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as client:
            ends = client.getsockname(), server.getsockname()
            assert socket_owner.is_own_connection(*ends)
            with monkeypatch.context() as patch:
                patch.setattr(os, "geteuid", lambda: os.getuid() + 1)
                assert not socket_owner.is_own_connection(*ends)

        assert not socket_owner.is_own_connection(*ends)
