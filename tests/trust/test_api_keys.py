"""API keys: creation, lookup on every request, and immediate revocation."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.memory_harness import Clock, Memory

from cortex.admin.database_file import InitNode
from cortex.base import limits
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, RateLimited, Unauthenticated
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.permissions import Permissions
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess, ApiKeyCache
from cortex.trust.ops.people.api_keys import CreateKey, ListKeys, NewApiKey, RevokeKey


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[Memory]:
    with Memory(tmp_path / "a.db", tmp_path / "home", Clock()) as opened:
        yield opened


def admit_key(memory: Memory, secret: str) -> ApiKeyAccess:
    """What a node makes of a key."""

    async def admit_once() -> ApiKeyAccess:
        return ApiKeyCache(memory.app.context.database).admit(secret)

    return asyncio.run(admit_once())


def test_key_is_shown_once_and_only_its_digest_is_stored(memory: Memory) -> None:
    key = memory.call(CreateKey(name="ci", scopes=["write"], projects=["billing*, docs"], agent="bot", per_minute=9))

    assert key.secret.startswith("ctx_")
    assert len(key.secret) == 47
    assert key.secret.encode() not in b"".join(path.read_bytes() for path in memory.path.parent.glob("a.db*"))
    listed = memory.call(ListKeys()).keys
    assert not hasattr(listed[0], "secret")
    assert listed[0].scopes == ["read", "write"]
    assert listed[0].projects == ["billing*", "docs"]


def test_key_grants_its_configured_permissions(memory: Memory) -> None:
    limited = memory.call(CreateKey(name="ci", scopes=["write"], projects=["billing*"], agent="bot"))
    plain = memory.call(CreateKey(name="reader"))

    assert (
        Permissions("write", ProjectAccess(("billing*",)), "bot", limited.id, key_name="ci")
        == admit_key(memory, limited.secret).grant
    )
    assert (
        Permissions("read", EVERYWHERE, None, plain.id, taken=frozenset({"bot"}), key_name="reader")
        == admit_key(memory, plain.secret).grant
    )


@pytest.mark.parametrize("secret", ["", "ctx_", "ctx_é", "x" * 10_000, "\0"])
def test_invalid_key_is_refused(memory: Memory, secret: str) -> None:
    memory.call(CreateKey(name="ci"))

    with pytest.raises(Unauthenticated):
        admit_key(memory, secret)


def test_revocation_applies_immediately_even_after_recent_use(memory: Memory) -> None:
    key = memory.call(CreateKey(name="ci"))

    async def used_and_revoked() -> None:
        admission = ApiKeyCache(memory.app.context.database)
        admission.admit(key.secret)
        with memory.sql() as other_process:
            other_process.execute("UPDATE api_key SET revoked_at = 'now' WHERE name = 'ci'")
        # Whoever knows of it asks in a later round of the loop: what is read in this one was sent before.
        await asyncio.sleep(0)
        admission.admit(key.secret)

    with pytest.raises(Unauthenticated):
        asyncio.run(used_and_revoked())


def test_agent_name_is_reserved_in_any_spelling(memory: Memory) -> None:
    memory.call(CreateKey(name="ci", scopes=["write"], agent="Bot"))
    other = admit_key(memory, memory.call(CreateKey(name="other", scopes=["write"])).secret).grant

    for name in ("Bot", "bot", "BOT"):
        with pytest.raises(Forbidden, match="bound to another API key"):
            other.check_agent(name)


def test_revoking_goes_by_name_or_id_and_frees_the_name(memory: Memory) -> None:
    first = memory.call(CreateKey(name="ci"))
    with pytest.raises(Conflict, match="'ci' already"):
        memory.call(CreateKey(name="ci"))

    revoked = memory.call(RevokeKey(id="ci"))
    second = memory.call(CreateKey(name="ci"))
    memory.call(RevokeKey(id=second.id))

    assert first.id == revoked.id
    assert revoked.revoked_at is not None
    assert memory.call(ListKeys()).keys == []
    assert {key.id for key in memory.call(ListKeys(revoked=True)).keys} == {first.id, second.id}
    with pytest.raises(NotFound):
        memory.call(RevokeKey(id="other"))


def test_rate_limit_is_enforced_with_a_retry_delay(memory: Memory) -> None:
    key = memory.call(CreateKey(name="ci", per_minute=3))

    async def admit_repeatedly() -> list[str]:
        admission = ApiKeyCache(memory.app.context.database)
        return [admission.admit(key.secret).name for _ in range(4)]

    with pytest.raises(RateLimited) as refused:
        asyncio.run(admit_repeatedly())

    assert refused.value.retry_after_ms is not None
    assert 0 < refused.value.retry_after_ms <= 20_001


def test_last_use_is_recorded(memory: Memory) -> None:
    key = memory.call(CreateKey(name="ci"))

    async def use_key() -> None:
        admission = ApiKeyCache(memory.app.context.database)
        admission.admit(key.secret)
        await admission.flush_usage()

    asyncio.run(use_key())

    assert memory.call(ListKeys()).keys[0].last_used_at is not None


@pytest.mark.parametrize(
    "wrong",
    [
        {"scopes": ["rite"]},
        {"projects": ["a\nb"]},
        {"projects": ["x" * (limits.NAME_CHARS_MAX + 1)]},
        {"agent": "a b"},
        {"per_minute": 0},
        {"name": " "},
    ],
)
def test_invalid_key_options_are_refused(memory: Memory, wrong: dict[str, object]) -> None:
    with pytest.raises(Invalid):
        memory.call(CreateKey(**{"name": "ci", **wrong}))

    assert memory.call(ListKeys()).keys == []


def test_init_creates_only_the_first_key(memory: Memory) -> None:
    first = memory.call(InitNode())
    second = memory.call(InitNode())

    assert first.api_key is not None
    assert second.api_key is None
    assert admit_key(memory, first.api_key).grant.scope == "admin"


def test_a_caller_may_do_what_its_scope_covers(memory: Memory) -> None:
    memory.store("one")
    reader = Permissions("read")

    assert memory.call(SearchFacts(query="one"), grant=reader).hits
    with pytest.raises(Forbidden, match="'admin'"):
        memory.call(CreateKey(name="mine", scopes=["admin"]), grant=reader)


def test_key_is_safe_in_http_headers(memory: Memory) -> None:
    key: NewApiKey = memory.call(CreateKey(name="ci"))

    assert key.secret.isascii()
    assert not set(key.secret) & set(" ,;\"'\\")
