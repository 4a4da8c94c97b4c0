"""The overview, the server page and the menu."""

import re
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import httpx2
import pytest
from dashboard_client import Elements, Visitor
from local_dashboard import start_dashboard
from tests.hooks.homes import Home
from tests.sync.replication.test_merged_memories import collide

from cortex import requests as r
from cortex.base import times
from cortex.memory.ops.review.files import ReviewFiles
from cortex.memory.ops.review.model import ListReview
from cortex.server.dashboard import request
from cortex.sessions.activity.shown import has_complete_record
from embedders import MemoryFactory
from memory_harness import Memory


def read_panel(page: str, name: str) -> str:
    found = re.search(rf'<section[^>]* id="{name}".*?</section>', page, re.DOTALL)
    assert found is not None, name
    return Elements(found[0]).text


def read_menu(visitor: Visitor) -> set[str]:
    return set(Elements(visitor.get("/").text.partition("</nav>")[0].partition("<nav")[2]).text.split())


def test_the_next_briefing_is_the_start_hooks_text_and_is_not_recorded(tmp_path: Path) -> None:
    home = Home(tmp_path)
    with home.open() as memory:
        # A briefing shows ages, which must not change during the test.
        store = partial(memory.store, valid_from=times.to_stored(times.parse(times.now()) - timedelta(days=3.5)))
        store("Invoices go out on the 3rd & are <b>final</b>", type="decision")
        store("My test account is ana-dev", type="decision", private=True)
        store("I prefer short answers", type="preference", project="user")
        for number in range(60):
            store(" ".join(f"item{number}part{part}" for part in range(8)))

    with (
        start_dashboard(tmp_path, "--no-open", CORTEX_PROJECT="here") as dashboard,
        httpx2.Client(base_url=dashboard.url, follow_redirects=True) as browser,
    ):
        page = browser.get(dashboard.link).text
    with home.open() as memory:
        activity = memory.activity()
    home.answer("codex", "SessionStart", source="startup")  # has the weekly reminder to review
    told = home.answer("codex", "SessionStart", source="startup", session_id="2")

    assert told.strip() == Elements(re.findall(r"<pre.*?</pre>", page, re.DOTALL)[0]).text.strip()
    assert "ana-dev" in told
    assert "not shown" in told
    assert activity.sessions == []
    assert activity.clients == []


def test_clients_are_listed_with_their_last_use(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.store("Invoices go out on the 3rd")
    with home.start("install", "--client", "cursor") as install:
        install.communicate(timeout=60)
    assert install.returncode == 0
    home.answer("codex", "SessionStart", source="startup")

    with (
        start_dashboard(tmp_path, "--no-open") as dashboard,
        httpx2.Client(base_url=dashboard.url, follow_redirects=True) as browser,
    ):
        clients = read_panel(browser.get(dashboard.link).text, "clients")

    assert re.search(r"codex\s*used (just now|\d+ min ago)", clients)
    assert re.search(r"cursor installed\s*not used yet", clients)


def test_briefing_defaults_to_the_last_changed_project(visitor: Visitor) -> None:
    for project, content in (("office", "Salaries are paid on the 25th"), ("shop", "Parcels take nine days")):
        visitor.memory.clock.advance(seconds=1)
        visitor.memory.store(content, project=project)

    default, chosen = (read_panel(visitor.get(path).text, "briefing") for path in ("/", "/?project=office"))

    assert "Parcels" in default
    assert "Salaries" not in default
    assert "Parcels" not in chosen
    assert "Salaries" in chosen


def test_key_gets_no_briefing_of_an_inaccessible_project(memory: Memory) -> None:
    memory.store("Salaries are paid on the 25th", project="office")
    memory.store("Parcels take nine days", project="shop")

    page = Visitor(memory).enter(projects=["shop"], scopes=["read"]).get("/?project=office").text

    assert "has no access" in read_panel(page, "briefing")
    assert "Parcels" in read_panel(page, "recent")
    assert "Salaries" not in page


def test_a_preview_does_not_stop_the_automatic_votes_of_the_keys_agent(memory: Memory) -> None:
    memory.store("Parcels take nine days")

    page = Visitor(memory).enter(scopes=["write"], agent="scout").get("/").text

    assert "Parcels" in read_panel(page, "briefing")
    assert has_complete_record(memory.app.context.settings, "scout")


def test_fact_forgotten_elsewhere_leaves_the_overview_cache(visitor: Visitor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request, "REUSE_FACTOR", 10**9)
    fact = visitor.memory.store("Salaries are paid on the 25th")
    assert "Salaries" in read_panel(visitor.get("/").text, "briefing")

    visitor.memory.call(r.ForgetFact(id=fact.id))

    routes: Any = visitor.dashboard._pages
    assert "Salaries" not in repr(routes._slow_queries._entries)
    assert "Salaries" not in visitor.get("/").text


def test_overview_counts_pending_review_items(visitor: Visitor) -> None:
    for content in ("Salaries are paid on the 25th", "212 passed", "Thanks, looks good"):
        visitor.memory.call(r.StoreFact(content=content))
    queue = visitor.memory.call(ListReview(all_projects=True))

    panel = read_panel(visitor.get("/").text, "waiting")

    assert "Review 2 items" in panel
    assert queue.groups[0].title in panel


def test_the_queue_is_counted_again_only_after_a_change_or_a_minute(
    visitor: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request, "REUSE_FACTOR", 0)
    memory = visitor.memory
    memory.store("Salaries are paid on the 25th")
    memory.call(r.Reindex())
    memory.hold_background()
    visitor.get("/")  # may still link the fact, which is a commit
    visitor.get("/")

    with mock.patch.object(ReviewFiles, "read", autospec=True, side_effect=ReviewFiles.read) as read:
        assert "See 1 optional item" in read_panel(visitor.get("/").text, "waiting")
        assert not read.called
        memory.store("Parcels take nine days")
        assert "See 2 optional items" in read_panel(visitor.get("/").text, "waiting")
        read.reset_mock()
        monkeypatch.setattr(request, "UNCHANGED_SECONDS", 0)
        visitor.get("/")
        assert read.called


def test_statistics_are_on_the_server_page(visitor: Visitor) -> None:
    assert "Requests" in read_panel(visitor.get("/server").text, "figures")
    assert "Requests" not in visitor.get("/").text


def test_the_overview_warns_of_a_failed_verification(visitor: Visitor) -> None:
    visitor.memory.store("The safe holds 900 euros")
    assert "something wrong" not in visitor.get("/").text
    with visitor.memory.sql() as file:
        file.execute("UPDATE revision SET content = 'The safe holds 9 euros'")

    visitor.memory.call(r.VerifyLedger())

    assert "the last verification found something wrong" in visitor.get("/").text


def test_keys_join_the_menu_with_a_second_key(visitor: Visitor) -> None:
    assert not {"Cluster", "Conflicts", "Keys"} & read_menu(visitor)
    assert 'href="/keys"' in visitor.get("/server").text

    visitor.key(name="second")

    assert "Keys" in read_menu(visitor)


def test_conflicts_join_the_menu_with_an_open_conflict(memory_factory: MemoryFactory) -> None:
    pair = memory_factory("ana.db", agent="ana"), memory_factory("ben.db", agent="ben")
    collide(pair, ["On Monday"], ["On Friday"])

    assert "Conflicts" in read_menu(Visitor(pair[0]).enter())
