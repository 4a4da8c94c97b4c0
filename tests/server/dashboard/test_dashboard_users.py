"""The dashboard's page of one application user."""

import json
import logging

import pytest
from dashboard_client import Elements, Visitor, read_text
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from test_dashboard_pages import HOSTILE, check_escaped

from cortex.memory.ops.erasure import commands
from cortex.memory.ops.users import requests
from cortex.server.dashboard import user_page
from cortex.server.observe import traces
from cortex.server.observe.middleware import AccessLog, RequestObserver
from cortex.server.rest.metrics import encode_metrics
from memory_harness import Memory

USER = "maria7@example.com"


def teach(memory: Memory, user: str, said: str, learned: str, thread: str = "dinner") -> None:
    memory.call(requests.AddUserMessages(user=user, thread=thread, messages=[{"role": "user", "content": said}]))
    ticket = memory.call(requests.BuildLearningPrompt(user=user)).ticket
    reply = json.dumps({"facts": [{"text": learned, "turn": "U1", "quote": said}]})
    assert memory.call(requests.ApplyLearningReply(user=user, ticket=ticket, reply=reply)).learned


def list_texts(memory: Memory, user: str) -> list[str]:
    return [fact.content for fact in memory.call(requests.ListUserFacts(user=user)).facts]


def read_hidden_fields(page: str) -> dict[str, str]:
    fields = [field for name, field in Elements(page).found if name == "input" and field.get("type") == "hidden"]
    return {str(field["name"]): str(field["value"]) for field in fields}


@pytest.fixture(autouse=True)
def users(memory: Memory) -> None:
    teach(memory, USER, "I cannot eat peanuts", "Is allergic to peanuts")
    teach(memory, "tom", "My hob is an induction hob", "Has an induction hob")


def test_user_has_threads_and_facts_with_quotes(memory: Memory, visitor: Visitor) -> None:
    memory.clock.advance(days=1)
    memory.call(requests.AddUserMessages(user=USER, thread="parcel", messages=["Where is my parcel?"]))
    memory.call(requests.StoreUserFact(user=USER, content="Is on the Family plan", type="plan"))

    shown = read_text(visitor.post("/users", user=USER).text)

    assert "Is allergic to peanuts I cannot eat peanuts Learned from a message" in shown
    assert "Is on the Family plan Stored by the application" in shown
    assert "Where is my parcel?" in shown
    assert "induction" not in shown
    assert "Where is my parcel?" not in visitor.post("/users", user=USER, thread="dinner").text


def test_older_facts_and_their_quotes_are_reached(visitor: Visitor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(user_page, "_LIST_LENGTH", 1)
    monkeypatch.setattr(user_page, "_LISTS_MAX", 1)
    visitor.memory.call(requests.AddUserMessages(user=USER, thread="dinner", messages=["Thank you"]))
    cursor = read_hidden_fields(visitor.post("/users", user=USER).text)["facts_cursor"]

    shown = read_text(visitor.post("/users", user=USER, facts_cursor=cursor).text)

    assert "Is allergic to peanuts I cannot eat peanuts" in shown


def test_export_has_only_this_user(visitor: Visitor) -> None:
    lines = visitor.post("/users", user=USER, action="export").text.splitlines()

    assert {"Is allergic to peanuts", "user: I cannot eat peanuts"} <= {json.loads(line)["content"] for line in lines}
    assert "induction" not in "".join(lines)


def test_large_export_is_refused(visitor: Visitor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(user_page, "DOWNLOAD_BYTES_MAX", 100)

    assert visitor.post("/users", user=USER, action="export").status_code == 413


def test_erasure_asks_first_and_spares_other_users(memory: Memory, visitor: Visitor) -> None:
    question = visitor.post("/users", user=USER, action="ask_to_erase").text
    assert list_texts(memory, USER)

    answer = visitor.post("/users", action="erase", **read_hidden_fields(question))

    assert "Erased the user" in answer.text
    assert list_texts(memory, USER) == []
    assert list_texts(memory, "tom")
    assert visitor.post("/users", user=USER).status_code == 404


def test_incomplete_erasure_is_not_reported_as_done(visitor: Visitor, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail_to_drop(*_arguments: object) -> list[str]:
        return ["cannot write the receipt file"]

    monkeypatch.setattr(commands, "drop_vote_reasons", fail_to_drop)

    shown = read_text(visitor.post("/users", user=USER, action="erase").text)

    assert "The erasure is not complete." in shown
    assert "cannot write the receipt file" in shown
    assert "Erased the user" not in shown


@pytest.mark.parametrize("user", ["tom\u200b", " tom", "%74om", "tom+"])
def test_buttons_name_exactly_the_user_who_was_looked_up(memory: Memory, visitor: Visitor, user: str) -> None:
    memory.call(requests.StoreUserFact(user=user, content="Likes tea"))

    visitor.post("/users", action="erase", **read_hidden_fields(visitor.post("/users", user=user).text))

    assert list_texts(memory, user) == []
    assert list_texts(memory, "tom")


def test_user_with_only_retracted_text_can_be_erased(memory: Memory, visitor: Visitor) -> None:
    fact = memory.call(requests.StoreUserFact(user="eve", content="Likes tea"))
    memory.call(requests.RetractUserFact(user="eve", id=fact.id))

    assert "Erase this user" in visitor.post("/users", user="eve").text
    assert "Likes tea" in visitor.post("/users", user="eve", action="export").text


@pytest.mark.parametrize(
    "key",
    [{"projects": ["shop"]}, {"projects": ["shop"], "read_projects": ["users/*"]}],
)
def test_key_without_the_user_is_refused(memory: Memory, key: dict[str, list[str]]) -> None:
    visitor = Visitor(memory).enter(**key)

    for action in ("show", "export", "erase"):
        answer = visitor.post("/users", user=USER, action=action)

        assert answer.status_code == 403
        assert "peanuts" not in answer.text
    assert list_texts(memory, USER)


def test_other_sites_cannot_erase(visitor: Visitor) -> None:
    assert visitor.post("/users", "http://localhost:81", user=USER, action="erase").status_code == 403


def test_users_text_stays_text(memory: Memory, visitor: Visitor) -> None:
    for text in HOSTILE:
        message = {"role": "user", "name": text[:30], "content": f"{text} \u202e"}
        memory.call(requests.AddUserMessages(user=text, thread=text, messages=[message]))
        memory.call(requests.StoreUserFact(user=text, content=text))

        for fields in ({}, {"action": "ask_to_erase"}, {"prefix": text}, {"facts_cursor": text}):
            answer = visitor.post("/users", user=text, **fields)

            assert answer.status_code < 500
            assert "\u202e" not in answer.text
            check_escaped(answer.text, text)


def test_id_stays_out_of_urls_headers_logs_metrics_and_traces(
    memory: Memory, visitor: Visitor, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    spans = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))

    with traces.use_tracer_provider(provider) as wrap:
        visitor.dashboard = RequestObserver(wrap(visitor.dashboard), AccessLog())  # type: ignore[assignment]
        answers = [
            visitor.post("/users", user=USER, action=action)
            for action in ("show", "export", "ask_to_erase", "unknown", "erase", "show")
        ]
        visitor.cookies.clear()
        answers.append(visitor.post("/users", user=USER))

    elements = [field for answer in answers for _, field in Elements(answer.text).found]
    assert [answer.status_code for answer in answers] == [200, 200, 200, 400, 200, 404, 303]
    assert "<title>App users" in answers[0].text
    assert "user.erase" in {span.name for span in spans.get_finished_spans()}
    assert "maria7" not in repr([(field.get("href"), field.get("action")) for field in elements])
    assert "maria7" not in repr([answer.headers.raw for answer in answers])
    assert "maria7" not in repr([vars(record) for record in caplog.records])
    assert "maria7" not in "".join(span.to_json() for span in spans.get_finished_spans())
    assert b"maria7" not in encode_metrics({}).body
