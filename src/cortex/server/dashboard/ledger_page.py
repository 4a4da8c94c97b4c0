"""The ledger's pages: entries, checkpoints, witnesses, proofs and verification."""

import asyncio
import logging
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Literal, NamedTuple

import msgspec
from msgspec import Struct
from starlette.responses import RedirectResponse, Response

from cortex.base import ids, limits
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.base.system import server_state
from cortex.errors import CortexError, Forbidden, NotFound
from cortex.ledger import checkpoint, mark_entries
from cortex.ledger.findings import CODES, Finding, Verification
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.settings import Settings
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.admission.writers import describe_admitter
from cortex.trust.ops.ledger import browse, ledger
from cortex.trust.ops.ledger.browse import ChangeEntry, VoteEntry
from cortex.trust.ops.ledger.ledger import (
    CheckpointList,
    ListCheckpoints,
    ProofOfFact,
    ProveFact,
    SignedHead,
    VerifyLedger,
)
from cortex.trust.ops.verification import offline_verifier, run_history
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.verification.witnesses import LogName, list_witnesses
from cortex.trust.ops.votes import history_and_proofs, log
from cortex.trust.ops.votes.history_and_proofs import ProveVote
from cortex.trust.ops.votes.log import VerifyVotes
from cortex.trust.witnesses import client, cosignature
from cortex.trust.witnesses.client import WitnessTarget

logger = logging.getLogger("cortex.dashboard.ledger_page")

_CHECKPOINTS_SHOWN = 10
_PUBLISH_SECONDS = 0.2
_TASK = "verification"
LOGS: tuple[LogName, ...] = ("transactions", "votes")

_CHANGES = {
    "origin": "started this log",
    "fact": "stored",
    "revise": "revised",
    "retract": "retracted",
    "restore": "brought back",
    "settle": "resolved a conflict of",
    "erase": "erased",
    "rename": "renamed a project",
    "import": "recorded an import",
}
# The phrases for setting a mark and for removing it.
_MARKS = {
    mark_entries.PIN: ("pinned", "unpinned"),
    mark_entries.DECISION: ("reviewed", "undid the review of"),
    mark_entries.PROPOSAL: ("suggested a decision on", "withdrew a suggestion on"),
    mark_entries.UNDO_STEP: ("saved a step to undo a decision on", "undid a decision on"),
    mark_entries.TEAM_LINK: ("linked a team file to", "unlinked a team file from"),
    mark_entries.ADMITTED: ("admitted", "withdrew the admission of"),
    mark_entries.POLICY_SET: ("required review of new facts", "stopped requiring review"),
    mark_entries.FOLLOWED: ("began to follow a file", "stopped following a file"),
    mark_entries.REPEATED: ("repeated", "repeated"),
    mark_entries.MOVED: ("moved", "undid the move of"),
    mark_entries.USER_ERASED: ("erased a user", "erased a user"),
}
_OTHER_MARK = ("set an internal mark", "removed an internal mark")
_VOTES = {1: "voted for", -1: "voted against", 0: "withdrew a vote on"}
_RESOLUTIONS = {1: "An admin resolved as true", -1: "An admin resolved as false", 0: "An admin reopened"}
_EVENTS = {
    "genesis": "The vote ledger was started",
    "agent": "was registered",
    "key": "had a signing key changed",
    "admin": "The admin key was replaced",
    "policy": "The voting rules were set",
    "restored": "The vote ledger was restored from a backup",
}


class Fault(NamedTuple):
    message: str
    hint: str


@dataclass
class VerificationJob:
    """The progress or result of verifying both ledgers."""

    started_at: str
    done: int = 0
    total: int = 0
    doing: str = "the ledger of facts"
    ended_at: str | None = None
    facts: Verification | None = None
    votes: VotesReport | None = None
    fault: Fault | None = None

    def report_progress(self, done: int, total: int, label: str) -> None:
        """Record progress. This may be called from any thread."""
        self.done = done
        self.total = total
        self.doing = label

    @property
    def findings(self) -> list[Finding]:
        return [finding for report in (self.facts, self.votes) if report is not None for finding in report.findings]


class LedgerPage:
    """The ledger page and the last verification started from it. Only one runs at a time."""

    def __init__(self) -> None:
        self._state = server_state.current
        self._jobs = self._state.open_table("verification", VerificationJob)
        self._running: asyncio.Task[None] | None = None

    async def show(self, request: PageRequest) -> Response:
        may = request.may(ledger.verify) and request.may(log.verify)
        listing = browse.ListChanges(
            project=request.project, origin=request.get_query_value("origin"), before=request.get_number("before")
        )
        latest = (await request.call(ListCheckpoints(limit=1))).checkpoints if may else []
        return rendering.render_page(
            "ledger.html",
            request=request,
            runs=await request.context.database.read(run_history.list_last_runs) if may else None,
            page=await request.call_listing(browse.list_changes, listing),
            checkpoint=next(iter(latest), None),
            describe=_describe_change,
            fold_user_entries=_fold_user_entries,
            name_actor=describe_admitter,
            may_prove=request.may(ledger.prove),
            is_copy=is_subscribed_project,
            may=may,
            last=self._read_last(request) if may else None,
            codes=CODES,
        )

    async def verify(self, request: PageRequest) -> Response:
        for operation in (ledger.verify, log.verify):
            request.permit(operation)
        # The claim is taken under the table's lock, so `_read_last` never holds it at the same time.
        with ExitStack() as stack, self._jobs.edit() as jobs:
            if stack.enter_context(self._state.claim(_TASK)):
                job = jobs[_TASK] = VerificationJob(started_at=request.context.now())
                self._running = asyncio.create_task(self._run_and_publish(request, job, stack.pop_all()))
        return RedirectResponse(rendering.build_link("ledger", project=request.project), 303)

    def _read_last(self, request: PageRequest) -> VerificationJob | None:
        with self._jobs.edit() as jobs, self._state.claim(_TASK) as is_idle:
            job = jobs.get(_TASK)
            if job is not None and job.ended_at is None and is_idle:
                job.ended_at = request.context.now()
                job.fault = Fault("the worker that ran it has stopped", "verify again")
            return job

    async def _run_and_publish(self, request: PageRequest, job: VerificationJob, claim: ExitStack) -> None:
        with claim:
            verifying = asyncio.create_task(_run_verification(request, job))
            while not verifying.done():
                await asyncio.wait([verifying], timeout=_PUBLISH_SECONDS)
                with self._jobs.edit() as jobs:
                    jobs[_TASK] = job


async def show_votes(request: PageRequest) -> Response:
    listing = browse.ListVoteEntries(
        project=request.project, agent=request.get_query_value("agent"), before=request.get_number("before")
    )
    return rendering.render_page(
        "ledger_votes.html",
        request=request,
        page=await request.call_listing(browse.list_vote_entries, listing),
        describe=_describe_vote,
        may_prove=request.may(history_and_proofs.prove),
    )


async def show_checkpoints(request: PageRequest) -> Response:
    limit = min(request.get_number("limit") or _CHECKPOINTS_SHOWN, limits.PAGE_MAX)
    signed = {name: await request.call(ListCheckpoints(log=name, limit=limit)) for name in LOGS}
    return rendering.render_page(
        "ledger_checkpoints.html",
        request=request,
        signed=signed,
        larger_limit=min(10 * limit, limits.PAGE_MAX) if limit < limits.PAGE_MAX else None,
        witnesses=await asyncio.to_thread(_read_witnesses, request.context.settings, signed),
    )


async def download_trust(request: PageRequest) -> Response:
    """Return the public keys of all logs, as the trust file that `verify.py` reads."""
    request.permit(browse.list_changes)
    keys = await request.context.database.read(browse.list_public_keys)
    if not keys:
        raise NotFound("the ledger has no key yet", "store a fact first")
    lines = "".join(f"log {vkey}\n" for vkey in keys)
    return Response(lines, media_type="text/plain", headers={"content-disposition": 'attachment; filename="trust.txt"'})


async def download_verifier(_request: PageRequest) -> Response:
    source = await asyncio.to_thread(offline_verifier.PATH.read_bytes)
    headers = {"content-disposition": 'attachment; filename="verify.py"'}
    return Response(source, media_type="text/plain", headers=headers)


async def download_proof(request: PageRequest) -> Response:
    """Return the fact's ledger inclusion proof as a file that `verify.py` can check."""
    proved = await request.call(ProveFact(id=request.path["id"], revision=request.get_number("revision")))
    if not request.is_local and _discloses_prompts(proved):
        raise Forbidden(
            "cannot download this proof: the saved session quotes prompts, which a server's dashboard does not show",
            "run `cortex ledger prove ID` on the server's machine",
        )
    return _make_download(proved, f"fact-{ids.shorten_id(request.path['id'])}")


def _discloses_prompts(proved: ProofOfFact) -> bool:
    assert proved.disclosure is not None, "the text was requested"
    fact = proved.disclosure["fields"]
    if not kept_sessions.is_saved_session(fact["type"], fact["key"]):
        return False
    meta = msgspec.json.decode(fact["meta"] or "{}")
    has_prompts = meta.get(session_turns.ASKED_KEY) or meta.get(session_turns.PROMPTS_KEY)
    return bool(has_prompts) or kept_sessions.quotes_prompt(fact["content"])


async def download_vote_proof(request: PageRequest) -> Response:
    proved = await request.call(ProveVote(vote=request.path["id"]))
    return _make_download(proved, f"vote-{ids.shorten_id(request.path['id'])}")


def _make_download(proved: Struct, name: str) -> Response:
    safe_name = "".join(sign for sign in name if sign.isascii() and (sign.isalnum() or sign == "-"))
    headers = {"content-disposition": f'attachment; filename="{safe_name}.proof.json"'}
    return Response(msgspec.json.format(msgspec.json.encode(proved)), media_type="application/json", headers=headers)


async def _run_verification(request: PageRequest, job: VerificationJob) -> None:
    context = replace(request.context, progress=job.report_progress)
    try:
        job.facts = await request.app.call(VerifyLedger(), context=context)
        job.report_progress(0, 0, "the ledger of votes")
        job.votes = await request.app.call(VerifyVotes(), context=context)
    except CortexError as error:
        job.fault = Fault(error.message, error.hint)
    except Exception:  # this task is never awaited, so report through the log and the page
        logger.exception("the verification failed")
        job.fault = Fault("the verification failed", "the server's log has the details")
    finally:
        job.ended_at = request.context.now()


# The phrases that say what a ledger entry records. Each follows the name of the actor.


def _describe_change(entry: ChangeEntry) -> str:
    if entry.mark is not None:
        when_set, when_removed = _MARKS.get(entry.mark, _OTHER_MARK)
        return when_set if entry.is_set else when_removed
    fact = entry.subject and entry.subject.fact
    if entry.kind == "fact" and fact and read_proposed(fact.meta):
        return "proposed"
    return _CHANGES.get(entry.kind, entry.kind)


def _fold_user_entries(entries: list[ChangeEntry]) -> list[tuple[ChangeEntry, int]]:
    """Return each entry with a count. Consecutive ones about users would read the same, so the first stands for all."""

    def identify(entry: ChangeEntry) -> object:
        is_of_user = entry.subject is not None and entry.subject.withheld == "user"
        return (entry.actor, entry.api_key, _describe_change(entry)) if is_of_user else entry.idx

    runs = [list(run) for _, run in groupby(entries, identify)]
    return [(run[0], len(run)) for run in runs]


def _describe_vote(entry: VoteEntry) -> str:
    """Describe an entry of the vote ledger. One without an agent gets a complete sentence."""
    if entry.kind == "trust":
        return f"got the trust level {entry.value}"
    if isinstance(entry.value, int):
        return (_VOTES if entry.kind == "vote" else _RESOLUTIONS).get(entry.value, entry.kind)
    return _EVENTS.get(entry.kind, entry.kind)


@dataclass(frozen=True)
class WitnessProgress:
    """A witness's last checkpoint of one log, compared with the latest one here. Only a verification checks it."""

    target: WitnessTarget
    log: LogName
    state: Literal["current", "behind", "different", "none", "unreadable"]
    size: int = 0
    error: str = ""


def _read_witnesses(settings: Settings, signed: Mapping[LogName, CheckpointList]) -> list[WitnessProgress]:
    """Read the state of each witness for each log. This blocks while it reads files and runs git."""
    states = []
    for target in list_witnesses(settings):
        for log_name, listing in signed.items():
            try:
                states.append(_compare(target, log_name, listing.checkpoints))
            except CortexError as error:
                states.append(WitnessProgress(target, log_name, "unreadable", error=error.message))
    return states


def _compare(target: WitnessTarget, log: LogName, heads: list[SignedHead]) -> WitnessProgress:
    own = [head for head in heads if head.origin == heads[0].origin]
    note = _find_note(target, own) if own else None
    if note is None:
        return WitnessProgress(target, log, "none")
    held = checkpoint.parse(note)[0]
    if held.size > own[0].size or any(head.size == held.size and head.root != held.root.hex() for head in own):
        return WitnessProgress(target, log, "different", held.size)
    return WitnessProgress(target, log, "current" if held.size == own[0].size else "behind", held.size)


def _find_note(target: WitnessTarget, heads: list[SignedHead]) -> str | None:
    if target.vkey is None:
        return client.read_last_note(target, heads[0].origin)
    key = cosignature.parse_witness_vkey(target.vkey)
    for head in heads:
        if any((line.name, line.key_id) == (key.name, key.key_id) for line in checkpoint.parse(head.note)[1]):
            return head.note
    return None
