"""The turns, limits and status of background learning. The tests take its turns one by one, and set its clock."""

import asyncio
import os
import subprocess
import sys
import threading
import time
from functools import partial

import pytest
from learning_hosts import STORES, create_database, list_items, list_learned_items, open_host, read_items
from mock_model import RawResponse, serve_replies
from msgspec import structs

import cortex
import forked
from cortex.base import times, token_count
from cortex.client import background_learning
from cortex.memory.ops.erasure import commands
from cortex.sessions.learned import queue
from cortex.sessions.learning import background
from earlier_releases import use_release
from postgres_servers import SIGNING_KEY, needs_postgres, run_sql, wait_until
from user_stores import list_stored

PAUSE = 300
HOUR = 3_600
DAY = 86_400


class Chat:
    """A database, a model that records its prompts, and a clock that starts at the next midnight."""

    def __init__(self, memory, settings):
        self.memory = memory
        self.prompts = []
        self.reply = read_items
        self.settings = settings
        self._offset_seconds = DAY - int(time.time()) % DAY

    def time_ns(self):
        return time.time_ns() + self._offset_seconds * 10**9

    def say(self, user, *items, **fields):
        self.memory.for_user(user).add([{"role": "user", "content": f"I own {item}", **fields} for item in items])

    def wait(self, seconds):
        self._offset_seconds += seconds

    def learn(self, after=PAUSE + 1, model=None, **settings):
        """Let time pass, take every turn that is due, and return the items in each prompt."""
        self.wait(after)
        first = len(self.prompts)
        settings = structs.replace(self.settings, **settings)
        site = asyncio.run(background_learning._find_site(self.memory._lifetime.app))
        site = site._replace(queue=queue.LearningQueue(site.queue._run, settings))
        model = model or background_learning.choose_model(settings, self._ask)
        learner = background.BackgroundLearner(partial(asyncio.sleep, 0, site), model, settings)
        while asyncio.run(learner._learn_next()) is not None:
            pass
        return [list_items(prompt) for prompt in self.prompts[first:]]

    def list_learned(self, user):
        return list_learned_items(self.memory.for_user(user))

    def read_status(self):
        return self.memory.status().message_learning

    def find_check(self):
        (check,) = [check for check in self.memory.doctor().checks if check.name == "users' messages"]
        return check

    def _ask(self, prompt):
        self.prompts.append(prompt)
        return self.reply(prompt)


@pytest.fixture(params=STORES)
def database(request, tmp_path):
    return create_database(request, request.param, tmp_path)


@pytest.fixture
def open_chat(tmp_path, monkeypatch):
    def open_chat(memory):
        chat = Chat(memory, cortex.settings.load(flags={"home": tmp_path}))
        monkeypatch.setattr(times, "time", chat)
        return chat

    return open_chat


@pytest.fixture
def chat(database, tmp_path, open_chat):
    with open_host(database, tmp_path) as memory:
        yield open_chat(memory)


def fail_for(item):
    return lambda prompt: 1 / 0 if item in list_items(prompt) else read_items(prompt)


def test_learning_waits_for_a_pause(chat):
    chat.say("ana", "kite")
    assert chat.learn(after=PAUSE - 60) == []
    chat.say("ana", "canoe")
    assert chat.learn(after=PAUSE - 60) == []

    assert chat.learn(after=61) == [["kite", "canoe"]]
    assert chat.list_learned("ana") == ["canoe", "kite"]
    assert chat.learn(after=DAY) == []
    assert chat.read_status().users_waiting == 0


def test_a_user_who_never_pauses_is_read_once_an_hour(chat):
    requests = 0
    for number in range(20):
        chat.say("ana", f"kite{number}")
        requests += len(chat.learn(after=PAUSE - 60))

    assert requests == 1


def test_a_message_that_arrives_during_a_turn_is_read_after_its_pause(chat):
    chat.say("ana", "kite")
    chat.reply = lambda prompt: chat.say("ana", "canoe") or read_items(prompt)
    assert chat.learn() == [["kite"]]

    chat.reply = read_items

    assert chat.learn() == [["canoe"]]


def test_an_erasure_during_a_turn_is_no_failure(chat):
    chat.say("ana", "kite")
    chat.reply = lambda prompt: chat.memory.for_user("ana").erase() and read_items(prompt)

    assert chat.learn() == [["kite"]]
    assert list_stored(chat.memory, chat.memory.for_user("ana")) == []
    assert chat.read_status().users_waiting == chat.read_status().problems == 0


def test_an_erased_user_leaves_the_queue(chat):
    chat.learn()
    chat.say("ana", "kite")
    chat.say("ben", "canoe")

    chat.memory.for_user("ana").erase()

    assert chat.read_status().users_waiting == 1


def test_an_edited_message_is_read_again(chat):
    chat.say("ana", "kite")
    chat.learn()
    ana = chat.memory.for_user("ana")

    ana.revise(ana.list_messages().messages[0].id, content="I own canoe")

    assert chat.learn() == [["canoe"]]


def test_only_unread_messages_of_the_chosen_prefixes_are_sent(chat):
    chat.say("ana", "kite")
    chat.memory.for_user("ana").learn(read_items)
    chat.memory.for_user("ben").store("Likes tea")
    chat.memory.for_user("cem").add({"role": "assistant", "content": "Hello"})
    chat.memory.for_user("dora", "users/shop").add("I own canoe")

    assert chat.learn() == []
    assert chat.read_status().users_waiting == 0
    assert chat.learn(learn_prefixes=("users", "users/shop")) == [["canoe"]]


def test_a_leased_user_is_left_alone_until_the_lease_ends(chat):
    chat.say("ana", "kite")
    chat.wait(PAUSE + 1)
    other = asyncio.run(background_learning._find_site(chat.memory._lifetime.app)).queue
    turn = asyncio.run(other.claim_turn())
    chat.wait(queue.LEASE_SECONDS * 2 // 3)
    asyncio.run(other.renew_lease(turn))

    assert chat.learn(after=queue.LEASE_SECONDS // 2) == []
    assert chat.learn(after=queue.LEASE_SECONDS) == [["kite"]]


def test_a_failing_user_is_reported_and_tried_later(chat):
    chat.say("ana", "kite")
    chat.say("ben", "canoe")
    chat.reply = fail_for("kite")

    assert sorted(chat.learn()) == [["canoe"], ["kite"]]
    assert chat.learn(after=background.POLL_SECONDS) == [["kite"]]
    assert chat.learn(after=background.POLL_SECONDS) == []
    status = chat.read_status()
    assert (status.users_waiting, status.users_failing, status.problems) == (1, 1, 2)
    assert status.last_problem.startswith(f"{chat.memory.for_user('ana').project}: the model function raised Zero")
    assert not chat.find_check().ok

    chat.reply = read_items
    assert chat.learn(after=HOUR) == [["kite"]]
    assert chat.find_check().ok


def test_a_message_with_only_unusable_replies_is_set_aside_in_the_end(chat):
    chat.say("ana", "kite", "riddle")
    chat.reply = lambda prompt: "Pardon?" if "riddle" in prompt else read_items(prompt)
    chat.learn()
    assert chat.list_learned("ana") == ["kite"]
    assert chat.read_status().users_failing == 1

    for _ in range(background.FAILURES_BEFORE_SETTING_ASIDE):
        chat.learn(after=HOUR)

    assert chat.read_status().users_waiting == 0
    assert "set aside message" in chat.read_status().last_problem


def test_an_allowed_secret_in_a_messages_meta_does_not_block_its_user(chat):
    token = "ghp_" + "aB3dE5gH7jK9mN1pQ2rS4tU6vW8xY0zC1dF3"
    chat.memory.for_user("ana").add("I own kite", meta={"token": token}, allow_secret=True)

    chat.learn()

    assert chat.list_learned("ana") == ["kite"]


def test_a_function_that_hangs_is_given_up(chat):
    class Hanging:  # a coroutine would warn if the time ran out before it was awaited
        def __await__(self):
            return asyncio.Event().wait().__await__()

    chat.say("ana", "kite")
    chat.reply = lambda _: Hanging()

    chat.learn(learn_timeout_seconds=0.01)

    assert "did not reply within" in chat.read_status().last_problem


def test_a_huge_user_takes_turns_and_leaves_tokens_for_the_others(chat):
    chat.say("huge", *(f"kite{number}" for number in range(400)))
    chat.say("ana", "canoe")
    chat.reply = lambda _: '{"facts": []}'

    first = chat.learn(learn_daily_tokens=6_000)
    chat.say("ben", "drum")

    assert ["canoe"] in first[:2]
    assert 2 < len(first) < 9
    assert chat.learn(learn_daily_tokens=6_000) == [["drum"]]
    assert sum(map(len, [*first, *chat.learn(after=DAY)])) == 401


def test_an_old_history_comes_last_and_leaves_half_of_the_limit(chat):
    for number in range(10):
        chat.say(f"former{number}", "kite", created_at="2020-01-01")
    chat.say("ana", "canoe")

    assert chat.learn(learn_daily_tokens=5_000)[0] == ["canoe"]
    assert 2_500 <= chat.read_status().tokens < 3_500
    chat.say("ben", "drum")
    assert chat.learn(learn_daily_tokens=5_000) == [["drum"]]

    chat.wait(DAY)
    assert chat.find_check().warning
    chat.learn()
    assert not chat.find_check().warning


def test_the_daily_limit_is_never_exceeded(chat):
    for number in range(4):
        chat.say(f"user{number}", "kite " + "and a long tail " * 500)

    assert chat.learn(learn_daily_tokens=2_000) == []
    assert "raise learn.daily_tokens" in chat.read_status().last_problem
    assert 0 < len(chat.learn(learn_daily_tokens=8_000)) < 4
    assert chat.read_status().tokens == sum(map(token_count.count, chat.prompts)) <= 8_000
    chat.learn(after=DAY, learn_daily_tokens=8_000)
    assert len(chat.prompts) == 4


def test_reaching_the_daily_limit_is_no_failure(chat):
    for number in range(4):
        chat.say(f"user{number}", "kite " + "and a long tail " * 500)

    assert len(chat.learn(learn_daily_tokens=5_000)) == 1

    status = chat.read_status()
    assert (status.users_waiting, status.users_failing, status.problems) == (3, 0, 0)
    assert status.daily_tokens - status.tokens > 1_000
    assert chat.find_check().ok


def test_an_outage_is_not_charged(chat):
    chat.say("ana", "kite")
    with serve_replies(RawResponse(503)) as mock:
        settings = structs.replace(chat.settings, learn_url=mock.url, learn_model="mock")
        chat.learn(model=background_learning.choose_model(settings, None))

    assert chat.read_status().users_failing == 1
    assert chat.read_status().tokens == 0


@pytest.mark.parametrize(("status", "is_charged"), [(200, True), (400, False)])
def test_a_refusal_is_charged_unless_it_has_an_error_status(chat, status, is_charged):
    chat.say("ana", "kite")
    with serve_replies(RawResponse(status, {"error": {"code": "content_filter"}})) as mock:
        settings = structs.replace(chat.settings, learn_url=mock.url, learn_model="mock")
        chat.learn(model=background_learning.choose_model(settings, None))

    assert (chat.read_status().tokens > 0) == is_charged


def add_long_backlog(chat, users):
    for number in range(users):
        chat.say(f"user{number}", *["kite " + "and a long tail " * 100] * 20)


def test_an_hour_of_dropped_connections_costs_under_a_tenth_of_the_limit(chat):
    add_long_backlog(chat, 10)
    with serve_replies(None) as mock:
        settings = structs.replace(chat.settings, learn_url=mock.url, learn_model="mock")
        model = background_learning.choose_model(settings, None)
        for _ in range(13):
            chat.learn(model=model)

    assert 0 < chat.read_status().tokens == sum(map(token_count.count, mock.prompts)) < 100_000
    chat.reply = lambda _: '{"facts": []}'
    chat.learn(after=2 * HOUR)
    assert chat.read_status().users_waiting == 0


def test_a_function_with_a_bug_leaves_most_of_the_limit(chat):
    add_long_backlog(chat, 10)
    chat.reply = lambda _: 1 / 0

    for _ in range(47):
        chat.learn(after=HOUR // 2)

    assert 0 < chat.read_status().tokens < 333_000


def test_users_who_always_fail_do_not_delay_the_others(chat):
    add_long_backlog(chat, 3)
    chat.reply = fail_for("kite")
    for _ in range(8):
        chat.learn(after=HOUR // 2)

    for number in range(12):
        chat.say(f"new{number}", "canoe")
        assert ["canoe"] in chat.learn()


def test_users_who_always_fail_do_not_take_every_retry(chat):
    add_long_backlog(chat, 2)
    chat.reply = fail_for("kite")
    for _ in range(8):
        chat.learn(after=HOUR)
    chat.say("ana", "canoe", created_at=times.add_seconds(times.now(), seconds=-DAY))
    chat.reply = lambda _: 1 / 0
    chat.learn(after=HOUR)
    chat.learn()
    chat.reply = fail_for("kite")

    for _ in range(5):
        chat.learn(after=HOUR)

    assert chat.list_learned("ana") == ["canoe"]


def test_unusable_replies_are_charged_with_their_split_requests(chat):
    add_long_backlog(chat, 10)
    chat.reply = lambda _: "Pardon?"

    for _ in range(13):
        chat.learn()
    assert chat.read_status().tokens < 70_000
    assert "backing off until" in chat.find_check().found

    for _ in range(22):
        chat.learn(after=HOUR)
    assert chat.read_status().tokens < 333_000


def test_users_who_always_fail_leave_most_of_a_small_limit(chat):
    add_long_backlog(chat, 2)
    chat.reply = fail_for("kite")
    for _ in range(23):
        chat.learn(after=HOUR, learn_daily_tokens=100_000)
    chat.say("ana", "canoe")

    assert chat.learn(learn_daily_tokens=100_000) == [["canoe"]]
    assert chat.read_status().tokens < 50_000


def close_during_turns(database, folder):
    """Close a program whose slots all wait for the model."""
    prompts = []

    async def hang(prompt):
        prompts.append(prompt)
        await asyncio.Event().wait()

    with open_host(database, folder, learn=hang, learn_pause_seconds=1) as memory:
        for _ in range(background.TURNS_MAX):
            memory.for_user(os.urandom(4).hex()).add("I own kite")
        wait_until(lambda: len(prompts) == background.TURNS_MAX)


def test_closing_during_turns_does_not_stop_the_learning(database, tmp_path):
    close_during_turns(database, tmp_path)
    close_during_turns(database, tmp_path)

    with open_host(database, tmp_path) as memory:
        assert memory.status().message_learning.backs_off_until is None


def test_a_server_that_stops_during_turns_leaves_little_debt(chat):
    async def serve(mock):
        settings = structs.replace(chat.settings, learn_url=mock.url, learn_model="mock")
        async with background_learning.learn_in_server(chat.memory._lifetime.app, settings):
            await asyncio.to_thread(wait_until, lambda: len(mock.prompts) == background.TURNS_MAX)

    for number in range(background.TURNS_MAX):
        chat.say(f"user{number}", "kite")
    chat.wait(PAUSE + 1)
    has_stopped = threading.Event()
    with serve_replies(lambda _: has_stopped.wait(30) and "{}") as mock:
        asyncio.run(serve(mock))
        has_stopped.set()
    chat.wait(queue.LEASE_SECONDS + 1)
    run = asyncio.run(background_learning._find_site(chat.memory._lifetime.app)).queue._run

    assert all(asyncio.run(queue.LearningQueue(run, chat.settings).claim_turn()) for _ in range(3))


def test_requests_in_flight_are_limited_for_all_processes(chat):
    for number in range(8):
        chat.say(f"user{number}", "kite")
    chat.wait(PAUSE + 1)
    run = asyncio.run(background_learning._find_site(chat.memory._lifetime.app)).queue._run

    turns = [asyncio.run(queue.LearningQueue(run, chat.settings).claim_turn()) for _ in range(8)]

    assert len(list(filter(None, turns))) == 5


def test_a_host_with_a_wrong_clock_does_not_stop_the_others(chat):
    chat.say("ana", "kite")
    chat.reply = fail_for("kite")
    chat.learn(after=365 * DAY)
    chat.wait(-365 * DAY)
    chat.say("ben", "canoe")

    assert chat.learn() == [["canoe"]]


class Host:
    """A learner on the store's own queue, which rests. `statements` has the time of each of the queue's statements."""

    def __init__(self, chat, url):
        self.chat = chat
        self.url = url
        self.statements = []
        site = asyncio.run(background_learning._find_site(chat.memory._lifetime.app))
        run = site.queue._run
        site.queue._run = lambda *arguments: self.statements.append(times.now()) or run(*arguments)
        model = background_learning.choose_model(chat.settings, chat._ask)
        self._learner = background.BackgroundLearner(partial(asyncio.sleep, 0, site), model, chat.settings)

    def run(self, minutes):
        """Let time pass, and return the number of minutes in which the database was used."""
        self.statements.clear()
        for _ in range(minutes):
            self.chat.wait(60)
            while asyncio.run(self._learner._learn_next()):
                pass
            asyncio.run(self._learner._publish_metrics())
        return len({moment[:16] for moment in self.statements})


@pytest.fixture
def host(postgres, tmp_path, open_chat):
    url = postgres.create_database()
    with open_host(url, tmp_path) as memory:
        yield Host(open_chat(memory), url)


@needs_postgres
def test_an_idle_learner_uses_postgres_once_an_hour(host):
    host.run(minutes=10)

    assert host.run(minutes=180) == 3


@needs_postgres
def test_a_resting_learner_reads_its_own_messages_on_time_after_a_suspension(host):
    host.run(minutes=10)
    host.chat.say("ana", "kite")
    host.run(minutes=4)
    others = "datname = current_database() AND pid <> pg_backend_pid() AND usename = current_user"
    run_sql(host.url, f"SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE {others}")

    host.run(minutes=2)

    assert host.chat.list_learned("ana") == ["kite"]
    assert host.run(minutes=30) == 0


@needs_postgres
def test_a_resting_learner_finds_another_hosts_messages_within_an_hour(host, tmp_path):
    host.run(minutes=10)
    with open_host(host.url, tmp_path) as other:
        other.for_user("ana").add("I own kite")

    host.run(minutes=51)

    assert host.chat.list_learned("ana") == ["kite"]


@needs_postgres
def test_a_learner_rests_until_a_failed_user_is_due(host):
    host.chat.say("ana", "kite")
    host.chat.reply = fail_for("kite")
    host.run(minutes=24)
    host.chat.reply = read_items

    assert host.run(minutes=20) <= 2
    assert host.chat.list_learned("ana") == ["kite"]


@needs_postgres
def test_a_learner_rests_until_the_next_day_once_the_limit_is_nearly_spent(host):
    host.run(minutes=1)
    run_sql(host.url, "UPDATE cortex.learn_day SET tokens = 995000")
    add_long_backlog(host.chat, 5)
    host.chat.reply = lambda _: '{"facts": []}'
    host.run(minutes=10)

    assert host.run(minutes=120) == 2
    host.chat.wait(DAY)
    host.run(minutes=1)
    assert host.chat.read_status().users_waiting == 0


@needs_postgres
def test_a_message_during_a_turn_that_lacks_tokens_ends_the_rest(host, monkeypatch):
    host.run(minutes=1)
    run_sql(host.url, "UPDATE cortex.learn_day SET tokens = 995000")
    add_long_backlog(host.chat, 1)
    charge = queue.LearningQueue.charge

    async def add_first(*arguments):
        monkeypatch.setattr(queue.LearningQueue, "charge", charge)
        await asyncio.to_thread(host.chat.say, "ana", "canoe")
        return await charge(*arguments)

    monkeypatch.setattr(queue.LearningQueue, "charge", add_first)
    host.run(minutes=15)

    assert host.chat.list_learned("ana") == ["canoe"]


def test_a_reply_that_is_stored_during_an_erasure_is_erased_too(tmp_path, monkeypatch):
    prepare = commands.prepare

    async def learn_first(ctx, fact_ids):
        monkeypatch.setattr(commands, "prepare", prepare)
        await asyncio.to_thread(ana.learn, read_items)
        await prepare(ctx, fact_ids)

    with open_host(str(tmp_path / "chat.db"), tmp_path) as memory:
        ana = memory.for_user("ana")
        ana.add("I own kite")
        monkeypatch.setattr(commands, "prepare", learn_first)

        ana.erase()

        assert list_stored(memory, ana) == []


def test_the_last_releases_messages_are_read(database, tmp_path, open_chat):
    program = (
        "import cortex; memory = cortex.open(); memory.for_user('ana').add('I own kite');"
        " memory.for_user('ben').add('I own canoe'); memory.for_user('ben').learn(lambda _: '{\"facts\": []}')"
    )
    variables = {"CORTEX_DB": database, "CORTEX_SIGNING_KEY": SIGNING_KEY, "CORTEX_EMBEDDER_KIND": "none"}
    variables |= use_release("2f9b56ae") | {"CORTEX_HOME": str(tmp_path)}
    subprocess.run([sys.executable, "-c", program], env=os.environ | variables, check=True)

    with open_host(database, tmp_path) as memory:
        chat = open_chat(memory)
        assert chat.read_status() is None
        assert chat.learn() == [["kite"]]
        assert chat.read_status().users_waiting == 0


def test_a_restore_reads_the_backups_messages_again_and_refunds_nothing(tmp_path, open_chat):
    database = str(tmp_path / "chat.db")
    with open_host(database, tmp_path) as memory:
        memory.for_user("ana").add("I own kite")
        memory.backup(str(tmp_path / "backup.db"))
        chat = open_chat(memory)
        chat.wait(-chat._offset_seconds)
        chat.learn(after=2, learn_pause_seconds=1)
        spent = chat.read_status().tokens

    forked.run([sys.executable, "-m", "cortex", "--db", database, "restore", tmp_path / "backup.db"], check=True)

    with open_host(database, tmp_path) as chat.memory:
        assert chat.read_status().tokens == spent > 0
        assert chat.learn() == [["kite"]]


def test_an_async_program_learns_with_an_async_function(database, tmp_path):
    async def ask(prompt):
        return read_items(prompt)

    async def serve(reader):
        options = {"home": tmp_path, "embedder_kind": "none", "signing_key": SIGNING_KEY, "learn_pause_seconds": 1}
        async with cortex.Cortex(database, learn=ask, **options) as memory:
            await memory.for_user("ana").add("I own kite")
            await asyncio.to_thread(wait_until, lambda: list_learned_items(reader.for_user("ana")))

    with open_host(database, tmp_path) as reader:
        asyncio.run(serve(reader))
        assert list_learned_items(reader.for_user("ana")) == ["kite"]


@pytest.mark.parametrize("error", [SystemExit, asyncio.CancelledError])
def test_a_function_that_exits_or_is_cancelled_only_fails_its_turn(tmp_path, error):
    errors = [error]

    async def ask(prompt):
        if errors:
            raise errors.pop()
        return read_items(prompt)

    with open_host(str(tmp_path / "chat.db"), tmp_path, learn=ask, learn_pause_seconds=1) as memory:
        memory.for_user("ana").add("I own kite")
        wait_until(lambda: list_learned_items(memory.for_user("ana")))

        assert error.__name__ in str(memory.status().message_learning.last_problem)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"learn": True}, "no model is configured"),
        ({"learn": "on"}, "not a function"),
        ({"learn": read_items, "learn_prefixes": "it's"}, "prefixes such as users"),
        ({"learn": read_items, "url": "http://127.0.0.1:1"}, "set serve.learn on the server"),
    ],
)
def test_opening_fails_if_learning_cannot_work(tmp_path, options, message):
    with pytest.raises(cortex.Invalid) as caught:
        cortex.open(home=tmp_path, **options)

    assert message in str(caught.value)
