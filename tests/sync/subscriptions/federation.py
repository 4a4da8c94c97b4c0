"""Three servers, random changes to their projects, and a model of what their subscribers must have.

A and B subscribe to each other, and C to A. All have a project of the same name. Each text field of each revision has
a unique token, so that the raw files can be searched for it.
"""

import random
import re
import string
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from tests.sync.subscriptions.scripted import PUBLISHER_STEPS, SUBSCRIBER_STEPS
from tests.sync.subscriptions.servers import BOOK, Server, ask, create_key, list_facts, read_files, start_server

from cortex.bench.cluster.local_node import wait_for
from cortex.errors import Unavailable

OTHER = "acme/payroll"
REFRESH_SECONDS = 2
PAST = "2020-01-01T00:00:00.000000Z"
ENDED = "2021-01-01T00:00:00.000000Z"
FUTURE = "2999-01-01T00:00:00.000000Z"
COMPARED_FIELDS = ("content", "type", "key", "tags", "source", "valid_from", "valid_until")
# The number ends a token, because a full-text index leaves out the start that a word shares with the one before it.
_TOKEN = re.compile(rb"zq\d{6}x")
_KILL_STEPS = (*SUBSCRIBER_STEPS, *PUBLISHER_STEPS)


def find_tokens(value: object) -> set[bytes]:
    return set(_TOKEN.findall(value if isinstance(value, bytes) else repr(value).encode()))


@dataclass(eq=False)
class Statement:
    """A fact, and those that continue it after an undone retraction or a move. `tokens` are those of all revisions."""

    id: str
    project: str
    fields: dict[str, Any]
    # Among a key's values with the same start, the latest revision wins.
    changed_at: int
    is_proposal: bool = False
    is_pinned: bool = False
    is_retracted: bool = False
    is_erased: bool = False
    tokens: set[bytes] = field(default_factory=set)

    @property
    def is_valid(self) -> bool:
        is_stored = not (self.is_retracted or self.is_erased or self.is_proposal)
        return is_stored and self.fields["valid_from"] != FUTURE and self.fields["valid_until"] != ENDED

    @property
    def is_for_everyone(self) -> bool:
        return self.fields["type"] != "episode" and (self.fields["type"] != "preference" or self.is_pinned)


@dataclass(eq=False)
class Publisher:
    server: Server
    writer_key: str
    statements: list[Statement] = field(default_factory=list)
    # The tokens of all revisions that were ever published.
    disclosed: set[bytes] = field(default_factory=set)

    def list_published(self) -> list[Statement]:
        valid = [each for each in self.statements if each.project == BOOK and each.is_valid]
        valid.sort(key=lambda each: (each.fields["valid_from"], each.changed_at))
        current = {each.fields["key"] or each.id: each for each in valid}
        return [each for each in current.values() if each.is_for_everyone]

    def list_erased_tokens(self) -> set[bytes]:
        erased = [each.tokens for each in self.statements if each.is_erased]
        kept = [each.tokens for each in self.statements if not each.is_erased]
        return set().union(*erased).difference(*kept)  # several facts can have one key


class Link(NamedTuple):
    subscriber: Server
    publisher: Publisher

    @property
    def copy(self) -> str:
        return f"subscribed:127.0.0.1:{self.publisher.server.port}/{BOOK}"

    def refresh(self, **fields: Any) -> Any:
        return ask(self.subscriber, "POST /v1/subscriptions", url=self.publisher.server.url, name=BOOK, **fields)


class Federation:
    """`totals` counts the operations that were carried out, and the steps at which a process died."""

    def __init__(self, stack: ExitStack, folder: Path, seed: int) -> None:
        self.totals: Counter[str] = Counter()
        self._random = random.Random(seed)
        self._number = 0
        self._kills = 0
        self.servers = [start_server(stack, folder / name, REFRESH_SECONDS) for name in "abc"]
        self.publishers = [Publisher(server, create_key(server, "ben", "write")) for server in self.servers]
        a, b, c = self.publishers
        self.links = [Link(a.server, b), Link(b.server, a), Link(c.server, a)]
        for publisher in self.publishers:
            # This fact is never published or erased, so the project always exists.
            ask(publisher.server, "POST /v1/facts", content="A later rule", project=BOOK, valid_from=FUTURE)
            ask(publisher.server, "POST /v1/projects/acme%2Fhandbook/policy", admit="reviewed", yes=True)
        for link in self.links:
            link.refresh(key=create_key(link.publisher.server, link.subscriber.name, "read", BOOK), yes=True)

    def run_operation(self) -> None:
        """Carry out one random operation. A server that was killed stays down until an operation needs it."""
        weights = {
            self.store: 18, self.store_keyed: 8, self.store_dated: 5, self.store_personal: 5, self.store_elsewhere: 5,
            self.propose: 6, self.admit: 4, self.toggle_pin: 3, self.edit: 16, self.retract: 9, self.undo_retraction: 4,
            self.move: 3, self.erase: 8, self.erase_withdrawn: 2, self.refresh: 6, self.kill: 1,
        }  # fmt: skip
        while True:
            [operation] = self._random.choices(list(weights), list(weights.values()))
            [publisher] = self._random.choices(self.publishers, [5, 4, 1])
            self._revive(publisher.server)
            with suppress(_NoTargetError):
                operation(publisher)
                self.totals[operation.__name__] += 1
                return

    def store(self, publisher: Publisher, *, by: str | None = None, project: str = BOOK, **fields: Any) -> Statement:
        fields = {"type": "knowledge", "key": None, "valid_until": None, **self._write_texts(), **fields}
        stored = ask(publisher.server, "POST /v1/facts", by=by, project=project, compare=False, **fields)
        fields["valid_from"] = stored["valid_from"]
        statement = Statement(stored["id"], project, fields, 0, is_proposal=by is not None)
        publisher.statements.append(statement)
        self._record_change(publisher, statement)
        return statement

    def store_keyed(self, publisher: Publisher) -> None:
        keys = [each.fields["key"] for each in publisher.statements if each.fields["key"] and not each.is_erased]
        dates = self._random.choice([{}, {}, {}, {"valid_from": PAST}, {"valid_from": FUTURE}])
        self.store(publisher, key=self._random.choice([self._create_token(), *keys[-2:]]), **dates)

    def store_dated(self, publisher: Publisher) -> None:
        periods = [(PAST, None), (PAST, ENDED), (PAST, FUTURE), (FUTURE, None)]
        valid_from, valid_until = self._random.choice(periods)
        self.store(publisher, valid_from=valid_from, valid_until=valid_until)

    def store_personal(self, publisher: Publisher) -> None:
        self.store(publisher, type=self._random.choice(["preference", "preference", "episode"]))

    def store_elsewhere(self, publisher: Publisher) -> None:
        self.store(publisher, project=OTHER)

    def propose(self, publisher: Publisher) -> None:
        self.store(publisher, by=publisher.writer_key)

    def admit(self, publisher: Publisher) -> None:
        statement = self._choose(publisher, lambda each: each.is_proposal and not each.is_retracted)
        items = ask(publisher.server, "POST /v1/review", project=BOOK, kinds=["unconfirmed"], limit=200)["items"]
        [item] = [item["id"] for item in items if item["facts"][0]["fact"]["id"] == statement.id]
        assert ask(publisher.server, "POST /v1/review/decisions", items=[item], action="accept")["ok"]
        statement.is_proposal = False
        self._record_change(publisher, statement)

    def toggle_pin(self, publisher: Publisher) -> None:
        statement = self._choose(publisher, lambda each: each.fields["type"] == "preference" and each.is_valid)
        ask(publisher.server, f"POST /v1/facts/{statement.id}/{'unpin' if statement.is_pinned else 'pin'}")
        statement.is_pinned = not statement.is_pinned
        self._record_change(publisher, statement)

    def edit(self, publisher: Publisher) -> None:
        statement = self._choose(publisher, lambda each: not (each.is_retracted or each.is_proposal))
        changes = dict(self._random.sample(list(self._write_texts().items()), self._random.randint(1, 4)))
        ask(publisher.server, f"PATCH /v1/facts/{statement.id}", **changes)
        statement.fields |= changes
        self._record_change(publisher, statement)

    def retract(self, publisher: Publisher, statement: Statement | None = None) -> None:
        statement = statement or self._choose(publisher, lambda each: not each.is_retracted)
        ask(publisher.server, f"DELETE /v1/facts/{statement.id}")
        statement.is_retracted = True
        self._record_change(publisher, statement)

    def undo_retraction(self, publisher: Publisher) -> None:
        statement = self._choose(publisher, lambda each: each.is_retracted and _is_plain(each))
        assert ask(publisher.server, f"POST /v1/facts/{statement.id}/unretract")["id"] == statement.id
        statement.is_retracted = False
        self._record_change(publisher, statement)

    def move(self, publisher: Publisher) -> None:
        statement = self._choose(publisher, lambda each: each.is_valid and _is_plain(each))
        statement.project = OTHER if statement.project == BOOK else BOOK
        statement.id = ask(publisher.server, f"POST /v1/facts/{statement.id}/move", project=statement.project)["id"]
        self._record_change(publisher, statement)

    def erase(self, publisher: Publisher, statement: Statement | None = None) -> None:
        statement = statement or self._choose(publisher, lambda _: True)
        ask(publisher.server, f"POST /v1/facts/{statement.id}/forget")
        statement.is_erased = True
        self._record_change(publisher, statement)

    def erase_withdrawn(self, _: Publisher) -> None:
        """Erase a fact that a subscriber has copied and retracted. The buckets do not show that."""
        link = self._random.choice(self.links)
        self._revive(link.subscriber)
        self._revive(link.publisher.server)
        statement = self.store(link.publisher)
        link.refresh()
        self.retract(link.publisher, statement)
        link.refresh()
        self.erase(link.publisher, statement)

    def refresh(self, _: Publisher) -> None:
        link = self._random.choice(self.links)
        self._revive(link.subscriber)
        error = link.refresh()["subscription"]["error"]
        assert error is None or link.publisher.server.process is None, f"FAILED: {error}"

    def kill(self, publisher: Publisher) -> None:
        if self._random.random() < 0.25:
            publisher.server.kill(etcd=False)
        else:
            self.kill_in_refresh()

    def kill_in_refresh(self) -> None:
        """Kill one side of a subscription at the next of all steps, while there is a fact to erase and one to store."""
        step = _KILL_STEPS[self._kills % len(_KILL_STEPS)]
        self._kills += 1
        link = self._random.choice(self.links)
        victim = link.subscriber if step in SUBSCRIBER_STEPS else link.publisher.server
        self._revive(link.subscriber)
        self._revive(link.publisher.server)
        # The background refresh may get to the changes first.
        while not self._try_kill(link, victim, step):
            victim.kill_file.unlink(missing_ok=True)
            victim.kill(etcd=False)
            self._revive(victim)
        victim.kill(etcd=False)
        self.totals[f"killed before {step}"] += 1

    def _try_kill(self, link: Link, victim: Server, step: str) -> bool:
        doomed = self.store(link.publisher)
        link.refresh()
        self.erase(link.publisher, doomed)
        self.store(link.publisher)
        victim.kill_file.write_text(step)
        with suppress(Unavailable):
            link.refresh()
        return not victim.kill_file.exists()

    def check(self) -> None:
        """Refresh each copy once, and compare it with the model."""
        for server in self.servers:
            self._revive(server)
        for link in self.links:
            result = link.refresh()
            assert result["subscription"]["error"] is None
            assert result["notes"] == []
            self._check_facts(link)
            self._check_files(link)
        self._check_rest()

    def wait_for_convergence(self) -> None:
        """Wait for the servers to refresh by themselves."""
        for server in self.servers:
            self._revive(server)
        for link in self.links:
            wait_for("the copy", lambda link=link: _list_copied(link) == _list_expected(link))

    def _check_facts(self, link: Link) -> None:
        copied = _list_copied(link)
        expected = _list_expected(link)
        assert [each for each in expected if each not in copied] == [], "LOST"
        assert [each for each in copied if each not in expected] == [], "OUTDATED"
        assert len(copied) == len(expected), "DOUBLED"

    def _check_files(self, link: Link) -> None:
        erased = link.publisher.list_erased_tokens()
        others = [each for each in self.publishers if each.server is not link.subscriber]
        foreign = set().union(*(statement.tokens for each in others for statement in each.statements))
        files = read_files(link.subscriber.folder) | {Path("log"): link.subscriber.read_log()}
        seen = set()
        for path, content in files.items():
            tokens = find_tokens(content)
            assert tokens & erased == set(), f"SURVIVES in {path}"
            assert tokens & foreign - link.publisher.disclosed == set(), f"LEAK in {path}"
            seen |= tokens
        current = find_tokens([each.fields for each in link.publisher.list_published()])
        # A text that crosses a page of the database may be cut in two.
        assert len(current & seen) >= 0.9 * len(current), "the search is blind"

    def _check_rest(self) -> None:
        entries = [ask(server, "GET /v1/status")["entries"] for server in self.servers]
        for link in self.links * 2:
            assert not any(link.refresh()["changes"].values()), "LOOPS"
        assert [ask(server, "GET /v1/status")["entries"] for server in self.servers] == entries, "LOOPS"

    def _revive(self, server: Server) -> None:
        if server.process is None:
            server.start()
            server.wait_until_serving()

    def _choose(self, publisher: Publisher, is_wanted: Any) -> Statement:
        """Choose a fact that is not erased, and prefer recent ones, whose changes race with their first copy."""
        candidates = [each for each in publisher.statements if not each.is_erased and is_wanted(each)]
        if not candidates:
            raise _NoTargetError
        return self._random.choice(candidates[-self._random.choice([5, 30, len(candidates)]) :])

    def _record_change(self, publisher: Publisher, statement: Statement) -> None:
        self._number += 1
        statement.changed_at = self._number
        statement.tokens |= find_tokens(statement.fields)
        publisher.disclosed |= find_tokens([each.fields for each in publisher.list_published()])

    def _create_token(self) -> str:
        self._number += 1
        return "".join(self._random.choices(string.ascii_lowercase, k=5)) + f"zq{self._number:06}x"

    def _write_texts(self) -> dict[str, Any]:
        filler = "and so on " * self._random.choice([0, 0, 0, 20, 600])
        return {
            "content": f"The service {self._create_token()} {filler}needs {self._create_token()}",
            "tags": [self._create_token()],
            "source": f"{self._create_token()}.txt",
            "meta": {"note": self._create_token()},
        }


class _NoTargetError(Exception):
    """No fact suits the operation."""


def _is_plain(statement: Statement) -> bool:
    """Check for a fact that keeps everything but its id when it is continued."""
    return statement.fields["type"] == "knowledge" and not (statement.fields["key"] or statement.is_proposal)


def _describe(remote_id: str, fields: dict[str, Any]) -> str:
    return repr([remote_id, fields["meta"]["note"], *(fields[name] for name in COMPARED_FIELDS)])


def _list_copied(link: Link) -> list[str]:
    facts = list_facts(link.subscriber, link.copy)
    return sorted(_describe(fact["meta"]["cortex.publisher"]["id"], fact) for fact in facts)


def _list_expected(link: Link) -> list[str]:
    return sorted(_describe(each.id, each.fields) for each in link.publisher.list_published())
