"""The ledger's pages: entries, checkpoints, witnesses, proofs and verification."""

import asyncio
import logging
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import NamedTuple

import msgspec
from msgspec import Struct
from starlette.responses import RedirectResponse, Response

from cortex.base import ids, limits
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.base.system import server_state
from cortex.errors import CortexError, Forbidden, NotFound
from cortex.ledger.findings import CODES, Finding, Verification
from cortex.server.dashboard import entry_words, rendering
from cortex.server.dashboard.request import PageRequest
from cortex.server.dashboard.witness_states import read_witnesses
from cortex.sessions.kept import kept_sessions, session_turns
from cortex.trust.admission.actors import describe_admitter
from cortex.trust.ops.ledger import browse, ledger
from cortex.trust.ops.ledger.checkpoints import ListCheckpoints
from cortex.trust.ops.ledger.ledger import ProofOfFact, ProveFact, VerifyLedger
from cortex.trust.ops.verification import offline_verifier, run_history
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.verification.witnesses import LogName
from cortex.trust.ops.votes import history_and_proofs, log
from cortex.trust.ops.votes.history_and_proofs import ProveVote
from cortex.trust.ops.votes.log import VerifyVotes

logger = logging.getLogger("cortex.dashboard.ledger_page")

_CHECKPOINTS_SHOWN = 10
_PUBLISH_SECONDS = 0.2
_TASK = "verification"
LOGS: tuple[LogName, ...] = ("transactions", "votes")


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
            describe=entry_words.describe_change,
            fold_user_entries=entry_words.fold_user_entries,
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
        describe=entry_words.describe_vote,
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
        witnesses=await asyncio.to_thread(read_witnesses, request.context.settings, signed),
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
