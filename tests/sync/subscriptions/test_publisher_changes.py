"""Changes to a whole project, and changes that happen between the requests of one refresh."""

from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any

import pytest
from tests.sync.hub.sites import Sites
from tests.sync.subscriptions.publishers import RecordingProxy
from tests.sync.subscriptions.servers import BOOK, read_files

from cortex import requests as r
from cortex.sync.ops.subscriptions.operations import Subscribed
from cortex.sync.subscriptions import feed

RULE = "Every service logs in JSON"
SECRET = "Zebra crossings hide the quokka ledger"


class Pair:
    """A subscriber with RULE and SECRET, whose API key may read all of `acme`."""

    def __init__(self, sites: Sites, stack: ExitStack) -> None:
        self.publisher = sites("publisher").serve()
        self.reader = sites("reader")
        self.proxy = stack.enter_context(closing(RecordingProxy(self.publisher.url)))
        self.rule = self.publisher.store(RULE, project=BOOK)
        self.secret = self.publisher.store(SECRET, project=BOOK)
        self.refresh(key=self.publisher.make_key(scopes=["read"], projects=["acme/*"]), yes=True)

    def refresh(self, **fields: Any) -> Subscribed:
        return self.reader.call(r.Subscribe(url=self.proxy.url, name=BOOK, **fields))

    def refresh_during(self, change: Callable[[], object]) -> Subscribed:
        """Make a change after the buckets have been compared."""
        forward = self.proxy.respond

        def respond(request: Any) -> Any:
            response = forward(request)
            self.proxy.respond = forward
            change()
            return response

        self.proxy.respond = respond
        return self.refresh()

    def has_secret(self) -> bool:
        return any(b"quokka" in content for content in read_files(self.reader.folder).values())


@pytest.fixture
def pair(sites: Sites, stack: ExitStack) -> Pair:
    return Pair(sites, stack)


@pytest.mark.parametrize("is_retracted", [False, True])
def test_deleted_project_is_erased(pair: Pair, is_retracted: bool) -> None:
    if is_retracted:
        pair.publisher.call(r.RetractFact(id=pair.secret.id))
        pair.refresh()

    pair.publisher.call(r.DeleteProject(name=BOOK, yes=True))

    assert pair.refresh().subscription.error == "the source server no longer has the project 'acme/handbook'"
    assert pair.reader.texts() == []
    assert not pair.has_secret()


@pytest.mark.parametrize("joins", [False, True])
def test_renamed_project_is_followed(pair: Pair, joins: bool) -> None:
    if joins:
        pair.publisher.store("Tests run in CI", project="acme/rules")
    pair.publisher.call(r.RetractFact(id=pair.secret.id))
    pair.refresh()
    pair.publisher.call(r.RenameProject(old=BOOK, new="acme/rules", join=joins))
    pair.publisher.store("Tests run in CI", project="acme/rules")
    pair.publisher.call(r.ForgetFact(id=pair.secret.id))

    assert pair.refresh().subscription.error is None

    assert pair.reader.texts() == [RULE, "Tests run in CI"]
    assert not pair.has_secret()


def test_project_renamed_out_of_reach_sends_nothing_more(pair: Pair) -> None:
    pair.publisher.store("The wombat earns most", project="board/payroll")
    pair.publisher.call(r.RenameProject(old=BOOK, new="board/payroll", join=True))

    result = pair.refresh()

    assert result.subscription.error == "the source server no longer has the project 'acme/handbook'"
    assert not pair.has_secret()
    assert "wombat" not in "".join(pair.proxy.responses)
    assert "payroll" not in "".join(pair.proxy.responses)


def test_move_that_erases_its_source_erases_the_copy(pair: Pair) -> None:
    pair.publisher.call(r.MoveFact(id=pair.secret.id, project="acme/payroll", erase_source=True))

    pair.refresh()

    assert not pair.has_secret()


def test_fact_erased_during_a_refresh_is_erased(pair: Pair) -> None:
    pair.publisher.call(r.ReviseFact(id=pair.secret.id, tags=["edited"]))

    result = pair.refresh_during(lambda: pair.publisher.call(r.ForgetFact(id=pair.secret.id)))

    assert result.subscription.error is None
    assert not pair.has_secret()


def test_fact_that_returns_during_a_refresh_is_not_doubled(pair: Pair) -> None:
    pair.publisher.call(r.ReviseFact(id=pair.rule.id, valid_from="2020-01-01", valid_until="2021-01-01"))

    pair.refresh_during(lambda: pair.publisher.call(r.ReviseFact(id=pair.rule.id, clear=["valid_until"])))

    assert pair.reader.texts() == [RULE, SECRET]
    assert pair.refresh().changes.revised == 0


def test_fact_that_came_back_is_erased_with_its_earlier_text(pair: Pair) -> None:
    pair.publisher.call(r.ReviseFact(id=pair.secret.id, valid_from="2020-01-01", valid_until="2021-01-01"))
    pair.refresh()
    pair.publisher.call(r.ReviseFact(id=pair.secret.id, content="Nothing to see", clear=["valid_until"]))
    pair.refresh()

    pair.publisher.call(r.ForgetFact(id=pair.secret.id))

    assert pair.refresh().changes.erased == 1
    assert not pair.has_secret()


def test_undone_retraction_brings_back_the_same_copy(pair: Pair) -> None:
    copies = "SELECT fact_id FROM revision WHERE retired_at IS NULL ORDER BY 1"
    before = pair.reader.column(copies)
    pair.publisher.call(r.RetractFact(id=pair.rule.id))
    pair.refresh()

    pair.publisher.call(r.UnretractFact(id=pair.rule.id))

    assert pair.refresh().changes.added == 1
    assert pair.reader.column(copies) == before
    assert pair.reader.call(r.VerifyLedger()).ok


def test_long_texts_arrive_in_several_pages(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feed, "PAGE_BYTES", 1_000)
    for number in range(5):
        pair.publisher.store(f"Rule {number} " + "and so on " * 60, project=BOOK)
    pair.proxy.clear()

    assert pair.refresh().changes.added == 5

    assert len(pair.proxy.requests) == 4
