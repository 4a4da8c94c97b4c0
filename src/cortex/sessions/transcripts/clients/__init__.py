"""One adapter for each client, none of which documents or guarantees its format."""

from cortex.sessions.transcripts.clients.adapter import Adapter
from cortex.sessions.transcripts.clients.claude_code import ClaudeCode
from cortex.sessions.transcripts.clients.codex import Codex
from cortex.sessions.transcripts.clients.copilot import Copilot
from cortex.sessions.transcripts.clients.gemini import Gemini

# A line belongs to the first adapter that recognizes it.
ADAPTERS: dict[str, type[Adapter]] = {
    "codex": Codex,
    "claude-code": ClaudeCode,
    "copilot": Copilot,
    "gemini": Gemini,
}
