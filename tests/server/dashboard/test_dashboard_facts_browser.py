"""The Facts page in a real browser."""

import subprocess
from pathlib import Path
from typing import Any

import pytest
from browser_harness import MARKUP, Desk, check_layout
from local_dashboard import start_dashboard
from test_dashboard_actions_browser import click, desk, node, unfold  # noqa: F401
from test_dashboard_browser import BROWSER_MARKS, chromium, expect  # noqa: F401

from suites import needs_package

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


_COUNT_VISIBLE = "rows => rows.filter((row) => row.getBoundingClientRect().bottom <= innerHeight).length"


@pytest.mark.parametrize(("width", "height", "facts_min"), [(1360, 900, 11), (390, 664, 4)])
def test_facts_fill_the_first_screen(desk: Desk, width: int, height: int, facts_min: int) -> None:  # noqa: F811
    for number in range(15):
        desk.store(f"Parcels to <b>zone {number}</b> leave the warehouse at noon", tags=["post"])

    page = desk.open_page(f"/facts?project={desk.project}", viewport={"width": width, "height": height})

    assert page.locator(".facts > li").evaluate_all(_COUNT_VISIBLE) >= facts_min
    check_layout(page)


def test_switch_project_search_narrow_and_export(desk: Desk) -> None:  # noqa: F811
    desk.store(f"Parcels take nine days {MARKUP}", tags=["<b>"])
    desk.store("Parcels are insured")
    desk.store("Invoices go out on Monday", tags=["<b>"])
    page = desk.open_page("/review")

    page.locator("#switcher summary").click()
    with page.expect_navigation():
        page.locator("#switcher").get_by_role("link", name=desk.project, exact=True).click()
    with page.expect_navigation():
        page.keyboard.press("/")
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.get_by_role("searchbox").blur()
    page.keyboard.type("/parcel\n")
    expect(page.get_by_role("searchbox")).to_have_value("parcel")
    expect(page.locator("#total")).to_have_text("2 facts")
    page.get_by_role("link", name="<b> 1").click()
    expect(page.locator("#total")).to_have_text("1 fact")
    check_layout(page)
    page.get_by_text("Export", exact=True).click()
    with page.expect_download() as started:
        page.get_by_role("link", name="JSON Lines").click()

    [line] = Path(started.value.path()).read_text().splitlines()
    assert MARKUP in line


def test_imported_section_is_a_heading_and_rendered_text(desk: Desk) -> None:  # noqa: F811
    body = f"{MARKUP} ![logo]({desk.node.url}/logo.png) [run](javascript:alert(1))\n\n```sh\nmake test\n```"
    desk.store(f"Guide > Tests:\n\n{body}", key="a.md#tests", source="a.md#tests", meta={"path": ["Guide", "Tests"]})
    page = desk.open_page(f"/facts?project={desk.project}")
    expect(page.locator(".preview code")).to_have_text("make test")

    page.locator(".preview").click()

    expect(page.locator("h1")).to_have_text("Tests")
    expect(page.locator(".markdown pre code")).to_have_text("make test")
    expect(page.locator(".markdown")).to_contain_text(MARKUP)
    expect(page.locator(".markdown a")).to_have_count(0)
    check_layout(page)


def test_private_fact_is_shared_and_then_written_to_a_team_file(chromium: Any, tmp_path: Path) -> None:  # noqa: F811
    subprocess.run(["git", "init", "-q", tmp_path / "shop"], check=True)
    with start_dashboard(tmp_path, "--no-open") as dashboard, chromium.new_context() as context:
        page = context.new_page()
        page.on("dialog", lambda dialog: dialog.accept())
        page.goto(dashboard.link)
        page.goto(f"{dashboard.url}/facts")
        unfold(page, "Add a fact")
        page.keyboard.type("Builds go to out/dist")
        page.get_by_label("Private").check()
        click(page, "Store", "Stored")

        click(page, "Remove private status", "no longer private")
        click(page, "Share with team", "commit .cortex/team")

        [file] = (tmp_path / "shop/.cortex/team").glob("*.md")
        assert "Builds go to out/dist" in file.read_text()
        page.goto(f"{dashboard.url}/facts")
        page.get_by_role("link", name="team 1").click()
        expect(page.locator(".facts .chip.team")).to_have_count(1)
