"""`install` and discovery return before their facts are embedded."""

import socket
from contextlib import closing

import pytest
from tests.resident.machines import Machine, wait_until
from tests.sessions.learning.transcript_files import write_transcript

import local_model
from cortex.base.system import file_lock
from cortex.cli import background_embedding

pytestmark = local_model.needs_model
DISCOVER = ("import", "--discover", "--yes")


@pytest.fixture
def machine(tmp_path):
    with closing(Machine(tmp_path, model=True)) as machine:
        (machine.work / ".git").mkdir()
        sections = (f"## Shop {number}\n\nShop {number} opens at noon\n" for number in range(50))
        (machine.work / "CLAUDE.md").write_text("\n".join(sections))
        yield machine


def count_pending(machine):
    status = machine.run_alone("status", "--json").read_json()
    return status["pending"] + (status["private_pending"] or 0)


def hold_embedding_lock(machine):
    """Stand in for an earlier import's process, for which a new one waits."""
    return file_lock.try_optional_lock(str(machine.home / "embedding.lock"))


def test_install_leaves_notes_and_turns_to_the_background(machine):
    write_transcript(machine.folder, machine.work, [("No invoices on Mondays.", "Understood.")])
    with hold_embedding_lock(machine):
        outcome = machine.run("install", "--client", "claude-code", "--notes", "--keep-conversations")
        assert outcome.code == 0
        assert b"0 of 51 facts and turns so far, in the background" in machine.run_alone("status").out

    wait_until(lambda: count_pending(machine) == 0)

    assert b"embedding" not in machine.run_alone("status").out
    assert b"Mondays" in machine.run_alone("search", "when to bill customers").out


def test_discovery_embeds_in_the_background(machine):
    assert b"in the background" in machine.run(*DISCOVER).err

    wait_until(lambda: count_pending(machine) == 0)


def test_conversations_alone_start_nothing_for_an_http_embedder(machine):
    write_transcript(machine.folder, machine.work, [("No invoices on Mondays.", "Understood.")])
    embedder = {"KIND": "http", "MODEL": "unused", "URL": "http://127.0.0.1:9/v1"}
    machine.environ |= {f"CORTEX_EMBEDDER_{name}": value for name, value in embedder.items()}

    assert machine.run("install", "--client", "claude-code", "--keep-conversations").code == 0
    assert not (machine.home / "embedding.lock").exists()


def test_stop_ends_it_and_status_says_how_to_finish(machine):
    machine.environ |= {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_MODEL": "silent"}
    with socket.create_server(("127.0.0.1", 0)) as silent:
        machine.environ["CORTEX_EMBEDDER_URL"] = f"http://127.0.0.1:{silent.getsockname()[1]}/v1"
        machine.run(*DISCOVER)
        with silent.accept()[0]:
            stopped = machine.run_alone("stop", "--json").read_json()

    assert stopped["embedding"] is True
    assert not background_embedding.is_running(machine.home)
    assert b"until you run `cortex embed`" in machine.run_alone("status").out


@pytest.mark.parametrize(("options", "resident"), [(["--json"], "on"), ([], "off")])
def test_program_or_machine_without_background_processes_waits(machine, options, resident):
    machine.run(*DISCOVER, *options, env={"CORTEX_RESIDENT": resident})

    assert count_pending(machine) == 0
    assert not (machine.home / "embedding.lock").exists()
