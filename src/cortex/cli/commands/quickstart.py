"""`cortex quickstart`: a short story on a throwaway database, in which two agents share decisions.

Every step runs a real operation. The local model is downloaded first if that takes less than a minute.
The other demonstrations need servers, and are in `cortex.bench.demos`.
"""

import asyncio
import json
import re
import subprocess
import tempfile
import textwrap
import time
from collections import Counter
from collections.abc import MutableMapping, Sequence
from dataclasses import replace
from pathlib import Path

import apsw
import click
from msgspec import Struct, structs

from cortex import settings as settings_module
from cortex import verify as offline
from cortex.app import App
from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.system import invocation
from cortex.base.system.python_command import build_python_command
from cortex.cli import sandbox, terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.cli.load_settings import load
from cortex.cli.progress import show_progress
from cortex.cli.run import print_result
from cortex.client.opening import open_routed_app
from cortex.documents.imports.import_files import ImportFiles
from cortex.errors import Corrupt, CortexError, Invalid, NotFound
from cortex.hooks import events, recall, save_turns
from cortex.hooks.save_queue import QueuedConversation
from cortex.memory.embed import choose
from cortex.memory.model import Fact, StoredFact
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.ops.facts.write import StoreFact
from cortex.memory.ops.search.model import PullModel
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.search.search import Hit
from cortex.ops.context import Context
from cortex.parts import RUN_DEMO
from cortex.settings import Settings
from cortex.trust.ops.ledger.ledger import MakeCheckpoint, ProveFact, VerifyLedger

MODEL_QUICKSTART_SECONDS = 60

_DEMOS = ("trust", "cluster", "edge")
_PROJECT = "webshop"
_DOCUMENT_PROJECT = "document"
_CHAT = (
    ("Which day should we send the invoices?", "I suggest Mondays, at the start of the week."),
    ("No, the bank is shut on Mondays. Send invoices on Wednesdays.", "Wednesdays it is."),
)
_TASK = "Write the weekly job that sends the invoices."
_FACT_KEY = "deploy-day"
_FIRST_DECISION = "We deploy to production on Tuesdays."
_OTHER_FACTS = ("Prices are stored in cents, never as floats.", "The payment tests need a running Redis.")
_NEW_DECISION = "We deploy to production on Thursdays, after the QA review."
_FORGED_DECISION = "We deploy to production on Fridays, without a review."
_QUESTION = "When do we deploy to production?"
_BRIEFING_TOKENS = 300
_BUG_HINT = "please report this as a bug in Cortex"
_NEXT_STEPS = """
The throwaway database has been deleted. To start with your own:
  cortex install                          Connect your AI tools
  cortex store "We deploy on Tuesdays"    Store a fact
  cortex search "when do we deploy"       Find it again
  cortex import --discover                Import the notes that you already have
  cortex ui                               Open the dashboard

To see more, run `cortex quickstart` with `trust`, `cluster` or `edge`."""
_DEMO_END = "The servers have stopped, and their databases have been deleted."

_WORD = re.compile(r"[^\W\d_]{5,24}")
_POINTER_ID = re.compile(r"^- \[([0-9a-f]+) ", re.MULTILINE)
_LINE_CHARS = 80
_QUERY_WORDS = 4
_PROSE_CHARS = 600
_SNIPPET_CHARS = 150

_CHAT_SESSION = "quickstart-chat"


class Quickstart(Struct, frozen=True, kw_only=True):
    """The results of the quickstart.

    With a document, the fields from `stored` to `search_ms` describe its import and the search in it. Without one,
    `document` is empty and they describe the facts of the story.
    """

    embedder: str | None
    document: str
    stored: int
    skipped: int
    import_ms: float
    query: str
    found: str
    found_id: str
    search_ms: float
    recall_tokens: int
    entries: int
    verified: bool
    proof_valid: bool
    tampering_found: list[str]
    pointer: str
    user_words: list[str]


class Demonstration(Struct, frozen=True, kw_only=True):
    """A demonstration that succeeded, and the lines of its story."""

    name: str
    seconds: float
    lines: list[str]


@click.command(cls=CommandLine)
@click.argument("document", metavar="[trust|cluster|edge|DOCUMENT]", required=False, type=click.Path())
@click.pass_context
def quickstart(ctx: click.Context, document: str | None) -> int:
    """See how Cortex works, on a throwaway database.

    What you decide in a chat with one agent reaches another. One agent then stores a fact and updates it, the other
    finds the current version, and Cortex detects an attempt to tamper with it. If you pass a Markdown or text file as
    DOCUMENT, Cortex also imports and searches that file.

    The model for semantic search is downloaded first if that takes less than a minute, and is saved for later use.
    Without the model, the quickstart uses full-text search.

    Three more demonstrations run servers on this machine. `trust` shows votes, reputation and an offline audit.
    `cluster` kills the leader of three nodes, and needs etcd. `edge` shows a small MCP server's cache, batching,
    memory and circuit breaker. None of them changes your own memory.
    """
    options = read_globals(ctx)
    user_settings = load(options).settings
    sandbox.check_event_loop()
    path = None if document is None else Path(document)
    if path is not None and (path.is_dir() or not path.exists()):
        if document not in _DEMOS:
            raise click.UsageError(f"{document!r} is neither a file nor one of {', '.join(_DEMOS)}", ctx)
        return _run_demo(document, user_settings, as_json=options.json)
    with tempfile.TemporaryDirectory(prefix="cortex-quickstart-") as folder:
        settings = _build_settings(Path(folder), user_settings)
        app = open_routed_app(settings, face="cli")
        try:
            result = asyncio.run(_Story(app, settings, is_quiet=options.json).run(path))
        finally:
            app.close()
    if options.json:
        return print_result(result, as_json=True)
    terminal.say(_NEXT_STEPS.splitlines())
    return 0


def _run_demo(name: str, user_settings: Settings, *, as_json: bool) -> int:
    run_demo = RUN_DEMO.require(f"run the {name} demonstration")
    if not as_json:
        try:
            run_demo(name, user_settings, lambda line: terminal.say([terminal.printable(line)]))
        except KeyboardInterrupt:
            terminal.note([f"Interrupted. {_DEMO_END}"])
            raise
        terminal.say(["", _DEMO_END])
        return 0
    lines: list[str] = []
    started = time.monotonic()
    run_demo(name, user_settings, lines.append)
    seconds = round(time.monotonic() - started, 1)
    return print_result(Demonstration(name=name, seconds=seconds, lines=lines), as_json=True)


def _build_settings(folder: Path, user_settings: Settings) -> Settings:
    flags: dict[str, object] = {"db": folder / "memory.db", "project": _PROJECT, "agent": "quickstart"}
    flags |= {name: getattr(user_settings, name) for name in Settings.__struct_fields__ if name.startswith("embedder_")}
    return settings_module.load(flags=flags, environ={"CORTEX_HOME": str(folder / "home")}, cwd=folder)


class _Story:
    """The steps of the quickstart. Each one prints what it did."""

    def __init__(self, app: App, settings: Settings, *, is_quiet: bool) -> None:
        self._app = app
        self._settings = settings
        self._is_quiet = is_quiet

    async def run(self, document: Path | None) -> Quickstart:
        self._print("Two agents work on a web shop. They share a throwaway Cortex database.")
        embedder = await self._prepare_model()
        await self._keep_chat()
        pointer, user_words = await self._follow_pointer()
        started = time.perf_counter()
        await self._store_facts()
        decision = await self._update_decision()
        store_ms = _measure_ms(started)
        hit, search_ms = await self._find_decision(decision)
        briefing = await self._app.call(Recall(query=_QUESTION, max_tokens=_BRIEFING_TOKENS))
        entries = await self._verify_ledger(decision)
        result = Quickstart(
            embedder=embedder,
            document="",
            stored=len(_OTHER_FACTS) + 2,
            skipped=0,
            import_ms=store_ms,
            query=_QUESTION,
            found=hit.snippet,
            found_id=hit.fact.id,
            search_ms=search_ms,
            recall_tokens=briefing.tokens,
            entries=entries,
            verified=True,
            proof_valid=True,
            tampering_found=await self._detect_tampering(decision),
            pointer=pointer,
            user_words=user_words,
        )
        return result if document is None else await self._search_document(document, result)

    async def _prepare_model(self) -> str | None:
        """Download the local model if it is needed. Return the embedder's name, or None if there is no embedder."""
        try:
            if self._settings.embedder_kind == "local" and choose.explain_missing_runtime() is None:
                if choose.explain_unavailable(self._settings) is not None:
                    self._print("Downloading the model for semantic search. This takes at most a minute.")
                with show_progress() as progress:
                    context = replace(self._app.context, progress=progress)
                    await self._app.call(PullModel(seconds=MODEL_QUICKSTART_SECONDS), context=context)
            problem = choose.try_embedder(self._settings)
        except CortexError as error:
            problem = error.message
        if problem is not None:
            self._print("Semantic search is not available, so this run uses full-text search only.")
            self._print(f"Reason: {problem}")
            return None
        return choose.get_embedder_name(self._settings)

    async def _keep_chat(self) -> None:
        self._print_step("1. You settle a question in a chat with Claude Code. Cortex keeps the chat.")
        for prompt, answer in _CHAT:
            self._print_quoted(f"You: {prompt}\nClaude: {answer}")
        await _save_chat(self._settings, _CHAT)

    async def _follow_pointer(self) -> tuple[str, list[str]]:
        """Return the reply of Codex's prompt hook, and the user's words in the conversation that it points to."""
        self._print_step("2. Later, you give Codex a task. Its prompt hook points to that chat.")
        self._print_quoted(f"You: {_TASK}")
        pointer = await asyncio.to_thread(_run_prompt_hook, self._settings, _TASK)
        self._print_quoted(pointer)
        turn_id = _POINTER_ID.search(pointer)
        opened = turn_id and (await self._app.call(ShowFact(id=turn_id[1]), context=self._act_as("codex"))).conversation
        if not opened:
            raise Corrupt(f"the prompt hook did not point to the chat: {pointer!r}", _BUG_HINT)
        self._print("   Codex opens it, and gets your decision before Claude's first proposal:")
        self._print_quoted("\n".join(opened.format_lines()))
        return pointer, [turn.prompt for turn in opened.session.turns]

    async def _store_facts(self) -> None:
        self._print_step("3. Claude stores what it learns about the project.")
        await self._store(StoreFact(content=_FIRST_DECISION, type="decision", key=_FACT_KEY))
        for content in _OTHER_FACTS:
            await self._store(StoreFact(content=content))

    async def _update_decision(self) -> StoredFact:
        self._print_step("4. The team changes its release day, and Claude updates the fact.")
        decision = await self._store(StoreFact(content=_NEW_DECISION, type="decision", key=_FACT_KEY))
        if decision.replaces is None:
            raise Corrupt("the new fact did not replace the old one", _BUG_HINT)
        self._print(f"   This replaces {shorten_id(decision.replaces.id)}, which stays in the history.")
        return decision

    async def _find_decision(self, decision: Fact) -> tuple[Hit, float]:
        self._print_step(f'5. Codex asks: "{_QUESTION}"')
        hit, search_ms = await self._search(_QUESTION, _PROJECT)
        if hit.fact.id != decision.id:
            raise Corrupt(f"the search did not return the current fact: {hit.snippet!r}", _BUG_HINT)
        self._print("   Codex gets the current fact, which Claude stored, and not the old one.")
        return hit, search_ms

    async def _verify_ledger(self, decision: Fact) -> int:
        self._print_step("6. Cortex records every change in a signed ledger, and verifies it.")
        report = await self._app.call(VerifyLedger())
        if not report.ok:
            raise Corrupt(f"the new ledger failed verification: {report.findings}", _BUG_HINT)
        self._print(f"   All {report.entries} ledger entries are intact.")
        await self._check_proof(decision)
        self._print(f"   A standalone verifier accepts the proof that {shorten_id(decision.id)} was recorded.")
        return report.entries

    async def _check_proof(self, fact: Fact) -> None:
        """Check a proof as an auditor would: in another process, with only verify.py and the ledger's public key."""
        checkpoint = await self._app.call(MakeCheckpoint())
        proof = self._settings.db.with_name("proof.json")
        trust = self._settings.db.with_name("trust.txt")
        await self._app.call(ProveFact(id=fact.id, output=str(proof)))
        trust.write_text(f"log {checkpoint.vkey}\n", encoding="utf-8")
        command = build_python_command("-I", str(offline.__file__), str(proof), "--trust", str(trust), "--json")
        process = await asyncio.to_thread(subprocess.run, command, capture_output=True, check=False, timeout=60)
        if process.returncode != 0:
            raise Corrupt(f"the new proof failed verification: {json.loads(process.stdout or b'{}')}", _BUG_HINT)

    async def _detect_tampering(self, decision: Fact) -> list[str]:
        self._print_step("7. Someone edits the database file with SQL, bypassing Cortex.")
        connection = apsw.Connection(str(self._settings.db))
        with connection:
            connection.execute("UPDATE revision SET content = ? WHERE fact_id = ?", (_FORGED_DECISION, decision.id))
        connection.close()
        self._print_fact(decision.id, _FORGED_DECISION)
        codes = sorted({finding.code for finding in (await self._app.call(VerifyLedger())).findings})
        if codes != ["FACT_CHANGED"]:
            raise Corrupt(f"verification reported {codes} instead of FACT_CHANGED", _BUG_HINT)
        self._print(f"   `cortex ledger verify` detects the tampering and reports {codes[0]}.")
        return codes

    async def _search_document(self, document: Path, result: Quickstart) -> Quickstart:
        """Import the user's document and search it. Return `result` with this step's measurements added."""
        started = time.perf_counter()
        report = (await self._app.call(ImportFiles(paths=[str(document)], project=_DOCUMENT_PROJECT))).files[0]
        import_ms = _measure_ms(started)
        if report.error or not report.stored:
            reason = report.error or "it contains no facts"
            raise Invalid(f"cannot import {document}: {reason}", "pass a Markdown or text file")
        self._print_step(f"8. Cortex imports {format_count(report.stored, 'fact')} from {document}.")
        query = _choose_query((await self._app.call(ListFacts(project=_DOCUMENT_PROJECT, limit=1000))).facts)
        self._print(f'   A search for "{query}" finds:')
        hit, search_ms = await self._search(query, _DOCUMENT_PROJECT)
        return structs.replace(
            result,
            document=str(document),
            stored=report.stored,
            skipped=report.skipped,
            import_ms=import_ms,
            query=query,
            found=hit.snippet,
            found_id=hit.fact.id,
            search_ms=search_ms,
        )

    async def _store(self, request: StoreFact) -> StoredFact:
        fact = await self._app.call(request, context=self._act_as("claude"))
        self._print_fact(fact.id, fact.content)
        return fact

    async def _search(self, query: str, project: str) -> tuple[Hit, float]:
        """Print the best hit. Return it with the search time in milliseconds."""
        started = time.perf_counter()
        request = SearchFacts(query=query, project=project, top_k=3)
        hits = (await self._app.call(request, context=self._act_as("codex"))).hits
        search_ms = _measure_ms(started)
        if not hits:
            raise NotFound(f"no results for {query!r}", "pass a document with more text")
        self._print_fact(hits[0].fact.id, hits[0].snippet)
        return hits[0], search_ms

    def _act_as(self, agent: str) -> Context:
        return replace(self._app.context, caller=replace(self._app.context.caller, actor=agent))

    def _print_step(self, heading: str) -> None:
        self._print("")
        self._print(heading)

    def _print_fact(self, fact_id: str, text: str) -> None:
        self._print(f"     {shorten_id(fact_id)}  {textwrap.shorten(text, _SNIPPET_CHARS, placeholder='…')}")

    def _print_quoted(self, text: str) -> None:
        for line in text.splitlines():
            for part in textwrap.wrap(line, _LINE_CHARS, initial_indent=" " * 5, subsequent_indent=" " * 7):
                self._print(part)

    def _print(self, line: str) -> None:
        if not self._is_quiet:
            terminal.say([terminal.printable(line)])


def _measure_ms(started: float) -> float:
    return round((time.perf_counter() - started) * 1000, 2)


def _choose_query(facts: list[Fact]) -> str:
    """Build a plausible query from the heading and the rarest words of a section of prose."""
    frequency = Counter(word for fact in facts for word in set(_split_words(fact.content)))
    prose = [fact for fact in facts if "|" not in fact.content and "```" not in fact.content] or facts
    section = min(prose, key=lambda fact: (-min(len(fact.content), _PROSE_CHARS), fact.content))
    path, _, body = section.content.partition(": ")
    heading = _split_words(path.rpartition(" > ")[2])[:_QUERY_WORDS]
    rare = sorted(dict.fromkeys(_split_words(body)), key=lambda word: (frequency[word], -len(word)))
    words = [*heading, *(word for word in rare if word not in heading)][:_QUERY_WORDS]
    return " ".join(words) or section.content[:40]


def _split_words(text: str) -> list[str]:
    return [word.lower() for word in _WORD.findall(text)]


# The two clients of the quickstart. Their hooks run in this process, so that none outlives the throwaway folder.


class _ThrowawayInvocation(invocation.Invocation):
    """A hook's run that finds its state in the quickstart's folder, and sees none of the user's variables."""

    def __init__(self, settings: Settings) -> None:
        super().__init__()
        self._environ = {"CORTEX_HOME": str(settings.home)}

    @property
    def environ(self) -> MutableMapping[str, str]:
        return self._environ


async def _save_chat(settings: Settings, chat: Sequence[tuple[str, str]]) -> None:
    """Write these prompts and answers as a transcript of Claude Code, and save it as its hooks do."""
    messages = [message for turn in chat for message in zip(("user", "assistant"), turn, strict=True)]
    transcript = settings.db.with_name("chat.jsonl")
    with transcript.open("w", encoding="utf-8") as file:
        for place, (role, text) in enumerate(messages):
            at = times.add_seconds(times.now(), seconds=place - len(messages))
            message = {"role": role, "content": [{"type": "text", "text": text}]}
            print(
                json.dumps({"type": role, "sessionId": _CHAT_SESSION, "timestamp": at, "message": message}), file=file
            )
    queued = QueuedConversation(host="claude-code", session=_CHAT_SESSION, transcript=str(transcript), flags={})
    await save_turns.save_conversation(settings, queued)


def _run_prompt_hook(settings: Settings, prompt: str) -> str:
    """Return what Codex's hook adds to a session's first prompt. It sets context variables, so run it in a thread."""
    invocation.CURRENT.set(_ThrowawayInvocation(settings))
    events.RUN.set(events.HookRun())
    payload = {"session_id": "quickstart-task", "cwd": str(settings.db.parent), "prompt": prompt}
    event = events.read("codex", "UserPromptSubmit", json.dumps(payload).encode(), invocation.ENVIRON)
    return "\n".join(recall.answer_prompt(event, settings))
