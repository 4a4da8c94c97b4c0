"""Saving of a session's turns, for hooks that keep conversations."""

from contextlib import closing
from pathlib import Path

from cortex import settings
from cortex.app import open_private_app
from cortex.hooks.save_queue import QueuedConversation
from cortex.sessions import keeping
from cortex.sessions.opening import MESSAGES, open_session
from cortex.settings import Settings


async def save_conversation(config: Settings, queued: QueuedConversation) -> None:
    """Keep the turns that a session's transcript has gained. Raises one of `lines.READ_ERRORS`."""
    project = settings.get_default_project(config, config.home)
    detail = MESSAGES._replace(has_run_hooks=True)
    session = open_session(config, Path(queued.transcript), detail, project=project, session_id=queued.session)
    if not session.turns or session.is_off or session.is_subagent:
        return
    with closing(open_private_app(config, face="cli", cwd=config.home)) as app:
        await keeping.keep_session(app.context, config, session, queued.host)
        await keeping.erase_outdated(app.context)
