"""The run that follows the tutorial in a copy of a repository, and scores what the hooks add to each question."""

import json
import os
import re
import uuid
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import msgspec
from msgspec import Struct, structs

from cortex import settings
from cortex.base import quoting
from cortex.base.progress import Progress
from cortex.base.system import files
from cortex.base.system.git_runner import run_git
from cortex.bench import figures
from cortex.bench.figures import Figure, at_least, at_most, make_share
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.notes.history import check_repository
from cortex.bench.notes.processes import CortexShell
from cortex.bench.notes.questions import NoteQuestion, check_questions, read_questions
from cortex.bench.steps import Options
from cortex.errors import Invalid, Unavailable
from cortex.hooks import error_log
from cortex.memory.embed import choose
from cortex.settings.embedder_consent import lacks_hook_consent

# A hook that ran out of time on a busy machine is repeated, not scored.
HOOK_TRIES_MAX = 5
QUESTIONS_QUICK = 4

# Cortex's own token counter may change between releases, which would move the figures.
_CHARS_PER_TOKEN = 4
_POINTER = re.compile(r'^- \[[0-9a-f]{8} [^\]\n]*?(?<= )(?:([^\s"]+)|("[^"]+")):(\d+)\] "', re.MULTILINE)
# An agent that opens a file at a line sees about this many lines around it.
_NEAR_LINES = 40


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


def score_delivery(options: Options, folder: Path, progress: Progress) -> list[Figure]:
    """Return the figures, or one failed figure if Cortex could not be measured. Raises Invalid for bad input."""
    asked = read_questions(Path(options.questions).expanduser())
    shell = CortexShell(folder / "project", _build_environment(folder / "home"))
    checkout = _check_out(Path(options.data).resolve(), asked.commit or "HEAD", shell)
    check_questions(asked.questions, shell.folder)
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
