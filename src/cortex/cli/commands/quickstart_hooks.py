"""The two clients of the quickstart. Their hooks run in this process, so that none outlives the throwaway folder."""

import json
from collections.abc import MutableMapping, Sequence

from cortex.base import times
from cortex.base.system import invocation
from cortex.hooks import events, recall, save_turns
from cortex.hooks.save_queue import QueuedConversation
from cortex.settings import Settings

_CHAT_SESSION = "quickstart-chat"


class _ThrowawayInvocation(invocation.Invocation):
    """A hook's run that finds its state in the quickstart's folder, and sees none of the user's variables."""

    def __init__(self, settings: Settings) -> None:
        super().__init__()
        self._environ = {"CORTEX_HOME": str(settings.home)}

    @property
    def environ(self) -> MutableMapping[str, str]:
        return self._environ


async def save_chat(settings: Settings, chat: Sequence[tuple[str, str]]) -> None:
    """Write these prompts and answers as a transcript of Claude Code, and save it as its hooks do."""
    messages = [message for turn in chat for message in zip(("user", "assistant"), turn, strict=True)]
    transcript = settings.db.with_name("chat.jsonl")
    with transcript.open("w", encoding="utf-8") as file:
        for place, (role, text) in enumerate(messages):
            at = times.add_seconds(times.now(), seconds=place - len(messages))
            message = {"role": role, "content": [{"type": "text", "text": text}]}
            print(
                json.dumps({"type": role, "sessionId": _CHAT_SESSION, "timestamp": at, "message": message}), file=file
            )
    queued = QueuedConversation(host="claude-code", session=_CHAT_SESSION, transcript=str(transcript), flags={})
    await save_turns.save_conversation(settings, queued)


def run_prompt_hook(settings: Settings, prompt: str) -> str:
    """Return what Codex's hook adds to a session's first prompt. It sets context variables, so run it in a thread."""
    invocation.CURRENT.set(_ThrowawayInvocation(settings))
    events.RUN.set(events.HookRun())
    payload = {"session_id": "quickstart-task", "cwd": str(settings.db.parent), "prompt": prompt}
    event = events.read("codex", "UserPromptSubmit", json.dumps(payload).encode(), invocation.ENVIRON)
    return "\n".join(recall.answer_prompt(event, settings))
