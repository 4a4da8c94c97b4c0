"""`cortex ui` in a real browser, while another user serves a page on another port of 127.0.0.1."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from local_dashboard import WITHOUT_USER_CHECK, LocalDashboard, start_dashboard

import cortex
from browsers import BROWSER_MARKS, CHROMIUM
from cortex.requests import ListKeys
from suites import needs_package

playwright = pytest.importorskip("playwright.sync_api")
expect = playwright.expect

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


@pytest.fixture(scope="module")
def chromium() -> Iterator[Any]:
    with playwright.sync_playwright() as started:
        expect.set_options(timeout=20_000)  # the machine may be busy with other tests
        # The rule acts like a name whose DNS record was changed to this machine.
        arguments = ["--no-sandbox", "--host-resolver-rules=MAP rebound.test 127.0.0.1"]
        browser = started.chromium.launch(executable_path=CHROMIUM, args=arguments)
        yield browser
        browser.close()


@pytest.fixture
def page(chromium: Any) -> Iterator[Any]:
    context = chromium.new_context(viewport={"width": 390, "height": 800})
    yield context.new_page()
    context.close()


@pytest.fixture
def dashboard(tmp_path: Path) -> Iterator[LocalDashboard]:
    with start_dashboard(tmp_path, "--no-open") as started:
        yield started


@pytest.fixture
def other_url() -> Iterator[str]:
    """A server whose page shows the cookies that it received."""

    class EchoCookies(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("content-type", "text/html")
            self.end_headers()
            self.wfile.write(f"<p>Cookies: [{self.headers.get('cookie', '')}]</p>".encode())

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), EchoCookies) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def open_memory(home: Path) -> Any:
    return cortex.open(home / ".cortex" / "cortex.db", home=home / ".cortex", project="shop", embedder_kind="none")


def test_a_link_clicked_in_another_page_signs_in_once(
    chromium: Any, page: Any, dashboard: LocalDashboard, tmp_path: Path
) -> None:
    with open_memory(tmp_path) as memory:
        memory.store("My account is <img src=x onerror=alert(1)>", private=True)
    (tmp_path / "terminal.html").write_text(f'<a href="{dashboard.link}">link</a>')
    page.goto((tmp_path / "terminal.html").as_uri())

    page.get_by_role("link").click()

    expect(page.locator("#recent")).to_contain_text("My account is <img src=x onerror=alert(1)>")
    assert (f"{dashboard.url}/", "", "") == (page.url, *page.evaluate("[document.referrer, document.cookie]"))
    assert page.reload().status == 200
    other = chromium.new_page()
    other.goto(dashboard.link)
    expect(other.get_by_role("main")).to_contain_text("Run cortex ui in a terminal")
    other.close()


def test_a_repository_opens_its_project(page: Any, tmp_path: Path) -> None:
    (tmp_path / "shop" / ".git").mkdir(parents=True)

    with start_dashboard(tmp_path, "--no-open") as started:
        page.goto(started.link)

        expect(page.get_by_role("main")).to_contain_text("0 facts in shop-")


def test_search_folds_its_unused_filters(page: Any, dashboard: LocalDashboard) -> None:
    page.goto(dashboard.link)

    page.goto(f"{dashboard.url}/search?q=port&tag=&mode=hybrid")
    assert page.locator("#search").bounding_box()["height"] < 120
    page.goto(f"{dashboard.url}/search?tag=deploy")
    expect(page.get_by_label("Tag")).to_be_visible()


def test_another_page_can_neither_read_nor_act(
    page: Any, dashboard: LocalDashboard, other_url: str, tmp_path: Path
) -> None:
    page.goto(dashboard.link)
    page.goto(other_url)

    read = "(url) => fetch(url, {credentials: 'include'}).then((answer) => answer.text(), () => 'refused')"
    assert page.evaluate(read, dashboard.url) == "refused"
    for method, path in (("post", "/keys"), ("post", "/logout"), ("get", "/search")):
        page.goto(other_url)
        page.set_content(f'<form method={method} action="{dashboard.url}{path}"><input name=name value=mine></form>')
        page.get_by_role("textbox").press("Enter")
        expect(page.get_by_role("alert")).to_contain_text("another web page")
    assert page.goto(f"http://rebound.test:{dashboard.port}/").status == 421

    page.goto(dashboard.url)
    expect(page.locator("h1")).to_have_text("Overview")
    with open_memory(tmp_path) as memory:
        assert memory.call(ListKeys()).keys == []


def test_without_a_user_check_no_other_port_gets_the_cookie(page: Any, other_url: str, tmp_path: Path) -> None:
    with start_dashboard(tmp_path, "--no-open", before=WITHOUT_USER_CHECK) as dashboard:
        page.goto(dashboard.link)
        expect(page.locator("h1")).to_have_text("Overview")

        for host in ("127.0.0.1", "localhost", "other.localhost"):
            page.goto(other_url.replace("127.0.0.1", host))
            expect(page.locator("p")).to_have_text("Cookies: []")


def test_two_dashboards_run_at_once_and_one_says_that_it_stopped(
    page: Any, dashboard: LocalDashboard, tmp_path: Path
) -> None:
    with start_dashboard(tmp_path, "--no-open") as second:
        page.goto(dashboard.link)
        page.goto(second.link)
        expect(page.get_by_role("alert")).to_have_count(0)
        second.process.terminate()
        assert second.wait()[0] == 0

    page.evaluate("window.dispatchEvent(new Event('focus'))")

    expect(page.get_by_role("alert")).to_contain_text("Run cortex ui in a terminal")
    page.goto(dashboard.url)
    expect(page.locator("h1")).to_have_text("Overview")


def test_a_form_stays_on_the_page_once_the_dashboard_has_stopped(page: Any, dashboard: LocalDashboard) -> None:
    page.goto(dashboard.link)
    page.goto(f"{dashboard.url}/facts")
    page.get_by_text("Add a fact").click()
    page.get_by_label("Text").fill("A long draft")
    dashboard.process.terminate()
    dashboard.wait()
    page.evaluate("window.dispatchEvent(new Event('focus'))")
    expect(page.get_by_role("alert")).to_contain_text("no longer running")

    page.get_by_role("button", name="Store").click()

    expect(page.get_by_role("alert")).to_be_focused()
    expect(page.get_by_label("Text")).to_have_value("A long draft")


def test_the_whole_menu_is_visible_on_a_phone_and_works_by_keyboard(page: Any, dashboard: LocalDashboard) -> None:
    page.goto(dashboard.link)
    page.get_by_role("link", name="Cortex", exact=True).focus()

    for entry in page.get_by_role("navigation").locator("a, summary").all():
        expect(entry).to_be_in_viewport(ratio=0.99)
        page.keyboard.press("Tab")
        expect(entry).to_be_focused()
        if entry.inner_text() == "More":
            page.keyboard.press("Enter")
    page.keyboard.press("Enter")

    expect(page.locator("h1")).to_have_text("Server")
    page.get_by_role("button", name="Sign out").press("Enter")
    expect(page.get_by_role("status")).to_contain_text("dashboard has stopped")
    assert dashboard.wait()[0] == 0
