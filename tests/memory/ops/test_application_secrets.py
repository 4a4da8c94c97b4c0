"""In application data and identifiers, only recognisable credentials count as secrets."""

import base64
import json
import random
import string
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

import cortex
from cortex import requests as r
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.user_projects import make_user_project
from cortex.errors import Sensitive
from embedders import MemoryFactory
from memory_harness import Memory

BASE62 = string.ascii_letters + string.digits
RANDOM = "aZ3kQ9xW2mB7vC4nL8pR5tY1uH6jE0sD7fG2hK9wXq4"
APPLICATION_PLACES: list[dict[str, Any]] = [
    {"project": make_user_project("ana")},
    {"type": "store-item"},
    {"type": "memory-file"},
    {"type": "message", "thread": "conversation"},
]


def make_ids(seed: int) -> dict[str, str]:
    rng = random.Random(seed)

    def draw(length: int, alphabet: str = BASE62) -> str:
        return "".join(rng.choices(alphabet, k=length))

    return {
        "Firebase": draw(28),
        "Auth0": f"auth0|{rng.randbytes(12).hex()}",
        "Clerk": f"user_2{draw(26)}",
        "Stripe": f"pm_1{draw(23)}",
        "nanoid": draw(1) + draw(20, f"{BASE62}_-"),
        "ULID": "01" + draw(24, "0123456789ABCDEFGHJKMNPQRSTVWXYZ"),
        "cuid": "c" + draw(24).lower(),
        "base64": base64.b64encode(rng.randbytes(32)).decode(),
        "spreadsheet": "1" + draw(43, f"{BASE62}_-"),
        "UUID": str(UUID(bytes=rng.randbytes(16))),
    }


def count_secrets(memory: Memory, **scope: Any) -> int:
    return len(memory.call(r.AuditFacts(kinds=["secret"], **scope)).findings)


@pytest.mark.parametrize("file_format", ["jsonl", "csv", "markdown"])
def test_random_ids_pass_store_audit_and_import(
    memory_factory: MemoryFactory, tmp_path: Path, file_format: Any
) -> None:
    facts = []
    for one in (one for seed in range(3) for one in make_ids(seed).values()):
        meta = {"user_id": one, "session_id": one, "files": {"sheetIds": [one, one]}}
        facts.append(r.NewFact(content="Likes tea", project=one, thread=one, key=one, tags=[one], meta=meta))
        value = {"text": f"Open {one}", "next_page_token": one, "NextToken": one, "api_key_id": one}
        facts += [r.NewFact(content=json.dumps(value), meta=value, **place) for place in APPLICATION_PLACES]
    memory = memory_factory()
    memory.call(r.StoreFacts(facts=facts))
    path = str(tmp_path / f"export.{file_format}")
    memory.call(r.ExportFacts(output=path, all_projects=True, format=file_format))
    copy = memory_factory("copy.db")
    copy.call(r.ImportFiles(paths=[path], all_projects=True))

    imported = copy.call(r.ListFacts(all_projects=True, limit=200)).facts
    assert sorted(fact.content for fact in facts) == sorted(fact.content for fact in imported)
    assert count_secrets(copy, all_projects=True) == 0
    if file_format != "markdown":
        assert count_secrets(copy, paths=[path]) == 0


@pytest.mark.parametrize(
    "secret",
    [
        f"ghp_{RANDOM}",
        f"sk-ant-{RANDOM}",
        f"ctx_{RANDOM}",
        f"Bearer {RANDOM}",
        f'{{"access_token": "{RANDOM}"}}',
        f"api_key={RANDOM}",
        "postgres://ana:tr0ub4dor@db/shop",
        "my password is Tr0ub4dor-x9",
        "-----BEGIN " + f"PRIVATE KEY----- {RANDOM}",
    ],
)
def test_credentials_are_refused_everywhere(memory: Memory, secret: str) -> None:
    for place in APPLICATION_PLACES:
        with pytest.raises(Sensitive):
            memory.store(secret, **place)
    for field in ({"project": f"a {secret}"}, {"thread": secret}, {"key": secret}, {"meta": {"user_id": secret}}):
        with pytest.raises(Sensitive):
            memory.store("Likes tea", **field)
    memory.store(secret, allow_secret=True, **APPLICATION_PLACES[0])
    assert count_secrets(memory, all_projects=True) == 1


def test_ordinary_facts_refuse_random_strings(memory: Memory) -> None:
    with pytest.raises(Sensitive, match="random string"):
        memory.store(f"Use {RANDOM}")
    with pytest.raises(Sensitive, match="random string"):
        memory.store("Likes tea", meta={"user_id": RANDOM, "valid": RANDOM})


def test_revise_and_rename_accept_random_ids(memory: Memory) -> None:
    fact = memory.store("Likes tea", type="store-item")

    assert memory.call(r.ReviseFact(id=fact.id, content=RANDOM)).content == RANDOM
    assert memory.call(r.RenameProject(old=fact.project, new=RANDOM)).name == RANDOM


def test_both_halves_of_an_aws_key_are_masked() -> None:
    text = "AKIA" + f"QWERTY234567ZXCV {RANDOM[:40]}"

    assert redact(text, credentials.find_recognisable(text)) == "[AWS access key removed] [random string removed]"


def test_a_password_is_masked_in_every_message_of_the_call(tmp_path: Path) -> None:
    chat = [
        ("assistant", "Is it Zx81kkq7?"),
        ("user", "Yes, my password is Zx81kkq7"),
        ("assistant", f"I used Zx81kkq7 for the order {RANDOM}"),
    ]
    with cortex.open(tmp_path / "a.db", home=tmp_path, embedder_kind="none") as memory:
        added = memory.for_user("ana").add(chat)

    assert added.masked == [0, 1, 2]
    assert added.facts[2].content == f"assistant: I used [password removed] for the order {RANDOM}"
