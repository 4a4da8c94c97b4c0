"""The mirror's tests, run again on a server with the real engine of SurrealDB 3."""

from collections.abc import Iterator
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.deploy import test_mirror_code as code
from tests.deploy import test_mirror_facts as facts
from tests.deploy import test_mirror_remote as remote
from tests.deploy.mirrors import Mirror
from tests.deploy.surreal_server import SurrealServer
from tests.suites import needs

from cortex.db.database import Database
from cortex.requests import CreateWorkspace
from memory_harness import Memory

pytestmark = needs("SurrealDB 3", find_spec("surrealdb_embedded"), "make surrealdb")


@pytest.fixture
def server() -> Iterator[SurrealServer]:
    from surrealdb_embedded import SyncEmbeddedDB

    with closing(SurrealServer(SyncEmbeddedDB("mem://"))) as server:
        yield server


@pytest.fixture
def mirror(request: pytest.FixtureRequest, server: SurrealServer, tmp_path: Path) -> Mirror:
    if "repository" not in request.fixturenames:
        return remote.connect(tmp_path / "memory.db", server)
    repository = request.getfixturevalue("repository")
    repository.write(code.SHOP).commit().ask(CreateWorkspace(name="shop"))
    Database.open(repository.home.settings.db).close()
    mirror = remote.connect(repository.home.settings.db, server)
    mirror.run("sync")
    return mirror


test_facts_arrive = facts.test_facts_arrive_with_entities_and_relations
test_vectors_arrive = facts.test_late_vectors_give_the_similarity_of_cortex
test_a_restored_memory_is_noticed = facts.test_a_restored_memory_is_noticed
test_a_foreign_table_is_refused = facts.test_a_foreign_table_with_one_of_our_names_is_refused
test_following_facts_equals_rebuilding = facts.test_following_facts_equals_rebuilding
test_the_documented_queries_agree_with_cortex = code.test_the_documented_queries_agree_with_cortex
test_deleted_code_is_removed = code.test_deleted_files_and_workspaces_are_removed
test_a_failed_batch_is_sent_again = remote.test_a_failed_batch_is_sent_again
test_a_late_batch_is_refused = remote.test_an_unconfirmed_or_late_batch_does_not_keep_a_forgotten_fact
test_two_memories_do_not_share_a_database = remote.test_two_memories_do_not_share_a_database


@pytest.mark.parametrize("table", ["mentions", "cortex_mirror"])
def test_a_lost_table_is_filled_again(memory: Memory, mirror: Mirror, table: str) -> None:
    memory.store("a\0b", meta={"large": 2**63}, valid_until="9999-01-01T00:00:00Z")
    mirror.run("sync")
    mirror.query(f"REMOVE TABLE {table}")

    mirror.run("sync")

    assert mirror.list_contents() == ["a\ufffdb"]
