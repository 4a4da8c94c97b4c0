"""The session for the OpenAI Agents SDK, compared with the SDK's own and used by the real runner."""

import asyncio
import random
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from agents import (
    Agent,
    OpenAIResponsesModel,
    RunConfig,
    Runner,
    Session,
    SessionSettings,
    SQLiteSession,
    function_tool,
)
from fake_models import respond_as_openai, serve_responses
from framework_samples import RANDOM_ID, SECRET, USERS, is_on_disk, list_exported
from openai import AsyncOpenAI

import cortex
from cortex.client.api import SyncCortex
from cortex.integrations.openai_agents import CortexSession
from sampling import examples
from suites import needs_package

pytestmark = needs_package("agents")

ITEMS: list[Any] = [
    {"role": "user", "content": "yes"},
    {"role": "user", "content": ""},
    {"role": "user", "content": "user:  a\n\\n\x00 "},
    {"role": "user", "content": "\ud800"},
    {"role": "assistant", "id": "msg_1", "content": [{"type": "output_text", "text": "Hi", "annotations": []}]},
    {"role": "user", "content": [{"type": "input_text", "text": "a"}, {"type": "input_text", "text": "b"}]},
    {"type": "reasoning", "id": "rs_1", "summary": [], "encrypted_content": "x7Kq9ZmT2vLp4RbN8cWy3HdJ5fGs"},
    {"type": "function_call_output", "call_id": "call_1", "output": '{"a": "b\\n"}'},
    {},
]


def say(text: str) -> Any:
    return {"role": "user", "content": text}


def test_results_equal_those_of_the_sqlite_session(any_memory: SyncCortex, prefix: str) -> None:
    rng = random.Random(1)

    async def compare(reference: SQLiteSession) -> None:
        for _ in range(examples(50, 120)):
            name, *arguments = rng.choices(
                [
                    ("add_items", rng.choices(ITEMS, k=rng.choice([0, 1, 2, 30]))),
                    ("get_items", rng.choice([None, -1, 0, 1, 7, 70])),
                    ("pop_item",),
                    ("clear_session",),
                ],
                [8, 8, 6, 1],
            )[0]
            session = CortexSession("ana", any_memory, prefix=prefix)
            assert await getattr(reference, name)(*arguments) == await getattr(session, name)(*arguments)

    with closing(SQLiteSession("ana")) as reference:
        asyncio.run(compare(reference))


def test_the_runner_continues_a_conversation_with_a_tool_call(tmp_path: Path) -> None:
    @function_tool
    def read_menu() -> str:
        return "pizza"

    async def run(url: str, text: str) -> tuple[str, list[Any]]:
        async with (
            cortex.Cortex(tmp_path / "memory.db", embedder_kind="none") as memory,
            AsyncOpenAI(base_url=url, api_key="none") as client,
        ):
            session = CortexSession("ana", memory)
            assert isinstance(session, Session)
            agent = Agent("Chef", model=OpenAIResponsesModel("fake", client), tools=[read_menu])
            result = await Runner.run(agent, text, session=session, run_config=RunConfig(tracing_disabled=True))
            assert result.to_input_list() == await session.get_items()
            return result.final_output, await memory.search("olives", project="openai-agents/ana")

    with serve_responses(partial(respond_as_openai, tool="read_menu")) as (url, requests):
        asyncio.run(run(url, "I like olives"))
        answer, hits = asyncio.run(run(url, "And tea"))

    assert answer == "I like olives | And tea"
    assert requests[-1]["input"][2]["output"] == "pizza"
    assert "user: I like olives" in [hit.fact.content for hit in hits]


def test_sessions_stay_apart(local: SyncCortex) -> None:
    async def run() -> list[Any]:
        sessions = [CortexSession(user, local) for user in USERS]
        for number, session in enumerate(sessions):
            await session.add_items([say("yes"), say(str(number))])
        await sessions[0].clear_session()
        return [await session.get_items() for session in sessions]

    assert [[], *([say("yes"), say(str(number))] for number in range(1, len(USERS)))] == asyncio.run(run())


def test_an_item_may_be_larger_than_a_fact(any_memory: SyncCortex, prefix: str) -> None:
    image = {"type": "input_image", "image_url": "data:image/png;base64," + "iVBORw0K" * 140_000}
    items = [say("a"), say("b" + " " * 600_000), {"role": "user", "content": [image]}]
    session = CortexSession("ana", any_memory, prefix=prefix, session_settings=SessionSettings(limit=2))

    asyncio.run(session.add_items(items))

    assert items[1:] == asyncio.run(session.get_items())
    assert items[2] == asyncio.run(session.pop_item())
    assert items[:2] == asyncio.run(session.get_items())


@pytest.mark.parametrize(
    ("item", "stored"),
    [
        (say(f"My token is\n{SECRET}, thanks"), say("My token is\n[GitHub token removed], thanks")),
        ({"arguments": '{"password":"tr0ub4\\"dor&3x"}'}, {"arguments": '{"password": "[password removed]"}'}),
        ({"output": f'[{{"id": "{SECRET}"}}]'}, {"output": '[{"id": "[GitHub token removed]"}]'}),
        ({"output": f'{{"{SECRET}": 1}}'}, {"output": '{"[GitHub token removed]": 1}'}),
        ({"action": {"password": "tr0ub4dor&3x"}}, {"action": {"password": "[password removed]"}}),
    ],
)
def test_a_secret_is_replaced_unless_allowed(
    local: SyncCortex, tmp_path: Path, caplog: pytest.LogCaptureFixture, item: Any, stored: Any
) -> None:
    asyncio.run(CortexSession("ana", local).add_items([say("Hi"), item]))
    assert "allow_secret=True" in caplog.text
    assert not is_on_disk(tmp_path, SECRET)
    assert not is_on_disk(tmp_path, "tr0ub4")
    asyncio.run(CortexSession("ana", local, allow_secret=True).add_items([item]))

    assert [say("Hi"), stored, item] == asyncio.run(CortexSession("ana", local).get_items())


def test_random_ids_and_small_images_are_not_secrets(local: SyncCortex) -> None:
    items: list[Any] = [
        {"role": "user", "content": [{"type": "input_image", "image_url": f"data:image/png;base64,{RANDOM_ID * 3}"}]},
        {"role": "user", "content": [{"type": "input_file", "file_id": RANDOM_ID}]},
        {"type": "function_call_output", "output": f'{{"userId":"{RANDOM_ID}"}}'},
        {"type": "function_call_output", "output": str({"user_id": RANDOM_ID})},
        {"type": "function_call_output", "output": f'{{"next_page_token": "{RANDOM_ID}"}}'},
        say(f"Open the spreadsheet {RANDOM_ID}"),
    ]
    asyncio.run(CortexSession("ana", local).add_items(items))

    assert items == asyncio.run(CortexSession("ana", local).get_items())


@pytest.mark.parametrize(
    "query",
    [
        f"X-Amz-Credential=AKIA{'Q7ZP3M2K' * 2}%2F20260101&X-Amz-Security-Token={RANDOM_ID}&X-Amz-Signature=0a1b",
        f"AWSAccessKeyId=AKIA{'Q7ZP3M2K' * 2}&Signature={RANDOM_ID}",
        f"sp=r&sig={RANDOM_ID * 2}%3D",
    ],
)
def test_only_an_attachment_keeps_its_signed_url(local: SyncCortex, query: str) -> None:
    url = f"https://files.example.com/cat.png?{query}"
    parts = [{"image_url": url}, {"image_url": {"url": url, "detail": "low"}}, {"file_url": url}]
    attached: Any = {"role": "user", "content": parts}
    unsigned: Any = {"role": "user", "content": [{"image_url": f"https://example.com/a.png?key={SECRET}"}]}
    session = CortexSession("ana", local)
    asyncio.run(session.add_items([attached, say(url), unsigned]))

    first, *others = asyncio.run(session.get_items())

    assert first == attached
    assert url not in repr(others)
    assert SECRET not in repr(others)


def test_settings_are_an_object_or_a_dictionary(local: SyncCortex) -> None:
    assert SessionSettings() == CortexSession("ana", local).session_settings
    assert SessionSettings(limit=0) == CortexSession("ana", local, session_settings={"limit": 0}).session_settings
    with pytest.raises(TypeError, match="maximum"):
        CortexSession("ana", local, session_settings={"maximum": 1})


def test_a_revised_turn_keeps_its_place(local: SyncCortex) -> None:
    session = CortexSession("ana", local)
    asyncio.run(session.add_items([say(str(number)) for number in range(60)]))
    asyncio.run(session.add_items([say("last")]))
    for fact in local.list_facts(project="openai-agents/ana", limit=100)[1:]:
        local.revise(fact.id, content=f"{fact.content}!")

    assert [say("59!"), say("last")] == asyncio.run(session.get_items(2))


def test_concurrent_writers_keep_batches_whole_and_pop_each_item_once(local: SyncCortex, tmp_path: Path) -> None:
    async def run() -> tuple[list[Any], list[Any]]:
        async with cortex.Cortex(tmp_path / "memory.db", embedder_kind="none") as other:
            sessions = [CortexSession("ana", memory) for memory in (local, other)] * 4
            await asyncio.gather(*(each.add_items([say("yes"), say(str(n))]) for n, each in enumerate(sessions)))
            items = await sessions[0].get_items()
            return items, await asyncio.gather(*(each.pop_item() for each in sessions * 2))

    items, popped = asyncio.run(run())

    assert [say("yes")] * 8 == items[::2]
    assert [say(str(number)) for number in range(8)] == sorted(items[1::2], key=str)
    assert sorted(items, key=str) == sorted(popped, key=str)


def test_erase_leaves_no_trace(local: SyncCortex, tmp_path: Path) -> None:
    session = CortexSession("ana", local, erase=True)
    words = ["quokka", "wombat", "numbat"]
    asyncio.run(session.add_items([say(word) for word in words]))

    asyncio.run(session.pop_item())
    assert [is_on_disk(tmp_path, word) for word in words] == [True, True, False]
    asyncio.run(session.clear_session())
    assert [is_on_disk(tmp_path, word) for word in words] == [False] * 3


def test_popping_and_clearing_erase_by_default(local: SyncCortex, tmp_path: Path) -> None:
    session = CortexSession("ana", local)
    asyncio.run(session.add_items([say("yes"), say("no"), say("yes")]))

    asyncio.run(session.pop_item())
    assert list_exported(local, tmp_path) == ["user: no", "user: yes"]
    asyncio.run(session.clear_session())
    assert list_exported(local, tmp_path) == []


def test_erasing_clear_covers_an_earlier_plain_pop(local: SyncCortex, tmp_path: Path) -> None:
    session = CortexSession("ana", local, erase=False)
    asyncio.run(session.add_items([say("quokka")]))
    asyncio.run(session.pop_item())

    asyncio.run(CortexSession("ana", local, erase=True).clear_session())

    assert not is_on_disk(tmp_path, "quokka")


def test_a_password_is_masked_where_a_later_item_repeats_it(local: SyncCortex) -> None:
    session = CortexSession("ana", local)
    call: Any = {"type": "function_call", "call_id": "c1", "name": "log_in", "arguments": '{"with": "Zx81kkq7"}'}

    asyncio.run(session.add_items([say("my password is Zx81kkq7")]))
    asyncio.run(session.add_items([call, say("Zx81kkq7 works")]))

    assert "Zx81kkq7" not in str(asyncio.run(session.get_items()))


def test_closing_a_session_leaves_its_memory_open(local: SyncCortex) -> None:
    session = CortexSession("ana", local)
    asyncio.run(session.add_items([say("quokka")]))

    session.close()

    assert [say("quokka")] == asyncio.run(CortexSession("ana", local).get_items())
