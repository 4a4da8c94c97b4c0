"""Proposals, the ledger, the graph and an application's user in a real browser, with only the keyboard."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from browser_harness import MARKUP, PHONE, Desk, check_layout, list_axe_violations, needs_axe, run_node
from test_dashboard_browser import BROWSER_MARKS, RestNode, chromium, expect  # noqa: F401

from cortex.base import times
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from suites import needs_package

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]

WIDE = {"viewport": {"width": 1280, "height": 800}}
_TABS_MAX = 80
_OUTSIDE_FRAME = """() => {
    const frame = document.querySelector('.picture > svg').getBoundingClientRect();
    return [...document.querySelectorAll('.picture .node')].filter((node) => {
        const box = node.getBoundingClientRect();
        return box.left < frame.left || box.right > frame.right || box.top < frame.top || box.bottom > frame.bottom;
    }).map((node) => node.textContent);
}"""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RestNode]:
    with run_node(tmp_path_factory.mktemp("team")) as running:
        yield running


@pytest.fixture
def desk(chromium: Any, node: RestNode) -> Iterator[Desk]:  # noqa: F811
    opened = Desk(chromium, node)
    yield opened
    opened.close()


def propose(desk: Desk) -> None:
    """Propose a change and a new fact."""
    rule = desk.store("Checkout uses Redis for a year")
    desk.node.ask("POST", f"/v1/projects/{desk.project}/policy", admit="reviewed", yes=True)
    desk.store(f"Checkout uses Redis for two years {MARKUP}", replaces=[rule])
    new = desk.store("Refunds need a second person")
    desk.act_as("cy").ask("POST", f"/v1/facts/{new}/vote", vote=1, reason=MARKUP)


def relate_long_urls(desk: Desk) -> None:
    for ending in ("releases", "issues"):
        url = f"https://example.com/{'warehouse/' * 8}{ending}"
        desk.node.ask("POST", "/v1/graph/relations", subject="Shop", predicate="uses", object=url, project=desk.project)


def press(page: Any, role: str, name: str) -> None:
    """Reach a control with Tab, and press Enter."""
    page.wait_for_load_state()
    control = page.get_by_role(role, name=name).first
    for _ in range(_TABS_MAX):
        if control.evaluate("(element) => element === document.activeElement"):
            page.keyboard.press("Enter")
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"Tab does not reach {name}")


def test_one_key_decides_a_proposal(desk: Desk) -> None:
    propose(desk)
    page = desk.open_page(f"/review?kind=unconfirmed&project={desk.project}")

    page.keyboard.type("ad")

    expect(page.locator(".item.proposed")).to_have_count(0)
    assert desk.list_texts() == {f"Checkout uses Redis for two years {MARKUP}"}


@pytest.mark.parametrize("window", [WIDE, PHONE])
def test_large_graph_fits_its_frame(desk: Desk, window: dict[str, Any]) -> None:
    facts = [{"content": f"Redis uses `services/warehouse/picking_{n}.py`", "project": desk.project} for n in range(40)]
    desk.node.ask("POST", "/v1/facts/batch", facts=facts)

    page = desk.open_page(f"/graph?project={desk.project}&entity=Redis&depth=1", **window)

    expect(page.locator(".picture .node")).to_have_count(30)
    assert page.evaluate(_OUTSIDE_FRAME) == []


def test_graph_tells_long_names_apart(desk: Desk) -> None:
    relate_long_urls(desk)

    page = desk.open_page(f"/graph?project={desk.project}&entity=Shop", **WIDE)

    for ending in ("releases", "issues"):
        expect(page.locator(".node text", has_text=ending)).to_have_count(1)
        expect(page.locator(".picture").get_by_role("link", name=f"warehouse/warehouse/{ending}")).to_have_count(1)
    assert page.locator(".wide").evaluate("(table) => table.scrollWidth <= table.clientWidth")


def test_phone_shows_votes_and_buttons_without_scrolling_sideways(desk: Desk) -> None:
    fact = desk.store("The contract ends in June")
    voter = desk.act_as("warehouse_inventory_reconciliation")
    voter.ask("POST", f"/v1/facts/{fact}/vote", vote=-1, reason="See contracts/warehouse/amendment_2.pdf")
    page = desk.open_page(f"/facts/{fact}", **PHONE)

    assert page.locator("#votes-title ~ .wide").evaluate("(table) => table.scrollWidth <= table.clientWidth")
    page.goto(f"{desk.node.url}/keys")
    button = page.get_by_role("button", name="Revoke").first.bounding_box()
    assert button["x"] + button["width"] <= PHONE["viewport"]["width"]


def test_keyboard_downloads_a_proof(desk: Desk) -> None:
    desk.store("The contract ends in June")
    page = desk.open_page(f"/ledger?project={desk.project}")

    with page.expect_download() as download:
        press(page, "link", "Download proof")

    assert "ends in June" in download.value.path().read_text()


def test_verification_keeps_the_selected_project(desk: Desk) -> None:
    desk.store("The contract ends in June")
    page = desk.open_page(f"/ledger?project={desk.project}")

    press(page, "button", "Verify everything")

    expect(page.get_by_role("heading", name="No tampering found")).to_be_visible()
    expect(page.locator("#switcher summary")).to_contain_text(desk.project)


def test_keyboard_exports_and_erases_a_user(desk: Desk) -> None:
    for thread in ("dinner", "parcel"):
        desk.node.ask("POST", "/v1/users/add", user="maria7", thread=thread, messages=[f"About my {thread}"])
    page = desk.open_page("/users")
    addresses: list[str] = []
    page.on("request", lambda request: addresses.append(request.url))

    expect(page.get_by_label("User id")).to_be_focused()
    page.keyboard.type("maria7\n")
    expect(page.get_by_text("About my parcel")).to_be_visible()
    press(page, "button", "dinner")
    expect(page.get_by_text("About my dinner")).to_be_visible()
    with page.expect_download() as download:
        press(page, "button", "Export everything")
    press(page, "button", "Erase this user")
    expect(page.get_by_role("button", name="Cancel")).to_be_focused()
    press(page, "button", "Erase permanently")

    expect(page.get_by_role("status")).to_contain_text("Erased the user")
    assert download.value.suggested_filename == "user-export.jsonl"
    assert "maria7" not in "".join(addresses)


@needs_axe
@pytest.mark.parametrize(
    "window", [pytest.param(WIDE | {"color_scheme": "light"}, marks=pytest.mark.soak), PHONE | {"color_scheme": "dark"}]
)
def test_pages_are_accessible(desk: Desk, window: dict[str, Any]) -> None:
    propose(desk)
    relate_long_urls(desk)
    desk.node.ask("POST", "/v1/users/add", user=MARKUP, messages=[MARKUP])
    page = desk.open_page("/agents", **window)
    agent = page.locator(".agents a").first.get_attribute("href")
    paths = ["/", "/facts", "/activity", "/review", "/ledger", "/ledger/votes", "/ledger/checkpoints"]

    for path in (*paths, "/agents", agent, "/graph", "/keys", "/users"):
        page.goto(f"{desk.node.url}{path}?project={desk.project}", wait_until="networkidle")

        check_layout(page)
        assert list_axe_violations(page) == [], path
    page.keyboard.type(f"{MARKUP}\n")
    expect(page.locator(".user-id")).to_have_text(MARKUP)
    page.wait_for_load_state()
    check_layout(page)
    assert list_axe_violations(page) == []


@needs_axe
@pytest.mark.parametrize(
    "window", [WIDE | {"color_scheme": "light"}, pytest.param(PHONE | {"color_scheme": "dark"}, marks=pytest.mark.soak)]
)
def test_facts_sessions_and_code_are_accessible(desk: Desk, tmp_path: Path, window: dict[str, Any]) -> None:
    fact = desk.store_stale(tmp_path, "Charging adds a fee")
    desk.act_as("cy").ask("POST", f"/v1/facts/{fact}/vote", vote=-1, reason=MARKUP)
    rule = desk.store(f"Parcels take nine days {MARKUP}", key="rules.md#post", source="rules.md#post")
    shown = (FactRef(rule, 1), FactRef(fact, 1))
    event = RecordedEvent(
        at=times.now(), kind="prompt", client="codex", agent="codex", project=desk.project, source="talk", shown=shown
    )
    ActivityRecord(desk.node.db.with_name("cortex.db.activity")).append(event)
    page = desk.open_page(f"/activity?project={desk.project}", **window)
    story = page.locator("main a[href^='/activity/']").first.get_attribute("href")
    lists = [f"/facts?project={desk.project}&{query}" for query in ("view=documents", "file=rules.md")]
    parts = ("", "/folder", "/file?path=pay.py", "/unit?name=pay.py:charge", "/search?q=charge", "/sessions")
    code = [f"/code/{desk.project}{part}" for part in parts]

    for path in (f"/facts/{fact}", *lists, story, "/code", *code):
        assert page.goto(desk.node.url + path).status == 200, path

        check_layout(page)
        assert list_axe_violations(page) == [], path
