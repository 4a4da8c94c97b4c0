"""The optional parts of `cortex install`, and the record of what the user has decided."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.cli.commands.install_plan import (
    Plan,
    can_allow_tools,
    can_keep_conversations,
    list_embedder,
    list_fact_recipients,
    list_hook_recipients,
)
from cortex.errors import Unavailable
from cortex.integrations import file_backup
from cortex.sessions.activity.installed import INSTALL_RECORDS_FOLDER
from cortex.sessions.kept import turns
from cortex.settings import Settings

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


PARTS = (
    Part(
        "hooks",
        "hooks",
        "add hooks that brief each session, and save its summary and the rules that you state",
        lambda plan: plan.hooks,
        lambda plan: plan.host.hooks is not None,
        list_hook_recipients,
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
        list_embedder,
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
