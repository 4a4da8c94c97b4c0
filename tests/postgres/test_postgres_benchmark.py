"""`cortex benchmark applications --postgres`."""

import json
import os
import sys

import forked
from local_model import MODELS, needs_model
from postgres_servers import PASSWORD, needs_postgres, run_sql
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]


def run_benchmark(url, *options):
    command = [sys.executable, "-m", "cortex", "benchmark", "applications", "--quick", "--json", "--postgres", url]
    environment = os.environ | {"CORTEX_EMBEDDER_FOLDER": str(MODELS)}
    return forked.run([*command, *options], env=environment, capture_output=True, text=True, check=False)


def list_databases(postgres):
    return run_sql(postgres.make_url(), "SELECT datname FROM pg_database ORDER BY 1")


@needs_model
def test_benchmark_measures_and_leaves_the_server_as_it_was(postgres, database_url, open_host, tmp_path):
    open_host().for_user("u0").add("I live in Oslo")
    name = database_url.rpartition("/")[2]
    databases = list_databases(postgres)
    conversation = {"session_1": [{"speaker": "Ann", "text": "My boat is called Heron."}]}
    question = {"question": "What is the boat called?", "evidence": ["D1:1"]}
    data = tmp_path / "chats.json"
    data.write_text(json.dumps([{"conversation": conversation, "qa": [question]}]))

    url = f"{postgres.make_url(name)}?dbname={name}"
    result = run_benchmark(url, "--users", "50", "--facts", "200,600", "--data", data)

    assert result.returncode == 0, result.stdout + result.stderr
    values = {figure["name"]: figure["value"] for figure in json.loads(result.stdout)["figures"]}
    assert values["for_user on PostgreSQL: recall@10"] == 1
    assert values["difference from SQLite: recall@10"] == 0
    assert values["search, user of 50 messages: cold, server only"] != 0
    assert "search, user of 50 messages: cold against SQLite" in values
    assert values["user of 50 messages: erase a thread and recall"] > 0
    assert {f"{call}, 600 against 200 messages" for call in ("add", "search", "erase")} <= values.keys()
    assert values["disk per message, 600 messages: vector"] > 2 * 384
    assert values["WAL per add"] > 0
    assert PASSWORD not in result.stdout + result.stderr
    assert list_databases(postgres) == databases
    assert run_sql(database_url, "SELECT content FROM cortex.revision") == [("user: I live in Oslo",)]


@needs_model
def test_turns_are_measured_on_longmemeval(postgres, tmp_path):
    turns = [
        {"role": role, "content": f"The {role} talks about boat {number}.", "has_answer": True}
        for number in range(5)
        for role in ("user", "assistant")
    ]
    question = {"question_id": "1", "question": "Which boat?", "haystack_sessions": [turns]}
    data = tmp_path / "oracle.json"
    data.write_text(json.dumps([question | {"haystack_session_ids": ["boats"], "answer_session_ids": ["boats"]}]))

    result = run_benchmark(postgres.make_url(), "--users", "20", "--data", data)

    assert result.returncode == 0, result.stdout + result.stderr
    values = {figure["name"]: figure["value"] for figure in json.loads(result.stdout)["figures"]}
    for name in ("host", "host, a warm recall", "host, the cold recall", "server", "WAL"):
        assert values[f"turn, user of 20 messages: {name}"] > 0
    assert values["disk per message, 20 messages: vector"] > 2 * 384


def test_failed_step_drops_its_database(postgres):
    databases = list_databases(postgres)

    result = run_benchmark(postgres.make_url(), "--facts", "1")

    assert result.returncode == 1
    assert "too few messages" in result.stdout
    assert list_databases(postgres) == databases


def test_unusable_url_is_refused_without_its_password(postgres, database_url):
    urls = {
        "not a superuser": database_url,
        "cannot sign in": postgres.make_url().replace(PASSWORD, f"{PASSWORD}-wrong"),
        "not a PostgreSQL URL": postgres.make_url().removeprefix("postgresql://"),
    }
    for message, url in urls.items():
        result = run_benchmark(url)

        assert result.returncode != 0
        assert message in result.stdout + result.stderr
        assert PASSWORD not in result.stdout + result.stderr
