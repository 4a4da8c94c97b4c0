"""`doctor` compares the language of users' messages with the embedding model, on both stores."""

import pytest

from cortex.postgres import overview
from local_model import MODELS, needs_model
from postgres_servers import needs_postgres
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres, needs_model]

CHATS = {
    "English": ["I moved to Leeds with my sister", "What should I cook tonight?", "My café opens at nine", "Thanks!"],
    "Spanish": ["Me mudé a Sevilla con mi hermana", "¿Qué puedo cocinar esta noche?", "Mi perro se llama Toby", "Vale"],
    "Chinese": ["我和姐姐搬到了成都", "今晚我该做什么菜", "我的狗叫豆豆", "谢谢"],
}


def check_languages(memory):
    [check] = [check for check in memory.doctor().checks if check.name == "languages"]
    return check


@pytest.mark.parametrize("language", CHATS)
def test_both_stores_give_the_same_advice(open_host, database_url, tmp_path, language):
    checks = []
    for location in (tmp_path / "chat.db", database_url):
        memory = open_host(location, embedder=None, embedder_folder=MODELS)
        for user in ("ana", "bob"):
            memory.for_user(user).add(CHATS[language])
        checks.append(check_languages(memory))

    on_sqlite, on_postgres = checks
    assert on_postgres == on_sqlite
    assert on_postgres.is_routine == (language == "English")
    assert ("cortex model pull" in on_postgres.found) == (language != "English")
    assert [text for text in CHATS[language] if text in on_postgres.found] == []


def test_another_model_gets_no_advice(open_host):
    memory = open_host()
    memory.for_user("ana").add(CHATS["Chinese"])

    assert check_languages(memory).is_routine


def test_sample_of_a_large_database_reaches_its_later_users(open_host, monkeypatch):
    writer = open_host(embedder=None, embedder_kind="none")
    for language in ("English", "Chinese"):
        writer.for_user(language).add([f"{CHATS[language][0]} {number}" for number in range(500)])
    monkeypatch.setattr(overview, "_SAMPLED_ROWS_MAX", 600)

    assert "not English" in check_languages(open_host(embedder=None, embedder_folder=MODELS)).found
