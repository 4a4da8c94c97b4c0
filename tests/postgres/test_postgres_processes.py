"""A memory on PostgreSQL across forks, when it is closed, and when its process exits."""

import os
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import httpx2
import psycopg
import pytest

from cortex.errors import Invalid
from postgres_servers import SIGNING_KEY, WAIT_SECONDS, needs_postgres, run_sql, wait_for_sessions, wait_until
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

OPENING = """
import asyncio, os, sys, threading, warnings
import cortex
from cortex.memory.embed.stub import WordEmbedder

warnings.simplefilter("error", ResourceWarning)
warnings.filterwarnings("ignore", ".*multi-threaded")
memory = cortex.open(embedder=WordEmbedder())
user = memory.for_user("ana")
user.add("opened")
"""
FORKING = """
def chat(view):
    while not stopped.is_set():
        view.add("busy", thread="background")
        view.search("busy")
        memory.list_users()

def run_child(depth):
    if child := os.fork():
        assert os.waitpid(child, 0)[1] == 0
        return
    user.add("child")
    assert user.search("child", mode="semantic")
    if depth:
        run_child(depth - 1)
        memory.close()
    sys.exit()

stopped = threading.Event()
threads = [threading.Thread(target=chat, args=[memory.for_user(name)], daemon=True) for name in ("ana", "bo")]
for thread in threads:
    thread.start()
for depth in range(2):
    run_child(depth)
    user.add("parent")
stopped.set()
for thread in threads:
    thread.join()
"""
SERVICE = """
def application(environ, start_response):
    user.add(environ["PATH_INFO"])
    start_response("200 OK", [])
    return [str(os.getpid()).encode()]
"""
EXITING = """
unclosed = cortex.Cortex(embedder=WordEmbedder())
asyncio.run(unclosed.for_user("ana").add([f"message {number}" for number in range(20)]))
"""
SESSIONS = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'cortex'"


@pytest.fixture
def environment(database_url):
    return os.environ | {"CORTEX_DB": database_url, "CORTEX_SIGNING_KEY": SIGNING_KEY}


def run_quiet_script(script, environment):
    command = [sys.executable, "-c", OPENING + script]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
    assert result.stderr == ""
    assert result.returncode == 0


def test_fork_while_other_threads_are_in_calls(environment, open_host):
    run_quiet_script(FORKING, environment)
    user = open_host().for_user("ana")
    texts = [message.content for message in user.list_messages().messages]
    assert texts == ["opened", "child", "parent", "child", "child", "parent"]
    assert user.verify().ok


def test_gunicorn_preloads_the_memory(environment, open_host, tmp_path):
    (tmp_path / "chat.py").write_text(OPENING + SERVICE)
    # Requests wait in the socket's backlog until a worker has started.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        options = ["--preload", "--workers=2", "--max-requests=2", f"--bind=fd://{listener.fileno()}"]
        command = [sys.executable, "-m", "gunicorn", *options, "chat"]
        server = subprocess.Popen(command, cwd=tmp_path, env=environment, pass_fds=[listener.fileno()])
    try:
        with httpx2.Client(base_url=url, timeout=WAIT_SECONDS, trust_env=False) as client:
            workers = {client.post(f"/{number}").raise_for_status().text for number in range(5)}
    finally:
        server.terminate()
        server.wait()
    user = open_host().for_user("ana")
    assert server.returncode == 0
    assert len(workers) >= 3
    assert len(user.export()) == 6
    assert user.verify().ok


def test_exit_without_close_is_clean(environment, database_url, open_host):
    run_quiet_script(EXITING, environment)
    wait_until(lambda: not run_sql(database_url, SESSIONS))
    abandoned = "SELECT sessions_abandoned FROM pg_stat_database WHERE datname = current_database()"
    assert run_sql(database_url, abandoned) == [(0,)]
    assert len(open_host().for_user("ana").export()) == 21


def test_close_lets_a_write_finish_and_releases_everything(database_url, open_host):
    threads_before = set(threading.enumerate())
    memory = open_host()
    user = memory.for_user("ana")
    with ThreadPoolExecutor(1) as threads, psycopg.connect(database_url) as blocker:
        blocker.execute("LOCK cortex.entry IN SHARE MODE")
        adding = threads.submit(user.add, "during")
        wait_for_sessions(database_url, "wait_event_type = 'Lock'")
        memory.close()
    with pytest.raises(Invalid, match="the memory is closed"):
        user.add("after")
    wait_until(lambda: not run_sql(database_url, SESSIONS))
    wait_until(lambda: set(threading.enumerate()) <= threads_before)
    assert [fact.id for fact in open_host().for_user("ana").export()] == [adding.result().facts[0].id]
