"""Random calls give the same results on SQLite and on PostgreSQL, whichever host gets them and whatever it has cached."""

import itertools
import json
import random
import re
import uuid
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

import cortex
from cortex.base import ids
from cortex.memory.embed.stub import WordEmbedder
from cortex.postgres import loading
from cortex.requests import PinFact
from postgres_servers import SIGNING_KEY
from suites import needs_package
from user_stores import needs_contract_database

pytestmark = [needs_package("psycopg"), needs_contract_database]

WORDS = [
    "tea",
    "coffee",
    "garden",
    "running",
    "Oslo",
    "Bergen",
    "sister",
    "birthday",
    "allergic",
    "peanuts",
    "Straße",
    "東京都",
    "naïve",
    "100%",
    "o'clock",
    "nul\x00byte",
    "\uffff0",
]
THREADS = ("chat", "Trip", "trip")
# Above 100 revisions, SQLite's vector search is approximate, so it may differ from PostgreSQL's exact one.
REVISIONS_MAX = 70
# These depend on the store's ledger and files, or on random values.
STORE_FIELDS = {"entry", "digest", "note", "state", "unscrubbed", "next", "ticket"}
FACT_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
TODAY = re.compile("|".join(str(datetime.now(UTC).date() + timedelta(days)) for days in (0, 1)))


class Side:
    """The facts that one store has returned, and the times between its calls."""

    def __init__(self):
        self.ids = []
        self.times = []

    def pick_id(self, source):
        return source.choice(self.ids[-12:] or ["0" * 32])

    def normalize(self, value):
        """Replace ids by their order of appearance, and the times of this run by a placeholder."""
        if isinstance(value, dict):
            return {key: self.normalize(item) for key, item in value.items() if key not in STORE_FIELDS}
        if isinstance(value, list | tuple):
            return [self.normalize(item) for item in value]
        if not isinstance(value, str):
            return value
        text = FACT_ID.sub(self._number_id, value)
        text = re.sub(r"\b[0-9a-f]{8}\b", "SHORT", text)
        return TODAY.sub("TODAY", TIME.sub(lambda time: "NOW" if TODAY.match(time[0]) else time[0], text))

    def _number_id(self, match):
        if match[0] not in self.ids:
            self.ids.append(match[0])
        return f"#{self.ids.index(match[0])}"


def write_text(source):
    return " ".join(source.choices(WORDS, k=source.choice([2, 4, 5, 8, 8, 160])))


def choose_date(source):
    return f"2024-{source.randint(1, 12):02}-{source.randint(1, 28):02}T{source.randrange(24):02}:00:00Z"


def choose_filters(source, side):
    filters = {
        "types": [source.choice(["message", "Preference"])],
        "tags": ["Red"],
        "meta": {"stars": {"$gte": 2}},
        "as_of": choose_date(source),
        "known_at": source.choice(side.times),
    }
    return {name: value for name, value in filters.items() if source.random() < 0.12}


def add(user, source, side):
    messages = []
    for _ in range(source.choice([1, 2, 2, 2, 3, 3, 22])):
        message_id = source.randrange(40)  # so some messages are retries
        own = random.Random(message_id)
        message = {"id": f"m{message_id}", "role": own.choice(["user", "assistant"]), "content": write_text(own)}
        if own.random() < 0.5:
            message["created_at"] = choose_date(own)
        messages.append(message)
    return user.add(messages, thread=source.choice(THREADS), meta={"stars": source.randrange(4)})


def store(user, source, side):
    return user.store(
        write_text(random.Random(source.randrange(40))),
        type=source.choice([None, "preference"]),
        key=source.choice([None, None, "city", "City"]),
        tags=source.choice([None, ["red"]]),
        valid_from=source.choice([None, choose_date(source)]),
        replaces=source.choice([None, None, [side.pick_id(source)]]),
        compare=True,
    )


def learn(user, source, side):
    def reply(prompt):
        quote = re.findall(r"(?m)^U1 (.*)", prompt)[-1][:40]
        fact = {"text": f"The user likes {source.choice(WORDS[:6])} a lot.", "turn": "U1", "quote": quote}
        return json.dumps({"facts": [fact | source.choice([{}, {}, {"replaces": "K1"}])]})

    return user.learn(reply)


def search(user, source, side):
    return user.search(
        " ".join(source.sample([*WORDS, "strasse", "in March 2024"], 2)),
        mode=source.choice(["hybrid", "hybrid", "text", "semantic"]),
        thread=source.choice([None, None, "chat"]),
        top_k=source.choice([1, 5]),
        context=source.randrange(2),
        **choose_filters(source, side),
    )


def list_pages(user, source, side):
    options = {"limit": 4, "every": source.random() < 0.5, **choose_filters(source, side)}
    first = user.list_facts(**options)
    return [*first, *user.list_facts(cursor=first.next, **options)]


def erase_messages(user, source, side):
    selection = source.choice([{"thread": source.choice(THREADS)}, {"before": choose_date(source)}])
    return user.erase(**selection, keep_learned=source.random() < 0.5, wait=False)


def erase(user, source, side):
    return user.erase(wait=False)


def export(user, source, side):
    return user.export(history=True)


WEIGHTS = {
    add: 6,
    store: 4,
    learn: 2,
    search: 8,
    list_pages: 1,
    erase_messages: 1,
    lambda user, source, side: user.recall(source.choice(WORDS), max_tokens=400, **choose_filters(source, side)): 3,
    lambda user, source, side: user.revise(side.pick_id(source), content=write_text(source)): 3,
    lambda user, source, side: user.retract(side.pick_id(source)): 2,
    lambda user, source, side: user.forget(side.pick_id(source), wait=False): 1,
    lambda user, source, side: user.call(PinFact(id=side.pick_id(source))): 1,
    lambda user, source, side: user.show(side.pick_id(source), history=True): 1,
    lambda user, source, side: user.history(side.pick_id(source)): 1,
    lambda user, source, side: user.list_messages(thread=source.choice(THREADS), last=5): 1,
    lambda user, source, side: user.list_threads(): 1,
}


def run_action(action, user, seed, side):
    side.times.append(datetime.now(UTC))
    try:
        result = action(user, random.Random(seed), side)
    except cortex.CortexError as error:
        result = [error.kind, str(error)]
    return side.normalize(msgspec.to_builtins(result))


def allow_rounding(value):
    """PostgreSQL compares with the query's vector in half precision."""
    if isinstance(value, dict):
        return {key: allow_rounding(item) for key, item in value.items()}
    if isinstance(value, list):
        return list(map(allow_rounding, value))
    return pytest.approx(value, abs=0.005) if isinstance(value, float) else value


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 23))])
def test_random_calls_agree_on_postgres(contract_url, tmp_path, monkeypatch, seed):
    monkeypatch.setattr(loading, "IMAGE_REVISIONS_MIN", 10)
    # Ids break ties, and those of one millisecond would be in a random order.
    numbers = itertools.count(uuid.UUID(ids.uuid7(0)).int)
    monkeypatch.setattr(ids, "uuid7", lambda _micros: str(uuid.UUID(int=next(numbers))))
    source = random.Random(seed)
    name = str(uuid.uuid4())
    options = {"home": tmp_path, "embedder": WordEmbedder(), "signing_key": SIGNING_KEY}
    with ExitStack() as stack:
        sqlite = stack.enter_context(cortex.open(tmp_path / "memory.db", **options))
        hosts = [stack.enter_context(cortex.open(contract_url, **options)) for _ in range(2)]
        sqlite_side = Side()
        postgres_side = Side()
        for step in range(150):
            [action] = source.choices(list(WEIGHTS), list(WEIGHTS.values()))
            if step % 30 == 29:
                action = export
            elif len(sqlite.for_user(name).export(history=True)) > REVISIONS_MAX:
                action = erase
            host = source.choice(hosts)
            if source.random() < 0.3:
                host._lifetime.postgres.transactions.copies.discard_idle(0)
            action_seed = source.random()

            expected = run_action(action, sqlite.for_user(name), action_seed, sqlite_side)
            actual = run_action(action, host.for_user(name), action_seed, postgres_side)

            assert actual == allow_rounding(expected), f"step {step}, line {action.__code__.co_firstlineno}"
            sqlite.embed()
            assert host._lifetime.postgres.indexer.wait_until_idle(60)
        assert hosts[0].for_user(name).verify().findings == []
