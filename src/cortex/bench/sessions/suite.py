"""The runner that replays recorded sessions and reports what the hooks added, or scores the user's labels."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import times
from cortex.base.progress import Progress
from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.base.system import files, git_program
from cortex.base.system.git_program import find_git
from cortex.base.system.git_runner import run_git
from cortex.bench import figures, input_fields, machine
from cortex.bench.figures import Machine, Task
from cortex.bench.probe_process import measure
from cortex.bench.sessions import records
from cortex.bench.sessions.records import ReplayRecord
from cortex.bench.sessions.timeline import Timeline, move_transcript
from cortex.bench.steps import Options, make_temporary_folder
from cortex.documents.formats.private_text import PrivateWords, split_private
from cortex.errors import Invalid, NotFound, Unavailable

BENCH_REPLAY_SECONDS = 12 * 3_600

_QUICK_SESSIONS = 3
_LABEL_HINT = 'write the file with --results, then set "relevant" to true or false in some of its lines'

# The tool Entire commits a copy of a session's transcript to this branch at each checkpoint.
CHECKPOINT_BRANCH = "entire/checkpoints/v1"
DATA_HINT = f"pass a project's folder in ~/.claude/projects, or a clone with the branch {CHECKPOINT_BRANCH}"

_TIMESTAMP = re.compile(rb'"timestamp": ?"([\w:.+-]+)')
_TRANSCRIPT = b"/full.jsonl"


class SessionsResult(Struct, frozen=True, kw_only=True):
    """The totals of a replay. A line is one fact or pointer that was shown with a prompt."""

    suite: str
    started_at: str
    seconds: float
    machine: Machine
    embedder: str | None
    sessions: int
    skipped: Annotated[int, Meta(description="Transcripts without a prompt in Claude Code's format.")]
    prompts: int
    prompts_with_lines: int
    prompts_with_pointers: int
    lines: int
    own_lines: Annotated[int, Meta(description="Lines from the session itself, before it was compacted.")]
    prompt_tokens: Annotated[int, Meta(description="The total for all prompts.")]
    pointer_tokens: Annotated[int, Meta(description="The part of that total that points to earlier sessions.")]
    briefing_tokens: Annotated[int, Meta(description="The total for all briefings.")]
    briefing_tokens_p50: float
    hook_ms_p50: float
    hook_ms_p95: float
    problems: Annotated[list[str], Meta(description="Failed hooks.")]


class LabelScore(Struct, frozen=True, kw_only=True):
    """The counts of a labelled results file."""

    suite: str
    lines: int
    labelled: int
    relevant: int


class _Pair(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A prompt and one line that was added to it. The user fills in `relevant`."""

    relevant: bool | None
    prompt: str
    line: str
    previous_answer: str = ""
    session: str = ""
    own: bool = False


def run(options: Options, progress: Progress) -> SessionsResult | LabelScore:
    """Replay the sessions in `options.data`, or score `options.labels`. Raises Invalid or NotFound for bad input."""
    if options.labels:
        if options.data or options.results or options.first:
            raise Invalid("--labels cannot be combined with a replay", "pass --labels alone")
        return _score_labels(Path(options.labels))
    if not options.data:
        raise Invalid("the sessions suite needs --data", DATA_HINT)
    if find_git() is None:
        raise Unavailable("cannot replay sessions: git is not installed", "install git and run the suite again")
    try:
        return _replay_sessions(options, progress)
    except OSError as error:
        raise Unavailable(f"cannot replay {options.data}: {error}") from error


def _replay_sessions(options: Options, progress: Progress) -> SessionsResult:
    started_at = times.now()
    started = time.monotonic()
    limit = options.first or (_QUICK_SESSIONS if options.quick else None)
    recorded = list_sessions(Path(options.data).expanduser())[:limit]
    with make_temporary_folder(2 * sum(session.size for session in recorded)) as temporary:
        folder = temporary.resolve()
        replayed = _write_timeline(recorded, folder)
        if not replayed:
            raise Invalid(
                f"cannot replay {options.data}: no transcript has a prompt in Claude Code's format", DATA_HINT
            )
        described = machine.describe(folder, quick=options.quick)
        with files.create_file(Path(options.results)) if options.results else nullcontext() as results:
            progress(0, replayed, "sessions")
            task = Task(probe="replay sessions", folder=str(folder), quick=False, seconds=BENCH_REPLAY_SECONDS)
            if failure := measure(task).failed:
                raise Unavailable(f"cannot replay {options.data}: {failure}")
            record = msgspec.json.decode((folder / records.REPLAYED).read_bytes(), type=ReplayRecord)
            if results is not None:
                results.writelines(msgspec.json.encode(pair) + b"\n" for pair in _list_pairs(record))
    lines = [line for prompt in record.prompts for line in prompt.lines]
    hook_ms = [round(prompt.hook_ms, 1) for prompt in record.prompts]
    return SessionsResult(
        suite=options.suite,
        started_at=started_at,
        seconds=round(time.monotonic() - started, 1),
        machine=described,
        embedder=record.embedder,
        sessions=replayed,
        skipped=len(recorded) - replayed,
        prompts=len(record.prompts),
        prompts_with_lines=sum(bool(prompt.lines) for prompt in record.prompts),
        prompts_with_pointers=sum(prompt.pointer_tokens > 0 for prompt in record.prompts),
        lines=len(lines),
        own_lines=sum(line.is_own for line in lines),
        prompt_tokens=sum(prompt.tokens for prompt in record.prompts),
        pointer_tokens=sum(prompt.pointer_tokens for prompt in record.prompts),
        briefing_tokens=sum(record.briefing_tokens),
        briefing_tokens_p50=figures.percentile(record.briefing_tokens or [0], 50),
        hook_ms_p50=figures.percentile(hook_ms, 50),
        hook_ms_p95=figures.percentile(hook_ms, 95),
        problems=record.problems,
    )


def _write_timeline(recorded: list[RecordedSession], folder: Path) -> int:
    """Write the worker's input, and return the number of sessions in it."""
    timeline = Timeline()
    (folder / records.TRANSCRIPTS).mkdir()
    for session in recorded:
        transcript = move_transcript(session.read(), folder / records.REPOSITORY)
        path = folder / records.TRANSCRIPTS / str(len(timeline.sessions))
        if timeline.add_session(session.name, transcript):
            path.write_bytes(transcript + b"\n")
    (folder / records.TIMELINE).write_bytes(msgspec.json.encode(structs.replace(timeline, first_seen={})))
    return len(timeline.sessions)


def _list_pairs(record: ReplayRecord) -> Iterator[_Pair]:
    """Yield the pairs without secrets and private text, since the user may hand them to someone else to label."""
    earlier: dict[str, list[tuple[str, str]]] = {}
    for prompt in record.prompts:
        parts = earlier.setdefault(prompt.session, [])
        parts.append(split_private(prompt.prompt))
        for line in prompt.lines:
            public, private = zip(*parts, strict=True)
            answer = PrivateWords(private, public).remove_sentences(prompt.previous_answer)
            yield _Pair(
                relevant=None,
                prompt=remove_sensitive(public[-1]),
                line=line.text,
                previous_answer=remove_sensitive(answer),
                session=prompt.session,
                own=line.is_own,
            )


def _score_labels(path: Path) -> LabelScore:
    try:
        rows = path.read_bytes().removeprefix(files.BOM).splitlines()
    except OSError as error:
        raise Invalid(f"cannot read {path}: {error.strerror}", _LABEL_HINT) from error
    labels = []
    for number, row in enumerate(rows, 1):
        try:
            if row.strip():
                labels.append(input_fields.convert(msgspec.json.decode(row), _Pair, "it").relevant)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Invalid(f"invalid pair in line {number} of {path}: {error}", _LABEL_HINT) from error
    labelled = len(labels) - labels.count(None)
    if not labelled:
        raise Invalid(f"no line of {path} is labelled", _LABEL_HINT)
    return LabelScore(suite="sessions", lines=len(labels), labelled=labelled, relevant=labels.count(True))


class RecordedSession(NamedTuple):
    """A transcript that has not been read yet. `began` only orders the sessions."""

    name: str
    began: str
    size: int
    read: Callable[[], bytes]


class _Checkpoint(msgspec.Struct):
    session_id: str
    created_at: str


def list_sessions(source: Path) -> list[RecordedSession]:
    """Return the sessions, oldest first. Raises NotFound or Invalid if there are none, and OSError."""
    if not source.exists():
        raise NotFound(f"cannot replay {source}: it does not exist", DATA_HINT)
    if not source.is_dir():
        raise Invalid(f"cannot replay {source}: it is not a folder", DATA_HINT)
    sessions = _list_checkpoints(source) or [_describe_file(path) for path in source.glob("*.jsonl") if path.is_file()]
    if not sessions:
        raise Invalid(f"cannot replay {source}: it has no .jsonl transcripts and no checkpoints", DATA_HINT)
    # A fork begins at the same time as its parent, and is usually longer.
    return sorted(sessions, key=lambda session: (session.began, session.size, session.name))


def _describe_file(path: Path) -> RecordedSession:
    with path.open("rb") as file:
        began = next((match[1].decode() for match in map(_TIMESTAMP.search, file) if match), "")
    return RecordedSession(path.stem, began, path.stat().st_size, path.read_bytes)


def _list_checkpoints(clone: Path) -> list[RecordedSession]:
    """Return the longest copy of each session on the checkpoint branch, if the folder is a clone that has one."""
    if not ((clone / ".git").exists() or (clone / "HEAD").is_file()):
        return []
    patterns = (f"refs/heads/{CHECKPOINT_BRANCH}", f"refs/remotes/*/{CHECKPOINT_BRANCH}")
    tip = _run_git(clone, "for-each-ref", "--count=1", "--format=%(objectname)", *patterns).decode().strip()
    if not tip:
        return []
    entries = (entry.partition(b"\t") for entry in _run_git(clone, "ls-tree", "-rz", tip).split(b"\0") if entry)
    blobs = {path: attributes.split()[2] for attributes, _, path in entries}
    listing = _run_git(clone, "cat-file", "--batch-check", data=b"\n".join(blobs.values()))
    # A partial clone lacks some blobs.
    sizes = {row[0]: int(row[2]) for row in map(bytes.split, listing.splitlines()) if row[1] == b"blob"}
    descriptions = {
        blobs[described]: blob
        for path, blob in blobs.items()
        if path.endswith(_TRANSCRIPT)
        and blob in sizes
        and blobs.get(described := path.removesuffix(_TRANSCRIPT) + b"/metadata.json") in sizes
    }
    contents = _run_git(clone, "cat-file", "--batch", data=b"\n".join(descriptions))
    sessions: dict[str, RecordedSession] = {}
    end = 0
    for description, blob in descriptions.items():
        start = contents.index(b"\n", end) + 1
        end = start + sizes[description] + 1
        try:
            checkpoint = msgspec.json.decode(contents[start:end], type=_Checkpoint)
        except msgspec.DecodeError, UnicodeDecodeError:
            continue  # Without a session id, the copy cannot be told from the session's other copies.
        read = partial(_run_git, clone, "cat-file", "blob", blob.decode())
        copy = RecordedSession(checkpoint.session_id, checkpoint.created_at, sizes[blob], read)
        known = sessions.get(copy.name, copy)
        longest = max(known, copy, key=lambda session: session.size)
        sessions[copy.name] = longest._replace(began=min(known.began, copy.began))
    return list(sessions.values())


def _run_git(clone: Path, *arguments: str, data: bytes = b"") -> bytes:
    env = git_program.read_neutral_environment() | {"GIT_NO_LAZY_FETCH": "1"}
    done = run_git(clone, *arguments, stdin=data, env=env, ok_codes=None)
    if done.returncode:
        reason = done.stderr.decode(errors="replace").strip().partition("\n")[0]
        raise Invalid(f"cannot read the checkpoints of {clone}: {reason}", DATA_HINT)
    return done.stdout
