"""`cortex hook HOST EVENT`: what the model is to know on standard output, or nothing.

A host waits for this process. It starts without click and without the operations, whose import takes longer than all
that is done here.
"""

import contextvars
import gc
import os
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from cortex import settings
from cortex.base import limits, resident
from cortex.base.system import invocation
from cortex.errors import CortexError, Invalid
from cortex.importers.transcripts import cues
from cortex.integrations import clients
from cortex.integrations.hooks import error_log, events, hub_sync, output, save_queue, sessions

# What is read of what a host says.
HOOK_EVENT_BYTES_MAX = 4 << 20

_OPTIONS = ("--home", "--db", "--url", "--project")
# In the command of hooks that only tell what is known.
NO_KEEP = "--no-keep"
# In the command of hooks that also speak of the code.
CODE = "--code"
# In the command of hooks that also follow the memory folders of Claude Code and Codex.
FOLLOW_MEMORY = "--follow-memory"
# What code memory has not answered by then is left out, so that the rest is still in time.
CODE_SECONDS = 0.75 * limits.HOOK_SECONDS
# Cursor also runs the hooks of Claude Code. Before a command it takes exit code 0 for a permission decision, and
# blocks the command if the reply has none. It ignores a hook that exits with any code other than 0 and 2.
_CURSOR_NO_DECISION = 1
_NOTE_MISS_SECONDS = 0.5


def run(words: list[str]) -> NoReturn:
    """Answer one event, within HOOK_SECONDS, or save what waits; then end the process.

    `words` are those after `cortex hook`.
    """
    code = answer(words)
    if "--waiting" not in words and invocation.OWN.wants_resident:  # afterwards, so that the answer is not delayed
        with suppress(CortexError):  # bad settings were reported
            resident.start_if_wanted(settings.load(flags=split_options(words)[1]))
    # Python would first take apart all that it imported, and abort where a thread still reads standard input.
    os._exit(code)


def answer(words: list[str]) -> int:
    """As `run`, but return the exit code."""
    current, (plain, flags) = invocation.CURRENT.get(), split_options(words)
    if home := flags.get("home"):
        current.environ["CORTEX_HOME"] = home  # for all that is done here, and for the process that saves
    is_shell = any(events.action_for(word) == "shell" for word in plain[1:2])
    if current.is_forwarded:
        _admit(flags, is_shell=is_shell)
    if words[:1] == ["--waiting"]:
        _try(words, lambda: _save_waiting(patient="--unless-busy" not in words))
    elif is_shell:
        return answer_shell(words, _standard_input)
    else:
        _tell(words)
    return 0


def _admit(flags: dict[str, str], *, is_shell: bool) -> None:
    """Accept a hook in the resident process, or raise RunLocally."""
    # The temporary folder is never adopted as a workspace, and Python keeps it for the whole process.
    if is_shell and invocation.ENVIRON.get("TMPDIR") != os.environ.get("TMPDIR"):
        raise invocation.RunLocally
    try:
        resident.admit(settings.load(flags=flags))
    except CortexError:
        raise invocation.RunLocally from None


def answer_shell(words: list[str], read_input: Callable[[], bytes], seconds: float = limits.HOOK_SECONDS) -> int:
    """Keep the uncommitted files before a shell command, and return the exit code. Prints nothing."""
    plain, flags = split_options(words)
    deadline = time.monotonic() + seconds
    hosts = ["cursor" if "CURSOR_VERSION" in invocation.ENVIRON else plain[0]]
    finished = threading.Event()

    def keep() -> None:
        event = _read_event(plain, read_input)
        hosts.append(event.host)
        _keep_work(event, flags, deadline)
        finished.set()

    _run_bounded(words, keep, seconds)
    if not finished.is_set():
        _run_bounded(words, lambda: _note_miss(flags), _NOTE_MISS_SECONDS)
    return _CURSOR_NO_DECISION if "cursor" in hosts else 0


def _tell(words: list[str]) -> None:
    """Print the answer to an event."""
    said: list[str] = []
    _run_bounded(words, lambda: said.extend(_answer(words)), limits.HOOK_SECONDS)
    if said and (stdout := invocation.get_stream("stdout")) is not None:
        with suppress(OSError):  # the host has gone
            stdout.buffer.write(said[0].encode("utf-8", "replace") + b"\n")
            stdout.buffer.flush()


def _run_bounded(words: list[str], work: Callable[[], None], seconds: float) -> None:
    """Run `work` in a thread, since standard input, a lock or a disk may block it for ever."""
    is_handed_back = threading.Event()

    def attempt() -> None:
        try:
            _try(words, work)
        except invocation.RunLocally:
            is_handed_back.set()

    thread = threading.Thread(target=contextvars.copy_context().run, args=(attempt,), daemon=True)
    thread.start()
    thread.join(seconds)
    if is_handed_back.is_set():
        raise invocation.RunLocally
    if thread.is_alive():
        _write_down(words, f"no answer within {seconds} s")


def _try(words: list[str], work: Callable[[], None]) -> None:
    """Do the work; what goes wrong is written down."""
    try:
        work()
    except Exception as error:  # noqa: BLE001 - nobody sees what a hook says of errors; `cortex doctor` tells them
        _write_down(words, error.message if isinstance(error, CortexError) else f"{type(error).__name__}: {error}")


def _write_down(words: list[str], told: str) -> None:
    with suppress(CortexError):  # no folder of Cortex is known
        error_log.write_line(settings.home(), f"{' '.join(words)}: {told}")


def _save_waiting(*, patient: bool) -> None:
    """Save what waits. Where another process is at it, that one saves it all; who is `patient` waits until it has."""
    gc.enable()  # it may read long transcripts
    from cortex.retrieval.embed.choose import share_resident_model  # other hooks embed nothing themselves

    share_resident_model(may_start=False)
    home = settings.home()
    failed: set[Path] = set()
    left = True
    while left:
        with save_queue.save_lock(home, patient=patient) as ours:
            if not ours:
                return
            from cortex.integrations.hooks import save  # opens the memory, for which no hook has the time

            failed |= save.save_waiting(home)
        # Looked at when the turn is over: whoever came until then found us at work and went.
        left = bool(save_queue.queued_paths(home) - failed)


def _answer(words: list[str]) -> list[str]:
    """Do what an event asks for, and return what is to be printed, if anything."""
    deadline = time.monotonic() + CODE_SECONDS
    plain, flags = split_options(words)
    event = _read_event(plain, _standard_input)._replace(keeps=NO_KEEP not in words)
    deed = events.action_for(event.name) or ""
    if invocation.CURRENT.get().is_retry:
        _try(words, lambda: sessions.forget_answers(settings.home(), event.session, event.subagent))
    texts: list[str] = []
    notices: list[str] = []
    notes: list[str] = []
    if deed == "recall":
        _try(words, lambda: _mention_review(event, flags, notes, notices))
    if deed != "edit":
        _try(words, lambda: texts.extend(_act(words, event, deed, flags, notes)))
    if deed == "prompt" and NO_KEEP not in words:
        _try(words, lambda: _capture_rules(event, flags, texts, notices))
    if deed == "edit" or CODE in words:
        from cortex.integrations.hooks import code_notes  # without code memory no hook pays for it

        _try(words, lambda: texts.extend(code_notes.answer_event(event, flags, deadline)))
    # Afterwards, so that the new process does not compete with the answer.
    _try(words, lambda: hub_sync.start_for_event(flags, event.folder, always=deed not in {"prompt", "turn", "edit"}))
    return [output.format_reply(event, "\n\n".join(texts), "".join(notices))] if texts or notices else []


def _read_event(plain: list[str], read_input: Callable[[], bytes]) -> events.Event:
    host, name = plain if len(plain) == 2 else ("", "")
    if host not in clients.BY_NAME or events.action_for(name) is None:
        raise Invalid("no such host or event", "`cortex install --hooks` writes those that there are")
    return events.read(host, name, read_input(), invocation.ENVIRON)


def _note_miss(flags: dict[str, str]) -> None:
    from cortex.code.versions import coverage  # only a failed hook needs it

    coverage.note_missed_hook(settings.load(flags=flags).code_folder)


def _keep_work(event: events.Event, flags: dict[str, str], deadline: float) -> None:
    from cortex.integrations.hooks import edits  # only the hooks of tools need it

    if folders := edits.list_shell_folders(event):
        from cortex.integrations.hooks import before_shell  # some clients run the hook before every tool

        before_shell.keep_work(folders, flags, deadline)


def _act(words: list[str], event: events.Event, deed: str, flags: dict[str, str], notes: list[str]) -> list[str]:
    queued: list[save_queue.QueuedFolders] = []
    if FOLLOW_MEMORY in words and NO_KEEP not in words and deed != "prompt":
        _try(words, lambda: queued.extend(_queue_folders(event, flags, always=deed == "save")))
    if deed in {"recall", "prompt"}:
        from cortex.integrations.hooks import recall  # reads the memory; other hooks only queue what is to be saved

        if deed == "prompt":
            return recall.answer_prompt(event, flags)
        return recall.answer_start(event, flags, next(iter(queued), None), notes=notes)
    home = settings.home()
    if deed == "compact":
        with sessions.session_state(home, event.session) as remembered:
            sessions.reset_context(remembered, event.transcript)
            remembered.source = ""  # the next event repeats none from before
    if NO_KEEP not in words and (save_queue.enqueue(home, event, flags, always=deed != "turn") or queued):
        save_queue.start_saving(home)
    return []


def _queue_folders(event: events.Event, flags: dict[str, str], *, always: bool) -> list[save_queue.QueuedFolders]:
    from cortex.integrations.hooks import memory_folders  # only with FOLLOW_MEMORY

    queued = memory_folders.queue_changes(event, flags, always=always)
    return [queued] if queued else []


def _mention_review(event: events.Event, flags: dict[str, str], notes: list[str], notices: list[str]) -> None:
    """Tell the user about a long review queue; by a note in the briefing if the client shows no notices."""
    from cortex.integrations.hooks import review_notice  # only the start of a session needs it

    if (line := review_notice.describe_queue(event, flags)) is None:
        return
    if event.host in output.NOTICE_HOSTS:
        notices.append(line)
    else:
        notes.append(f"{line} Tell the user; do not run it yourself.")


def _capture_rules(event: events.Event, flags: dict[str, str], texts: list[str], notices: list[str]) -> None:
    """Queue the rules of a prompt, and add what the model and the user are to be told."""
    if not cues.may_hint_at_rule(event.prompt):
        return
    from cortex.integrations.hooks import prompt_rules  # most prompts have no cue

    reply = prompt_rules.answer_prompt(event, flags)
    texts += filter(None, [reply.context])
    if reply.notice:
        notices.append(reply.notice)
    if reply.notice or reply.has_candidates:
        save_queue.start_saving(settings.home())


def split_options(words: Iterable[str]) -> tuple[list[str], dict[str, str]]:
    """The words of a line, and the settings that its options give."""
    plain: list[str] = []
    flags: dict[str, str] = {}
    rest = iter(words)
    for word in rest:
        option, given, value = word.partition("=")
        if option in _OPTIONS:
            flags[option[2:]] = value if given else next(rest, "")
        elif word not in (NO_KEEP, CODE, FOLLOW_MEMORY):
            plain.append(word)
    return plain, flags


def _standard_input() -> bytes:
    stdin = invocation.get_stream("stdin")
    return b"" if stdin is None or stdin.isatty() else stdin.buffer.read(HOOK_EVENT_BYTES_MAX)
