"""One adapter for each client, none of which documents or guarantees its format."""

from cortex.importers.transcripts.clients.adapter import Adapter
from cortex.importers.transcripts.clients.claude_code import ClaudeCode
from cortex.importers.transcripts.clients.codex import Codex
from cortex.importers.transcripts.clients.copilot import Copilot
from cortex.importers.transcripts.clients.gemini import Gemini

# A line belongs to the first adapter that recognizes it.
ADAPTERS: dict[str, type[Adapter]] = {
    "codex": Codex,
    "claude-code": ClaudeCode,
    "copilot": Copilot,
    "gemini": Gemini,
}
