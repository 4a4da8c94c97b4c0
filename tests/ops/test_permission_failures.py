"""Incomplete input and unavailable data never widen a caller's access."""

import pytest
from tests.memory_harness import Memory

from cortex.errors import Conflict, Forbidden, Invalid, NotFound, Unavailable
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.facts.write import ForgetFact, StoreFact
from cortex.ops.permissions import Permissions
from cortex.trust.ops.people import api_keys
from cortex.trust.ops.people.api_key_cache import ApiKeyCache
from cortex.trust.ops.people.api_keys import CreateKey, ListKeys, RevokeKey


@pytest.mark.parametrize("projects", [[""], [" "], [",", ""]])
def test_blank_projects_do_not_create_a_key_for_all(memory: Memory, projects: list[str]) -> None:
    with pytest.raises(Invalid, match="names no project"):
        memory.call(CreateKey(name="ci", projects=projects))

    assert memory.call(ListKeys()).keys == []


def test_key_limit_counts_only_unrevoked_keys(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_keys, "KEYS_MAX", 1)
    memory.call(CreateKey(name="old"))

    with pytest.raises(Conflict, match="limit of 1"):
        memory.call(CreateKey(name="new"))
    memory.call(RevokeKey(id="old"))

    assert memory.call(CreateKey(name="new")).name == "new"


def test_cached_key_is_refused_if_it_cannot_be_checked(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    database = memory.app.context.database
    cache = ApiKeyCache(database)
    secret = memory.call(CreateKey(name="ci")).secret
    assert cache.find_access(secret)
    memory.call(RevokeKey(id="ci"))
    monkeypatch.setattr(database, "try_read_now", lambda *_arguments: None)

    with pytest.raises(Unavailable):
        cache.admit(secret)


def test_user_view_cannot_leave_its_project(memory: Memory) -> None:
    view = Permissions().confine_to("ana")
    other = memory.store("Bob's fact", project="bob")

    with pytest.raises(Forbidden, match="user's view"):
        memory.call(CreateKey(name="mine"), grant=view)
    with pytest.raises(Forbidden, match="user's view"):
        memory.call(StoreFact(content="Ana's fact", project="bob"), grant=view)
    with pytest.raises(NotFound):
        memory.call(ForgetFact(id=other.id), grant=view)


def test_prefix_only_narrows_access() -> None:
    access = ProjectAccess(("billing*", "docs"), prefix="b")

    assert list(filter(access.includes, ["billing-eu", "docs", "bank"])) == ["billing-eu"]
