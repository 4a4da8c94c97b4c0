"""Learned facts in `cortex ui`, in a real browser."""

from pathlib import Path
from typing import Any

from local_dashboard import start_dashboard
from test_dashboard_ui_browser import BROWSER_MARKS, chromium, expect, page  # noqa: F401

from learned_facts import open_learned
from suites import needs_package

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


QUOTE = "why a server? </q><img src=x onerror=alert(1)><script>alert(2)</script>"


def test_one_key_accepts_or_shares_a_quoted_fact(page: Any, tmp_path: Path) -> None:  # noqa: F811
    with open_learned(tmp_path) as learned, start_dashboard(tmp_path, "--no-open") as dashboard:
        unsure = learned.learn("Unit tests must not start a server", "it may be a one-off", quote=QUOTE)
        learned.repeat(unsure)
        sure = learned.learn("Releases wait for Monday")
        page.goto(dashboard.link)
        expect(page.get_by_role("link", name="Review").first).to_be_attached()
        page.goto(f"{dashboard.url}/review?project={sure.project}")
        expect(page.locator(".item q").first).to_have_text(QUOTE)

        page.keyboard.type("ah")

        expect(page.locator("#review-status")).to_contain_text(f"Shared {sure.id[-8:]}")
        page.goto(f"{dashboard.url}/facts/{unsure.id}")
        expect(page.locator(".user-words")).to_have_text(
            [f"You wrote in codex on 2026-03-04: {QUOTE}", "You have repeated it 1 time."]
        )
        assert learned.brief() == [unsure.content, sure.content]

        page.once("dialog", lambda dialog: dialog.accept())
        page.get_by_role("button", name="Remove private status").click()

        expect(page.get_by_text("The fact is no longer private. Your quote was erased.")).to_be_visible()
