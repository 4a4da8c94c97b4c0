"""The operations behind `cortex session`."""

from typing import Any

from cortex.code.jobs import Job
from cortex.code.ops import session_output as output
from cortex.code.ops.running import declare
from cortex.code.ops.session_episodes import end_with_episode
from cortex.code.ops.session_tool import UseSession, use_session
from cortex.code.sessions import jobs
from cortex.ops.operation import Cli, Operation, Output, Terminal, Tool

_DETAILS = Output(output.format_details)
_CHANGES = Output(output.format_changes, shorten=output.shorten_report, raw=output.encode_changes)
_MERGE = Output(output.format_merge, shorten=output.shorten_report)
_OPTION_NAMES = {"ttl_seconds": "ttl", "check_with": "check", "lock_tokens": "lock_token", "lessons": "lesson"}
# Operations that end a work session record an episode, so they need the database.
_ENDING: dict[str, Any] = {"answer": end_with_episode, "file": "made"}
_MERGING = _ENDING | {"terminal": Terminal(step="merge")}


def _declare(usage: str, job: type[Job[Any]], http: str, title: str, shown: Output, **options: Any) -> Operation:
    fields = job.__struct_fields__
    command = Cli(
        f"session {usage}",
        rename={field: name for field, name in _OPTION_NAMES.items() if field in fields},
        stdin="text" if "text" in fields else None,
        also=tuple(field for field in ("session", "name") if field in fields),
    )
    word = usage.partition(" ")[0]
    # Clients use the first route, so it must work without a session name.
    routes = (f"{http.partition(' ')[0]} /v1/session/{word}", http) if "[SESSION]" in usage else (http,)
    return declare(f"session.{word}", job, cli=(command,), http=routes, mcp=Tool("all", title), output=shown, **options)


OPERATIONS = (
    declare(
        "session.use",
        UseSession,
        answer=use_session,
        method="session",
        positional=("action", "session"),
        http="POST /v1/session",
        mcp=Tool("code", "Work in a session"),
        output=Output(output.format_step, shorten=output.shorten_step),
        file="made",
        example={"action": "start", "session": "refunds"},
    ),
    _declare("start [NAME]", jobs.StartSession, "POST /v1/sessions", "Start a session", _DETAILS),
    _declare("list", jobs.ListSessions, "GET /v1/sessions", "List sessions", Output(output.format_list)),
    _declare("show [SESSION]", jobs.ShowSession, "GET /v1/sessions/{session}", "Show a session", _DETAILS),
    _declare(
        "status [SESSION]",
        jobs.ShowSessionStatus,
        "GET /v1/sessions/{session}/status",
        "Changes and collisions",
        _CHANGES,
    ),
    _declare("diff [SESSION]", jobs.DiffSession, "GET /v1/sessions/{session}/diff", "Diff a session", _CHANGES),
    _declare(
        "extend [SESSION]", jobs.ExtendSession, "POST /v1/sessions/{session}/extend", "Extend a session", _DETAILS
    ),
    _declare(
        "update [SESSION]", jobs.UpdateSession, "POST /v1/sessions/{session}/update", "Update a session", _DETAILS
    ),
    _declare("preview [SESSION]", jobs.PreviewMerge, "GET /v1/sessions/{session}/preview", "Preview a merge", _MERGE),
    _declare(
        "merge [SESSION]", jobs.MergeSession, "POST /v1/sessions/{session}/merge", "Merge a session", _MERGE, **_MERGING
    ),
    _declare(
        "resolve [SESSION] CONFLICT",
        jobs.ResolveConflict,
        "POST /v1/sessions/{session}/resolve",
        "Resolve a conflict",
        _MERGE,
        positional=("conflict",),
        example={"conflict": "3f2a9c01b7de", "take": "proposal"},
    ),
    _declare(
        "abandon SESSION",
        jobs.AbandonSession,
        "POST /v1/sessions/{session}/abandon",
        "Abandon a session",
        _DETAILS,
        **_ENDING,
    ),
    _declare(
        "clean", jobs.CleanSessions, "POST /v1/session/clean", "Clean up after sessions", Output(output.format_cleanup)
    ),
)
