"""The outcome of an erasure, and the receipt that is built from it. No other step writes a receipt's sentences."""

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import Literal

from msgspec import Struct, structs

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.documents.stored import team
from cortex.errors import CortexError
from cortex.memory.erasure.erasure_plan import ErasurePlan
from cortex.memory.model import Fact, ForgetReceipt
from cortex.memory.ops.erasure.requests import ForgottenFacts
from cortex.memory.ops.facts.commands import Erased
from cortex.memory.ops.facts.selection import FactSelector, SelectedFacts, combine_previews
from cortex.sessions.kept import captured, kept_sessions, turns
from cortex.sessions.learned.source_messages import describe_hidden
from cortex.settings.kept_copies import KeptCopy, format_removals
from cortex.sync.state.devices import DeviceState

NAMED_MAX = 20


# Something that an erasure could not clean or check.
type Gap = Literal[
    "server episodes",
    "server backups",
    "followed state",
    "redis",
    "activity",
    "log",
    "replica",
    "residue",
    "postgres",
]
_GAPS: dict[Gap, str] = {
    "server episodes": "The server's episodes were not searched, and an answer in one may repeat your words.",
    "server backups": (
        "The server's own backups or .bak files may still contain the text: `cortex doctor` there names them."
    ),
    "followed state": "The folder that ends in .followed could not be updated, and may still name the team file.",
    # The secret that encrypted the cached text has been replaced.
    "redis": "Redis could not be reached: its cached copy of the text is unreadable and will expire.",
    "activity": "The activity record could not be updated and still has the fact ids: `cortex doctor` tries again.",
    "log": "A reader is using the write-ahead log: when it is done, run `cortex doctor` to finish erasing.",
    "replica": "Litestream's replica of the database keeps the text until its retention period ends.",
    "residue": "The text is still in the database file, outside its facts: another program may have copied it there.",
    "postgres": "PostgreSQL keeps erased text in its files and write-ahead log until it reuses the space.",
}
# A step whose error is reported in the receipt instead of being raised.
type FailedStep = Literal["search", "hashes", "withdrawals", "activity", "upload"]
_ERRORS: dict[FailedStep, str] = {
    "search": "The other database could not be searched for the text: {}.",
    "upload": "The server did not erase the uploaded fact: {}.",
    "hashes": "A private import on this machine may store the text again: {}.",
    "withdrawals": "Cortex may read the text again from a client's transcript: {}.",
    "activity": "This machine's activity record may still contain fact ids ({}). Run `cortex activity` to clear them.",
}
# Why a fact stays, although it came from a forgotten turn or has its text.
type Reason = Literal["shared", "pinned", "edited", "restated", "unlinked", "repeats", "quotes"]
_REASONS: dict[Reason, str] = {
    "shared": "Not erased, because you shared it",
    "pinned": "Not erased, because it is pinned",
    "edited": "Not erased, because it was edited by hand",
    "restated": "Not erased, because another turn states it too",
    "unlinked": "Not erased, because an earlier release learned it and it may come from another session",
    "repeats": "Other turns repeat some of the text, and are not erased",
    "quotes": "Other facts still contain some of the text, and are not erased",
}


class ErasureOutcome(Struct):
    """The results of an erasure or its preview, in all stores and places."""

    # The fact that `forget` named, or each store's share of a bulk selection.
    named: tuple[str, Erased] | None = None
    selections: list[SelectedFacts] = []
    # The notes on a person's facts that a selection by agent leaves out.
    unselected: list[str] = []
    plans: list[ErasurePlan] = []
    # The note of a server's receipt is passed on unchanged. `quote_receipts` are those for its episodes.
    server_receipts: list[ForgetReceipt | ForgottenFacts] = []
    quote_receipts: list[ForgetReceipt] = []
    is_repeated: bool = False

    # The ids of the erased statements, and those of them that the user did not select.
    erased: list[str] = []
    versions: list[str] = []
    linked: list[str] = []
    local_copies: list[str] = []
    # The other facts that were erased with them.
    patterns: list[str] = []
    quoting: list[str] = []
    derived: list[Fact] = []
    # True if the hooks save one of the erased episodes again.
    rebuilds: bool = False
    # The turns and episodes that would lose a sentence, the turns that did, and the ids of the episodes' clean copies.
    masked: list[Fact] = []
    cleaned_turns: list[str] = []
    replaced: dict[str, str | None] = {}
    # Whether the selection also applies to agent sessions, and whether a transcript may have the erased text.
    withdraws: bool = False
    has_transcripts: bool = False
    # The threads of the sessions whose episodes were selected.
    threads: list[str] = []

    # What remains. `copies` may include facts that a later step erased.
    copies: list[str] = []
    hidden_messages: list[str] = []
    files_left: list[Path] = []
    replica_folders: list[str] = []
    backups: list[KeptCopy] = []
    workspaces: list[str] = []
    spared: dict[str, Reason] = {}
    # The ids of uploaded facts by server URL. An interrupted upload has left none.
    uploads_left: dict[str, list[str]] = {}
    # The matching `user` facts in the shared database, which may be anyone's.
    user_facts_left: list[str] = []
    has_team_file: bool = False
    residue: int = 0
    unscrubbed: int = 0
    gaps: set[Gap] = set()
    errors: dict[FailedStep, CortexError] = {}
    # The error messages for vote receipts that could not be changed.
    receipt_failures: list[str] = []

    confirmed: list[str] = []
    unconfirmed: list[str] = []
    unreached_peers: list[str] = []
    devices: list[DeviceState] = []
    hub_refusal: str | None = None
    # The descriptions of those who subscribe to the erased facts' projects.
    subscribers: list[str] = []

    def list_servers_left(self) -> list[str]:
        servers = list(self.uploads_left)
        if self.hub_refusal is not None:
            servers.append("hub")
        if self.user_facts_left:
            servers.append("this machine")
        return servers

    @property
    def state(self) -> Literal["erased", "scrubbed"]:
        """`scrubbed` only if no file of Cortex may still have the text. Independent facts and peers do not count."""
        may_remain = (
            self.files_left
            or self.unscrubbed
            or self.backups
            or self.uploads_left
            or self.gaps & {"server backups", "followed state", "activity", "log", "replica", "residue", "postgres"}
            or "search" in self.errors
            or any(plan.former_places for plan in self.plans)
            or any(receipt.state == "erased" for receipt in (*self.server_receipts, *self.quote_receipts))
        )
        return "erased" if may_remain else "scrubbed"


def build_receipt(outcome: ErasureOutcome) -> ForgetReceipt:
    assert outcome.named is not None, "`forget` erases the named fact or raises"
    fact_id, named = outcome.named
    receipt = ForgetReceipt(
        id=fact_id,
        state=outcome.state,
        erased_at=named.at,
        revisions=named.revisions,
        entry=named.entry,
        residue=outcome.residue,
        note="",
    )
    return _fill(receipt, outcome, _describe_erasure(outcome))


def build_bulk_receipt(outcome: ErasureOutcome, selector: FactSelector) -> ForgottenFacts:
    total = combine_previews(outcome.selections)
    if selector.yes:
        receipt = ForgottenFacts(
            state=outcome.state, facts=total.facts, digest=total.digest, withdraws=outcome.withdraws
        )
        return _fill(receipt, outcome, _describe_erasure(outcome))
    preview = ForgottenFacts(state="preview", facts=total.facts, digest=total.digest, newest=total.newest)
    preview = structs.replace(preview, derived=outcome.derived, masked=outcome.masked, withdraws=outcome.withdraws)
    return _fill(preview, outcome, _describe_preview(outcome, selector))


def describe_moved_source(outcome: ErasureOutcome) -> Iterator[str]:
    yield "Erased its text and history in the old project. Earlier backups and exports still contain them."
    yield from _describe_peers(outcome)
    yield from _describe_traces(outcome)


def describe_erased_copy(outcome: ErasureOutcome) -> Iterator[str]:
    yield "Earlier backups and exports still contain the text."
    yield from _describe_peers(outcome)
    yield from _describe_traces(outcome)


def advise_on_empty_project(outcome: ErasureOutcome) -> str:
    return " ".join(_describe_remains(outcome)) or "`cortex projects` lists them"


def _fill[R: (ForgetReceipt, ForgottenFacts)](result: R, outcome: ErasureOutcome, sentences: Iterable[str]) -> R:
    servers: list[ForgetReceipt | ForgottenFacts] = outcome.server_receipts
    sources: list[ErasurePlan | ForgetReceipt | ForgottenFacts] = [*servers, *outcome.plans]
    return structs.replace(
        result,
        note=" ".join(_merge(filter(None, sentences), _describe_remains(outcome))),
        confirmed=_merge(outcome.confirmed, *(receipt.confirmed for receipt in servers)),
        unconfirmed=_merge(outcome.unconfirmed, *(receipt.unconfirmed for receipt in servers)),
        reasons_left=bool(outcome.receipt_failures) or any(receipt.reasons_left for receipt in servers),
        servers_left=outcome.list_servers_left(),
        unscrubbed=outcome.unscrubbed + sum(receipt.unscrubbed for receipt in servers),
        erased=_merge(outcome.erased),
        kept=_merge(*(source.kept for source in sources)),
        copies=_drop_erased(outcome, _merge(*(receipt.copies for receipt in servers), outcome.copies, outcome.spared)),
        messages=_merge(outcome.hidden_messages, *(receipt.messages for receipt in servers)),
        files=_merge(*(source.files for source in sources)),
    )


def _describe_preview(outcome: ErasureOutcome, selector: FactSelector) -> Iterator[str]:
    if selector.containing and outcome.plans and not outcome.server_receipts:
        yield "Earlier revisions, tags, fact keys, sources, metadata and reasons of votes were searched too."
        yield "A fact is erased completely if any of them matches."
    yield from _describe_plans(outcome, "This includes")
    yield from (selected.note for selected in outcome.selections)
    yield from outcome.unselected
    if outcome.withdraws:
        yield "Cortex will also ignore it in the transcripts of your past agent sessions."


def _describe_erasure(outcome: ErasureOutcome) -> Iterator[str]:
    kinds: dict[str, list[str]] = defaultdict(list)
    for fact in outcome.derived:
        kinds[_name_kind(fact)].append(fact.id)
    if named := [f"{format_count(len(own), kind)} ({_format_ids(own)})" for kind, own in kinds.items()]:
        yield f"Also erased: {', '.join(named)}."
    for old_id, new_id in outcome.replaced.items():
        result = f"replaced by {shorten_id(new_id)}, which does not" if new_id else "erased"
        yield f"The episode {shorten_id(old_id)} quoted the text, so it was {result}."
    if outcome.cleaned_turns:
        yield f"Removed the text from {format_count(len(outcome.cleaned_turns), 'turn')} of kept conversations."
    if outcome.has_transcripts:
        yield "A client's own transcript keeps whatever it has of the text, but Cortex no longer reads it there."
    yield from _describe_peers(outcome)
    if outcome.patterns:
        patterns = format_count(len(set(outcome.patterns)), "pattern")
        yield f"Also erased: {patterns} derived from it; see `cortex pattern draw`."
    if outcome.has_team_file:
        yield f"The text was shared in {team.TEAM_FOLDER}, so delete its file too; {team.HISTORY_NOTE}."
    yield from _describe_plans(outcome, "Also erased:")
    if ended := _format_ids(_drop_erased(outcome, _merge(*(plan.outdated for plan in outcome.plans)))):
        yield f"The key's previous value stays ended ({ended}). To restore it: `cortex revise ID --clear valid_until`."
    yield from describe_hidden(_merge(outcome.hidden_messages))
    yield from outcome.unselected
    yield from _describe_traces(outcome)
    yield from _describe_server(outcome)
    if (outcome.erased or outcome.is_repeated) and not outcome.server_receipts:  # a server's note says this
        yield "Earlier backups and exports still contain the text."


def _describe_plans(outcome: ErasureOutcome, verb: str) -> Iterator[str]:
    plans = outcome.plans
    if outcome.linked:
        yield f"This includes its shared or private versions ({_format_ids(outcome.linked)})."
    if versions := sorted(set(outcome.versions)):
        yield f"{verb} {format_count(len(versions), 'other version')} ({_format_ids(versions)})."
    if kept := _merge(*(plan.kept for plan in plans)):
        yield f"Versions without the forgotten lines are kept: {_format_ids(kept)}."
    if files := _merge(*(plan.files for plan in plans)):
        yield f"The text came from {_format_names(files)}, which Cortex does not change: delete it there too."
        if not any(receipt.files for receipt in outcome.server_receipts):
            yield "Imports hold back the forgotten lines."
    if any(plan.has_headings for plan in plans):
        yield "A heading is imported again with any new text below it, so reword it if it must go too."
    if spared := _drop_erased(outcome, _merge(*(plan.spared for plan in plans))):
        yield (
            f"Facts that were moved to another project are kept there ({_format_ids(spared)}): "
            f"to erase them too, run `{_format_forget(spared)}`."
        )
    if any(plan.has_hidden_spared for plan in plans):
        yield "A fact was moved to a project that you cannot access, and is kept there."
    yield from _describe_copies(outcome)


def _describe_copies(outcome: ErasureOutcome) -> Iterator[str]:
    if outcome.rebuilds:
        yield "The hooks save an erased episode again from the rest of its session."
    for thread in outcome.threads:
        yield f"The episode's session is not forgotten: to forget it too, run `cortex forget --thread {thread}`."
    reasons = dict.fromkeys(outcome.copies, "quotes") | outcome.spared
    for reason, sentence in _REASONS.items():
        if spared := _drop_erased(outcome, [fact_id for fact_id, own in reasons.items() if own == reason]):
            yield f"{sentence}: {_format_ids(spared)}."


def _describe_traces(outcome: ErasureOutcome) -> Iterator[str]:
    yield from (_ERRORS[step].format(error.message) for step, error in outcome.errors.items())
    if former := _merge(*(plan.former_places for plan in outcome.plans)):
        yield (
            f"Earlier versions of other entries in the file have the text ({_format_ids(former)}): forgetting them "
            "also erases their current versions, which `cortex import --restore-forgotten` brings back from the "
            "cleaned file."
        )
    yield from (f"{path} may still contain the text." for path in outcome.files_left)
    if outcome.backups:
        yield f"Cortex's own copies may still contain the text; to remove them, run {format_removals(outcome.backups)}."
    yield from (f"{message}." for message in outcome.receipt_failures)
    yield from (sentence for gap, sentence in _GAPS.items() if gap in outcome.gaps)
    for folder in _merge(outcome.replica_folders):
        yield f"Litestream's folder {folder}, next to the database, may keep it too: stop Litestream, then delete it."
    if outcome.unscrubbed and "replica" in outcome.gaps:
        yield "Traces remain in the raw files while Litestream runs: to remove them, stop it and run `cortex doctor`."
    elif outcome.unscrubbed and not outcome.gaps & {"activity", "log", "postgres"}:
        yield "Traces remain in the raw files until a long-running process or `cortex doctor` sweeps them."


def _describe_server(outcome: ErasureOutcome) -> Iterator[str]:
    if outcome.local_copies:
        yield f"This includes the local copies from before the upload ({_format_ids(outcome.local_copies)})."
    yield from (receipt.note for receipt in outcome.server_receipts)
    copies = _merge(*(receipt.copies for receipt in outcome.server_receipts))
    if erased_since := sorted(set(copies).difference(_drop_erased(outcome, copies))):
        yield f"Of the other facts that the server named, these were erased afterwards: {_format_ids(erased_since)}."
    if all(receipt.state == "scrubbed" for receipt in outcome.server_receipts):
        yield from (f"As for the quote: {each.note}" for each in outcome.quote_receipts if each.state == "erased")


def _name_kind(fact: Fact) -> str:
    if fact.thread is not None:
        return "turn" if fact.type == turns.TYPE else "imported message"
    if kept_sessions.is_saved_session(fact.type, fact.key):
        return "episode"
    names = {captured.RULE_TAG: "rule", captured.CANDIDATE_TAG: "candidate", captured.LESSON_TAG: "lesson"}
    return next((names[tag] for tag in fact.tags if tag in names), "learned fact")


def _describe_peers(outcome: ErasureOutcome) -> Iterator[str]:
    """Say when, if ever, the other nodes and this hub's devices erase the text."""
    if outcome.confirmed:
        yield f"Confirmed by {', '.join(outcome.confirmed)}."
    if outcome.subscribers:
        yield (
            f"Not confirmed by the subscribers {_format_names(_merge(outcome.subscribers))}: each erases its copy at"
            " its next refresh, if its API key is still valid."
        )
    if not outcome.unconfirmed:
        return
    peers = outcome.unreached_peers
    if (refusal := outcome.hub_refusal) is not None:
        peers = [name for name in peers if name != "hub"]
        yield f"Not confirmed by the hub, which keeps the text as long as it refuses this device's sync: {refusal}."
    if names := [*peers, *(device.name for device in outcome.devices if device.key_valid and not device.refusals)]:
        yield f"Not confirmed by {', '.join(names)}: erased there at the next sync."
    if names := [device.name for device in outcome.devices if device.key_valid and device.refusals]:
        yield f"Not confirmed by {', '.join(names)}: its log is held back, see `cortex hub status`."
    if names := [device.name for device in outcome.devices if not device.key_valid]:
        yield f"Not erased on {', '.join(names)}: its API key is revoked or has expired, so it keeps its copy."


def _describe_remains(outcome: ErasureOutcome) -> Iterator[str]:
    for url, fact_ids in outcome.uploads_left.items():
        named = f" as {_format_ids(fact_ids)}" if fact_ids else ""
        yield f"The server {url} may still have the uploaded text{named}: forget it while the project is connected."
    if left := outcome.user_facts_left:
        yield (
            f"Not included: {format_count(len(left), 'fact')} of `user` in the shared database, which may be anyone's."
            f" To erase those too, run `{_format_forget(left)}`."
        )
    for name in outcome.workspaces:
        yield f"Stored file versions remain until you run `cortex workspace delete {shlex.quote(name)} --force`."


def _drop_erased(outcome: ErasureOutcome, fact_ids: list[str]) -> list[str]:
    erased = {*outcome.erased, *outcome.patterns, *outcome.quoting, *outcome.cleaned_turns}
    erased.update(fact.id for fact in (*outcome.derived, *outcome.masked))
    return [fact_id for fact_id in fact_ids if fact_id not in erased]


def _merge(*lists: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(chain(*lists)))


def _format_ids(fact_ids: list[str]) -> str:
    return _format_names([shorten_id(fact_id) for fact_id in _merge(fact_ids)])


def _format_forget(fact_ids: list[str]) -> str:
    return " ".join(["cortex forget", *map(shorten_id, fact_ids[:NAMED_MAX])])


def _format_names(names: list[str]) -> str:
    more = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {more:,} more" if more > 0 else "")
