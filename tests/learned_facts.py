"""A memory with the facts and records that a run of `cortex learn` leaves, written without a model."""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import uuid4

import apsw

import cortex
import forked
from cortex.memory.state_records import (
    ASSESSMENTS,
    FACT_ORIGINS,
    USER_REPEATS,
    Assessment,
    FactOrigin,
    Table,
    UserRepeat,
)
from nodes import Node

SAID_AT = "2026-03-04T10:00:00.000000Z"
QUOTE = "why are you starting a <b>server</b> for this?"


@dataclass
class LearnedMemory:
    memory: Any
    home: Path
    variables: dict[str, str]

    def write[K, V](self, kind: Table[K, V], key: K, record: V) -> None:
        with closing(apsw.Connection(self.memory.status().private_path)) as tx:
            tx.set_busy_timeout(10_000)
            with tx:
                kind.write(tx, key, record)
                tx.execute("UPDATE file_state SET commit_token = randomblob(12)")

    def learn(self, text: str, doubt: str | None = None, kind: str = "preference", quote: str = QUOTE) -> Any:
        fact = self.memory.store(
            text,
            private=True,
            type=kind,
            tags=["learned", "candidate"] if doubt else ["learned"],
            confidence="inferred",
            valid_from=SAID_AT,
            valid_until=SAID_AT.replace(":00.", ":01.") if doubt else None,
            meta={"cortex.learned": {"text": quote, "at": SAID_AT, "client": "codex", "doubt": doubt}},
        )
        self.write(FACT_ORIGINS, fact.id, FactOrigin(run="run", turn="turn"))
        return fact

    def assess(self, fact: Any, kind: Any, other: Any = None, kept: tuple[tuple[int, int], ...] = ()) -> None:
        self.write(
            ASSESSMENTS,
            fact.id,
            Assessment(run="run", kind=kind, recorded_at=fact.recorded_at, other=other and other.id, kept=kept),
        )

    def repeat(self, fact: Any) -> None:
        self.write(USER_REPEATS, (fact.id, uuid4().hex[:16]), UserRepeat(run="run", at=SAID_AT))

    def brief(self) -> list[str]:
        return [fact.content for fact in self.memory.recall().facts]

    def find_item(self, kind: str) -> Any:
        [item] = self.memory.review(kinds=[kind]).items
        return item

    def decide(self, kind: str, action: str) -> None:
        result = self.memory.review_decide([self.find_item(kind).id], action)
        assert result.ok, result

    def run(self, *arguments: str, **event: str) -> str:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("CORTEX_")}
        return forked.run(
            [sys.executable, "-m", "cortex", *arguments],
            input=json.dumps({"cwd": str(self.home), "session_id": uuid4().hex, **event}),
            env=inherited | self.variables,
            cwd=self.home,
            capture_output=True,
            encoding="utf-8",
            check=True,
        ).stdout


@contextmanager
def open_learned(home: Path, node: Node | None = None) -> Iterator[LearnedMemory]:
    options: dict[str, Any] = {"project": f"p{uuid4().hex[:8]}", "embedder_kind": "none", "agent": "ana"}
    if node is not None:
        options |= {"url": node.url, "key": node.key}
    variables = {f"CORTEX_{name.upper()}": value for name, value in options.items()}
    with cortex.open(home=home / ".cortex", **options) as memory:
        memory.store("The private database exists", private=True, project="elsewhere")
        yield LearnedMemory(memory, home, variables | {"HOME": str(home), "CORTEX_RESIDENT": "off"})
