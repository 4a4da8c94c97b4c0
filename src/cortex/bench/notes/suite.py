"""The runner of the `notes` suite. It scores the history of the notes, or their delivery for a file of questions."""

import json
import os
import re
import time
import uuid
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import msgspec
from msgspec import Struct, structs

from cortex import settings
from cortex.base import limits, quoting, surrogates, times
from cortex.base.progress import Progress
from cortex.base.system import files
from cortex.base.system.git_runner import run_git
from cortex.bench import figures, input_fields, machine
from cortex.bench.figures import Benchmark, Figure, Task, at_least, at_most, make_share
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.notes.history import NoteHistory, check_repository, read_history
from cortex.bench.notes.processes import CortexShell
from cortex.bench.probe_process import measure
from cortex.bench.steps import Options, StepCounter, make_temporary_folder
from cortex.documents.formats import decoding
from cortex.errors import Invalid, Unavailable
from cortex.hooks import error_log
from cortex.memory.embed import choose
from cortex.settings.embedder_consent import lacks_hook_consent

BENCH_NOTES_SECONDS = 3_600

_HISTORY_FILE = "history.json"
# Each probe gets the clone's path as its `mode`.
_PROBES = ("note links", "note flags")

# A hook that ran out of time on a busy machine is repeated, not scored.
HOOK_TRIES_MAX = 5
QUESTIONS_QUICK = 4

# Cortex's own token counter may change between releases, which would move the figures.
_CHARS_PER_TOKEN = 4
_POINTER = re.compile(r'^- \[[0-9a-f]{8} [^\]\n]*?(?<= )(?:([^\s"]+)|("[^"]+")):(\d+)\] "', re.MULTILINE)
# An agent that opens a file at a line sees about this many lines around it.
_NEAR_LINES = 40

QUESTIONS_MAX = 1_000
FILE_BYTES_MAX = 16 << 20
_ANSWER_LINES_MAX = 5

_FORMAT_HINT = 'write a JSON list or JSON Lines of objects such as {"prompt": "…", "file": "…", "answer": "…"}'


def run(options: Options, progress: Progress) -> Benchmark:
    """Score the clone `options.data`. Raises Invalid if it cannot be scored, and Unavailable if a probe fails."""
    if not options.data:
        raise Invalid("the notes suite needs a repository", "pass a clone that has agent notes with --data")
    if options.results and not options.questions:
        raise Invalid("the notes suite accepts --results only with --questions", "pass a file of questions")
    started_at = times.now()
    started = time.monotonic()
    history = None if options.questions else read_history(Path(options.data).resolve())
    with make_temporary_folder(limits.BENCH_FACT_BYTES * len(history.notes) if history else 0) as folder:
        described = machine.describe(folder, quick=True)
        if history is None:
            results = _score_delivery(options, folder.resolve(), progress)
        else:
            results = _score_history(history, options, folder, progress)
    seconds = round(time.monotonic() - started, 1)
    return Benchmark(
        suite=options.suite, started_at=started_at, seconds=seconds, machine=described, figures=results, peers=[]
    )


def _score_history(history: NoteHistory, options: Options, folder: Path, progress: Progress) -> list[Figure]:
    clone = Path(options.data).resolve()
    counter = StepCounter(progress, len(_PROBES))
    (folder / _HISTORY_FILE).write_bytes(msgspec.json.encode(history))
    results = []
    for probe in _PROBES:
        answer = measure(
            Task(probe=probe, folder=str(folder), quick=options.quick, mode=str(clone), seconds=BENCH_NOTES_SECONDS)
        )
        if answer.failed:
            raise Unavailable(f"cannot score the notes: {answer.failed}")
        results += answer.figures
        counter.step()
    return results


def load_history(task: Task) -> NoteHistory:
    return msgspec.json.decode((task.path / _HISTORY_FILE).read_bytes(), type=NoteHistory)


class NoteQuestion(Struct, frozen=True, forbid_unknown_fields=True):
    """A prompt sent from `folder`. It needs a note if it has an answer, and any one of several answers counts."""

    prompt: str
    folder: str | None = None
    file: str | None = None
    answer: str | list[str] | None = None
    comment: object = None

    def list_answers(self) -> list[str]:
        return [self.answer] if isinstance(self.answer, str) else self.answer or []

    def is_answered_by(self, text: str) -> bool:
        return any(_simplify(answer) in _simplify(text) for answer in self.list_answers())

    def locate_answers(self, text: str) -> list[int]:
        """Return the numbers of the lines on which an answer begins. It may go on over the next few."""
        lines = text.split("\n")

        def has_answer(start: int, end: int) -> bool:
            return self.is_answered_by("\n".join(lines[start:end]))

        ends = ((at, at + _ANSWER_LINES_MAX) for at in range(len(lines)))
        return [at + 1 for at, end in ends if has_answer(at, end) and not has_answer(at + 1, end)]


class QuestionFile(Struct, frozen=True, forbid_unknown_fields=True):
    """The questions, and the commit whose notes they ask about."""

    questions: list[NoteQuestion]
    commit: str | None = None


def read_questions(path: Path) -> QuestionFile:
    """Read an object with `questions`, a list, or JSON Lines. Raises Invalid if the file is none of these."""
    try:
        match _parse_json_values(_read_text(path)):
            case [dict(document)] if "questions" in document or input_fields.find_misspelling(document, ["questions"]):
                parsed = input_fields.convert(document, QuestionFile, "the file")
            case [list(items)] | items:
                parsed = input_fields.convert({"questions": items}, QuestionFile, "the file")
    except (ValueError, RecursionError, msgspec.ValidationError) as error:
        raise Invalid(f"invalid questions in {path}: {error}", _FORMAT_HINT) from error
    if not parsed.questions:
        raise Invalid(f"{path} has no questions", _FORMAT_HINT)
    if len(parsed.questions) > QUESTIONS_MAX:
        raise Invalid(f"{path} has more than {QUESTIONS_MAX:,} questions", "split the file, and add up the counts")
    return parsed


def _check_questions(questions: list[NoteQuestion], clone: Path) -> None:
    """Raise Invalid for the first question that cannot be scored fairly in the checked-out clone."""
    for number, question in enumerate(questions, 1):
        if fault := _find_text_fault(question) or _find_path_fault(question, clone):
            raise Invalid(
                f"invalid question {number} ({quoting.quote(question.prompt, 60)}): {fault}",
                "correct or remove it; paths are relative to the repository's root, and only committed files count",
            )


def _find_text_fault(question: NoteQuestion) -> str | None:
    if not question.prompt.strip():
        return "the prompt is empty"
    if question.answer == [] or not all(map(_simplify, question.list_answers())):
        return "the answer is empty"
    if question.is_answered_by(question.prompt):
        return "the answer is in the prompt"
    return None


def _find_path_fault(question: NoteQuestion, clone: Path) -> str | None:
    for kind, name, exists in (("folder", question.folder, Path.is_dir), ("file", question.file, Path.is_file)):
        try:
            if name and not (exists(clone / name) and (clone / name).resolve().is_relative_to(clone)):
                return f"the {kind} {name!r} is not in the repository"
        except OSError as error:
            return f"cannot open the {kind} {name!r} ({error.strerror})"
    if question.file:
        note = _simplify(_read_text(clone / question.file, errors="replace"))
        for answer in question.list_answers():
            if _simplify(answer) not in note:
                return f"the answer {answer!r} is not in {question.file}"
    return None


def _read_text(path: Path, errors: str = "strict") -> str:
    try:
        with path.open("rb") as file:
            data = files.read_up_to(file, FILE_BYTES_MAX + 1)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {error.strerror}", "check the path") from error
    if len(data) > FILE_BYTES_MAX:
        raise Invalid(f"{path} is larger than {FILE_BYTES_MAX >> 20} MiB", "use a smaller file")
    return data.decode(decoding.find_unicode_codec(data) or decoding.UTF8, errors).removeprefix("\ufeff")


def _parse_json_values(text: str) -> list[object]:
    """Parse consecutive JSON values. An error gives its line in the complete text."""
    text = surrogates.replace_lone_surrogates(text)
    values: list[object] = []
    end = 0
    while len(values) <= QUESTIONS_MAX and (start := re.compile(r"\S").search(text, end)):
        value, end = json.JSONDecoder().raw_decode(text, start.start())
        values.append(value)
    return values


def _simplify(text: str) -> str:
    """Remove what may differ between a note and its quotation: case, Markdown emphasis, escapes and line breaks."""
    unescaped = re.sub(r"\\[nt]", " ", text.lower()).replace("&lt;", "<")
    return " ".join(re.sub(r"[`*\\]", "", unescaped).split())


class _Delivery(Struct, frozen=True):
    """The briefing of a question's session, and the text that the prompt hook added.

    `distances` has the number of lines between the answer and each pointer to a file that contains it.
    """

    question: NoteQuestion
    briefing: str
    added: str
    distances: list[int]

    @property
    def verdict(self) -> str:
        if self.question.answer is None:
            return "disturbed" if self.added.strip() else "silent"
        if self.question.is_answered_by(self.briefing):
            return "briefing"
        if self.question.is_answered_by(self.added):
            return "hook"
        return "pointer" if self.distances else "missed"


def _score_delivery(options: Options, folder: Path, progress: Progress) -> list[Figure]:
    """Return the figures, or one failed figure if Cortex could not be measured. Raises Invalid for bad input."""
    asked = read_questions(Path(options.questions).expanduser())
    shell = CortexShell(folder / "project", _build_environment(folder / "home"))
    checkout = _check_out(Path(options.data).resolve(), asked.commit or "HEAD", shell)
    _check_questions(asked.questions, shell.folder)
    questions = asked.questions[:QUESTIONS_QUICK] if options.quick else asked.questions
    try:
        with files.create_file(Path(options.results)) if options.results else nullcontext() as results:
            setup, deliveries = _run_tutorial(shell, questions, progress)
            if results is not None:
                results.writelines(map(_encode_delivery, deliveries))
    except Unavailable as error:
        return [figures.report_failure("delivery", quoting.flatten(str(error)))]
    return [checkout, *setup, *_build_figures(deliveries)]


def _build_environment(home: Path) -> dict[str, str]:
    """Return an environment with an empty home, and only the embedder from the user's settings."""
    home.mkdir()
    config = settings.load()
    if lacks_hook_consent(structs.replace(config, home=home)):
        raise Invalid("cannot score delivery with an embedder on another machine", "set CORTEX_EMBEDDER_KIND=local")
    env = SimulatedUser(home, forks=False).env | {"CORTEX_RESIDENT": "on", "PYTHONIOENCODING": "utf-8"}
    for name, value in structs.asdict(config).items():
        if name.startswith("embedder_") and value is not None:
            env[f"CORTEX_{name.upper()}"] = str(value)
    return env


def _check_out(source: Path, commit: str, shell: CortexShell) -> Figure:
    """Copy a commit to the shell's folder, and count its files. A partial clone may lack some of them."""
    check_repository(source)
    revision = f"{commit}^{{commit}}"
    parsed = run_git(source, "rev-parse", "-q", "--verify", "--end-of-options", revision, ok_codes=(0, 1))
    if parsed.returncode:
        raise Invalid(f"unknown commit {commit!r} in {source}", 'fetch it, or change "commit" in the questions')
    run_git(
        source,
        "clone",
        "-q",
        "--no-checkout",
        "--shared",
        "--template=",
        "--origin=origin",
        "--",
        str(source),
        str(shell.folder),
    )
    # Cortex would follow the source's default branch, which may be ahead of the commit.
    run_git(shell.folder, "remote", "remove", "origin", env=shell.env)
    run_git(shell.folder, "symbolic-ref", "HEAD", "refs/heads/main", env=shell.env)
    run_git(shell.folder, "reset", "-q", parsed.stdout.decode().strip(), "--", env=shell.env)
    run_git(shell.folder, "checkout-index", "--all", "--index", env=shell.env, ok_codes=None)
    total = run_git(shell.folder, "ls-files", env=shell.env).stdout.count(b"\n")
    missing = run_git(shell.folder, "ls-files", "--deleted", env=shell.env).stdout.count(b"\n")
    remark = f"{missing:,} more could not be checked out" if missing else ""
    return figures.make_figure("repository", "files", [total - missing], note=remark)


def _run_tutorial(
    shell: CortexShell, questions: list[NoteQuestion], progress: Progress
) -> tuple[list[Figure], list[_Delivery]]:
    """Install the hooks, import the notes and ask the questions. The figures describe the set-up."""
    deliveries: list[_Delivery] = []
    progress(0, len(questions), "prompts")
    try:
        shell.run("install", "--client", "claude-code", "--hooks", "--yes")
        imported = _import_notes(shell)
        remark = "matched without an embedding model"
        if shell.env["CORTEX_EMBEDDER_KIND"] != "none":
            shell.run("embed")
            remark = f"matched with the embedding model {choose.get_embedder_name(settings.load())}"
        pid = shell.start_resident()
        for question in questions:
            deliveries.append(_ask(shell, question))
            progress(len(deliveries), len(questions), "prompts")
        if shell.read_status()["resident_pid"] != pid:  # the hooks would have gone on without the model
            raise Unavailable("the resident process exited during the run")
    finally:
        shell.run("stop")
    return [imported, figures.make_figure("questions", "prompts", [len(questions)], note=remark)], deliveries


def _import_notes(shell: CortexShell) -> Figure:
    """Count the imported facts, and name what the import refused. Raises Unavailable if it refused everything."""
    report = json.loads(shell.run("import", "--discover", "--yes", "--json", ok_codes=(0, 1)))
    if "files" not in report:
        raise Unavailable(f"the import failed: {report}")
    refusals = [f"{file['path']}: {file['reason']}" for file in report["passed_over"] if file["unread"]]
    for file in (entry["file"] for entry in report["files"]):
        name = file["path"]
        refusals += [f"{name}, {skip['where']}: {skip['reason']}" for skip in file["skips"] if skip["loss"]]
        if file["error"]:
            refusals.append(f"{name}: {file['error']}")
    refusals = [refusal.removeprefix(f"{shell.folder}{os.sep}") for refusal in refusals]
    remark = quoting.flatten(f"refused {'; '.join(refusals)}") if refusals else ""
    facts = shell.read_status()["current_facts"]
    if refusals and not facts:
        raise Unavailable(f"the import {remark}")
    return figures.make_figure("import", "facts", [facts], note=remark)


def _ask(shell: CortexShell, question: NoteQuestion) -> _Delivery:
    """Send a question as the first prompt of a new agent session."""
    shell = structs.replace(shell, folder=(shell.folder / (question.folder or "")).resolve())
    home = settings.home(shell.env)
    for _ in range(HOOK_TRIES_MAX):
        errors = error_log.read_lines(home)
        session = str(uuid.uuid4())
        briefing = shell.run_hook("SessionStart", session, source="startup")
        added = shell.run_hook("UserPromptSubmit", session, prompt=question.prompt)
        if error_log.read_lines(home) == errors:  # hooks fail silently
            return _Delivery(question, briefing, added, list(_measure_pointers(question, added, shell.folder)))
    reason = error_log.read_lines(home)[-1]
    raise Unavailable(f"a hook failed {HOOK_TRIES_MAX} times for {quoting.quote(question.prompt, 60)}: {reason}")


def _measure_pointers(question: NoteQuestion, added: str, folder: Path) -> Iterator[int]:
    for plain, quoted, line in _POINTER.findall(added):
        text = (folder / (plain or quoting.read_quoted(quoted))).read_text(encoding="utf-8", errors="replace")
        if numbers := question.locate_answers(text):
            yield min(abs(number - int(line)) for number in numbers)


def _encode_delivery(delivery: _Delivery) -> bytes:
    outcome = {"verdict": delivery.verdict, "added": delivery.added, "briefing": delivery.briefing}
    return msgspec.json.encode(structs.asdict(delivery.question) | outcome) + b"\n"


def _build_figures(deliveries: list[_Delivery]) -> list[Figure]:
    verdicts = [delivery.verdict for delivery in deliveries]
    answered = verdicts.count("briefing") + verdicts.count("hook")
    reached = answered + verdicts.count("pointer")
    needed = reached + verdicts.count("missed")
    near = sum(each.verdict == "pointer" and min(each.distances) <= _NEAR_LINES for each in deliveries)
    tokens = [len(delivery.added) / _CHARS_PER_TOKEN for delivery in deliveries]
    ordinary = [size for size, each in zip(tokens, deliveries, strict=True) if each.question.answer is None]
    briefing_tokens = max(len(delivery.briefing) for delivery in deliveries) // _CHARS_PER_TOKEN
    named = [
        Path(delivery.question.file).as_posix() in delivery.added
        for delivery in deliveries
        if delivery.question.file and delivery.question.answer
    ]
    return [
        make_share("needed prompts: answer or pointer", reached, needed, at_least(70)),
        make_share(f"needed prompts: answer within {_NEAR_LINES} lines", answered + near, needed),
        make_share("needed prompts: answered", answered, needed),
        make_share("answered prompts: by the briefing", verdicts.count("briefing"), answered),
        make_share("needed prompts: file named", sum(named), len(named)),
        make_share("ordinary prompts: got anything", verdicts.count("disturbed"), len(ordinary)),
        figures.make_mean_figure("added to an ordinary prompt: mean", "tokens", ordinary, at_most(25)),
        figures.make_mean_figure("added to a prompt: mean", "tokens", tokens),
        figures.make_figure("added to a prompt: largest", "tokens", [int(max(tokens))]),
        figures.make_figure("briefing: largest", "tokens", [briefing_tokens]),
    ]
