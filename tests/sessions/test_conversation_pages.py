"""The dashboard shows a kept conversation to its owner, on the session's page and on the page of each turn."""

import re
import shutil
from pathlib import Path

import httpx2
import pytest
from tests.hooks.homes import Home
from tests.server.dashboard.dashboard_client import Elements, read_text
from tests.sessions.agent_sessions import AgentSession
from tests.sessions.test_session_story_page import open_local, open_server

from cortex.sessions.ops.activity.kept_turns import PAGE_TURNS

QUESTION = "Which day should the Quokka invoices go out? <img src=x onerror=alert(1)> **now**"
PROPOSAL = "I suggest Mondays for the Quokka invoices. <script>alert(2)</script>"
DECISION = "No, the Wombat bank is shut on Mondays."


@pytest.fixture
def home(tmp_path: Path) -> Home:
    home = Home(tmp_path)
    home.store("Deploys wait for Friday", type="decision")
    session = AgentSession(home, "session-1", "--keep-conversations")
    session.start()
    session.ask(QUESTION)
    session.answer(PROPOSAL)
    session.ask(DECISION)
    session.answer("Wednesdays, then.")
    session.end()
    return home


def find_link(browser: httpx2.Client, address: str, section: str) -> str:
    return re.findall(rf'href="(/{section}/[\w-]+)', browser.get(address).text)[0]


def list_turn_links(page: str) -> list[str]:
    return re.findall(r'href="([^"]+)">Turn \d', page)


def test_session_page_shows_the_conversation_as_text(home: Home) -> None:
    with open_local(home) as browser:
        page = browser.get(find_link(browser, "/activity", "activity")).text

    text = read_text(page.partition('id="conversation"')[2])
    assert text.index(QUESTION) < text.index(PROPOSAL) < text.index(DECISION) < text.index("Wednesdays")
    assert "<img src=x" not in page
    assert "<script>alert" not in page
    assert len(list_turn_links(page)) == 2


def test_turn_can_only_be_forgotten(home: Home) -> None:
    with open_local(home) as browser:
        story = find_link(browser, "/activity", "activity")
        turn = list_turn_links(browser.get(story).text)[1]
        page = browser.get(turn).text
        origin = {"origin": str(browser.base_url).rstrip("/")}
        asked = browser.post(turn, data={"action": "forget", "revision": "1"}, headers=origin)
        erased = browser.post(turn, data={"action": "forget", "revision": "1", "confirmed": "1"}, headers=origin)
        after = read_text(browser.get(story).text)

    assert [fields["value"] for _, fields in Elements(page).found if fields.get("name") == "action"] == ["forget"]
    assert "Wombat" in asked.text
    assert "Erased" in erased.text
    assert QUESTION in after
    assert "Wombat" not in after


def test_forgotten_turn_leaves_the_title(home: Home) -> None:
    with open_local(home) as browser:
        turn = list_turn_links(browser.get(find_link(browser, "/activity", "activity")).text)[1]
    assert DECISION in home.run("activity")

    home.run("forget", turn.removeprefix("/facts/").partition("?")[0], "--yes")

    assert "Wombat" not in home.run("activity")


def test_search_leads_to_a_session_without_activity(home: Home) -> None:
    for folder in home.cortex_home.glob("*.activity*"):
        shutil.rmtree(folder)

    with open_local(home) as browser:
        hits = browser.get("/search?q=wombat+bank").text
        page = browser.get(find_link(browser, "/search?q=wombat+bank", "facts")).text

    assert "conversation turn" in hits
    assert QUESTION in read_text(page)
    assert "<img src=x" not in page


def test_long_conversation_has_pages(home: Home) -> None:
    session = AgentSession(home, "session-2", "--keep-conversations")
    session.start()
    for number in range(1, PAGE_TURNS + 3):
        session.write("user", f"Rename table number {number}.")
        session.write("assistant", "Done.", stop_reason="end_turn")
    session.end()

    with open_local(home) as browser:
        first = browser.get(find_link(browser, "/activity", "activity")).text
        second = browser.get(re.findall(r'rel="next" href="([^"]+)', first)[0]).text

    assert len(list_turn_links(first)) == PAGE_TURNS
    assert f"table number {PAGE_TURNS + 1}." not in first
    assert f"table number {PAGE_TURNS + 2}." in second
    assert "Earlier turns" in second
    assert "Later turns" not in second


def test_turns_are_in_no_list_or_count(home: Home) -> None:
    addresses = ["/", "/facts", "/facts?q=wombat", "/facts?type=cortex.turn", "/facts.jsonl", "/facts.csv", "/search"]
    addresses += ["/facts?state=all", "/review", "/graph", "/ledger"]

    with open_local(home) as browser:
        pages = {address: browser.get(address) for address in addresses}

    assert {page.status_code for page in pages.values()} == {200}
    assert [address for address, page in pages.items() if re.search("Quokka|Wombat bank", page.text)] == []
    assert "cortex.turn" not in pages["/facts"].text
    assert "1 new fact" in read_text(pages["/"].text)
    assert "1 fact in 1 project" in read_text(pages["/"].text)


def test_api_key_gets_no_conversation(home: Home) -> None:
    with open_local(home) as browser:
        story = find_link(browser, "/activity", "activity")
        turn = list_turn_links(browser.get(story).text)[0]
    with home.open() as memory:
        key = memory.create_key(name="lead", scopes=["admin"]).secret

    with open_server(home, key) as browser:
        pages = [browser.get(address) for address in (story, turn, "/search?q=invoices+bank")]

    assert [page.status_code for page in pages] == [200, 404, 200]
    assert not re.search("Quokka|Wombat", "".join(page.text for page in pages))


def test_answers_keep_their_paragraphs_lists_and_code(home: Home) -> None:
    session = AgentSession(home, "session-2", "--keep-conversations")
    session.start()
    session.ask("Round the invoice totals once")
    session.edit("pay.py")
    session.answer("Totals are rounded once in `pay.py`.\n\n- Tax comes <b>first</b>\n\n```py\nround(total)\n```")
    session.end()

    with open_local(home) as browser:
        page = browser.get(find_link(browser, "/activity", "activity")).text

    story, _, conversation = page.partition('id="conversation"')
    for part in (story, conversation):
        assert "<p>Totals are rounded once in <code>pay.py</code>.</p>" in part
        assert "<li> Tax comes &lt;b&gt;first&lt;/b&gt;" in part
        assert "<code>round(total)" in part
