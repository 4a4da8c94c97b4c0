"""Changing facts in a real browser. Every text contains HTML."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from browser_harness import MARKUP, PHONE, Desk, check_layout, run_node
from local_dashboard import start_dashboard
from test_dashboard_browser import BROWSER_MARKS, RestNode, chromium, expect  # noqa: F401

from suites import needs_package

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RestNode]:
    with run_node(tmp_path_factory.mktemp("acting")) as started:
        yield started


@pytest.fixture
def desk(chromium: Any, node: RestNode) -> Iterator[Desk]:  # noqa: F811
    opened = Desk(chromium, node)
    yield opened
    opened.close()


def click(page: Any, name: str, reported: str | None = None) -> None:
    page.get_by_role("button", name=name, exact=True).click()
    if reported is not None:
        expect(page.locator(".report")).to_contain_text(reported)


def unfold(page: Any, name: str) -> None:
    page.wait_for_load_state()  # the script that moves the focus
    page.locator("summary", has_text=name).press("Enter")


def test_a_fact_is_added_and_edited_from_the_keyboard_on_a_phone(desk: Desk) -> None:
    page = desk.open_page(f"/facts?project={desk.project}", "write", **PHONE)

    unfold(page, "Add a fact")
    page.keyboard.insert_text(f"Banners use {MARKUP}\nand a second line")
    check_layout(page)
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("status")).to_contain_text("Stored the fact")
    unfold(page, "Edit")
    page.keyboard.type(" too")
    check_layout(page)
    page.get_by_label("Tags").fill("ads, <b>")
    page.keyboard.press("Enter")

    expect(page.get_by_role("status")).to_contain_text("Saved")
    assert desk.list_texts("tags=ads") == {f"Banners use {MARKUP}\nand a second line too"}


@pytest.mark.parametrize("scripts", [True, False])
def test_a_fact_is_pinned_replaced_retracted_and_forgotten(desk: Desk, scripts: bool) -> None:
    old = desk.store(f"Parcels take nine days {MARKUP}", type="decision")
    page = desk.open_page(f"/facts/{old}", java_script_enabled=scripts)

    click(page, "Pin", "Pinned")
    assert desk.show(old)["pinned"]
    click(page, "Unpin", "Unpinned")
    assert not desk.show(old)["pinned"]
    unfold(page, "Replace")
    page.get_by_label("New text").fill(f"Parcels take two days {MARKUP}")
    click(page, "Store and replace", f"replaces {old[-8:]}")
    assert desk.list_texts("types=decision") == {f"Parcels take two days {MARKUP}"}
    click(page, "Retract", "Retracted")
    assert set() == desk.list_texts()
    page.goto(f"{desk.node.url}/facts/{old}")
    click(page, "Undo the replacement", "Undid")
    click(page, "Forget")
    expect(page.get_by_role("main")).to_contain_text("This cannot be undone")
    assert desk.list_texts() == {f"Parcels take nine days {MARKUP}"}
    click(page, "Forget 1 fact", "Erased")

    assert set() == desk.list_texts("every=true")


def test_the_later_fact_replaces_the_one_shown(desk: Desk) -> None:
    old, new = desk.store_update()
    page = desk.open_page(f"/facts/{old}")

    click(page, f"Replace by the later fact {new[-8:]}", "replaces")

    assert [fact["id"] for fact in desk.show(old)["replaced_by"]] == [new]


def test_a_person_votes_with_weight_withdraws_and_resolves(desk: Desk) -> None:
    fact = desk.store(f"Refunds take a week {MARKUP}")
    page = desk.open_page(f"/facts/{fact}", **PHONE)

    def read_vote() -> tuple[Any, ...]:
        (vote,) = desk.node.ask("GET", f"/v1/facts/{fact}/votes")["votes"]
        return vote["agent"], vote["level"], vote["vote"], vote["reason"]

    click(page, "Vote for", "Voted for")
    assert read_vote() == ("ana", "trusted", 1, None)
    unfold(page, "Vote against")
    page.keyboard.insert_text(MARKUP)
    page.keyboard.press("Control+Enter")
    expect(page.locator(".report")).to_contain_text("Voted against")
    assert read_vote() == ("ana", "trusted", -1, MARKUP)
    check_layout(page)
    click(page, "Withdraw my vote", "Withdrew")
    assert desk.show(fact)["consensus_score"] == 1
    for button, report, verdict in (
        ("It is true", "as true", "verified"),
        ("It is false", "as false", "disputed"),
        ("Leave it to the votes", "votes decide", "none"),
    ):
        unfold(page, "Resolve")
        page.keyboard.press("Enter")  # in the field for the reason, which picks no side
        click(page, button, report)
        assert verdict == desk.show(fact)["verdict"]


def test_a_stale_fact_is_found_by_the_filter_and_confirmed(desk: Desk, tmp_path: Path) -> None:
    desk.store("The warehouse is in Riga")
    fact = desk.store_stale(tmp_path, f"Charging adds a fee {MARKUP}")
    page = desk.open_page(f"/facts?project={desk.project}", **PHONE)

    page.get_by_role("link", name="Filters", exact=True).click()
    page.get_by_role("link", name="Only stale").click()
    expect(page.locator(".facts > li")).to_have_count(1)
    page.get_by_role("link", name="Charging adds a fee").click()
    expect(page.locator(".diff")).to_contain_text(MARKUP)
    check_layout(page)
    click(page, "Still true", "Confirmed")

    assert [anchor["state"] for anchor in desk.show(fact)["anchors"]] == ["fresh"]


def test_an_outdated_edit_is_refused_and_keeps_the_text(desk: Desk) -> None:
    fact = desk.store("Parcels take nine days")
    page = desk.open_page(f"/facts/{fact}")
    unfold(page, "Edit")
    page.get_by_role("textbox", name="Text", exact=True).fill(f"\nMine {MARKUP}")
    desk.node.ask("PATCH", f"/v1/facts/{fact}", content="Theirs")

    click(page, "Save")

    expect(page.get_by_role("alert")).to_contain_text("changed after the page was loaded")
    expect(page.locator("h1")).to_have_text("Theirs")
    click(page, "Save", "Saved")
    assert desk.list_texts() == {f"\nMine {MARKUP}"}


def test_selected_facts_are_changed_together_without_scripts(desk: Desk) -> None:
    facts = [desk.store(f"{name} {MARKUP}") for name in ("Ash", "Birch", "Cedar", "Douglas", "Elm")]
    page = desk.open_page(f"/facts?project={desk.project}", java_script_enabled=False, **PHONE)

    def select(*names: str) -> None:
        for name in names:
            page.get_by_label(f"Select: {name}").check()

    select("Ash", "Birch")
    page.keyboard.press("Enter")  # on a checkbox, which must not press the first button
    click(page, "Pin", "Pinned 2 facts")
    select("Birch")
    click(page, "Unpin", "Unpinned 1 fact")
    assert desk.list_texts("pinned=true") == {f"Ash {MARKUP}"}
    select("Ash", "Birch")
    click(page, "Vote for", "Voted for 2 facts")
    select("Cedar", "Douglas")
    click(page, "Vote against")
    page.get_by_label("Reason").fill(MARKUP)
    click(page, "Vote against 2 facts", "Voted against 2 facts")
    assert [[vote["vote"] for vote in desk.show(fact)["votes"]] for fact in facts] == [[1], [1], [-1], [-1], []]
    check_layout(page)
    select("Ash", "Birch")
    click(page, "Retract")
    click(page, "Retract 2 facts", "Retracted 2 facts")
    select("Cedar", "Douglas")
    click(page, "Forget")
    check_layout(page)
    click(page, "Forget 2 facts", "Erased 2 facts")

    expect(page.locator(".facts > li")).to_have_count(1)
    assert desk.list_texts() == {f"Elm {MARKUP}"}


def test_a_bulk_action_names_the_fact_that_it_left_out(desk: Desk) -> None:
    changed = desk.store(f"Ash {MARKUP}")
    _ = desk.store(f"Birch {MARKUP}")
    page = desk.open_page(f"/facts?project={desk.project}")
    expect(page.get_by_role("button", name="Pin", exact=True)).to_be_hidden()
    page.get_by_label("Select all").check()
    page.keyboard.press("Enter")
    desk.node.ask("PATCH", f"/v1/facts/{changed}", content="Aspen")

    click(page, "Pin", "Pinned 1 of 2 facts")

    expect(page.get_by_role("alert").get_by_role("link")).to_have_text(changed[-8:])
    assert desk.list_texts("pinned=true") == {f"Birch {MARKUP}"}


def test_ctrl_enter_casts_a_vote_against_selected_facts(desk: Desk) -> None:
    desk.store("Parcels take nine days")
    page = desk.open_page(f"/facts?project={desk.project}")

    page.get_by_label("Select all").check()
    click(page, "Vote against")
    page.get_by_label("Reason").fill("They take two")
    page.wait_for_load_state()  # the script must have run
    page.keyboard.press("Control+Enter")

    expect(page.locator(".report")).to_contain_text("Voted against")


def test_a_read_only_key_has_no_buttons_and_its_forms_are_refused(desk: Desk) -> None:
    fact = desk.store(f"Parcels take nine days {MARKUP}")
    before = desk.show(fact)
    page = desk.open_page("/", "read")
    post = (
        """([path, fields]) => fetch(path, {method: "POST", body: new URLSearchParams(fields)}).then((r) => r.status)"""
    )
    fields = {"revision": "1", f"fact:{fact}": "1", "content": "Other", "reason": "No", "confirmed": "1"}
    in_bulk = ["pin", "unpin", "vote_for", "vote_against", "retract", "forget"]
    alone = ["edit", "confirm", "replace", "replace_by_later", "reopen", "withdraw"]
    alone += ["resolve_true", "resolve_false", "resolve_open"]

    for path, actions in ((f"/facts?project={desk.project}", ["add", *in_bulk]), (f"/facts/{fact}", in_bulk + alone)):
        page.goto(desk.node.url + path)

        expect(page.get_by_role("main")).to_contain_text(MARKUP)
        assert page.locator("main :is(form[method=post] :is(button, input), .fold)").count() == 0
        assert {page.evaluate(post, [path, {**fields, "action": action}]) for action in actions} == {403}
    assert desk.show(fact) == before
    assert len(desk.list_texts()) == 1


def test_the_owner_adds_a_private_fact_which_takes_no_votes(chromium: Any, tmp_path: Path) -> None:  # noqa: F811
    with start_dashboard(tmp_path, "--no-open") as dashboard, chromium.new_context() as context:
        page = context.new_page()
        page.goto(dashboard.link)
        page.goto(f"{dashboard.url}/facts")
        unfold(page, "Add a fact")
        page.keyboard.insert_text(f"My desk is by the window {MARKUP}")
        page.get_by_label("Private").check()

        click(page, "Store", "Private")

        expect(page.get_by_role("main")).to_contain_text("private facts cannot be voted on")
        expect(page.get_by_role("button", name="Vote for")).to_have_count(0)
        click(page, "Pin", "Pinned")
        page.goto(f"{dashboard.url}/facts")
        page.get_by_label("Select all").check()
        click(page, "Vote for", "it is private")
