"""The `doctor` operation, which diagnoses problems and suggests fixes."""

import asyncio
import shlex
import shutil
import stat
import sys
from contextlib import suppress
from datetime import timedelta
from itertools import islice, pairwise
from pathlib import Path

import apsw

from cortex.admin import model_advice
from cortex.admin.backup_status import advise_on_backups, read_backup_status
from cortex.admin.forgotten_copies import diagnose_copies
from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.base.system import folder_identity
from cortex.base.system.files import measure_file, stat_or_none
from cortex.base.version import __version__
from cortex.db import litestream
from cortex.db.connect import Tx, query_integer
from cortex.errors import Corrupt, CortexError
from cortex.ledger import chain
from cortex.ledger.checkpoint import parse_vkey
from cortex.memory.background import backlog
from cortex.memory.embed import choose
from cortex.memory.erasure import erasure
from cortex.memory.facts import spellings
from cortex.memory.index import full_text, hnsw, vector_store
from cortex.memory.ops.erasure.scrub import sweep
from cortex.ops import code_files
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Serving, Steps, Terminal, operation
from cortex.sessions.learned.queue import LearningQueue, open_queue
from cortex.settings import Settings
from cortex.sync.exchange import heads
from cortex.sync.ops.cluster.status import read_status
from cortex.sync.ops.hub.hub import diagnose_hub
from cortex.sync.ops.subscriptions.records import list_states
from cortex.sync.ops.subscriptions.state import SubscriptionState
from cortex.sync.state.devices import diagnose_devices
from cortex.trust.access.api_key_records import diagnose_expiry
from cortex.trust.access.offline_access import diagnose_offline_access
from cortex.trust.ops.agents import signing
from cortex.trust.ops.verification import run_history
from cortex.trust.ops.votes.quiet_month import can_confirm
from cortex.trust.votes import checkpoint_signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.checkpoint_signing import CheckpointState
from cortex.trust.votes.keys.keyring import make_signer
from cortex.trust.votes.log import Log

_SPACE_BYTES_MIN = 64 << 20
_LOG_BYTES_MAX = 256 << 20
_NO_TRACES = "no traces of forgotten facts remain in the raw files"

SPLITS_SHOWN_MAX = 10


class Check(Result, frozen=True, kw_only=True):
    """The result of one check. `found` describes the state, and `hint` says how to fix a problem.

    `warning` is true if the check could not rule a problem out. A warning alone does not fail the check.
    `is_routine` is true if the check passed and has nothing to report. The command shows it only with `--full`.
    """

    name: str
    ok: bool
    found: str
    hint: str
    warning: bool = False
    is_routine: bool = False


class Diagnosis(Result, frozen=True, kw_only=True):
    """The results of all checks. `ok` is true if every check passed."""

    ok: bool
    checks: list[Check]

    @property
    def exit_code(self) -> int:
        return 0 if self.ok else 1


class Diagnose(Request[Diagnosis], frozen=True, kw_only=True):
    """Check for problems."""

    def needs_following(self) -> bool:
        return True  # it also checks imported files that are not followed


# This counts as a read because it changes no facts. If the database is writable, it only finishes the cleanup that
# `forget` began.
@operation(
    "node.doctor",
    effect="read",
    runs_on="machine",
    method="doctor",
    cli=(Cli("doctor"),),
    http=("GET /v1/doctor",),
    access=Access(scope="admin"),
    serving=Serving(slow=True),
    steps=Steps(following="doctor"),
    private=Private(route="doctor"),
    remote=Remote(on_client="doctor"),
    terminal=Terminal(shows_target=True, needs_embedder=True),
)
async def doctor(ctx: Context, request: Diagnose) -> Diagnosis:
    """Check for problems and suggest how to fix them.

    Checks the database, its indexes and keys, the disk and the clock. Also removes any remaining traces of forgotten
    facts.
    """
    versions = f"Cortex {__version__}, Python {sys.version.split()[0]}, SQLite {apsw.sqlite_lib_version()}"
    checks = [_report_ok("version", versions)]
    optional = {"code memory": _check_code} if code_files.count_workspaces(ctx.settings) else {}
    for name, check in (_CHECKS | optional).items():
        try:
            checks.append(await check(ctx, name))
        except CortexError as error:
            checks.append(_report_problem(name, error.message, error.hint))
    checks += _warn_of_shared_file_system(ctx.database.path)
    with suppress(CortexError):  # The structure check has already reported an unreadable database.
        splits = await ctx.database.read(_diagnose_splits)
        checks += [Check(name="letter case", ok=True, found=finding, hint=hint) for finding, hint in splits]
        if expiry := await ctx.database.read(lambda tx: diagnose_expiry(tx, ctx.now())):
            checks.append(Check(name="API keys", ok=not expiry[1], found=expiry[0], hint=expiry[1]))
        if offline := await ctx.database.read(lambda tx: diagnose_offline_access(tx, ctx.settings, ctx.now())):
            checks.append(Check(name="sign-in", ok=True, found=offline[0], hint=offline[1], warning=True))
        subscriptions = await ctx.database.read(lambda tx: list_states(tx, ctx.settings))
        checks += [_check_subscription(state, ctx.now()) for state in subscriptions]
        checks += await check_learning(open_queue(ctx.database, ctx.settings))
    if stat_or_none(ctx.settings.hub_file) is not None:
        finding, hint = await diagnose_hub(ctx)
        checks.append(Check(name="hub", ok=not hint, found=finding, hint=hint))
    if devices := await ctx.database.read(lambda tx: diagnose_devices(tx, ctx.now())):
        checks.append(Check(name="devices", ok=not devices[1], found=devices[0], hint=devices[1]))
    if (backup := read_backup_status(ctx.settings)) is not None:
        hint = advise_on_backups(ctx.settings, backup)
        checks.append(Check(name="backup", ok=not hint, found=backup.describe(), hint=hint))
    return Diagnosis(ok=all(check.ok for check in checks), checks=checks)


def _report_ok(name: str, finding: str, *, is_routine: bool = False) -> Check:
    return Check(name=name, ok=True, found=finding, hint="", is_routine=is_routine)


def _report_routine(name: str, finding: str) -> Check:
    return _report_ok(name, finding, is_routine=True)


def _report_problem(name: str, finding: str, hint: str) -> Check:
    return Check(name=name, ok=False, found=finding, hint=hint)


async def check_learning(queue: LearningQueue) -> list[Check]:
    """Check background learning, if it is in use. A backlog alone is only a warning."""
    if (status := await queue.read_status()) is None:
        return []
    hint = status.advise(times.now())
    ok = not status.users_failing
    return [Check(name="users' messages", ok=ok, found=status.describe(), hint=hint, warning=ok and bool(hint))]


def _check_subscription(state: SubscriptionState, now: str) -> Check:
    finding = f"{state.name}: {state.describe(times.parse(now))}"
    if state.error is not None:
        return _report_problem("subscription", finding, state.hint)
    if state.is_old(now):
        hint = "only a server or the resident process refreshes it; `cortex project subscribe` does so now"
        return Check(name="subscription", ok=True, found=finding, hint=hint, warning=True)
    return _report_ok("subscription", finding)


def _warn_of_shared_file_system(path: Path) -> list[Check]:
    file_system = folder_identity.find_file_system(path.resolve())
    if file_system in folder_identity.LOCAL_FILE_SYSTEMS or file_system == folder_identity.UNKNOWN:
        return []
    finding = f"{path.parent} is on {file_system}, so only one system at a time can open the database"
    hint = "to share facts, give each system its own ~/.cortex, and use `cortex serve` and `cortex connect`"
    return [Check(name="file system", ok=True, found=finding, hint=hint, warning=True)]


async def _check_file_mode(ctx: Context, name: str) -> Check:
    return _check_mode(name, ctx.database.path)


async def _check_key_mode(ctx: Context, name: str) -> Check:
    return _check_mode(name, ctx.node_key.path)


def _check_mode(name: str, path: Path) -> Check:
    at = stat_or_none(path)
    if at is None:
        return _report_routine(name, f"{path} does not exist")
    mode = stat.S_IMODE(at.st_mode)
    finding = f"{path} has mode {mode:04o}"
    open_to_others = sys.platform != "win32" and mode & 0o077 != 0
    if open_to_others:
        return _report_problem(name, finding, f"chmod 600 {path}")
    return _report_routine(name, finding)


async def _check_space(ctx: Context, name: str) -> Check:
    free = shutil.disk_usage(ctx.database.path.parent).free
    finding = f"{free >> 20} MiB are free"
    if free < _SPACE_BYTES_MIN:
        return _report_problem(name, finding, "free some space")
    return _report_routine(name, finding)


async def _check_log(ctx: Context, name: str) -> Check:
    size = measure_file(Path(f"{ctx.database.path}-wal"))
    finding = f"{size >> 20} MiB"
    if size <= _LOG_BYTES_MAX:
        return _report_routine(name, finding)
    return _report_problem(
        name,
        finding,
        "a long-running reader keeps the log growing: find the process that has the database open, and stop it",
    )


async def _check_structure(ctx: Context, name: str) -> Check:
    await asyncio.to_thread(ctx.database.check_structure)
    return _report_routine(name, "every page is intact")


async def _check_index(ctx: Context, name: str) -> Check:
    if not ctx.database.writable:
        return _report_ok(name, "not checked: read-only")  # FTS5 runs its check as an INSERT.
    try:
        await ctx.database.write(full_text.check)
    except Corrupt as error:
        return _report_problem(name, error.message, "cortex reindex")
    return _report_routine(name, "it matches the facts")


async def _check_vectors(ctx: Context, name: str) -> Check:

    def read(tx: Tx) -> tuple[int, str | None, int, int]:
        wrong = len(vector_store.find_damaged_rows(tx)) + backlog.count_missed(tx)
        return (
            ctx.semantic_index.count_pending(tx),
            ctx.semantic_index.find_foreign_embedder(tx),
            len(vector_store.find_damaged_segments(tx)),
            wrong,
        )

    pending, other, damaged, wrong = await ctx.database.read(read)
    if other is not None:
        return _report_problem(
            name, f"computed by {other}, which is not the configured embedder", "run `cortex embed` to recompute them"
        )
    if damaged:
        finding = f"{damaged} segments are damaged, so their vectors are read one by one"
        return _report_problem(name, finding, "run `cortex embed` to rebuild them")
    if wrong:
        finding = f"{wrong} vectors are missing or damaged"
        return _report_problem(name, finding, "`cortex reindex`, then `cortex embed`")
    if ctx.semantic_index.embedder.unwanted:
        return _report_ok(name, "the embedder is turned off: only full-text search is used")
    reason = ctx.semantic_index.embedder.explain_unavailable()
    if reason is not None and (warnings := check_runtime(ctx.settings)):
        return warnings[0]
    if reason is not None:
        return _report_ok(name, f"only full-text search is used: {reason}")
    if ctx.semantic_index.trouble is not None:
        return _report_problem(name, ctx.semantic_index.trouble, "see docs/concepts/search.md")
    finding = (
        f"{format_count(pending, 'fact')} to embed; `cortex embed` or the next search does that"
        if pending
        else "complete"
    )
    return _report_ok(name, finding, is_routine=not pending)


def check_runtime(settings: Settings) -> list[Check]:
    """Warn if the settings choose a local model, but this installation cannot run one."""
    reason = choose.explain_wanted_runtime(settings)
    if reason is None:
        return []
    return [Check(name="semantic search", ok=True, found="search matches only words", hint=reason, warning=True)]


async def _check_languages(ctx: Context, name: str) -> Check:
    return report_languages(name, await ctx.database.read(lambda tx: model_advice.suggest_multilingual(tx, ctx)))


def report_languages(name: str, advice: str | None) -> Check:
    """Suggest the multilingual model. This never fails, because full-text search works in any language."""
    if advice is None:
        return _report_routine(name, "no other model to suggest")
    return Check(name=name, ok=True, found=advice, hint="", warning=True)


async def _check_sidecars(ctx: Context, name: str) -> Check:
    min_vectors = ctx.settings.vectors_sidecar_from
    ok, finding = await ctx.database.read(lambda tx: hnsw.describe_problems(tx, ctx.database.path, min_vectors))
    if not ok:
        return _report_problem(name, f"{finding}: it is not used", "run `cortex embed` to rebuild it")
    vectors = await ctx.database.read(lambda tx: query_integer(tx, "SELECT count(*) FROM vector"))
    return _report_ok(name, finding, is_routine=not 0 < min_vectors <= vectors)


async def _check_clock(ctx: Context, name: str) -> Check:
    head = await ctx.database.read(chain.find_active_log)
    now = ctx.now()
    if head is None or head.ts <= now:
        return _report_routine(name, f"{now}")
    if not times.is_stored(head.ts):
        return _report_problem(
            name, "the last ledger entry has an invalid time", "run `cortex ledger verify` for details"
        )
    ahead = times.parse(head.ts) - times.parse(now)
    return Check(
        name=name,
        ok=ahead <= timedelta(seconds=limits.CLOCK_STEP_SECONDS),
        found=f"the last entry is {ahead} ahead of this machine's clock",
        hint="set the clock if it is wrong; if it is right, run `cortex doctor --repair-clock`",
    )


async def _check_key(ctx: Context, name: str) -> Check:
    head = await ctx.database.read(chain.find_active_log)
    if head is None:
        return _report_routine(name, "will be created with the first change")
    if not ctx.node_key.exists():
        hint = "restore it; otherwise the next change creates a new key and starts a new log"
        return _report_problem(name, f"{ctx.node_key.path} is missing", hint)
    if ctx.node_key.vkey(head.origin) == head.vkey:
        return _report_routine(name, "it matches the ledger")
    hint = "restore the right key; otherwise the next change starts a new log"
    return _report_problem(name, f"{ctx.node_key.path} is the key of another log", hint)


async def _check_origins(ctx: Context, name: str) -> Check:
    logs = await ctx.database.read(chain.list_logs)
    if logs and logs[0].seen is not None:
        return await _check_merged_origins(ctx, name, len(logs))
    if len(logs) < 2:
        return _report_routine(name, "the ledger has one origin" if logs else "the ledger is empty")
    keys = [parse_vkey(log.vkey).public for log in logs]
    lost = sum(before != after for before, after in pairwise(keys))
    reasons = [f"{_format_times(lost)} because the previous signing key was missing"] if lost else []
    reasons += (
        [f"{_format_times(len(logs) - 1 - lost)} with the same key, as after a restore"] if lost < len(logs) - 1 else []
    )
    return _report_ok(name, f"the ledger has {len(logs)} origins: a new log was started {', '.join(reasons)}")


async def _check_merged_origins(ctx: Context, name: str, count: int) -> Check:
    if forks := await ctx.database.read(heads.list_forks):
        finding = f"SPLIT_VIEW: {forks[0].node} has a different history of {forks[0].origin}"
        return _report_problem(name, finding, "run `cortex cluster rejoin` on the database that was copied")
    if ahead := await ctx.database.read(lambda tx: heads.find_clocks_ahead(tx, ctx.now())):
        origin, ts = ahead.popitem()
        hint = "set that node's clock, then run `cortex doctor --repair-clock` there"
        return _report_problem(name, f"{origin} has entries dated {ts}, far ahead of this machine's clock", hint)
    return _report_ok(name, f"origins of this node and its peers: {count}, none forked")


async def _check_votes(ctx: Context, name: str) -> Check:
    """Check that the vote ledger can accept events: its key exists, any restore is recorded, its time is plausible."""

    def read(tx: Tx) -> tuple[Log | None, CheckpointState]:
        return logs.read_state(tx), checkpoint_signing.read_checkpoint_state(tx)

    log, last = await ctx.database.read(read)
    if log is None:
        return _report_routine(name, "the vote ledger will start with the first vote")
    hint = "run `cortex vote-ledger init` with the admin key to resume voting"
    if last.restored:
        return _report_problem(
            name, "the database was restored or has left a cluster, and the vote ledger has not recorded that", hint
        )
    if not ctx.node_key.exists() or ctx.node_key.vkey(log.origin) != log.vkey:
        return _report_problem(
            name, f"{ctx.node_key.path} is not the signing key of the vote ledger", f"restore the right key, or {hint}"
        )
    if not times.is_stored(log.ts):
        return _report_problem(
            name, "the last event has an invalid time", "run `cortex vote-ledger verify` for details"
        )
    now = ctx.now()
    ahead = times.to_micros(log.ts) - times.to_micros(now)
    if ahead > limits.CLOCK_STEP_SECONDS * 1_000_000:
        finding = f"the last event is dated {log.ts}, but this machine's clock shows {now}"
        return _report_problem(name, finding, "correct the clock; until then, new events get the time of the last one")
    if logs.is_clock_jump(log, now) and not await ctx.database.read(lambda tx: can_confirm(tx, ctx.settings, log, now)):
        finding = f"the last event is dated {log.ts}, more than {limits.CLOCK_JUMP_DAYS} days ago"
        return _report_problem(
            name, finding, "if the clock is right, run `cortex vote-ledger confirm-clock` with the admin key"
        )
    finding = f"{format_count(log.size, 'entry', 'entries')}, {format_count(log.votes, 'vote')}"
    return _report_ok(name, finding, is_routine=not log.votes)


async def _check_verified(ctx: Context, name: str) -> Check:
    log, command = _VERIFIED[name]
    last = next((run for run in await ctx.database.read(run_history.list_last_runs) if run.log == log), None)
    if last is None:
        return _report_routine(name, f"never; run {command}")
    if last.damaged is not None:
        return _report_problem(
            name, f"the record of the last verification is damaged: {last.damaged}", f"run {command} again"
        )
    if not last.ok:
        return _report_problem(
            name, f"the verification at {last.at} found: {', '.join(last.codes)}", f"run {command} for details"
        )
    if last.unchecked:
        finding = f"the verification at {last.at} could not read everything: {'; '.join(last.unchecked)}"
        return _report_problem(name, finding, f"make that readable, then run {command} again")
    return _report_ok(name, f"at {last.at}, valid{', new entries only' if last.incremental else ''}")


_VERIFIED = {
    "ledger verified": ("transactions", "`cortex ledger verify`"),
    "votes verified": ("votes", "`cortex vote-ledger verify`"),
}


async def _check_admin(ctx: Context, name: str) -> Check:
    log = await ctx.database.read(logs.read_state)
    if log is None:
        return _report_routine(name, "will be created with the vote ledger")
    file = signing.get_admin_key_file(ctx.settings, log.origin)
    state = file.state
    if state == "absent":
        # This is not a fault, because the key may be stored on another machine on purpose.
        return _report_ok(name, f"not on this machine ({file.path}), so you cannot set trust or resolve disputes here")
    mode = _check_mode(name, file.path)
    if not mode.ok or state == "locked":
        return mode if not mode.ok else _report_ok(name, f"{file.path} is locked by a passphrase")
    if make_signer(file.open(), "agent").public != log.admin.hex():
        old_key = file.find_old_key(log.admin)
        hint = (
            "put the current admin key there"
            if old_key is None
            else f"the right key is saved as {old_key[0]}, and is used when needed"
        )
        return _report_problem(name, f"{file.path} is not the log's admin key", hint)
    finding = f"{file.path} matches the vote ledger and has no passphrase; keep a backup of it"
    return _report_ok(name, finding, is_routine=not log.votes)


def _format_times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


async def _check_forgetting(ctx: Context, name: str) -> Check:
    """Clean the live files, and name the copies. The shared database's check names those of both databases."""
    live = await _check_scrubbed(ctx, name)
    if await ctx.database.read(litestream.is_replicated) and await ctx.database.read(erasure.has_erased_facts):
        # A restore under Litestream leaves the replaced pages in the log, so traces cannot be ruled out.
        swept = "no sweep is pending" if live.found == _NO_TRACES else live.found
        folder = litestream.name_working_folder(ctx.settings.db)
        finding = f"{swept}; Litestream's replica, its folder {folder} and the write-ahead log may keep forgotten text"
        removal = f"while Litestream is stopped, delete {folder} next to the database"
        hint = "; ".join(filter(None, [live.hint, removal]))
        live = Check(name=name, ok=live.ok, found=finding, hint=hint, warning=True)
    if ctx.settings.is_private_file:
        return live
    copies = await asyncio.to_thread(diagnose_copies, ctx.settings, is_local=ctx.caller.grant.key is None)
    if copies is None:
        return live
    finding = copies.finding if live.found == _NO_TRACES else f"{live.found}; {copies.finding}"
    hint = "; ".join(filter(None, [live.hint, copies.hint]))
    return Check(name=name, ok=live.ok and not copies.is_certain, found=finding, hint=hint, warning=True)


async def _check_scrubbed(ctx: Context, name: str) -> Check:
    waiting = await ctx.database.read(erasure.list_unscrubbed)
    if not waiting:
        return _report_routine(name, _NO_TRACES)
    if not ctx.database.writable:
        finding = f"{format_count(len(waiting), 'forgotten fact')} may remain in the raw files, which are read-only"
        return _report_problem(name, finding, "run `cortex doctor` as a user who can write to them")
    gap = await sweep(ctx, waiting)
    if gap == "activity":
        finding = (
            f"{format_count(len(waiting), 'forgotten fact')} may remain in the activity record, which is read-only"
        )
        return _report_problem(name, finding, "make the folder that ends in .activity writable, or delete it")
    if gap == "replica":
        finding = f"{format_count(len(waiting), 'forgotten fact')} may remain in the raw files, which Litestream reads"
        return _report_problem(name, finding, "stop Litestream, run `cortex doctor`, then start Litestream again")
    if gap is None:
        return _report_ok(name, f"removed the traces of {format_count(len(waiting), 'forgotten fact')}")
    finding = (
        f"{format_count(len(waiting), 'forgotten fact')} may remain in the write-ahead log, which another process reads"
    )
    return _report_problem(name, finding, "close that process, then run `cortex doctor` again")


async def _check_cluster(ctx: Context, name: str) -> Check:
    status = await read_status(ctx)
    finding = "; ".join([status.summary, *status.warnings])
    if status.state in {"single", "ok"}:
        return _report_ok(name, finding, is_routine=status.state == "single" and not status.warnings)
    return _report_problem(
        name, finding, "run `cortex cluster status` to see the members, and follow docs/guides/cluster.md"
    )


async def _check_code(ctx: Context, name: str) -> Check:
    check = code_files.CHECK_WORKSPACES.require("check the workspaces")
    return _report_ok(name, await asyncio.to_thread(check, ctx.settings, ctx.progress))


_CHECKS = {
    "file mode": _check_file_mode,
    "key mode": _check_key_mode,
    "space": _check_space,
    "write-ahead log": _check_log,
    "structure": _check_structure,
    "text index": _check_index,
    "vectors": _check_vectors,
    "vector graphs": _check_sidecars,
    "languages": _check_languages,
    "clock": _check_clock,
    "signing key": _check_key,
    "origins": _check_origins,
    "votes": _check_votes,
    **dict.fromkeys(_VERIFIED, _check_verified),
    "admin key": _check_admin,
    "cluster": _check_cluster,
    "forgetting": _check_forgetting,
}


def _diagnose_splits(tx: Tx) -> list[tuple[str, str]]:
    """Return a finding and a hint for each split. A split may be intended, so Cortex never joins one by itself."""
    splits = [
        (
            f"the projects {_join_names(names)} differ only in letter case",
            f"if they are the same, run `cortex project rename {shlex.join((names[1], names[0]))} --join`",
        )
        for names in spellings.list_split_projects(tx)[: SPLITS_SHOWN_MAX + 1]
    ]
    splits += [
        (
            f"the fact keys {_join_names(keys)} in {project!r} differ only in letter case",
            f"if they are the same, move the facts of one with `cortex revise ID --key {shlex.quote(keys[0])}`",
        )
        for project, keys in islice(spellings.iter_split_keys(tx), SPLITS_SHOWN_MAX + 1)
    ]
    more = ("more names differ only in letter case", "run `cortex doctor` again after joining these")
    return splits if len(splits) <= SPLITS_SHOWN_MAX else [*splits[:SPLITS_SHOWN_MAX], more]


def _join_names(names: list[str]) -> str:
    return " and ".join(map(repr, names))
