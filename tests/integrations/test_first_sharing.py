"""Sessions that were saved with their prompts become private before anybody else can read the database."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.hooks.homes import Home
from tests.sessions.agent_sessions import AgentSession

import cortex
from cortex.errors import Conflict
from nodes import Node
from suites import needs_program

MOVED = "1 saved agent session moved to the private database"


def save(home: Home, name: str = "first") -> AgentSession:
    session = AgentSession(home, name)
    session.ask("Stream the ledger export, because Quokka Jones is about to be fired")
    session.edit("export.py")
    session.answer("The writer now takes one row at a time.")
    session.end()
    home.save()
    return session


def save_with_prompt(home: Home) -> AgentSession:
    """Save a session, and give its episode the title that release 0.4.0 gave it."""
    session = save(home)
    (episode,) = home.episodes()
    with home.open() as memory:
        memory.revise(episode.id, content="Quokka Jones is about to be fired\n" + episode.content.partition("\n")[2])
    return session


def initialize(home: Home) -> str:
    with home.open() as memory:
        return memory.init().api_key


@contextmanager
def serve(home: Home) -> Iterator[str]:
    with home.start("serve", "--port", "0") as process:
        try:
            url = process.stdout.readline().decode().strip()
            assert url, process.stderr.read()
            yield url
        finally:
            process.terminate()
            (home.folder / "server.log").write_bytes(process.communicate(timeout=60)[1])


def read_as_colleague(url: str, key: str, folder: Path) -> str:
    with cortex.open(url, key=key, project="here", home=folder / "colleague") as memory:
        facts = list(memory.list_facts())
        return f"{memory.recall().text} {facts} {[memory.history(fact.id) for fact in facts]}"


def read_private(home: Home) -> str:
    return " ".join(fact.content for fact in home.private_facts())


def test_new_api_key_moves_earlier_prompts(home: Home) -> None:
    save_with_prompt(home)
    home.store("Exports are streamed")

    output = home.run("key", "create", "--name", "ben")

    assert MOVED in output
    assert b"Quokka" not in (home.cortex_home / "cortex.db").read_bytes()
    assert "Quokka" in read_private(home)
    assert "Quokka" in home.run("recall")
    with serve(home) as url:
        seen = read_as_colleague(url, output.split()[0], home.folder)
    assert "Exports are streamed" in seen
    assert "Quokka" not in seen


def test_sessions_without_prompts_stay_shared(home: Home) -> None:
    home.open().close()
    home.run("key", "create", "--name", "ben")
    save(home)

    assert "private" not in home.run("key", "create", "--name", "cy")
    assert home.private_facts() == []


def test_moved_session_continues_in_the_private_database(home: Home) -> None:
    session = save_with_prompt(home)
    home.run("key", "create", "--name", "ben")

    session.ask("Now quote the semicolons for Quokka")
    session.edit("quoting.py")
    session.answer("Semicolons are quoted.")
    session.end()

    assert len(home.episodes()) == 1
    assert "Semicolons are quoted" in read_private(home)


def test_key_from_init_reads_no_prompts(home: Home) -> None:
    key = initialize(home)
    save_with_prompt(home)

    with serve(home) as url:
        save(home, "second")
        seen = read_as_colleague(url, key, home.folder)

    assert "one row at a time" in seen
    assert "Quokka" not in seen
    assert MOVED in (home.folder / "server.log").read_text()


def test_server_without_keys_keeps_prompts_until_init(home: Home) -> None:
    save_with_prompt(home)

    with serve(home) as url:
        assert home.private_facts() == []
        key = initialize(home)
        save(home, "second")
        seen = read_as_colleague(url, key, home.folder)

    assert "Quokka" not in seen
    assert "Quokka" in read_private(home)


def test_server_with_sign_in_has_no_prompts(home: Home) -> None:
    save_with_prompt(home)
    sign_in = {
        "CORTEX_SERVE_PUBLIC_URL": "http://127.0.0.1:8484",
        "CORTEX_OIDC_ISSUER": "http://127.0.0.1:8484/issuer",
        "CORTEX_OIDC_CLIENT_ID": "cortex",
        "CORTEX_OIDC_RULES": "group:dev write *",
    }
    home.environ |= sign_in

    with serve(home):
        home.environ = {name: value for name, value in home.environ.items() if name not in sign_in}
        save(home, "second")

    assert b"Quokka" not in (home.cortex_home / "cortex.db").read_bytes()
    assert "Quokka" in read_private(home)


def test_hub_gets_no_prompts_with_shared_episodes(home: Home, own_node: Node) -> None:
    save_with_prompt(home)

    with home.open() as memory:
        notes = memory.set_hub(own_node.url, key=own_node.key, episodes="shared").notes
        memory.sync_hub()

    assert MOVED in " ".join(notes)
    assert "Quokka" not in read_as_colleague(own_node.url, own_node.key, home.folder)


@needs_program("etcd")
def test_new_cluster_gets_no_prompts(home: Home) -> None:
    save_with_prompt(home)

    with home.open() as memory:
        assert MOVED in " ".join(memory.cluster_init().notes)

    assert b"Quokka" not in (home.cortex_home / "cortex.db").read_bytes()


def test_key_is_refused_if_prompts_cannot_be_moved(home: Home, own_node: Node) -> None:
    content = "Fire Quokka Jones\nSession in Claude Code\nOutcome: “The writer takes one row at a time.”"
    with cortex.open(own_node.url, key=own_node.key, project="here", home=home.folder / "admin") as admin:
        key = admin.create_key(name="ana", scopes=["write"]).secret
        with cortex.open(own_node.url, key=key, project="here", home=home.folder / "ana") as ana:
            fact = ana.store(content, type="episode", key="session 12345678")

        with pytest.raises(Conflict, match="prompts that are quoted in 1 saved agent session") as refusal:
            admin.create_key(name="ben")
        admin.create_key(name="cy", projects=["other"])
        with pytest.raises(Conflict, match="prompts"):
            admin.update_key(id="cy", read_projects=["here"])

        assert fact.id[-8:] in refusal.value.hint
        assert "ben" not in [key.name for key in admin.keys().keys]
        admin.forget(fact.id)
        admin.create_key(name="ben")
