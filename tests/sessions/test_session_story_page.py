"""An agent session's page, after the session was played through the hooks."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx2
import pytest
from tests.hooks.homes import Home
from tests.server.dashboard.dashboard_client import Elements
from tests.server.dashboard.local_dashboard import start_dashboard
from tests.sessions.agent_sessions import AgentSession
from tests.sessions.client_sessions import run_command

from cortex import requests as r

FIRST = "Fix the quokka rounding of invoice totals <img src=x onerror=alert(1)>"
SECOND = "How long do wombat parcels to Malta take?"
THIRD = "Now rename the numbat module for refunds"
RULE = "Parcels to Malta take nine days by ferry"


@pytest.fixture
def home(tmp_path: Path) -> Home:
    home = Home(tmp_path)
    session = AgentSession(home, "session-1", "--keep-conversations")
    home.store("Deploys wait for Monday", type="decision")
    session.start()
    home.store(RULE)
    session.ask(FIRST)
    session.edit("pay.py")
    session.answer("The totals are now rounded once, after the tax was added.")
    assert RULE in session.ask(SECOND)
    session.call("Read", file_path="post.py")
    session.answer("The code in post.py allows a week and a half for that destination.")
    session.ask(THIRD)
    session.edit("refunds.py")
    session.call("Bash", "2 failed, 7 passed in 1.2s", fails=True, command="pytest")
    session.answer("The module has its new name, but two imports still break.")
    session.end()
    return home


@contextmanager
def open_local(home: Home) -> Iterator[httpx2.Client]:
    with (
        start_dashboard(home.folder, "--no-open", CORTEX_PROJECT="here") as dashboard,
        httpx2.Client(base_url=dashboard.url, follow_redirects=True, timeout=60) as browser,
    ):
        browser.get(dashboard.link)
        yield browser


@contextmanager
def open_server(home: Home, key: str) -> Iterator[httpx2.Client]:
    with home.start("serve", "--port", "0") as server:
        try:
            assert server.stdout is not None
            url = server.stdout.readline().decode().strip()
            with httpx2.Client(base_url=url, timeout=60) as browser:
                browser.post("/login", data={"key": key}, headers={"origin": url})
                yield browser
        finally:
            server.terminate()


def find_story(browser: httpx2.Client) -> str:
    return str(re.findall(r'href="(/activity/\w+)', browser.get("/activity").text)[0])


def test_a_session_reads_as_a_story_and_loses_forgotten_text(home: Home) -> None:
    assert len(home.episodes()) == 1
    with home.open() as memory:
        rule = next(fact.id for fact in memory.list_facts() if fact.content == RULE)

    with open_local(home) as browser:
        address = find_story(browser)
        page = browser.get(address).text
        story = Elements(page.partition('class="story"')[2]).text
        parts = ["Deploys wait", "quokka", "pay.py", "rounded once", SECOND, RULE, "a week and a half", THIRD]
        parts += ["refunds.py", "The last tests failed"]
        assert sorted(parts, key=story.index) == parts
        assert not any("onerror" in attributes for _, attributes in Elements(page).found)
        # A browser's history stores titles, and `forget` cannot reach it.
        assert not re.search("<title>[^<]*(quokka|ferry)", page + browser.get(f"/facts/{rule}").text[:1000])
        assert "rounded once" in browser.get("/activity").text
        assert re.search(f'href="{address}"><bdi>The totals', browser.get(f"/facts/{rule}").text)

        home.run("forget", rule, "--yes")
        assert "ferry" not in browser.get(address).text
        assert SECOND in browser.get(address).text

        assert run_command(home, "forget", "--thread", "session:session-1", "--yes")[0] == 0
        assert not re.search("quokka|wombat|rounded", browser.get(address).text + browser.get("/activity").text)
        assert "no saved episode" in browser.get(address).text


def test_a_server_shows_no_prompt(home: Home) -> None:
    (episode,) = home.episodes()
    assert "quokka" in str(episode.meta)
    assert "rounded once" in AgentSession(home, "session-2").start()
    old_text = f"{FIRST}\n{episode.content.partition('\n')[2]}"

    with home.open() as memory:
        memory.call(r.ReviseFact(id=episode.id, tags=["billing"]))
        key = memory.call(r.CreateKey(name="lead", scopes=["admin"])).secret

    with open_server(home, key) as browser, home.open() as memory:
        # These stand for those that a client of an earlier release sends.
        earlier = memory.store(old_text, type="episode", key="session earlier")
        replacement = memory.store("Totals are rounded after tax", replaces=[earlier.id])
        sent = memory.store(old_text, type="episode", key="session sent")
        stories = re.findall(r'href="(/activity/\w+)', browser.get("/activity").text)
        addresses = ["/", "/facts", "/search", "/search?q=rounded", "/activity", f"/facts/{episode.id}", *stories]
        addresses += ["/facts.csv", "/facts.jsonl", f"/facts/{replacement.id}", f"/facts/{earlier.id}"]
        addresses.append(f"/facts/{sent.id}")
        pages = {address: browser.get(address).text for address in addresses}

    assert len(stories) == 2
    assert [address for address, page in pages.items() if re.search("quokka|wombat|numbat", page)] == []
    assert all("rounded once" in pages[address] for address in ("/", "/facts", "/facts.csv", f"/facts/{sent.id}"))


@pytest.mark.parametrize("change", ["forget its lesson", "share it"])
def test_a_story_follows_its_episode_to_a_new_id(tmp_path: Path, change: str) -> None:
    home = Home(tmp_path)
    with home.open() as memory:
        memory.enable_private(episodes="private")
    session = AgentSession(home, "session-1")
    session.ask("Why does the build hang?")
    session.edit("build.py")
    session.answer("The build finishes again. The root cause was a stale lock file in the cache folder.")
    facts = {fact.type == "episode": fact.id for fact in home.private_facts()}

    with home.open() as memory:
        if change == "share it":
            memory.share_private([facts[True]])
        else:
            memory.forget(facts[False])

    with open_local(home) as browser:
        page = browser.get(find_story(browser)).text
    assert "The build finishes again" in page
    assert ("stale lock" in page) == (change == "share it")


def test_the_list_shows_the_outcome_and_the_episode_links_to_its_story(home: Home) -> None:
    (episode,) = home.episodes()

    with open_local(home) as browser:
        listed = browser.get("/activity").text
        address = find_story(browser)
        page = browser.get(f"/facts/{episode.id}").text

    assert 'class="chip failed">failed<' in listed
    assert "stored or changed" not in listed
    assert f'href="{address}">Read this session' in page


def test_pointers_are_counted(home: Home) -> None:
    home.store("The wallaby queue gives up when its broker restarts", key="queue.md#a", source="queue.md#a")
    AgentSession(home, "session-2").ask("why does the wallaby queue give up?")

    with open_local(home) as browser:
        page = browser.get(find_story(browser)).text

    assert "1 fact (1 pointer)" in Elements(page).text


def test_activity_command_shows_titles(home: Home) -> None:
    session = AgentSession(home, "session-2")
    session.start()
    session.ask("Stream the ledger export in small batches")

    _, unsaved, saved, *_ = home.run("activity").splitlines()

    assert unsaved.endswith("Stream the ledger export in small batches")
    assert "The totals are now rounded once" in saved


def test_sessions_can_be_searched(home: Home) -> None:
    AgentSession(home, "session-2").ask("How long do parcels to Malta take by air?")

    with open_local(home) as browser:
        by_file = browser.get("/activity?q=REFUNDS.py+rounded").text
        by_title = browser.get("/activity?q=by+air").text
        nothing = browser.get("/activity?q=platypus").text

    assert "The totals are now" in by_file
    assert "Malta" not in by_file
    assert "Malta" in by_title
    assert "The totals" not in by_title
    assert "None of the latest 2 sessions matches" in nothing


def test_a_server_does_not_search_prompts(home: Home) -> None:
    AgentSession(home, "session-2").ask("How long do parcels to Malta take by airship?")
    with home.open() as memory:
        key = memory.create_key(name="lead", scopes=["admin"]).secret

    with open_server(home, key) as browser:
        pages = [browser.get(f"/activity?q={word}").text for word in ("quokka", "airship")]
        listed = browser.get("/v1/activity", headers={"authorization": f"Bearer {key}"}).text

    assert ["None of the latest" in page for page in pages] == [True, True]
    assert "airship" not in listed


@pytest.mark.parametrize("is_saved", [True, False])
def test_a_session_shows_that_it_was_cut_off(tmp_path: Path, is_saved: bool) -> None:
    home = Home(tmp_path)
    home.store("Deploys wait for Monday", type="decision")
    session = AgentSession(home, "session-1")
    session.start()
    session.ask(FIRST)
    session.plan(Round="in_progress")
    session.edit("pay.py")
    if is_saved:
        session.end()
    else:
        session.let_pass(600)

    with open_local(home) as browser:
        pages = [browser.get(address).text for address in ("/activity", find_story(browser))]

    for page in pages:
        assert ">cut off<" in page
        assert ("Changed pay.py" if is_saved else "quokka") in page
        assert "unknown" not in page
