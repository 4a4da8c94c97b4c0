"""`learn --print` and `learn --apply`, with which the user or their agent carries the requests to a model."""

from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from cortex.base import times, token_count
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.errors import Conflict, Invalid
from cortex.memory.state_records import PRINTED_REQUESTS, READ_TURNS, LearnRun, PrintedRequest
from cortex.sessions.learning import consent, planning, progress, prompts, runs
from cortex.sessions.learning.known_facts import SendableFacts, read_known_facts
from cortex.sessions.learning.model import LearnReport, SessionDigest
from cortex.sessions.learning.nearness import Nearness
from cortex.sessions.learning.replies import ModelReply, parse_reply
from cortex.sessions.learning.target import LearnTarget

PRINTED_REQUESTS_MAX = 20
# Claude Code shows 30,000 characters of a command's output, notes included.
PRINTED_CHARS_MAX = 28_000
# A longer request is built again with a smaller share of the token budgets.
_BUDGET_SHARES = (1, 0.85, 0.7, 0.5, 0.35, 0.2)
# Clients cut output by its length, so `max_tokens` limits that too. Codex may show only 10,000 bytes.
_PRINTED_BYTES_PER_TOKEN = 3
# Replies that are applied at most this long after each other form one run.
SAME_RUN_SECONDS = 1_800
_PRINT_AGAIN = "run `cortex learn --print` for the next request"


class PrintedText(NamedTuple):
    """The next request, or None if the run is complete."""

    text: str | None
    problems: list[str]
    notes: list[str]


async def print_request(
    target: LearnTarget,
    folder: Path,
    since: str | None = None,
    clients: Collection[str] = (),
    max_tokens: int | None = None,
    *,
    is_for_caller: bool = False,
) -> PrintedText:
    """Build the next request, and record its labels. It is the same until its reply is applied."""
    digests = await planning.read_unread(target, folder, since, clients)
    if is_for_caller:
        hint = "add --yes only if the user agrees to show you those sessions"
        digests, mismatches = consent.skip_other_providers(digests, consent.read_calling_providers(folder), hint)
        digests.notes.extend(mismatches)
    known = await read_known_facts(target)
    scale = 1 if max_tokens is None else min(1, max_tokens / prompts.TIDY_REQUEST_TOKENS_MAX)
    for share in (scale * one for one in _BUDGET_SHARES):
        sessions = next(prompts.split_batches(digests.sessions, int(share * prompts.DIGEST_TOKENS_MAX)), [])
        request = await _build_request(target, sessions, known, share)
        if request is None or _fits_output(request.text, max_tokens):
            break
    else:
        raise Invalid("the next request does not fit in the token limit", "raise --max-tokens")
    if request is None:
        notes = list(digests.notes)
        if known.unjudged:
            reason = "This run has used its budget"
            if max_tokens is not None:
                reason += ", or --max-tokens is too low"
            notes.append(f"{reason}. A later one judges {format_count(len(known.unjudged), 'fact')}.")
        return PrintedText(None, digests.problems, notes)
    printed = PrintedRequest(
        run="",
        project=target.project,
        printed_at=target.private.now(),
        labels=request.labels,
        tokens=token_count.count(request.text),
        since=min((turn.at for session in sessions for turn in session.turns), default=None),
        clients=tuple({session.client for session in sessions}),
    )
    await target.private.database.write(partial(_save_request, code=request.code, request=printed))
    return PrintedText(request.text, digests.problems, digests.notes)


def _fits_output(text: str, max_tokens: int | None) -> bool:
    if len(text) > PRINTED_CHARS_MAX:
        return False
    size = max(token_count.count(text), len(text.encode(errors="replace")) / _PRINTED_BYTES_PER_TOKEN)
    return max_tokens is None or size <= max_tokens


async def _build_request(
    target: LearnTarget, sessions: list[SessionDigest], known: SendableFacts, share: float
) -> prompts.ModelRequest | None:
    if sessions:
        rejected = await prompts.list_rejected(target, sessions, known)
        rejected = list(prompts.take_facts(rejected, int(share * prompts.DIGEST_TOKENS_MAX)))
        budget = int(share * prompts.choose_known_budget(sessions))
        return await prompts.build_learn_request(sessions, known, rejected, Nearness(target), budget)
    run = await _continue_run(target)
    room = max(planning.TIDY_ONLY_TOKENS, planning.TOKENS_PER_SESSION * run.sessions) - run.tokens
    room = min(room, int(share * prompts.TIDY_REQUEST_TOKENS_MAX))
    return await prompts.build_tidy_request(known.unjudged, known, Nearness(target), room)


async def apply_reply(target: LearnTarget, folder: Path, text: str) -> LearnReport:
    """Store the valid items of the reply to a printed request. If some are rejected, a corrected reply can follow."""
    reply = parse_reply(text)
    with progress.lock_runs(target):
        renames = await progress.list_rename_times(target)
        code, request = await _find_request(target, reply)
        sessions = await _read_sessions(target, folder, request)
        shown = set(request.labels.turns.values())
        cited = runs.select_turns(sessions, shown.__contains__)
        if shown and not cited:
            raise Invalid(f"the sessions of request {code} are no longer in the transcripts", _PRINT_AGAIN)
        run = await _continue_run(target)
        if run.run == request.run:  # a corrected reply, whose request is already counted
            run = structs.replace(run, sessions=run.sessions - len(cited))
        else:
            run = structs.replace(run, tokens=run.tokens + request.tokens)
        report = LearnReport(run=run.run, sessions=len(cited), tokens=request.tokens)
        run = await runs.store_reply(target, run, request.labels, cited, reply, report, renames)
        if report.problems:
            answered = structs.replace(request, run=run.run)
            await target.private.database.write(partial(PRINTED_REQUESTS.write, key=code, value=answered))
        else:
            await target.private.database.write(partial(PRINTED_REQUESTS.delete, key=code))
        await progress.finish_run(target, run, report)
        await runs.count_remaining(target, sessions, report)
        return report


async def _find_request(target: LearnTarget, reply: ModelReply) -> tuple[str, PrintedRequest]:
    code = reply.fields.get("request")
    if not isinstance(code, str):
        raise Invalid('the reply has no "request" field', "copy the field from the printed request")
    request = await target.private.database.read(partial(PRINTED_REQUESTS.read, key=code))
    if request is None:
        raise Invalid("the reply's request is unknown, or was already applied", _PRINT_AGAIN)
    if request.project != target.project:
        raise Invalid(f"the reply belongs to the project {request.project}", "apply it in that project's folder")
    turns = await target.private.database.read(READ_TURNS.read_all)
    for turn in map(turns.get, request.labels.turns.values()):
        if turn is not None and turn.state == "read" and turn.run != request.run:
            raise Conflict(f"another run has read the sessions of request {code}", _PRINT_AGAIN)
    return code, request


async def _read_sessions(target: LearnTarget, folder: Path, request: PrintedRequest) -> list[SessionDigest]:
    """Read the transcripts again, because no digest is stored."""
    if request.since is None:
        return []
    return (await planning.read_sessions(target, folder, request.since, request.clients)).sessions


async def _continue_run(target: LearnTarget) -> LearnRun:
    earliest = times.add_seconds(target.private.now(), seconds=-SAME_RUN_SECONDS)
    for run in (await progress.list_runs(target))[-1:]:
        if not (run.recipients or run.is_daily or run.is_undone) and (run.ended_at or run.started_at) >= earliest:
            return run
    return progress.make_run(target)


def _save_request(tx: Tx, code: str, request: PrintedRequest) -> None:
    PRINTED_REQUESTS.write(tx, code, request)
    waiting = PRINTED_REQUESTS.read_all(tx)
    for old in sorted(waiting, key=lambda one: waiting[one].printed_at)[:-PRINTED_REQUESTS_MAX]:
        PRINTED_REQUESTS.delete(tx, old)
