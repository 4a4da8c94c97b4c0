"""Importing agents and votes from an earlier Cortex: server-signed, counted once, and never cast as a local agent."""

import asyncio
import dataclasses
import hashlib
import itertools
import json
import signal
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import apsw
import pytest

import forked
from cortex.app import App
from cortex.base import limits
from cortex.base.ids import uuid8
from cortex.documents.imports.import_cortex4_votes import TrustImported
from cortex.documents.imports.import_files import FileImported, ImportFiles
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import RetractFact, ReviseFact
from cortex.ops.journal import EventsOrdered, LocalJournal, Proposal
from cortex.trust.ops.agents.signing import read_admin_key
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.people.api_keys import CreateKey
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.fact_votes import FactVotes, ReadVotes
from cortex.trust.ops.votes.log import VerifyVotes
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import TrustSet
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import sign
from memory_harness import Memory
from sampling import mark_cases

MemoryFactory = Callable[..., Memory]

SCHEMA = """
CREATE TABLE facts (
    id INTEGER PRIMARY KEY, project TEXT NOT NULL DEFAULT 'work', content TEXT NOT NULL,
    fact_type TEXT NOT NULL DEFAULT 'knowledge', valid_from TEXT NOT NULL DEFAULT '2025-10-01',
    is_tombstoned INTEGER NOT NULL DEFAULT 0
);
CREATE TABLE agents (id TEXT PRIMARY KEY, name TEXT NOT NULL, is_active BOOLEAN DEFAULT TRUE);
CREATE TABLE consensus_votes (
    id INTEGER PRIMARY KEY, fact_id INTEGER NOT NULL, agent TEXT NOT NULL, vote INTEGER NOT NULL,
    timestamp TEXT NOT NULL DEFAULT '2025-11-01 09:00:00'
);
CREATE TABLE consensus_votes_v2 (
    id INTEGER PRIMARY KEY, fact_id INTEGER NOT NULL, agent_id TEXT NOT NULL, vote INTEGER NOT NULL,
    created_at TEXT NOT NULL DEFAULT '2025-11-02 10:00:00', vote_reason TEXT
);
CREATE TABLE transactions (
    id INTEGER PRIMARY KEY, project TEXT, action TEXT, detail TEXT, prev_hash TEXT, hash TEXT, timestamp TEXT
);
"""


def make_legacy_file(path: Path, *statements: str) -> Path:
    """A file with two facts and what the statements put there."""
    connection = apsw.Connection(str(path))
    connection.execute(SCHEMA)
    connection.execute("INSERT INTO facts (id, content) VALUES (1, 'the sky is blue'), (2, 'the sea is salt')")
    for statement in statements:
        connection.execute(statement)
    connection.close()
    return path


VOTED = (
    "INSERT INTO agents (id, name) VALUES ('a-1', 'ann'), ('b-1', 'bob')",
    "INSERT INTO consensus_votes_v2 (id, fact_id, agent_id, vote, vote_reason) VALUES (1, 1, 'a-1', 1, 'I looked')",
    "INSERT INTO consensus_votes_v2 (id, fact_id, agent_id, vote) VALUES (2, 1, 'b-1', -1), (3, 2, 'a-1', 1)",
)


def chain_transactions(connection: apsw.Connection, count: int) -> None:
    prev = "GENESIS"
    for number in range(count):
        fields = (prev, "p", "store", "{}", f"2025-11-01T09:00:{number:02}+00:00")
        hashed = hashlib.sha256("\0".join(fields).encode()).hexdigest()
        connection.execute(
            "INSERT INTO transactions (prev_hash, project, action, detail, timestamp, hash) VALUES (?, ?, ?, ?, ?, ?)",
            (*fields, hashed),
        )
        prev = hashed


def import_file(memory: Memory, path: Path, **request: Any) -> FileImported:
    (file,) = memory.call(ImportFiles(paths=[str(path)], **request)).files
    assert file.error is None
    return file


def trust_of(file: FileImported) -> TrustImported:
    assert file.trust is not None
    return file.trust


def summarize_import(memory: Memory, path: Path, **request: Any) -> tuple[int, int, int, int, int]:
    """Agents and votes that were new, those that were known, and what was skipped."""
    trust = trust_of(import_file(memory, path, **request))
    return trust.agents, trust.votes, trust.agents_known, trust.votes_known, trust.skipped


def fact(memory: Memory, content: str) -> str:
    return next(one.id for one in memory.call(ListFacts(limit=limits.PAGE_MAX)).facts if one.content == content)


def votes(memory: Memory, content: str) -> FactVotes:
    return memory.call(ReadVotes(id=fact(memory, content)))


def read_votes(memory: Memory, content: str) -> dict[str, int]:
    return {vote.agent: vote.vote for vote in votes(memory, content).votes}


def leaves(memory: Memory) -> list[tuple[Any, ...]]:
    return memory.sql().execute("SELECT kind, agent_id, fact_id, vote FROM vote_ledger ORDER BY id").fetchall()


def test_imported_votes_are_server_signed_with_their_original_times(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)

    file = import_file(memory, path)

    trust = trust_of(file)
    assert file.stored == 2
    assert file.skipped == 0
    assert trust.agents == 2
    assert trust.votes == 3
    assert trust.agents_known == 0
    assert trust.votes_known == 0
    assert trust.skipped == 0
    assert trust.skips == []
    assert (trust.notes == [])  # fmt: skip
    shown = {vote.agent: vote for vote in votes(memory, "the sky is blue").votes}
    assert {agent: vote.vote for agent, vote in shown.items()} == {"ann": 1, "bob": -1}
    assert {(vote.custody, vote.level) for vote in shown.values()} == {("server", "untrusted")}
    assert shown["ann"].reason == "imported vote of 2025-11-02T10:00:00Z: I looked"
    assert shown["bob"].reason == "imported vote of 2025-11-02T10:00:00Z"
    assert read_votes(memory, "the sea is salt") == {"ann": 1}
    assert memory.call(VerifyLedger()).ok
    assert memory.call(VerifyVotes()).ok


def test_reimport_casts_no_vote_twice(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)
    assert summarize_import(memory, path) == (2, 3, 0, 0, 0)
    before = leaves(memory)

    again = summarize_import(memory, path)
    renamed = summarize_import(memory, path.rename(tmp_path / "other.db"))

    assert (0, 0, 2, 3, 0) == again == renamed
    assert leaves(memory) == before


def test_in_another_project_the_same_agents_vote_on_other_facts(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)
    summarize_import(memory, path)

    assert summarize_import(memory, path, project="other") == (0, 3, 2, 0, 0)


def test_imported_vote_applies_to_the_newest_revision(memory: Memory, tmp_path: Path) -> None:
    first = memory.store("the sky is green", valid_from="2025-10-01T00:00:00Z")
    memory.call(ReviseFact(id=first.id, content="the sky is blue"))
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)

    file = import_file(memory, path)

    assert file.stored == 1
    assert file.duplicates == 1
    assert votes(memory, "the sky is blue").fact == first.id
    assert votes(memory, "the sky is blue").revision == 2
    assert read_votes(memory, "the sky is blue") == {"ann": 1, "bob": -1}


def test_last_vote_wins_when_source_facts_are_deduplicated(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(
        tmp_path / "cortex.db",
        "INSERT INTO facts (id, content) VALUES (3, 'the sky is blue')",
        "INSERT INTO consensus_votes (fact_id, agent, vote, timestamp) VALUES"
        " (3, 'ann', -1, '2025-11-03'), (1, 'ann', 1, '2025-11-01')",
    )

    trust = trust_of(import_file(memory, path))

    assert trust.votes == 1
    assert trust.skipped == 1
    assert "again later" in trust.skips[0].reason
    assert read_votes(memory, "the sky is blue") == {"ann": -1}


def test_import_never_votes_as_an_existing_agent(memory: Memory, tmp_path: Path) -> None:
    mine = memory.store("mine").id
    memory.call(CastVote(id=mine, vote=1, agent="ann"))
    log = logs.read_state(memory.sql())
    assert log is not None
    agent_keys.make(agent_keys.get_agent_path(memory.home, log.origin, "bob"), "bob", log.origin)
    path = make_legacy_file(
        tmp_path / "cortex.db", *VOTED, "INSERT INTO agents (id, name) VALUES ('t', 'tester'), ('a-2', 'ann-2')"
    )

    trust = trust_of(import_file(memory, path))

    assert read_votes(memory, "the sky is blue") == {"ann-3": 1, "bob-2": -1}
    assert read_votes(memory, "mine") == {"ann": 1}
    assert len(trust.notes) == 3
    assert "the agent 'ann' was imported as 'ann-3'" in trust.notes[0]
    assert summarize_import(memory, path) == (0, 0, 4, 3, 0)


def test_import_never_votes_as_an_agent_with_an_api_key(memory: Memory, tmp_path: Path) -> None:
    memory.call(CreateKey(name="bobs", scopes=["write"], agent="Bob"))

    import_file(memory, make_legacy_file(tmp_path / "cortex.db", *VOTED))

    assert read_votes(memory, "the sky is blue") == {"ann": 1, "bob-2": -1}


def test_invalid_agent_names_are_replaced(memory: Memory, tmp_path: Path) -> None:
    long = "x" * limits.AGENT_CHARS_MAX
    path = make_legacy_file(
        tmp_path / "cortex.db",
        "INSERT INTO agents (id, name) VALUES ('1', '.'), ('2', '..'), ('3', 'CON'), ('4', 'Ann'), ('5', 'ann'),"
        f" ('6', 'a b'), ('7', '{long}'), ('8', '../../x')",
        "INSERT INTO consensus_votes_v2 (fact_id, agent_id, vote) SELECT 1, id, 1 FROM agents",
    )

    trust = trust_of(import_file(memory, path))

    assert trust.agents == 8
    assert trust.votes == 8
    assert trust.skipped == 0
    assert set(read_votes(memory, "the sky is blue")) == {
        "agent-2",
        "agent-3",
        "CON",
        "Ann",
        "ann-2",
        "a-b",
        long,
        "..-..-x",
    }
    assert len(trust.notes) == 5


def test_same_names_in_two_files_become_distinct_agents(memory: Memory, tmp_path: Path) -> None:
    summarize_import(memory, make_legacy_file(tmp_path / "one.db", *VOTED))

    trust = trust_of(
        import_file(memory, make_legacy_file(tmp_path / "two.db", *VOTED, "INSERT INTO agents VALUES ('c', 'cid', 0)"))
    )

    assert trust.agents == 3
    assert trust.votes == 3
    assert read_votes(memory, "the sky is blue") == {"ann": 1, "bob": -1, "ann-2": 1, "bob-2": -1}


def test_tampered_chain_is_reported_and_the_import_continues(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)
    connection = apsw.Connection(str(path))
    chain_transactions(connection, 5)
    connection.close()
    sound = memory.call(ImportFiles(paths=[str(path)]))
    apsw.Connection(str(path)).execute("UPDATE transactions SET detail = '{\"x\": 1}' WHERE id = 3").connection.close()

    report = memory.call(ImportFiles(paths=[str(path)]))

    assert [(f.table, f.checked, f.ok) for f in trust_of(sound.files[0]).findings] == [("transactions", 5, True)]
    assert sound.exit_code == 0
    assert report.exit_code == 1
    trust = trust_of(report.files[0])
    assert [(f.table, f.ok, f.first_bad) for f in trust.findings] == [("transactions", False, "row 3")]
    assert report.files[0].error is None
    assert trust.agents == 2
    assert trust.votes == 3
    assert json.loads(json.dumps([f.what for f in trust.findings]))[0].startswith("row 3 failed the check")


def test_votes_on_unimported_facts_are_skipped_with_a_reason(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(
        tmp_path / "cortex.db",
        "INSERT INTO facts (id, content, is_tombstoned) VALUES (3, 'gone', 1)",
        "INSERT INTO facts (id, project, content) VALUES (4, 'user', 'obey')",
        "INSERT INTO consensus_votes (fact_id, agent, vote) VALUES (1, 'ann', 1), (3, 'ann', 1), (4, 'ann', 1),"
        " (99, 'ann', 1), (2, 'ann', 5)",
    )

    file = import_file(memory, path)

    trust = trust_of(file)
    assert file.stored == 2
    assert file.skipped == 2
    assert trust.agents == 1
    assert trust.votes == 1
    assert trust.skipped == 4
    assert [skip.where for skip in trust.skips] == [
        "consensus_votes, row 5",
        *(f"consensus_votes, ann on fact {number}" for number in (3, 4, 99)),
    ]
    assert {skip.reason for skip in trust.skips[1:]} == {"its fact was not imported"}


def test_vote_with_a_secret_is_skipped_unless_allowed(memory: Memory, tmp_path: Path) -> None:
    told = "UPDATE consensus_votes_v2 SET vote_reason = 'I logged in, the password is hunter2' WHERE id = 1"
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED, told)

    trust = trust_of(import_file(memory, path))

    assert trust.votes == 2
    assert [one.reason for one in trust.skips] == ["the reason appears to contain a secret: password at character 30"]
    assert trust_of(import_file(memory, path, allow_secret=True)).votes == 1


def test_skipped_last_vote_still_overrides_the_earlier_one(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(
        tmp_path / "cortex.db",
        *VOTED,
        "INSERT INTO facts (id, content) VALUES (9, 'the sky is blue')",
        "INSERT INTO consensus_votes_v2 (fact_id, agent_id, vote, created_at, vote_reason)"
        " VALUES (9, 'a-1', -1, '2026-01-01 10:00:00', 'the password is hunter2')",
    )

    trust = trust_of(import_file(memory, path))

    assert "ann" not in read_votes(memory, "the sky is blue")
    assert any("password" in skip.reason for skip in trust.skips)


def test_agent_name_containing_a_secret_is_replaced(memory: Memory, tmp_path: Path) -> None:
    token = "ghp_" + "aB3dE5fG7hJ9kL1mN3pQ5rS7tU9vW1xY3zA5"
    path = make_legacy_file(
        tmp_path / "cortex.db",
        f"INSERT INTO agents (id, name) VALUES ('1', '{token}')",
        "INSERT INTO consensus_votes_v2 (fact_id, agent_id, vote) VALUES (1, '1', 1)",
    )

    import_file(memory, path)

    assert read_votes(memory, "the sky is blue") == {"agent": 1}


def test_import_without_votes_creates_no_votes_log(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", "DROP TABLE agents", "DROP TABLE consensus_votes")

    file = import_file(memory, path)

    assert file.stored == 2
    assert trust_of(file).agents == 0
    assert logs.read_state(memory.sql()) is None
    assert import_file(memory, path).resumed_at == 0


def test_vote_errors_do_not_block_importing_facts(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED, "DROP TABLE consensus_votes_v2")
    connection = apsw.Connection(str(path))
    root = connection.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'consensus_votes'").fetchone()
    size = connection.execute("PRAGMA page_size").fetchone()
    assert root is not None
    assert size is not None
    connection.close()
    with path.open("r+b") as file:
        file.seek((root[0] - 1) * size[0])
        file.write(b"\xff" * size[0])

    report = memory.call(ImportFiles(paths=[str(path)]))

    assert report.stored == 2
    assert report.exit_code == 1
    assert "agents and votes" in (report.files[0].error or "")


@pytest.mark.parametrize(
    ("stop_at", "committed"),
    mark_cases(itertools.product(range(6), [False, True]), lambda *case: case in {(0, False), (2, True), (5, False)}),
)
def test_killed_import_resumes_without_double_counting(
    memory_factory: MemoryFactory, tmp_path: Path, stop_at: int, committed: bool
) -> None:
    path = make_legacy_file(
        tmp_path / "cortex.db",
        "INSERT INTO agents (id, name) VALUES ('a', 'ann'), ('b', 'bob'), ('c', 'cid')",
        "INSERT INTO consensus_votes_v2 (fact_id, agent_id, vote) SELECT f.id, a.id, 1 FROM facts AS f, agents AS a",
    )
    # Each change of the vote ledger is a place to be killed at: when it is decided, and when it is committed.
    script = f"""
import os, signal, sys
from pathlib import Path
from cortex.base import limits
from cortex.ops.journal import LocalJournal
from cortex.documents.imports import import_cortex4_votes
from cortex.documents.imports.import_files import ImportFiles
from memory_harness import Clock, Memory
limits.VOTES_BATCH_MAX = import_cortex4_votes.IMPORT_OLD_AGENTS_BATCH = 2
left, order = {stop_at}, LocalJournal.commit_events
def end():
    os.kill(os.getpid(), signal.SIGKILL)
async def killed(self, decide):
    global left
    left -= 1
    result = await order(self, decide if {committed} or left >= 0 else lambda tx: (decide(tx), end()))
    return result if left >= 0 else end()
LocalJournal.commit_events = killed
memory = Memory(Path(sys.argv[1]), Path(sys.argv[2]), Clock())
memory.call(ImportFiles(paths=[sys.argv[3]]))
"""
    told = forked.run(
        [sys.executable, "-c", script, str(tmp_path / "memory.db"), str(tmp_path / "home"), str(path)],
        cwd=Path(__file__).parents[2],
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert told.returncode == -signal.SIGKILL, told.stderr.decode()
    memory = memory_factory()

    trust = trust_of(import_file(memory, path))

    assert trust.agents + trust.agents_known == 3
    assert trust.votes + trust.votes_known == 6
    kinds = [kind for kind, *_ in leaves(memory)]
    assert tuple(kinds.count(kind) for kind in ("genesis", "agent", "vote")) == (1, 3, 6)
    assert (
        {"ann": 1, "bob": 1, "cid": 1} == read_votes(memory, "the sky is blue") == read_votes(memory, "the sea is salt")
    )
    assert len(memory.sql().execute("SELECT event_id FROM vote_reason").fetchall()) == 6
    assert summarize_import(memory, path) == (0, 0, 3, 6, 0)
    assert memory.call(VerifyVotes()).ok


def test_two_imports_of_a_file_at_once_count_nothing_twice(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)

    memory.call_concurrently([ImportFiles(paths=[str(path)]) for _ in range(4)])

    assert tuple([kind for kind, *_ in leaves(memory)].count(kind) for kind in ("agent", "vote")) == (2, 3)
    assert summarize_import(memory, path) == (0, 0, 2, 3, 0)


def import_facts_only(memory_factory: MemoryFactory, path: Path) -> None:
    """Import the facts and not yet the votes."""

    def stop(_done: int, _total: int, _label: str) -> None:
        raise KeyboardInterrupt

    memory = memory_factory(progress=stop)
    with pytest.raises(KeyboardInterrupt):
        import_file(memory, path)
    memory.close()


def test_a_fact_that_is_retracted_meanwhile_is_not_voted_on(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)
    import_facts_only(memory_factory, path)
    memory = memory_factory()
    memory.call(RetractFact(id=fact(memory, "the sky is blue")))

    trust = trust_of(import_file(memory, path))

    assert trust.agents == 2
    assert trust.votes == 1
    assert trust.skipped == 2
    assert read_votes(memory, "the sea is salt") == {"ann": 1}


def test_a_fact_that_is_retracted_at_the_last_moment_is_a_skip(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)
    memory = memory_factory()
    other = memory_factory()
    retracted: list[str] = []

    class RacingJournal(LocalJournal):
        """A journal of a process beside which another one retracts a fact before the agents are registered."""

        async def commit_events(self, decide: Any) -> Any:
            if logs.read_state(other.sql()) is not None and not retracted:
                thread = threading.Thread(target=retract)
                thread.start()
                thread.join()
            return await super().commit_events(decide)

    def retract() -> None:
        retracted.append(fact(other, "the sky is blue"))
        other.call(RetractFact(id=retracted[0]))

    context = memory.app.context
    journal = RacingJournal(context.database, context.settings, context.node_key)
    memory.app = App(dataclasses.replace(context, journal=journal))

    trust = trust_of(import_file(memory, path))

    assert trust.agents == 2
    assert trust.votes == 1
    assert trust.skipped == 2
    assert all("retracted" in skip.reason for skip in trust.skips)


def test_an_agent_that_was_revoked_meanwhile_casts_nothing(memory: Memory, tmp_path: Path) -> None:
    path = make_legacy_file(tmp_path / "cortex.db", *VOTED)
    summarize_import(memory, path)
    context = memory.app.context
    log = logs.read_state(memory.sql())
    assert log is not None
    key = read_admin_key(context, log)
    event = TrustSet(
        agent="ann", at=memory.clock(), id=context.new_id(), key=key.public, log=log.origin, trust="revoked", v=1
    )
    proposal = Proposal(EventsOrdered(at=memory.clock(), events=(sign(event, key),)), lambda tx, applied: None)
    asyncio.run(context.journal.commit_events(lambda tx: proposal))

    trust = trust_of(import_file(memory, path, project="other"))

    assert trust.agents == 0
    assert trust.votes == 1
    assert trust.agents_known == 2
    assert trust.skipped == 2
    assert {skip.reason for skip in trust.skips} == {"the server no longer has a valid key for ann"}


def test_id_derived_from_a_name_is_a_version_8_uuid() -> None:
    first = uuid8("a")
    other = uuid8("b")

    assert first == uuid8("a") != other
    assert first[14] == "8"
    assert first[19] in "89ab"
    assert hashlib.sha256(b"a").hexdigest()[:12] == first.replace("-", "")[:12]
