"""Checks of a session's state, globs and read set, applied to each read and write through Cortex."""

import re
from collections.abc import Sequence
from functools import lru_cache

from pathspec import GitIgnoreSpec

from cortex.code.model import CodeSession
from cortex.code.storage import transaction
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Invalid, OutOfScope, SessionExpired

# Globs become regular expressions, whose matching time grows as the path length to the power of this number.
_WILDCARDS_MAX = 5


@lru_cache(64)
def compile_globs(*globs: str) -> GitIgnoreSpec:
    """Compile globs in the syntax of `.gitignore`. Raises Invalid."""
    if any(glob.replace("**", "*").count("*") > _WILDCARDS_MAX for glob in globs):
        raise Invalid(f"a glob has more than {_WILDCARDS_MAX} wildcards", "use several simpler globs")
    try:
        return GitIgnoreSpec.from_lines(glob[1:] if glob.startswith("./") else glob for glob in globs)
    except (ValueError, re.error) as error:
        raise Invalid(f"a glob is not valid ({error})", "write it as in .gitignore") from None


def may_write(session: CodeSession, path: str) -> bool:
    return not session.write or compile_globs(*session.write).match_file(path)


def may_read(session: CodeSession, path: str) -> bool:
    return not session.read or any(compile_globs(*globs).match_file(path) for globs in (session.read, session.write))


def require_open(session: CodeSession) -> None:
    if session.ended_at:
        raise Conflict(f"the session {session.name} was {session.state} at {session.ended_at}", "start a new one")


def require_running(session: CodeSession) -> None:
    require_open(session)
    if session.state == "expired":
        raise SessionExpired(
            f"the session {session.name} expired at {session.expires_at}",
            f"its work is kept: `cortex session extend {session.name}` makes it active again",
        )


def guard_read(workspace: Workspace, tree: Tree, paths: Sequence[str]) -> None:
    """Refuse reads outside the globs of a tree's session, and add the allowed paths to its read set."""
    session = session_rows.find_by_tree(workspace.work_db, tree)
    if session is None or session.ended_at:
        return
    for path in paths:
        if not may_read(session, path):
            hint = f"it may read {', '.join(session.read + session.write)}"
            raise OutOfScope(f"the session {session.name} may not read {path}", hint)
    if session.isolation != "snapshot":
        with transaction(workspace.work_db) as tx:
            session_rows.save_reads(tx, session, paths, outdated=False)
