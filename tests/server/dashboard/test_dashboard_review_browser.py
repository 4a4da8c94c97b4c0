"""The review queue in a real browser. Every text contains HTML."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from browser_harness import MARKUP, PHONE, Desk, check_layout, run_node, wait_for
from test_dashboard_browser import BROWSER_MARKS, RestNode, chromium, expect  # noqa: F401

from cortex.sessions.kept import captured
from suites import needs_package

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


# No two are about the same subject, so each is one item of the kind `new`. The queue shows them in this order.
TEXTS = [
    f"{text} <b>"
    for text in (
        "Parcels to Malta take nine days",
        "Invoices are rounded to whole cents",
        "Our mascot is called Wanda",
        "Staging lives behind the office firewall",
        "Marketing owns every landing page",
        "Passwords expire after one year",
        "Thumbnails get cached by nginx",
        "Support answers chats until midnight",
        "Backups travel to Frankfurt weekly",
        "Coupons cannot be combined",
        "Translators prefer gettext catalogs",
        "Mobile builds need Xcode",
    )
]
DESKTOP = {"viewport": {"width": 1280, "height": 800}}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RestNode]:
    with run_node(tmp_path_factory.mktemp("reviewing")) as started:
        yield started


@pytest.fixture
def desk(chromium: Any, node: RestNode) -> Iterator[Desk]:  # noqa: F811
    opened = Desk(chromium, node)
    yield opened
    opened.close()


def store_new(desk: Desk, count: int) -> list[str]:
    return [desk.store(text) for text in reversed(TEXTS[:count])][::-1]


def open_queue(desk: Desk, scope: str = "admin", **options: Any) -> Any:
    return desk.open_page(f"/review?project={desk.project}", scope, **options)


def list_waiting(desk: Desk) -> list[str]:
    items = desk.node.ask("GET", f"/v1/review?project={desk.project}")["items"]
    return [item["facts"][0]["fact"]["content"] for item in items]


def wait_until_idle(page: Any) -> None:
    expect(page.locator("[data-busy]")).to_have_count(0)


def press(page: Any, *keys: str) -> None:
    """Press keys without a pause, then wait until the page has handled all of them."""
    for key in keys:
        page.keyboard.press(key)
    wait_until_idle(page)


def read_states(page: Any) -> str:
    """The first letter of each item's state, in upper case for the current item."""
    items = page.locator(".item").evaluate_all("all => all.map((e) => [e.dataset.state[0], e.ariaCurrent])")
    return "".join(state.upper() if is_current else state for state, is_current in items)


def test_each_typed_ahead_key_decides_one_item(desk: Desk) -> None:
    facts = store_new(desk, 12)
    page = open_queue(desk)
    held: list[Any] = []
    page.route("**/review", lambda route: held.append(route), times=1)  # noqa: PLW0108 - Playwright takes no builtin

    page.keyboard.type("kprse rude")
    page.keyboard.press("Control+Enter")
    page.keyboard.type("kkkkkrp")
    wait_for(lambda: page.title() and held)  # Playwright delivers events only during a call
    held[0].continue_()
    wait_until_idle(page)

    expect(page.locator("#queue")).to_contain_text("0 items pending, 1 optional")
    assert list_waiting(desk) == [TEXTS[3]]
    assert {*TEXTS, f"{TEXTS[4]} rude"} - {TEXTS[2], TEXTS[4], TEXTS[10]} == desk.list_texts()
    assert desk.list_texts("pinned=true") == {TEXTS[1], TEXTS[11]}
    assert [(vote["agent"], vote["vote"]) for vote in desk.show(facts[0])["votes"]] == [("ana", 1)]


def test_digits_select_shift_decides_the_rest_and_undo_keeps_the_numbers(desk: Desk) -> None:
    store_new(desk, 11)
    page = open_queue(desk, **DESKTOP)
    check_layout(page)

    press(page, "3", "r", "0", "ArrowUp", "r", "3", "k")
    assert read_states(page) == "ooDooooodo"
    press(page, "u", "u")
    assert read_states(page) == "ooOooooooo"
    assert set(TEXTS[:11]) == desk.list_texts()
    press(page, "r", "Shift+P")
    expect(page.locator(".item")).to_have_count(1)
    assert set(TEXTS[:10]) - {TEXTS[2]} == desk.list_texts("pinned=true")
    press(page, "u")
    assert desk.list_texts("pinned=true") == set()
    assert len(list_waiting(desk)) == 10
    page.reload()
    press(page, "u", "Shift+S")
    expect(page.locator("#queue h2")).to_contain_text("11 of 11")
    press(page, "?")
    expect(page.get_by_text("Undo the last decision")).to_be_visible()
    page.set_viewport_size(PHONE["viewport"])
    check_layout(page)


def test_bulk_key_affects_only_visible_items(desk: Desk) -> None:
    store_new(desk, 10)
    page = open_queue(desk, viewport={"width": 1280, "height": 500})
    button = page.get_by_role("button", name=": retract")
    bottom = page.locator(".status-bar").bounding_box()["y"]
    shown = page.locator(".evidence").evaluate_all(
        "(all, y) => all.filter((e) => e.getBoundingClientRect().bottom <= y + 1).length", bottom
    )
    assert 1 < shown < 9
    expect(button).to_contain_text(f"{shown} seen: retract")

    press(page, "Shift+R")

    expect(page.get_by_role("status")).to_contain_text(f"{shown} items: retract.")
    assert set(TEXTS[shown:10]) == desk.list_texts()
    assert read_states(page)[: shown + 1] == "d" * shown + "O"
    expect(button).to_contain_text(f"All {10 - shown}: retract")


def test_bulk_key_leaves_a_refuted_proposal(desk: Desk) -> None:
    desk.node.ask("POST", f"/v1/projects/{desk.project}/policy", admit="reviewed", yes=True)
    refuted, _ = store_new(desk, 2)
    desk.act_as("cy").ask("POST", f"/v1/facts/{refuted}/votes", vote=-1)
    page = open_queue(desk, viewport={"width": 1280, "height": 1600})

    press(page, "Shift+A", "Shift+A")

    expect(page.get_by_text("Decide these proposals one at a time")).to_be_visible()
    assert desk.show(refuted)["caveats"] == ["proposed, not admitted"]
    assert [text for text in list_waiting(desk) if text in TEXTS] == [TEXTS[0]]


def test_first_item_fits_a_phone_screen_without_scrolling(desk: Desk) -> None:
    desk.store_update()
    desk.store("The thumbnail cache holds 10 GB", valid_from="2026-01-01")
    desk.store("The thumbnail cache now holds 20 GB")
    desk.store("Run the linter first", tags=[captured.LESSON_TAG])
    desk.store("Next step: wire up the router")
    store_new(desk, 2)
    page = open_queue(desk, viewport={"width": 390, "height": 664})

    item, footer = (page.locator(name).first.bounding_box() for name in (".item", ".status-bar"))

    assert item["y"] + item["height"] <= footer["y"]
    check_layout(page)


def test_keys_do_not_fire_in_a_field_and_a_refused_edit_keeps_its_text(desk: Desk) -> None:
    fact, _ = store_new(desk, 2)
    page = open_queue(desk)
    field = page.get_by_role("textbox")

    for key in ("Enter", "r", "Escape"):
        page.locator("#switcher summary").press(key)
    page.locator(".item").first.focus()
    press(page, "e", "r", "u", "2", "Shift+S", "Escape")
    assert read_states(page) == "Oo"
    press(page, "e")
    desk.node.ask("PATCH", f"/v1/facts/{fact}", content="Parcels to Malta take two days")
    press(page, "Control+Enter")

    expect(page.get_by_role("status")).to_contain_text("one of its facts changed")
    expect(field).to_have_value(f"{TEXTS[0]}ru2S")
    press(page, "Escape", "2", "k")
    expect(page.locator(".notice.bad")).to_contain_text(f"previous page, fact {fact[-8:]}")


def store_item(desk: Desk, kind: str, folder: Path) -> tuple[str, str]:
    """Make one item of a kind wait. Returns a fact of it, and a part of its evidence."""
    text = f"Refunds take a week {MARKUP}"
    if kind == "update":
        return desk.store_update()[0], "now retries 5 times <b>"
    if kind == "stale":
        return desk.store_stale(folder, text), f"len('{MARKUP}')"
    fact = desk.store(text, tags=[captured.LESSON_TAG] if kind == "unconfirmed" else [])
    if kind == "disputed":
        desk.act_as("critic").ask("POST", f"/v1/facts/{fact}/votes", vote=-1, reason=f"I saw two {MARKUP}")
        return fact, f"I saw two {MARKUP}"
    if kind == "changed":
        desk.act_as("critic").ask("PATCH", f"/v1/facts/{fact}", content="Refunds take a day")
    if kind == "duplicates":
        desk.store(f"refunds take a week {MARKUP}")
        wait_for(lambda: len(list_waiting(desk)) == 1)
    return fact, text


@pytest.mark.parametrize(
    ("kind", "key", "button", "has_effect"),
    [
        ("disputed", "t", "False", lambda desk, fact: desk.show(fact)["verdict"] == "disputed"),
        ("update", "b", "New replaces old", lambda desk, fact: desk.show(fact)["replaced_by"]),
        ("stale", "t", "Retract", lambda desk, _: not desk.list_texts()),
        ("changed", "k", "Revert", lambda desk, fact: "week" in desk.show(fact)["content"]),
        ("unconfirmed", "a", "Discard", lambda desk, _: not desk.list_texts()),
        ("duplicates", "k", "Keep one", lambda desk, _: len(desk.list_texts()) == 1),
    ],
)
def test_a_kind_shows_its_evidence_and_takes_its_actions(
    desk: Desk, tmp_path: Path, kind: str, key: str, button: str, has_effect: Any
) -> None:
    fact, evidence = store_item(desk, kind, tmp_path)
    page = open_queue(desk, **PHONE)
    item = page.locator(f".item[data-item^={kind}]")
    expect(item).to_contain_text(evidence)
    check_layout(page)

    press(page, key)
    assert item.count() == 0
    assert not has_effect(desk, fact)
    press(page, "u")
    item.get_by_role("button", name=button, exact=True).dblclick()
    wait_until_idle(page)

    assert item.count() == 0
    assert has_effect(desk, fact)


def test_a_write_key_proposes_and_enter_accepts(desk: Desk) -> None:
    store_new(desk, 2)
    agent = open_queue(desk, "write")

    expect(agent.get_by_role("main")).to_contain_text("your decisions are only proposals")
    press(agent, "r")
    assert read_states(agent) == "pO"
    assert len(desk.list_texts()) == 2
    person = open_queue(desk)
    expect(person.locator(".proposal")).to_contain_text("writer proposes: retract")
    press(person, "Enter", "Enter")

    assert read_states(person) == "dO"
    assert desk.list_texts() == {TEXTS[1]}


def test_a_read_only_key_can_only_look(desk: Desk) -> None:
    store_new(desk, 2)
    page = open_queue(desk, "read")
    post = """(fields) => fetch("/review", {method: "POST", body: new URLSearchParams(fields)}).then((r) => r.status)"""
    item = page.locator(".item").first.get_attribute("data-item")

    press(page, "r", "Shift+R", "u", "2")

    assert read_states(page) == "oO"
    assert page.locator("#queue :is(button, summary)").count() == 0
    assert {page.evaluate(post, {"action": action, "id0": item}) for action in ("retract", "undo")} == {403}
    assert TEXTS[:2] == list_waiting(desk)


def test_the_queue_works_without_scripts(desk: Desk) -> None:
    store_new(desk, 4)
    page = open_queue(desk, java_script_enabled=False)

    page.get_by_role("button", name="Retract", exact=True).first.click()
    expect(page.locator(".item")).to_have_count(3)
    page.get_by_role("button", name="Undo").click()
    expect(page.locator(".item")).to_have_count(4)
    page.locator("summary").last.click()
    page.get_by_role("textbox").fill(f"Staging is public\n{MARKUP}")
    page.get_by_role("button", name="Save").click()
    expect(page.locator(".item")).to_have_count(3)
    page.get_by_role("button", name="All 3: keep").click()

    expect(page.locator(".report")).to_contain_text("3 items: keep.")
    expect(page.get_by_role("main")).to_contain_text("Nothing needs review")
    assert desk.list_texts() == {*TEXTS[:3], f"Staging is public\n{MARKUP}"}
