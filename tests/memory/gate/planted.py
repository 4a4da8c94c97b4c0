"""A team's memory with a fact and an episode in each state, and the callers who read it."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
from tests.hooks.homes import Home
from tests.server.dashboard.dashboard_client import Visitor

from cortex import requests as r
from cortex.base import times
from cortex.db.connect import connect_reader
from cortex.mcp.transports.http import build_http_app
from cortex.memory.embed.stub import WordEmbedder
from cortex.server.authentication import Authenticator
from memory_harness import Clock, Memory

PROJECT = "here"
SUBJECT = "Billingworks"
FILE = "invoices.py"
SYMBOL = f"{FILE}:export_invoices"
USER = "alice"
# A state's fact and episode each have a name that no other text has. A new state also needs one of `_DETAILS`, a line
# in `Team._plant`, and its rows in `TABLE` and `LABELS` of `test_gate.py`.
NAMES = {
    "plain": ("Amberlake", "Ashgrove"),
    "disputed": ("Birchwood", "Bramblewick"),
    "false": ("Cedarfield", "Copperhill"),
    "proposed": ("Driftstone", "Dunmarsh"),
    "unvouched": ("Elmhurst", "Emberfall"),
    "private": ("Fernvalley", "Foxhollow"),
    "out of reach": ("Glenmoor", "Granitebay"),
    "another's preference": ("Hazelbrook", None),
    "turn": ("Ironbridge", None),
    "rewound": ("Junipercove", None),
}
# Facts that are nearly the same would be folded into one.
_DETAILS = (
    "for the monthly totals",
    "when a customer asks about refunds",
    "so that auditors see every line",
    "because the old queue lost messages",
    "to convert currencies overnight",
    "while the warehouse is closed",
    "as a cache of tax rates",
    "whenever reports must be printed",
)
_HELLO = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "cursor", "version": "1"}}


@dataclass(frozen=True)
class Planted:
    state: str
    kind: str
    name: str
    id: str


class Team:
    """The owner reads with hooks and without an API key. The member's key is limited to PROJECT and to one user."""

    def __init__(self, home: Home, memory: Memory) -> None:
        self.home = home
        self.memory = memory
        self.facts: list[Planted] = []
        self._authenticator = Authenticator(memory.app)
        self._secrets: dict[str, str] = {}
        for name in ("ben", "cy", "dee"):
            self._secrets[name] = memory.call(r.CreateKey(name=name, scopes=["write"])).secret
        limited = r.CreateKey(name="member", scopes=["write"], projects=[PROJECT, f"users/{USER}"])
        self._secrets["member"] = memory.call(limited).secret
        self._plant()

    def call(self, caller: str, request: Any) -> Any:
        if caller == "owner":
            return self.memory.call(request, folder=self.home.work)
        grant = self._authenticator.admit({"authorization": f"Bearer {self._secrets[caller]}"}).grant
        return self.memory.call(request, actor=caller, grant=grant, face="rest", folder=None)

    def find(self, state: str, kind: str = "fact") -> Planted:
        return next(fact for fact in self.facts if (fact.state, fact.kind) == (state, kind))

    def dispute(self, fact_id: str) -> None:
        for voter in ("ben", "cy", "dee"):
            vote = self.call(voter, r.CastVote(id=fact_id, vote=-1, reason="I checked it"))
        assert vote.verdict == "disputed"

    def _plant(self) -> None:
        self.call("owner", r.EnablePrivate(episodes="shared"))
        self.call("owner", r.AddAgent(name="stranger", trust="untrusted"))
        for name in ("ben", "cy", "dee"):
            self.call("owner", r.TrustAgent(name=f"person:{name}", level="trusted"))
        self._store("plain")
        self._add_other_material()
        for fact_id in self._store("disputed"):
            self.dispute(fact_id)
        for fact_id in self._store("false"):
            self.call("owner", r.ResolveFact(id=fact_id, truth="false"))
        self._store("unvouched", actor="stranger")
        self._store("private", private=True)
        self._keep_turn()
        self._rewind_rule()
        self._store("out of reach", project="elsewhere")
        self._store("another's preference", caller="ben", type="preference")
        self.call("owner", r.SetProject(project=PROJECT, admit="reviewed", yes=True))
        self._store("proposed", caller="ben")

    def _keep_turn(self) -> None:
        name = NAMES["turn"][0]
        message = {"role": "user", "content": f"We tried it, so {SUBJECT} uses {name}"}
        transcript = self.home.transcript(
            {"type": "user", "timestamp": self.memory.app.context.now(), "message": message}
        )
        self.home.answer("claude-code", "Stop", "--keep-conversations", transcript_path=transcript)
        self.home.run("hook", "--waiting")
        (fact_id,) = self.call("owner", r.ForgetFacts(types=["cortex.turn"])).erased
        self.facts.append(Planted("turn", "fact", name, fact_id))

    def _rewind_rule(self) -> None:
        name = NAMES["rewound"][0]
        rule = f"Remember that {SUBJECT} uses {name} for the yearly close."
        self.home.answer("claude-code", "UserPromptSubmit", session_id="rewound", prompt=rule)
        self.home.run("hook", "--waiting")
        lines = []
        for text, parent in (("Hello", None), (rule, "Hello"), ("Never mind", "Hello")):
            line = {"type": "user", "uuid": text, "parentUuid": parent, "sessionId": "rewound"}
            lines.append(line | {"timestamp": times.now(), "message": {"role": "user", "content": text}})
        transcript = self.home.transcript(*lines)
        with closing(connect_reader(self.home.cortex_home / "cortex.db.private", busy_timeout_ms=5_000)) as tx:
            fact_id = tx.execute("SELECT fact_id FROM revision WHERE content = ?", (rule,)).get
        self.home.answer("claude-code", "SessionEnd", session_id="rewound", transcript_path=transcript)
        self.home.run("hook", "--waiting")
        self.facts.append(Planted("rewound", "fact", name, fact_id))

    def _add_other_material(self) -> None:
        """Add the kinds of facts that have their own queries: versions, notes, dialogues and an application's data."""
        first = self.call("owner", r.StoreFact(content=f"{SUBJECT} runs on the 3rd", key="day"))
        self.call("owner", r.StoreFact(content=f"{SUBJECT} runs on the 5th", key="day", replaces=[first.id]))
        notes = self.home.work / "NOTES.md"
        notes.write_text(f"# Outages\n\n## Cause\n\nWhy does {SUBJECT} stop? {'The disk fills up. ' * 80}\n")
        self.call("owner", r.ImportFiles(paths=[str(notes)]))
        for seq, turn in enumerate([f"Ann: Is {SUBJECT} slow?", "Bo: Only at night", "Ann: Good"]):
            self.call("owner", r.StoreFact(content=turn, thread="chat", seq=seq))
        self.call("owner", r.AddUserMessages(user=USER, messages=[f"I work at {SUBJECT}"]))
        self.call("owner", r.StoreUserFact(user=USER, content=f"She works at {SUBJECT}"))

    def _store(self, state: str, caller: str = "owner", actor: str | None = None, **fields: Any) -> list[str]:
        """Store a state's fact, which cites the code, and its episode, which changed that code."""
        name, episode_name = NAMES[state]
        detail = _DETAILS[list(NAMES).index(state)]
        cited = self.facts and self.call("owner", r.ShowFact(id=self.facts[0].id)).entry.meta
        anchor = {"meta": cited} if cited else {"at": [SYMBOL]}
        requests = {("fact", name): {"content": f"{SUBJECT} uses {name} {detail}", "type": "decision", **anchor}}
        if episode_name:
            task = f"Tried {episode_name} {detail}"
            episode = {"task": task, "outcome": "success", "units": [SYMBOL]}
            requests["episode", episode_name] = {"content": task, "type": "episode", "meta": {"episode": episode}}
        ids = []
        for (kind, planted_name), values in requests.items():
            request = r.StoreFact(**{"compare": False, **values, **fields})
            stored = self.memory.call(request, actor=actor) if actor else self.call(caller, request)
            self.facts.append(Planted(state, kind, planted_name, stored.id))
            ids.append(stored.id)
        return ids

    def run_hook(self, event: str, **payload: Any) -> str:
        """Return the text that the agent of a new session gets from a hook."""
        session = f"session-{times.now()}"
        reply = self.home.answer("claude-code", event, "--no-keep", session_id=session, **payload)
        assert self.home.read_error_log() == ""
        return json.loads(reply)["hookSpecificOutput"]["additionalContext"] if reply else ""

    def read_resources(self, uris: list[str]) -> list[str]:
        """Read MCP resources as the member. An error's message counts as its text."""

        async def read() -> list[str]:
            app = build_http_app(self.memory.app, self._authenticator)
            headers = {"authorization": f"Bearer {self._secrets['member']}"}
            headers["accept"] = "application/json, text/event-stream"
            client = httpx2.AsyncClient(transport=httpx2.ASGITransport(app), base_url="http://localhost")

            async def send(method: str, **message: Any) -> httpx2.Response:
                return await client.post("/mcp", json={"jsonrpc": "2.0", "method": method, **message}, headers=headers)

            try:
                headers["mcp-session-id"] = (await send("initialize", id=1, params=_HELLO)).headers["mcp-session-id"]
                await send("notifications/initialized")
                replies = [await send("resources/read", id=2, params={"uri": uri}) for uri in uris]
            finally:
                await app.close()
            return [reply.text.replace("\\n", "\n") for reply in replies]

        return self.memory.run(read())

    def read_pages(self, paths: list[str]) -> list[str]:
        """Read pages of the dashboard as the member."""
        visitor = Visitor(self.memory)
        visitor.post("/login", key=self._secrets["member"])
        replies = [visitor.get(path) for path in paths]
        assert {reply.status_code for reply in replies} <= {200, 404}
        return [reply.text for reply in replies]


@contextmanager
def open_team(folder: Path) -> Iterator[Team]:
    home = Home(folder)
    home.environ["CORTEX_CODE_WORKER"] = "off"
    (home.work / FILE).write_text("def export_invoices():\n    return []\n")
    for words in (["init", "-q"], ["add", "."], ["-c", "user.name=A", "-c", "user.email=a@a", "commit", "-qm", "Add"]):
        subprocess.run(["git", *words], cwd=home.work, check=True)
    home.cortex_home.mkdir()
    options = {"project": PROJECT, "code_worker": "off", "code_deadline_ms": 120_000}
    clock = Clock(times.add_seconds(times.now(), seconds=-60))  # hooks read at the real time
    with closing(
        Memory(home.cortex_home / "cortex.db", home.cortex_home, clock, embedder=WordEmbedder(), **options)
    ) as memory:
        yield Team(home, memory)
