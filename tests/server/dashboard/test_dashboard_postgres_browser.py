"""The dashboard on PostgreSQL in a real browser."""

import json

import pytest
from browser_harness import MARKUP, PHONE, check_layout, list_axe_violations, needs_axe
from test_dashboard_browser import BROWSER_MARKS, chromium, expect  # noqa: F401
from tests.postgres.test_postgres_server import TEXT, run_site

from postgres_servers import needs_postgres
from suites import needs_package

pytestmark = [needs_package("playwright"), *BROWSER_MARKS, needs_postgres, needs_axe]


def check_page(page):
    page.wait_for_load_state()
    check_layout(page)
    assert list_axe_violations(page) == []


@pytest.mark.parametrize(
    "window", [pytest.param({"color_scheme": "light"}, marks=pytest.mark.soak), PHONE | {"color_scheme": "dark"}]
)
def test_admin_signs_in_and_erases_a_user(postgres, chromium, tmp_path, window):  # noqa: F811
    with run_site(postgres.create_database(), tmp_path, 1) as site, chromium.new_context(**window) as context:
        site.add(0, MARKUP)
        reply = json.dumps({"facts": [{"text": "Cannot eat peanuts", "turn": "U1", "quote": TEXT}]})
        site.memory.for_user(MARKUP).learn(lambda _prompt: reply)
        page = context.new_page()
        faults = []
        page.on("console", lambda message: faults.append(message.text))
        page.on("pageerror", faults.append)

        page.goto(str(site.clients[0].base_url))
        assert list_axe_violations(page) == []
        page.get_by_label("API key").fill(site.key)
        page.keyboard.press("Enter")
        expect(page.get_by_label("User id")).to_be_focused()
        check_page(page)
        page.keyboard.type(f"{MARKUP}\n")
        expect(page.get_by_text("Cannot eat peanuts")).to_be_visible()
        check_page(page)
        page.get_by_role("button", name="Erase this user").click()
        expect(page.get_by_role("button", name="Cancel")).to_be_focused()
        check_page(page)
        page.get_by_role("button", name="Erase permanently").click()
        expect(page.get_by_role("status")).to_contain_text("Erased the user")
        check_page(page)
        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_label("API key")).to_be_visible()

        assert faults == []
        assert site.list_texts(MARKUP) == []
