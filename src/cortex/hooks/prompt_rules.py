"""Capture of rules from prompts. Explicit rules are queued, and possible ones become candidates for review."""

import time
import zlib
from contextlib import closing, suppress
from functools import partial
from typing import NamedTuple

from cortex import settings
from cortex.base import ids, times
from cortex.base.quoting import quote
from cortex.base.system.invocation import ENVIRON
from cortex.base.user_projects import is_user_project
from cortex.documents.formats.private_text import PrivateWords, split_private, strip_client_text
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.hooks import activity, error_log, save_queue, sessions
from cortex.hooks.events import Event, load_settings
from cortex.hooks.save_queue import QueuedCandidate, QueuedRule
from cortex.sessions.transcripts import rules
from cortex.settings import Settings
from cortex.settings.project_detection import USER

PROMPT_RULES_MAX = 10
SESSION_RULES_MAX = 20
PROMPT_CANDIDATES_MAX = 3
SESSION_CANDIDATES_MAX = 10
SESSION_NUDGES_MAX = 5
PROMPT_CHARS_MAX = 100_000

NUDGE = (
    "If the user just stated something that holds beyond this task, save it as one self-contained sentence with"
    " cortex_store. Otherwise do nothing."
)


class RuleReply(NamedTuple):
    """The reply to a prompt: context for the model, and a notice for the user if the client can show one."""

    context: str = ""
    notice: str = ""
    has_queued: bool = False


def answer_prompt(event: Event, flags: dict[str, str]) -> RuleReply:
    """Queue and announce a prompt's explicit rules, and queue its candidates silently."""
    if event.subagent or len(event.prompt) > PROMPT_CHARS_MAX:
        return RuleReply()
    public, private = split_private(event.prompt, rules.GAP)
    typed = strip_client_text(public)
    if not rules.hints_at_rule(typed):
        return RuleReply()
    config = load_settings(flags, event.folder)
    stated = rules.find_explicit(typed)
    # A script's prompt instructs one run, however much it sounds like a rule.
    is_scripted = _is_scripted(config, event)
    certain = rules.find_rules(typed) if stated and not is_scripted else []
    may_store = partial(_may_store, config, prompt=event.prompt, private=PrivateWords([private], [typed]))
    allowed = list(filter(may_store, stated))
    accepted = [rule for rule in allowed if rule in certain]
    candidates = [rule for rule in allowed if rule not in certain]
    candidates += filter(may_store, rules.find_candidates(typed))
    with sessions.open_session_state(settings.home(), event.session) as state:
        if _is_repeated(state, typed):
            return RuleReply()
        accepted = accepted[: max(0, min(PROMPT_RULES_MAX, SESSION_RULES_MAX - state.rules))]
        state.rules += len(accepted)
        candidates = candidates[: max(0, min(PROMPT_CANDIDATES_MAX, SESSION_CANDIDATES_MAX - state.candidates))]
        state.candidates += len(candidates)
        # A reminder to store would make the model save the secret or private text that was just filtered out.
        nudges = not accepted and not private.strip() and allowed == stated and state.nudges < SESSION_NUDGES_MAX
        nudges = nudges and not is_scripted
        state.nudges += nudges
    try:
        # Candidates come first, so that a failure here cannot leave a rule stored but not announced.
        if candidates:
            _enqueue_candidates(config, event, flags, candidates)
        if accepted:
            return _describe(_enqueue(config, event, flags, accepted), len(stated) - len(accepted))
    except (OSError, CortexError) as error:
        if not accepted:
            raise
        return _report_failure(accepted, error)
    return RuleReply(NUDGE if nudges else "", has_queued=bool(candidates))


def _is_scripted(config: Settings, event: Event) -> bool:
    if config.attended != "auto":
        return config.attended == "off"
    from cortex.sessions.transcripts import endings  # few prompts hint at a rule

    return endings.is_scripted_run(event.host, event.transcript, ENVIRON)


def _is_repeated(state: sessions.Session, typed: str) -> bool:
    """Check for a duplicate event. A client that also runs another client's hooks reports each prompt twice."""
    checksum = zlib.crc32(typed.encode(errors="replace"))
    now = time.time()
    last, at = state.last_cue
    state.last_cue = (checksum, now)
    return last == checksum and 0 <= now - at < sessions.HOOK_TWICE_SECONDS


def _may_store(config: Settings, rule: str, prompt: str, private: PrivateWords) -> bool:
    """Check that the memory will accept a rule and that no part of it was marked private."""
    from cortex.base.sensitive import credentials, personal  # few prompts state a rule

    if not rule.isprintable() or private.occur_in(rule):
        return False
    secrets = (prompt[match.start : match.end] for match in credentials.find(prompt))
    if credentials.find(rule) or any(secret in rule and not secret.isalpha() for secret in secrets):
        return False
    return not (config.store_personal == "refuse" and personal.find(rule))


def _classify(config: Settings, text: str, project: str) -> tuple[str, str]:
    from cortex.memory.facts.personal_preferences import (
        is_about_person,
        is_for_all_projects,
    )  # few prompts state a rule

    is_personal = config.project is None and is_about_person(rules.strip_opener(text))
    if is_personal or (is_for_all_projects(text) and not is_user_project(project)):
        return "preference", USER
    return "preference" if rules.is_instruction(text) else "knowledge", project


def _enqueue_candidates(config: Settings, event: Event, flags: dict[str, str], texts: list[str]) -> None:
    resolved_flags = save_queue.resolve_flags(event, flags)
    for text in texts:
        kind, project = _classify(config, text, resolved_flags["project"])
        queued = QueuedCandidate(
            text=text,
            type=kind,
            host=event.host,
            at=times.now(),
            flags=resolved_flags | {"project": project},
            session=event.session,
        )
        save_queue.enqueue_candidate(settings.home(), queued)


def _enqueue(config: Settings, event: Event, flags: dict[str, str], texts: list[str]) -> list[QueuedRule]:
    # Imported here, because few prompts state a rule.
    import apsw

    from cortex.db.connect import connect_reader
    from cortex.hooks.recall_from_file import HOOK_BUSY_MS
    from cortex.sessions.kept import captured

    resolved_flags = save_queue.resolve_flags(event, flags)
    queued = []
    for text in texts:
        kind, project = _classify(config, text, resolved_flags["project"])
        fact_id = captured.choose_rule_id(None, project, text)
        if config.private_db.exists():
            with (
                suppress(Corrupt, Invalid, apsw.CorruptError),  # The rule waits in the queue for a restore.
                closing(connect_reader(config.private_db, busy_timeout_ms=HOOK_BUSY_MS)) as tx,
            ):
                # Another process may still be creating the database.
                fact_id = captured.choose_rule_id(tx if tx.table_exists("main", "fact") else None, project, text)
        queued.append(
            QueuedRule(
                id=fact_id,
                text=text,
                type=kind,
                host=event.host,
                at=times.now(),
                flags=resolved_flags | {"project": project},
                session=event.session,
            )
        )
    save_queue.enqueue_rules(settings.home(), queued)
    with sessions.open_session_state(settings.home(), event.session) as state:
        state.stated = [*state.stated, *(rule.id for rule in queued)]
    activity.record_capture(config, event.host, event.session, resolved_flags["project"], [rule.id for rule in queued])
    return queued


def _describe(queued: list[QueuedRule], left_out: int) -> RuleReply:
    listed = "\n".join(f"- {quote(rule.text)} (undo: `cortex retract {ids.shorten_id(rule.id)}`)" for rule in queued)
    notice = f"Cortex stored this for future sessions, privately on this machine:\n{listed}"
    if everywhere := [ids.shorten_id(rule.id) for rule in queued if rule.flags["project"] == USER]:
        notice += f"\nThis applies in all projects: {', '.join(everywhere)}."
    if left_out:
        notice += "\nThe other rules in this prompt were not stored."
    return RuleReply(
        f"{notice}\nDo not store the listed text again. Tell the user in one line that it is saved.",
        notice,
        has_queued=True,
    )


def _report_failure(texts: list[str], error: OSError | CortexError) -> RuleReply:
    """Tell the user that their rules are not stored. On a full disk, the error log cannot be written either."""
    cause = error.message if isinstance(error, CortexError) else str(error)
    error_log.write_line(settings.home(), f"cannot queue a rule: {cause}")
    listed = "\n".join(f"- {quote(text)}" for text in texts)
    notice = f"Cortex could not store this for future sessions ({cause}):\n{listed}"
    return RuleReply(f"{notice}\nTell the user in one line that it is not saved, and why.", notice)
