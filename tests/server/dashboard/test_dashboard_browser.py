"""The dashboard in a real browser with a real server: mouse, keyboard and phone use."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any

import apsw
import httpx2
import pytest

from browsers import BROWSER_MARKS, CHROMIUM
from nodes import Node, run_server
from suites import needs_package

playwright = pytest.importorskip("playwright.sync_api")

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


@dataclass(frozen=True)
class RestNode(Node):
    """A node and what REST answers there."""

    def ask(self, method: str, path: str, **fields: Any) -> Any:
        """What REST answers."""
        headers = {"authorization": f"Bearer {self.key}"}
        answer = httpx2.request(method, f"{self.url}{path}", headers=headers, json=fields or None, timeout=30)
        assert answer.is_success, answer.text
        return answer.json()

    def store(self, content: str, **fields: Any) -> str:
        """Store a fact. Returns its id."""
        return str(self.ask("POST", "/v1/facts", content=content, project="shop", **fields)["id"])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RestNode]:
    """A node of its own: one of its facts is changed in the file."""
    with run_server(tmp_path_factory.mktemp("browsed")) as made:
        yield RestNode(made.url, made.key, made.db, made.process)


@pytest.fixture(scope="module")
def chromium() -> Iterator[Any]:
    with playwright.sync_playwright() as started:
        # Containers have no user namespaces, without which the sandbox does not start.
        playwright.expect.set_options(timeout=20_000)  # the machine may be busy with other tests
        browser = started.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@dataclass
class Reader:
    """A page, with everything that must not happen on it."""

    page: Any
    node: RestNode
    faults: list[str] = field(default_factory=list)

    def watch(self) -> Reader:
        """Note complaints of the browser, and requests to anybody but the node."""
        self.page.on("console", lambda said: self.faults.append(said.text) if said.type in {"error", "warning"} else 0)
        self.page.on("pageerror", lambda error: self.faults.append(str(error)))
        self.page.on("dialog", lambda dialog: dialog.accept())
        self.page.context.on(
            "request", lambda asked: None if asked.url.startswith(self.node.url) else self.faults.append(asked.url)
        )
        return self

    def go(self, path: str) -> None:
        self.page.goto(self.node.url + path)

    def enter(self) -> None:
        self.go("/login")
        self.page.get_by_label("API key").fill(self.node.key)
        self.page.keyboard.press("Enter")
        self.page.wait_for_url(f"{self.node.url}/")


@pytest.fixture(scope="module")
def signed_in(chromium: Any, node: RestNode) -> Any:
    """What a browser keeps of somebody who has signed in."""
    context = chromium.new_context()
    Reader(context.new_page(), node).enter()
    kept = context.storage_state()
    context.close()
    return kept


@pytest.fixture
def opened_page(chromium: Any, node: RestNode, signed_in: Any, request: pytest.FixtureRequest) -> Iterator[Reader]:
    context = chromium.new_context(storage_state=signed_in, **getattr(request, "param", {}))
    reader = Reader(context.new_page(), node).watch()
    reader.go("/")
    yield reader
    context.close()
    assert reader.faults == []


def expect(what: Any) -> Any:
    return playwright.expect(what)


def test_every_page_is_reached_from_the_menu(opened_page: Reader) -> None:
    page = opened_page.page

    for name in ("Review", "Facts", "Search", "Activity", "Graph", "Agents", "Ledger", "Server", "Overview"):
        if name in {"Graph", "Agents", "Ledger", "Server"}:
            page.get_by_role("navigation").get_by_text("More").click()
        page.get_by_role("navigation").get_by_role("link", name=name).click()

        expect(page.get_by_role("navigation").locator("[aria-current=page]")).to_have_text(name)


def test_pages_that_are_not_in_use_are_reached_from_the_server_page(opened_page: Reader) -> None:
    page = opened_page.page

    for name in ("Keys", "Cluster", "Conflicts"):
        opened_page.go("/server")
        page.get_by_role("main").get_by_role("link", name=name).click()

        expect(page.get_by_role("navigation").locator("[aria-current=page]")).to_have_text(name)


def test_a_read_only_key_sees_markup_on_the_overview_as_text(opened_page: Reader) -> None:
    node = opened_page.node
    page = opened_page.page
    node.store("Banners use <img src=x onerror=alert(1)> tags", type="decision")
    reading = replace(node, key=node.ask("POST", "/v1/keys", name="reader", scopes=["read"])["secret"])
    page.context.clear_cookies()

    Reader(page, reading).enter()

    for panel in ("#recent", "#briefing"):
        expect(page.locator(panel)).to_contain_text("img src=x onerror=alert(1)")
    expect(page.locator("main img")).to_have_count(0)
    expect(page.get_by_role("link", name="Keys")).to_have_count(0)


def test_signing_out_shows_login_and_back_does_not_sign_in(opened_page: Reader) -> None:
    page = opened_page.page
    page.context.clear_cookies()  # the session of the other tests goes on
    opened_page.enter()

    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_label("API key")).to_be_visible()
    opened_page.go("/ledger")

    expect(page.get_by_label("API key")).to_be_visible()


def test_overview_shows_newly_stored_facts(opened_page: Reader) -> None:
    opened_page.node.store("Parcels to Malta take nine days")

    expect(opened_page.page.locator("#recent").get_by_text("Parcels to Malta take nine days")).to_be_visible()


def test_time_slider_shows_past_facts(opened_page: Reader) -> None:
    node = opened_page.node
    page = opened_page.page
    node.store("Returns are free for 14 days", key="returns", valid_from="2025-01-10T00:00:00Z")
    node.store("Returns are free for 30 days", key="returns", valid_from="2026-01-10T00:00:00Z")
    opened_page.go("/search")

    page.get_by_role("searchbox").fill("returns")
    expect(page.locator("#results")).to_contain_text("30 days")
    expect(page.locator("#results")).not_to_contain_text("14 days")
    page.get_by_text("Filters and time").click()
    slider = page.get_by_role("slider", name="What was true on")
    slider.focus()
    page.keyboard.press("Home")
    page.keyboard.press("ArrowRight")

    expect(page.locator("#results")).to_contain_text("14 days")
    expect(page.locator("#results")).not_to_contain_text("30 days")
    assert "as_of=2025-01-10" in page.url
    page.reload()
    expect(page.locator("#results")).to_contain_text("14 days")


def test_graph_is_keyboard_accessible(opened_page: Reader) -> None:
    node = opened_page.node
    page = opened_page.page
    for subject, predicate, thing in (("Shop", "uses", "Stripe"), ("Ann Lee", "owns", "Shop"), ("Shop", "uses", "<b>")):
        node.ask("POST", "/v1/graph/relations", subject=subject, predicate=predicate, object=thing, project="shop")
    opened_page.go("/graph?project=shop&entity=Shop")
    expect(opened_page.page.get_by_label("Around")).to_have_value("Shop")
    picture = page.locator(".picture svg")
    expect(picture.locator("a")).to_have_count(4)
    expect(picture).to_contain_text("<b>")
    before = picture.get_attribute("viewBox")

    picture.focus()
    page.keyboard.press("ArrowLeft")
    moved = picture.get_attribute("viewBox")
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")

    assert before != moved
    expect(page.locator("h1")).not_to_contain_text("Shop")


def test_the_graph_is_dragged_by_the_mouse_also_from_an_entity(opened_page: Reader) -> None:
    node = opened_page.node
    page = opened_page.page
    node.ask("POST", "/v1/graph/relations", subject="Ann Lee", predicate="owns", object="Shop", project="shop")
    opened_page.go("/graph?project=shop&entity=Shop")
    picture = page.locator(".picture svg")
    before = picture.get_attribute("viewBox")
    address = page.url
    place = picture.locator(".centre circle").bounding_box()
    assert place is not None

    page.mouse.move(place["x"] + 5, place["y"] + 5)
    page.mouse.down()
    page.mouse.move(place["x"] + 60, place["y"] + 30, steps=5)
    page.mouse.up()
    moved = picture.get_attribute("viewBox")
    page.get_by_role("button", name="Show all").click()

    assert before != moved
    assert picture.get_attribute("viewBox") == before
    assert address == page.url


@pytest.mark.parametrize("opened_page", [{"viewport": {"width": 360, "height": 740}}], indirect=True)
def test_every_page_fits_a_phone_and_labels_its_controls(opened_page: Reader) -> None:
    page = opened_page.page
    fact = opened_page.node.store("A" * 300 + " " + "word " * 200, tags=["t" * 100], key="k" * 300)
    unnamed = """[...document.querySelectorAll('button, a[href], input:not([type=hidden]), select')]
        .filter((e) => !(e.getAttribute('aria-label') || e.textContent.trim() || e.labels?.length || e.hidden
          || e.getAttribute('aria-hidden'))).map((e) => e.outerHTML)"""

    for path in (
        "/",
        "/facts",
        "/search",
        "/graph",
        "/agents",
        "/ledger",
        "/server",
        "/cluster",
        "/conflicts",
        "/keys",
        f"/facts/{fact}",
        "/login",
    ):
        opened_page.go(path)

        assert page.evaluate("document.documentElement.scrollWidth") <= 360, path
        assert page.evaluate(unnamed) == [], path
        assert page.locator("h1").count() == 1, path


def test_chosen_theme_persists(opened_page: Reader) -> None:
    page = opened_page.page
    colour = "getComputedStyle(document.body).backgroundColor"
    light = page.evaluate(colour)

    with page.expect_response("**/theme"):
        page.get_by_role("button", name="Dark colours").click()
    dark = page.evaluate(colour)
    opened_page.go("/agents")

    assert light != dark
    assert dark == page.evaluate(colour)


@pytest.mark.parametrize("opened_page", [{"java_script_enabled": False}], indirect=True)
def test_everything_can_be_read_without_scripts(opened_page: Reader) -> None:
    opened_page.node.store("The warehouse is in Riga")
    opened_page.go("/search")

    opened_page.page.get_by_role("searchbox").fill("warehouse")
    opened_page.page.get_by_role("button", name="Search").click()
    opened_page.page.get_by_role("link", name="The warehouse is in Riga").click()

    expect(opened_page.page.locator("h1")).to_have_text("The warehouse is in Riga")
    expect(opened_page.page.get_by_role("slider")).to_have_count(0)


def test_first_tab_skips_the_menu(opened_page: Reader) -> None:
    page = opened_page.page

    page.keyboard.press("Tab")
    page.keyboard.press("Enter")

    assert page.evaluate("document.activeElement.id") == "main"


def test_tampered_fact_is_reported_in_red(opened_page: Reader) -> None:
    node = opened_page.node
    page = opened_page.page
    fact = node.store("The safe holds 900 euros")
    opened_page.go("/ledger")
    page.get_by_role("button", name="Verify everything").click()
    expect(page.locator("#verification")).to_contain_text("No tampering found", timeout=60_000)

    with apsw.Connection(str(node.db)) as file:
        file.set_busy_timeout(10_000)
        file.execute("UPDATE revision SET content = 'The safe holds 9 euros' WHERE fact_id = ?", (fact,))
    page.get_by_role("button", name="Verify everything").click()

    alarm = page.locator("#verification").get_by_role("alert")
    expect(alarm).to_contain_text("Tampered: 1 finding", timeout=60_000)
    expect(alarm).to_contain_text("FACT_CHANGED")
    red, green, blue = (
        int(part) for part in re.findall(r"\d+", alarm.evaluate("e => getComputedStyle(e).borderColor"))
    )
    assert red > 2 * max(green, blue)
    alarm.get_by_role("link", name=fact[-8:]).first.click()
    expect(page.get_by_role("alert")).to_contain_text("This fact does not match the ledger")
