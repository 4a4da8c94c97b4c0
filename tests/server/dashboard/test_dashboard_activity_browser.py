"""The activity pages in a real browser, with facts that contain HTML."""

from pathlib import Path
from typing import Any

from browser_harness import MARKUP, PHONE, Desk, check_layout, run_node
from test_dashboard_browser import BROWSER_MARKS, chromium, expect  # noqa: F401

import cortex
from cortex.base import times
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.sessions.activity.record import ActivityRecord
from suites import needs_package

pytestmark = [needs_package("playwright"), *BROWSER_MARKS]


def test_an_admin_follows_a_session_to_its_facts_on_a_phone(chromium: Any, tmp_path: Path) -> None:  # noqa: F811
    with run_node(tmp_path) as node:
        desk = Desk(chromium, node)
        old = desk.store(f"Parcels take nine days {MARKUP}{'x' * 200}")
        desk.store(f"Parcels take two days {MARKUP}", replaces=[old])
        with cortex.open(node.db, home=node.db.parent, project=desk.project, embedder_kind="none") as memory:
            private = memory.store("I prefer quokka tea", private=True).id
        briefing = RecordedEvent(
            at=times.now(),
            kind="briefing",
            client="codex",
            agent="codex@laptop",
            project=desk.project,
            shown=(FactRef(old, 1), FactRef(private, 1)),
        )
        ActivityRecord(node.db.with_name("cortex.db.activity")).append(briefing)

        page = desk.open_page("/activity", "admin", **PHONE)
        expect(page.locator("main")).to_contain_text("1 fact in the briefing")
        check_layout(page)
        page.get_by_role("link", name=f"codex in {desk.project}").press("Enter")

        expect(page.locator(".told")).to_contain_text(f"Parcels take nine days {MARKUP}")
        expect(page.locator(".told")).to_contain_text("since replaced")
        assert "quokka" not in page.content()
        check_layout(page)
        page.get_by_role("link", name="See its replacement").click()
        expect(page.locator("main")).to_contain_text("Parcels take two days")
        page.goto(f"{node.url}/activity?client=claude")
        expect(page.locator(".empty")).to_have_text("claude has no sessions. These clients do: codex.")
        assert page.goto(f"{node.url}/activity/ffffffff").status == 404
        desk.close()


def test_the_keyboard_leads_from_a_document_to_a_session(chromium: Any, tmp_path: Path) -> None:  # noqa: F811
    with run_node(tmp_path) as node:
        desk = Desk(chromium, node)
        rule = desk.store(f"Parcels take nine days {MARKUP}", key="rules.md#post", source="rules.md#post")
        prompt = RecordedEvent(
            at=times.now(),
            kind="prompt",
            client="codex",
            agent="codex",
            project=desk.project,
            shown=(FactRef(rule, 1),),
        )
        ActivityRecord(node.db.with_name("cortex.db.activity")).append(prompt)
        page = desk.open_page("/", "admin", **PHONE)

        for name in ("1 received fact", "Documents", "rules.md", "received by 1 session", "A session of codex"):
            check_layout(page)
            with page.expect_navigation():
                page.get_by_role("main").get_by_role("link", name=name).press("Enter")
        page.get_by_text("The text as it was sent").press("Enter")

        expect(page.locator(".told pre")).to_be_visible()
        expect(page.locator(".told pre")).to_have_text(f"Parcels take nine days {MARKUP}")
        check_layout(page)
        desk.close()
