"""Recording of hook replies and captured facts in the activity record."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from cortex.base import times, token_count
from cortex.base.system import invocation
from cortex.hooks import sessions
from cortex.hooks.events import RUN, Event
from cortex.integrations import clients
from cortex.sessions.activity import keeping
from cortex.sessions.activity.events import EventKind, FactRef, RecordedEvent, Revised, digest_session, make_fact_ref
from cortex.sessions.activity.record import ActivityRecord
from cortex.settings import Settings, home

# A client starts a hook through a shell, and perhaps a launcher.
_ANCESTORS_MAX = 3


def note_use(config: Settings, event: Event, project: str) -> None:
    record = ActivityRecord.locate(config)
    record.set_flag("used", event.host)
    with suppress(OSError):  # the previous setting stays in effect, so at worst less is recorded
        keeping.apply_hook_option(record, event.host, project, keep=event.keeps)


def note_matching(config: Settings, *, is_semantic: bool) -> None:
    """Record how a prompt was matched, so that `cortex doctor` can report a fallback to full-text search."""
    if config.embedder_kind != "none":
        ActivityRecord.locate(config).set_flag("matched", "semantic" if is_semantic else "full-text")


def read_matching_times(config: Settings) -> tuple[float, float]:
    """Return the Unix times of the last semantic and the last full-text match, or 0 for none. Raises OSError."""
    flags = ActivityRecord.locate(config).read_flags("matched")
    return flags.get("semantic", 0), flags.get("full-text", 0)


def watch_facts(event: Event, project: str, facts: Sequence[Revised]) -> None:
    """Note in the session's own state which revisions it has. An unsaved note has none yet."""
    refs = [make_fact_ref(fact, asked=project) for fact in facts if fact.id not in RUN.get().unsaved_ids]
    with sessions.open_session_state(home(), event.context) as state:
        sessions.mark_received(state, refs)
        state.tools_read_at = state.tools_read_at or times.now()


def record_reply(
    config: Settings,
    event: Event,
    project: str,
    kind: EventKind,
    text: str,
    facts: Sequence[Revised] = (),
    *,
    are_pointers: bool = False,
) -> None:
    """Record the facts and the size of a reply to the model, unless the hook was installed with --no-keep."""
    invocation.require_client()
    watch_facts(event, project, facts)
    if event.keeps:
        reply = RecordedEvent(
            at=times.now(),
            kind=kind,
            client=event.host,
            agent=_name_agent(config, event.host),
            project=project,
            source=digest_session(event.session),
            processes=list_ancestors(),
            tokens=token_count.count(text),
            shown=tuple(make_fact_ref(fact, text) for fact in facts),
            are_pointers=are_pointers,
        )
        ActivityRecord.locate(config).append(reply)


def record_capture(config: Settings, host: str, session: str, project: str, fact_ids: Iterable[str]) -> None:
    if changed := tuple(map(FactRef, fact_ids)):
        capture = RecordedEvent(
            at=times.now(),
            kind="capture",
            client=host,
            agent=_name_agent(config, host),
            project=project,
            source=digest_session(session),
            changed=changed,
        )
        ActivityRecord.locate(config).append(capture)


def _name_agent(config: Settings, host: str) -> str:
    return (config.agent if config.url is not None else None) or clients.get_agent_name(host)


def list_ancestors() -> tuple[int, ...]:
    """Return the process id of the command's parent and, on Linux, those of a few more ancestors.

    Every prompt's hook needs them, and importing psutil would make it about a tenth slower.
    """
    ancestors = [invocation.CURRENT.get().parent_pid]
    while len(ancestors) < _ANCESTORS_MAX and ancestors[-1] > 1:
        try:
            # The command name is in parentheses and may contain any character. The state and parent id follow.
            stat = Path(f"/proc/{ancestors[-1]}/stat").read_bytes()
            ancestors.append(int(stat.rpartition(b")")[2].split()[1]))
        except OSError, IndexError, ValueError:
            break
    return tuple(pid for pid in ancestors if pid > 1)
