"""The optional parts of `cortex install`, and the record of what the user has decided."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.base.system.invocation import get_current_folder
from cortex.base.urls import is_loopback_url
from cortex.cli.commands.install_plan import Plan, can_allow_tools, can_keep_conversations, keeps_outcomes_private
from cortex.errors import Unavailable
from cortex.integrations import file_backup
from cortex.memory.projects.project_location import locate_project
from cortex.sessions.activity.installed import INSTALL_RECORDS_FOLDER
from cortex.sessions.kept import turns
from cortex.settings import Settings
from cortex.settings.connections import bind_settings

# The name under which a decision about a whole client is recorded.
CLIENT = "client"


class Part(NamedTuple):
    """A part of the set-up. `name` is its field in `Choices`, and `action` completes the sentence "Cortex will …".

    `list_recipients` names the other machines to which the part would send `sent_text`.
    """

    name: Literal["hooks", "keep_conversations", "history", "notes", "allow_tools", "follow_memory"]
    title: str
    action: str
    is_on: Callable[[Plan], bool]
    is_possible: Callable[[Plan], bool]
    list_recipients: Callable[[Settings], Iterator[str]] = lambda _settings: iter(())
    sent_text: str = "their text"
    is_per_project: bool = False

    def is_open(self, plan: Plan) -> bool:
        """Check whether the part could be turned on, and no option has decided about it."""
        return getattr(plan.choices, self.name) is None and not self.is_on(plan) and self.is_possible(plan)


def _list_embedder(settings: Settings) -> Iterator[str]:
    if settings.embedder_kind == "http" and settings.embedder_url and not is_loopback_url(settings.embedder_url):
        yield "your HTTP embedder"


def list_fact_recipients(settings: Settings) -> Iterator[str]:
    """Name the other machines that get the text of the current project's facts."""
    if url := bind_settings(settings, locate_project(settings, get_current_folder()).name).url:
        yield f"the server at {url}"
    if settings.has_hub_file or settings.hub_url:
        yield "your hub"
    yield from _list_embedder(settings)


def _list_hook_recipients(settings: Settings) -> Iterator[str]:
    if settings.url is not None:
        yield f"the server at {settings.url}"
    elif settings.has_connections:
        yield "the servers of your connected projects"
    if (settings.has_hub_file or settings.hub_url) and not keeps_outcomes_private(settings):
        yield "your hub"
    yield from _list_embedder(settings)


PARTS = (
    Part(
        "hooks",
        "hooks",
        "add hooks that brief each session, and save its summary and the rules that you state",
        lambda plan: plan.hooks,
        lambda plan: plan.host.hooks is not None,
        _list_hook_recipients,
        sent_text="prompts or summaries",
    ),
    Part(
        "keep_conversations",
        "conversations",
        f"keep your prompts and the agents' final answers for {turns.RETENTION_DAYS} days",
        lambda plan: plan.launch.keep_conversations,
        lambda plan: plan.launch.keep and can_keep_conversations(plan.host),
    ),
    Part(
        "history",
        "past sessions",
        "keep those of this project's past sessions too",
        lambda plan: plan.reads_history,
        lambda plan: plan.launch.keep_conversations,
        is_per_project=True,
    ),
    Part(
        "notes",
        "notes",
        "import the rule files and notes, and follow their changes",
        lambda plan: bool(plan.choices.notes),
        lambda _plan: True,
        list_fact_recipients,
        is_per_project=True,
    ),
    Part(
        "allow_tools",
        "tools without a prompt",
        "let agents read, store, revise and vote on facts without asking you each time",
        lambda plan: bool(plan.allowed_tools) and set(plan.access.list_tools(None)) <= set(plan.allowed_tools),
        lambda plan: can_allow_tools(plan.host, plan.scope) and bool(plan.access.list_tools(None)),
    ),
    Part(
        "follow_memory",
        "the clients' own notes",
        "share the notes that Claude Code and Codex keep for themselves with your other clients",
        lambda plan: plan.launch.follow_memory,
        lambda plan: plan.launch.keep,
        _list_embedder,
    ),
)


def was_decided(home: Path, part: str, subject: str) -> bool:
    return _locate_mark(home, part, subject).exists()


def record_decision(home: Path, part: str, subject: str) -> None:
    """Remember that the user decided about a client or a project's part, so that a later Enter does not turn it on."""
    mark = _locate_mark(home, part, subject)
    try:
        mark.parent.mkdir(mode=0o700, exist_ok=True)
        mark.touch()
    except OSError as error:
        raise Unavailable(f"cannot write to {home} ({error.strerror})", "check its permissions") from None


def forget_decisions(home: Path) -> None:
    for mark in (home / INSTALL_RECORDS_FOLDER).glob("*.decided"):
        mark.unlink(missing_ok=True)


def _locate_mark(home: Path, part: str, subject: str) -> Path:
    digest = file_backup.compute_digest(subject.encode(errors="replace"))
    return home / INSTALL_RECORDS_FOLDER / f"{part}-{digest[:12]}.decided"
