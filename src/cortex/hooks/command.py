"""The entry point of `cortex hook HOST EVENT`, which prints context for the model, or nothing.

The client waits for this process, so it avoids click and the operations. Importing them takes longer than the hook.
"""

import contextvars
import gc
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NoReturn

import msgspec

from cortex import settings
from cortex.base import limits
from cortex.base.quoting import escape_tags
from cortex.base.system import invocation
from cortex.errors import CortexError, Forbidden, Invalid
from cortex.hooks import (
    error_log,
    events,
    folders,
    hub_sync,
    late_briefing,
    save_queue,
    session_folders,
    sessions,
)
from cortex.hooks.events import Event, get_action
from cortex.integrations import clients
from cortex.integrations.hook_options import CODE, FOLLOW_MEMORY, KEEP_CONVERSATIONS, NO_KEEP, PLUGIN, split_options
from cortex.parts import NOTE_MISSED_HOOK, PartSlot
from cortex.sessions.transcripts import cues
from cortex.settings import off_switch
from cortex.settings.settings import LEARN_CONSENTS_FILE, PAUSE_FILE

# The maximum size of the input from the client.
HOOK_EVENT_BYTES_MAX = 4 << 20

# Omit code memory results that take longer, so that the rest of the reply arrives in time.
CODE_SECONDS = 0.75 * limits.HOOK_SECONDS
# Cursor also runs Claude Code's hooks. Before a command, it treats exit code 0 as a permission decision, and blocks the
# command if the reply contains none. It ignores a hook that exits with any code other than 0 and 2.
_CURSOR_NO_DECISION = 1
_AFTER_TIMEOUT_SECONDS = 0.5
# If a briefing that comes with a prompt takes longer, the prompt is not matched, so that the briefing arrives in time.
_LATE_BRIEFING_SECONDS = 0.5 * limits.HOOK_SECONDS
# A background process collects no garbage while it loads its modules.
_COLLECTED_AFTER_OBJECTS = 200_000
# These messages omit the project's name, because the repository's author controls it.
_FIRST_SHARE = (
    "Cortex: this is a new project, and this device will share its session summaries with everyone who uses its hub."
    " `cortex private enable --episodes private` keeps them on this machine."
)
_NO_CONSENT = (
    "Cortex is off in this folder: its project's name belongs to another folder or git host. Tell the user that"
    " they can run `cortex config allow` here if they trust this repository with that project. Do not run it yourself."
)

# The clients that show a hook's notice to the user.
NOTICE_HOSTS = frozenset({"claude-code", "gemini", "vscode"})

CODE_NOTES = PartSlot[Callable[[Event, dict[str, str], float], list[str]]]("hook notes")
KEEP_WORK = PartSlot[Callable[[list[Path], dict[str, str], float], None]]("shell hook")


def run(words: list[str]) -> NoReturn:
    """Handle one event within HOOK_SECONDS, or save the queue, then exit.

    `words` are the arguments after `cortex hook`.
    """
    code = answer(words)
    if "--waiting" not in words and invocation.OWN.wants_resident:  # do this last, so that the reply is not delayed
        from cortex.base import resident  # not needed if the resident process is turned off

        with suppress(CortexError):  # invalid settings were already logged
            resident.start_if_wanted(settings.load(flags=split_options(words)[1]))
    # A normal exit would spend time tearing down modules, and would abort if a thread is still reading standard input.
    os._exit(code)


def answer(words: list[str]) -> int:
    current = invocation.CURRENT.get()
    arguments, flags = split_options(words)
    if home := flags.get("home"):
        current.environ["CORTEX_HOME"] = home  # applies to this hook and to the background save process
    action = events.get_action("".join(arguments[1:2]))
    if current.is_forwarded:
        _admit(flags, action)
    if words[:1] == ["--waiting"]:
        # Log the options of an import, which name its memory. Other tasks may have long lists of paths.
        with _log_errors(words if save_queue.FOLLOWED in words else words[:2]):
            _run_in_background(words, flags)
    elif action == "shell":
        return answer_shell(words, _read_standard_input)
    else:
        _print_reply(words)
    return 0


def _run_in_background(words: list[str], flags: dict[str, str]) -> None:
    """Run the task that a hook has left to this process. Each task imports its own module, which hooks do not need."""
    task = "".join(words[1:2])
    if task == save_queue.FOLLOWED:
        from cortex.hooks import followed_files

        gc.set_threshold(_COLLECTED_AFTER_OBJECTS)
        gc.enable()
        followed_files.import_changed(flags, is_awaited=save_queue.AWAITED in words)
    elif task == save_queue.REPOSITORY:
        from cortex.hooks import gone_names

        gone_names.update_cache(*words[2:])
    elif task == save_queue.TAKE_OVER:
        from cortex.hooks import takeover

        takeover.take_over(words[2:])
    elif task == save_queue.HISTORY:
        from cortex.hooks import server_history

        server_history.check_server(flags)
    else:
        _save_waiting(patient="--unless-busy" not in words)


def _admit(flags: dict[str, str], action: str | None) -> None:
    from cortex.base import resident  # only the resident process calls this
    from cortex.settings.embedder_consent import lacks_hook_consent

    # The temporary folder must never become a workspace. Python caches its path, so the client's TMPDIR must match
    # ours.
    if action == "shell" and invocation.ENVIRON.get("TMPDIR") != os.environ.get("TMPDIR"):
        raise invocation.RunLocally
    try:
        config = settings.load(flags=flags)
        if action == "prompt" and config.embedder_kind == "http" and not lacks_hook_consent(config):
            raise invocation.RunLocally  # the resident process must not use the network
        resident.admit(config)
    except CortexError:
        raise invocation.RunLocally from None


def _hand_back_if_connected(flags: dict[str, str], folder: Path) -> None:
    """Leave a connected project to the hook's own process, before the session's state changes."""
    if not invocation.CURRENT.get().is_forwarded:
        return
    with suppress(CortexError):  # the hook's action reports it
        if events.bind_folder(events.load_local_settings(flags, folder), folder).is_connection:
            raise invocation.RunLocallyUnstarted


def answer_shell(words: list[str], read_input: Callable[[], bytes], seconds: float = limits.HOOK_SECONDS) -> int:
    """Save the uncommitted files before a shell command, and return the exit code. Prints nothing."""
    arguments, flags = split_options(words)
    deadline = time.monotonic() + seconds
    hosts = ["cursor" if "CURSOR_VERSION" in invocation.ENVIRON else arguments[0]]
    finished = threading.Event()

    def save_files() -> None:
        event = _read_event(arguments, read_input)
        hosts.append(event.host)
        if not (_is_turned_off(event) or _is_paused()):
            _keep_work(event, flags, deadline)
        finished.set()

    _run_bounded(words, save_files, seconds)
    if not finished.is_set():
        _run_bounded(words, lambda: _note_miss(flags), _AFTER_TIMEOUT_SECONDS)
    return _CURSOR_NO_DECISION if "cursor" in hosts else 0


def _print_reply(words: list[str]) -> None:
    replies: list[str] = []
    if not _run_bounded(words, lambda: replies.extend(_handle_event(words)), limits.HOOK_SECONDS):
        _run_bounded(words, lambda: _start_takeover(words), _AFTER_TIMEOUT_SECONDS)
    if replies and (stdout := invocation.get_stream("stdout")) is not None:
        with suppress(OSError):  # the client has exited
            stdout.buffer.write(replies[0].encode("utf-8", "replace") + b"\n")
            stdout.buffer.flush()


def _start_takeover(words: list[str]) -> None:
    from cortex.hooks import takeover  # hooks rarely time out

    takeover.start_if_unanswered(settings.load(flags=split_options(words)[1]))


def _run_bounded(words: list[str], work: Callable[[], None], seconds: float) -> bool:
    """Run `work` in a thread, since standard input, a lock or a disk may block forever. Return False on a timeout."""
    handed_back: list[invocation.RunLocally] = []

    def attempt() -> None:
        try:
            with _log_errors(words):
                work()
        except invocation.RunLocally as signal:
            handed_back.append(signal)

    thread = threading.Thread(target=contextvars.copy_context().run, args=(attempt,), daemon=True)
    thread.start()
    thread.join(seconds)
    if handed_back:
        raise handed_back[0]
    if thread.is_alive():
        _log_error(words, f"timed out after {seconds} s")
        return False
    return True


@contextmanager
def _log_errors(words: list[str]) -> Iterator[None]:
    """Log a step's error, so that the hook's other steps still run."""
    try:
        yield
    except Exception as error:  # noqa: BLE001  # clients hide hook errors, so `cortex doctor` reports them
        _log_error(words, error.message if isinstance(error, CortexError) else f"{type(error).__name__}: {error}")
        if isinstance(error, CortexError) and error.reason == "other_mount" and (hook := events.RUN.get(None)):
            hook.refusal = error


def _log_error(words: list[str], message: str) -> None:
    with suppress(CortexError):  # the Cortex home is unknown
        error_log.write_line(settings.home(), f"{' '.join(words)}: {message}")


def _save_waiting(*, patient: bool) -> None:
    """Save the queued entries. If another process is saving, leave them to it, or wait for it if `patient` is set."""
    gc.set_threshold(_COLLECTED_AFTER_OBJECTS)
    gc.enable()  # saving may read long transcripts
    from cortex.memory.embed.choose import share_resident_model  # other hooks do not embed

    share_resident_model(may_start=False)
    home = settings.home()
    failed: set[Path] = set()
    has_more = True
    while has_more:
        with save_queue.hold_save_lock(home, patient=patient) as is_acquired:
            if not is_acquired:
                return
            # opens the database for writing, which is too slow for other hooks
            from cortex.hooks import save

            failed |= save.save_waiting(home)
        # Check after releasing the lock. Another process may have failed to get it and left its entry for this one.
        has_more = bool(save_queue.list_queued_paths(home) - failed)


def _handle_event(words: list[str]) -> list[str]:
    events.RUN.set(events.HookRun())
    started = events.RUN.get().started
    arguments, flags = split_options(words)
    event = _read_event(arguments, _read_standard_input)._replace(keeps=NO_KEEP not in words)
    event = event._replace(keeps_conversation=event.keeps and KEEP_CONVERSATIONS in words)
    visited = event.folder
    if get_action(event.name) != "edit":  # it concerns the files of a tool, wherever they are
        event = event._replace(folder=session_folders.choose_folder(event, flags))
    events.RUN.get().event = event
    if _is_turned_off(event, visited) or _is_paused():
        return []
    if PLUGIN in words:
        from cortex.integrations import plugin  # other hooks do not read the client's configuration

        if plugin.has_installed_hooks(arguments[0], event.folder):
            return []
    _hand_back_if_connected(flags, event.folder)
    action = events.get_action(event.name) or ""
    if invocation.CURRENT.get().is_retry:
        with _log_errors(words):
            sessions.forget_answers(settings.home(), event.session, event.subagent)
    texts: list[str] = []
    notices: list[str] = []
    if action == "prompt" and not event.subagent:
        with _log_errors(words):
            texts += _begin_turn(event, flags)
    if action in {"prompt", "edit"}:
        with _log_errors(words):
            if start := late_briefing.take_start_event(settings.home(), event):
                texts += _answer_start(words, start, flags, None, notices)
    is_out_of_time = bool(texts) and time.monotonic() - started > _LATE_BRIEFING_SECONDS
    if action != "edit" and not is_out_of_time:
        with _log_errors(words):
            texts += _run_action(words, event, action, flags, notices)
    # A subagent's prompt is from its parent, not from the user.
    if action == "prompt" and NO_KEEP not in words and not event.subagent:
        with _log_errors(words):
            _capture_rules(event, flags, texts, notices)
    if action == "edit" or (CODE in words and action != "subagent"):
        with _log_errors(words):
            texts += _ask_code_memory(event, flags, started + CODE_SECONDS)
    with _log_errors(words):
        _mention_outage(event, texts, notices)
    # Do this last, so that the new process does not slow down the reply.
    with _log_errors(words):
        hub_sync.start_for_event(flags, event.folder, always=action in {"recall", "save", "compact"})
    return [format_reply(event, "\n\n".join(texts), " ".join(notices))] if texts or notices else []


def _begin_turn(event: Event, flags: dict[str, str]) -> list[str]:
    """Record the turn. In a later turn, "continue" means the conversation's own work, so it gets no hand-over."""
    from cortex.hooks import tracking  # the start hook does not need it

    config = events.load_settings(flags, event.folder)
    if not tracking.track_prompt(config.home, event, flags):
        return []
    from cortex.hooks import unfinished_work

    return unfinished_work.hand_over(event, config)


def _is_turned_off(event: Event, visited: Path | None = None) -> bool:
    """Check the setting `hooks`, in the session's folder and in the one that it has entered with `cd`.

    A session stays off once it was, because its transcript has those turns.
    """
    home = settings.home()
    if off_switch.is_marked(home, [event.session]):
        return True
    if not any(map(off_switch.find_origin, {event.folder, visited or event.folder})):
        return False
    # A tool may only visit a repository that is turned off.
    if event.session and get_action(event.name) not in ("edit", "shell"):
        from cortex.hooks import tracking  # only the first event of such a session needs it

        folders.make_folder(home)
        off_switch.mark_session(home, event.session)
        tracking.drop_session(home, event.session)
    return True


def _is_paused() -> bool:
    return os.access(settings.home() / PAUSE_FILE, os.F_OK)


def _read_event(arguments: list[str], read_input: Callable[[], bytes]) -> events.Event:
    host, name = arguments if len(arguments) == 2 else ("", "")
    if host not in clients.BY_NAME or events.get_action(name) is None:
        raise Invalid("unknown client or event", "run `cortex install --hooks` to install valid hooks")
    return events.read(host, name, read_input(), invocation.ENVIRON)


def _ask_code_memory(event: Event, flags: dict[str, str], deadline: float) -> list[str]:
    answer_event = CODE_NOTES.find()
    return answer_event(event, flags, deadline) if answer_event else []


def _note_miss(flags: dict[str, str]) -> None:
    if note_missed_hook := NOTE_MISSED_HOOK.find():
        note_missed_hook(settings.load(flags=flags).code_folder)


def _keep_work(event: events.Event, flags: dict[str, str], deadline: float) -> None:
    from cortex.hooks import edits  # only tool hooks need it

    # Some clients run the hook before every tool, and only a shell command needs code memory.
    if (places := edits.list_shell_folders(event)) and (keep_work := KEEP_WORK.find()):
        keep_work(places, flags, deadline)


def _run_action(words: list[str], event: Event, action: str, flags: dict[str, str], notices: list[str]) -> list[str]:
    if action == "subagent":
        return _answer_start(words, event, flags, None, notices)
    queued = None
    if FOLLOW_MEMORY in words and NO_KEEP not in words and action != "prompt":
        from cortex.hooks import memory_folders  # only with FOLLOW_MEMORY

        with _log_errors(words):
            queued = memory_folders.queue_changes(event, flags, always=action == "save")
    if action == "recall":
        texts = _answer_start(words, event, flags, queued, notices)
        if event.host in events.STARTS_WITHOUT_PROMPT and not event.subagent:
            from cortex.hooks import tracking  # the other clients' sessions are listed at a prompt

            with _log_errors(words):
                tracking.track_start(settings.home(), event, flags)
        return texts
    if action == "prompt":
        from cortex.hooks import recall  # reads the database, while other hooks only queue entries

        config = events.load_settings(flags, event.folder)
        texts = []
        if not event.subagent and recall.has_run_learn(config):
            with _log_errors(words):
                texts += recall.deliver_learned(event, config)
        with _log_errors(words):
            texts += recall.answer_prompt(event, config)
        if not event.subagent:
            with _log_errors(words):
                _mention_history(event, config, texts, notices)
        return texts
    home = settings.home()
    if action == "compact":
        with sessions.open_session_state(home, event.context) as state:
            sessions.reset_context(state, event.transcript)
            state.source = ""  # so that the next event is not mistaken for a duplicate
            state.pending_start = "compact" if event.host in events.SILENT_AFTER_COMPACTION else ""
    always = action != "turn"
    if action in {"turn", "save"} and not event.subagent:
        from cortex.hooks import tracking  # the start hook does not need it

        with _log_errors(words):
            always |= tracking.track_end(home, event, has_answered=action == "turn")
    has_turns = event.keeps_conversation and bool(event.session and event.transcript) and not event.subagent
    if has_turns:
        resolved = save_queue.resolve_flags(event, flags)
        save_queue.enqueue_conversation(home, event.host, event.session, event.transcript, resolved)
    if NO_KEEP not in words and (save_queue.enqueue(home, event, flags, always=always) or queued or has_turns):
        save_queue.start_saving(home)
    return []


def _answer_start(
    words: list[str], event: Event, flags: dict[str, str], unsaved: save_queue.QueuedFolders | None, notices: list[str]
) -> list[str]:
    """Return the briefing, and append to the user's `notices`. Both are read on the same connections."""
    from cortex.hooks import recall, recall_from_file, review_notice  # most hooks only queue entries

    try:
        config = events.load_settings(flags, event.folder)
    except Forbidden:
        return [_NO_CONSENT]
    if event.subagent or get_action(event.name) == "subagent":
        return recall.answer_subagent(event, config)
    from cortex.hooks import team_offer, unfinished_work  # a subagent gets neither

    notes: list[str] = []
    announced: list[str] = []
    with closing(recall_from_file.HookFiles(config)) as files:
        location = files.locate_project(event.folder)
        with _log_errors(words):
            _mention_history(event, config, notes, notices)
        with _log_errors(words):
            if line := unfinished_work.announce_work(event, config, location.name):
                announced.append(line)
                notes.append(line)
        with _log_errors(words):
            if recall.has_run_learn(config) and (line := recall.announce_learned(event, files, location.name)):
                _tell_user(event, line, notes, notices)
        with _log_errors(words):
            if line := review_notice.describe_queue(files, location.name):
                _tell_user(event, line, notes, notices)
        with _log_errors(words):
            notes += session_folders.describe_inner_projects(config, event.folder, location.name)
        with _log_errors(words):
            # Sessions are saved in the background, where no one would see a notice.
            if event.keeps and hub_sync.will_share_new_project(files, location.name):
                _tell_user(event, _FIRST_SHARE, notes, notices)
        with _log_errors(words):
            for line in team_offer.list_weekly_offers(config, event.folder):
                _tell_user(event, f"Cortex: {line}", notes, notices)
        if event.keeps and os.access(config.home / LEARN_CONSENTS_FILE, os.F_OK):
            with _log_errors(words):
                _resume_learning(event, config, location.name, notes, notices)
        shown = notices if event.host in NOTICE_HOSTS else None
        texts = recall.answer_start(event, flags, files, location, unsaved, notes=notes, notices=shown)
        if config.is_connection:
            from cortex.hooks import server_history  # only a connected project needs it

            with _log_errors(words):
                server_history.start_check(config, flags, event.folder)
        # The very first session may have been cut off before anything was saved.
        return texts or ([] if recall.has_memory(config) else announced)


def _mention_history(event: Event, config: settings.Settings, notes: list[str], notices: list[str]) -> None:
    """Report what the last check of the server's history found. A prompt reports only what is new to its session."""
    if not config.is_connection:
        return
    from cortex.hooks import server_history  # only a connected project needs it

    notice, advice = server_history.describe_history(config)
    if notice is None:
        return
    with sessions.open_session_state(settings.home(), event.session) as state:
        was_told = state.knows_history
        state.knows_history = True
    if not (was_told and get_action(event.name) == "prompt"):
        _tell_user(event, f"Cortex: {notice}", notes, notices)
        notes += filter(None, [advice])


def _resume_learning(
    event: Event, config: settings.Settings, project: str, notes: list[str], notices: list[str]
) -> None:
    """Report a new failure of background learning, and queue the next run."""
    from cortex.sessions.learned import daily  # only users of background learning need it

    consent = daily.find_consent(config, project)
    if consent is None:
        return
    if consent.failures and consent.failure not in (None, consent.announced_failure) and event.source != "compact":
        daily.update_consent(config.home, consent.id, announced_failure=consent.failure)
        _tell_user(event, f"Cortex could not learn in the background: {consent.failure}", notes, notices)
    if consent.is_auto:
        start = save_queue.QueuedStart(session=event.session, flags={**consent.memory, "project": project})
        save_queue.enqueue_start(config.home, start)


def _mention_outage(event: events.Event, texts: list[str], notices: list[str]) -> None:
    """Tell the user and the model, once a session, that the server or a database cannot be reached."""
    hook = events.RUN.get()
    if not (hook.outage or hook.refusal) or event.subagent or get_action(event.name) == "subagent":
        return
    with sessions.open_session_state(settings.home(), event.session) as state:
        if state.knows_outage:
            return
        state.knows_outage = True
    line = f"Cortex: the memory is incomplete, and has only your private facts: {hook.outage}."
    if hook.refusal:
        line = f"Cortex: the memory is unavailable: {hook.refusal}."
    _tell_user(event, line, texts, notices)
    if event.host in NOTICE_HOSTS and (hook.refusal or get_action(event.name) != "recall"):  # or the briefing says it
        texts.append(line)


def _tell_user(event: events.Event, line: str, notes: list[str], notices: list[str]) -> None:
    """Show the user a notice. If the client shows no notices, add a note to the briefing."""
    if event.host in NOTICE_HOSTS:
        notices.append(line)
    else:
        notes.append(f"{line} Tell the user; do not run it yourself.")


def _capture_rules(event: events.Event, flags: dict[str, str], texts: list[str], notices: list[str]) -> None:
    """Queue the rules found in a prompt. Append to the model's `texts` and the user's `notices`."""
    if not cues.may_hint_at_rule(event.prompt):
        return
    from cortex.hooks import prompt_rules  # most prompts contain no phrase that signals a rule

    reply = prompt_rules.answer_prompt(event, flags)
    texts += filter(None, [reply.context])
    if reply.notice:
        notices.append(reply.notice)
    if reply.has_queued:
        save_queue.start_saving(settings.home())


def _read_standard_input() -> bytes:
    stdin = invocation.get_stream("stdin")
    return b"" if stdin is None or stdin.isatty() else stdin.buffer.read(HOOK_EVENT_BYTES_MAX)


def format_reply(event: Event, text: str, notice: str = "") -> str:
    """Format a hook reply that passes `text` to the model.

    `notice` is for the user, if the client can show one.
    """
    text = escape_tags(text)  # escaped here to cover every field of every hook
    if event.host == "codex" and get_action(event.name) != "edit":
        return text  # some Codex versions reject the JSON that other clients accept
    if event.host in {"kiro", "opencode"}:
        return text
    if event.host == "cursor":
        proceed = {"continue": True} if get_action(event.name) == "prompt" else {}
        return msgspec.json.encode({**proceed, "additional_context": text}).decode()
    reply: dict[str, object] = {"hookSpecificOutput": {"hookEventName": event.name, "additionalContext": text}}
    if notice and event.host in NOTICE_HOSTS:
        reply["systemMessage"] = notice
    if event.host in {"vscode", "copilot"}:
        reply["additionalContext"] = text  # Copilot CLI and one of VS Code's two kinds of agents read this field
    return msgspec.json.encode(reply).decode()
