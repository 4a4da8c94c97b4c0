"""Links and nearest facts stay within one user's project, and the adapters' items have none."""

from contextlib import closing

import pytest

from cortex.base.user_projects import make_user_project
from cortex.memory.facts.application_data import ITEM_TYPE
from cortex.requests import EnablePrivate, Reindex, ReviseFact, VerifyLedger
from memory_harness import Memory

OLD = "The weekly report is sent on Monday morning"
NEW = "The weekly report is now sent on Friday morning"
ANNA = make_user_project("anna")


def list_links(memory: Memory) -> list[tuple[str, str]]:
    memory.run(memory.app.context.semantic_index.link_backlog())
    with closing(memory.sql()) as tx:
        assert tx.execute("SELECT count(*) FROM link_queue").get == 0
        return tx.execute("SELECT earlier, later FROM fact_link").fetchall()


@pytest.mark.parametrize(
    ("first", "second", "is_related"),
    [
        (ANNA, ANNA, True),
        ("work", "user", True),
        (ANNA, "user", False),
        ("user", ANNA, False),
        (ANNA, make_user_project("ben"), False),
    ],
)
def test_users_are_not_compared_with_other_projects(memory: Memory, first: str, second: str, is_related: bool) -> None:
    memory.call(EnablePrivate(share_user=True))
    memory.store("Likes tea", project=ANNA)
    old = memory.store(OLD, project=first)
    memory.clock.advance(days=1)
    new = memory.store(NEW, project=second)

    assert [fact.id for fact in new.nearest] == [old.id] * is_related
    assert list_links(memory) == [(old.id, new.id)] * is_related
    memory.call(Reindex())
    assert list_links(memory) == [(old.id, new.id)] * is_related


def test_items_are_not_linked_even_if_an_older_release_queued_them(memory: Memory) -> None:
    memory.store(OLD, type=ITEM_TYPE)
    memory.clock.advance(days=1)
    memory.store(NEW, type=ITEM_TYPE)
    with closing(memory.sql()) as tx:
        tx.execute("INSERT INTO link_queue SELECT 5, id FROM revision")

    assert list_links(memory) == []
    memory.call(Reindex())
    assert list_links(memory) == []
    assert memory.call(VerifyLedger(text=True)).ok


def test_a_fact_that_becomes_an_item_loses_its_links(memory: Memory) -> None:
    old = memory.store(OLD)
    memory.clock.advance(days=1)
    memory.store(NEW)
    assert list_links(memory)

    memory.call(ReviseFact(id=old.id, type=ITEM_TYPE))

    assert list_links(memory) == []
