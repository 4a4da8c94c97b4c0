"""The filter for episodes and hand-overs. Besides secrets and private text, it removes what the memory keeps apart."""

import os
from collections.abc import Iterable
from pathlib import Path

from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.sessions import session_log, tasks
from cortex.sessions.kept.kept_sessions import FORGOTTEN
from cortex.sessions.opening import OpenedSession
from cortex.sessions.session_log import SessionLog
from cortex.sessions.transcripts.model import REMOVED
from cortex.sessions.transcripts.outcomes import extract_prose
from cortex.sessions.transcripts.rules import StatedRules
from cortex.settings.project_detection import resolve_path


class TextScreen:
    """A filter that removes secrets, private text and the user's rules from the texts of some sessions."""

    def __init__(self, log: SessionLog, *, keeps_candidates: bool = False) -> None:
        screen = log.screen
        self.remove_secrets = screen.remove_secrets
        self.may_quote = screen.may_quote
        self._remove_quotes = screen.remove_quotes
        self._remove_relayed = screen.remove_relayed
        self.has_private_text = bool(screen.private_parts) or screen.is_blind
        self.rules = StatedRules(map(self.remove_secrets, log.prompts), log.notes, keeps_candidates=keeps_candidates)

    def read_answer(self, answer: str) -> str:
        return self.read_text(extract_prose(remove_sensitive(self.remove_secrets(answer.replace(f" {REMOVED} ", " ")))))

    def read_text(self, text: str) -> str:
        """Filter a text of the model or a tool that need not be prose."""
        text = remove_sensitive(self.remove_secrets(text))
        return self.rules.remove_echoes(self._remove_quotes(text))

    def read_prompt(self, prompt: str) -> str:
        return self.rules.remove_from(self._remove_relayed(self.remove_secrets(prompt)))

    def list_files(self, paths: Iterable[str], root: Path, folder: Path) -> list[str]:
        """Return a session's files relative to its worktree's `root`. It ran in `folder`."""
        names = (_make_relative(folder / path, root) for path in paths)
        names = (name for name in names if not self.may_quote(name) and self.remove_secrets(name) == name)
        return list(dict.fromkeys(name for name in names if FORGOTTEN not in name))


def read_title(session: OpenedSession) -> str:
    """Return the title of a session's latest task."""
    log = SessionLog()
    session_log.add_session(log, session)
    screen = TextScreen(log, keeps_candidates=True)
    stated = (tasks.read_task(prompt, screen.read_prompt) for prompt in reversed(log.prompts))
    return next((task.title for task in stated if task), "")


def _make_relative(path: Path, root: Path) -> str:
    """Return a path within the root, or else the path itself. A client may name either through a symbolic link."""
    for candidate in (Path(os.path.normpath(path)), resolve_path(path)):
        if candidate.is_relative_to(root):
            return candidate.relative_to(root).as_posix()
    return str(path)
