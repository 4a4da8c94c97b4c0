"""The request for the facts of a hook."""

from typing import Annotated

from msgspec import Meta

from cortex.base import limits
from cortex.memory.prompts.hook_query import HookFacts
from cortex.ops import fields
from cortex.ops.operation import Request
from cortex.sessions.learned.opening import NAMED_FACTS_MAX
from cortex.settings.known_folders import FORMER_NAMES_MAX

DOCUMENTS_MAX = 100
_RECEIVED_BYTES_MAX = 100 * limits.HOOK_RECEIVED_MAX


class SelectHookFacts(Request[HookFacts], frozen=True, kw_only=True):
    """Select facts for a hook."""

    prompt: Annotated[str, Meta(description="The user's prompt. Omit it at the start of a session.")] | None = None
    project: fields.Project | None = None
    without_documents: Annotated[
        list[str], Meta(description="Imported files that the client reads itself.", max_length=DOCUMENTS_MAX)
    ] = []
    former_projects: Annotated[
        list[str], Meta(description="Earlier project names of the folder.", max_length=FORMER_NAMES_MAX)
    ] = []
    max_tokens: Annotated[
        int,
        Meta(
            description="The token budget when there is no prompt.",
            ge=limits.RECALL_TOKENS_MIN,
            le=limits.HOOK_RECALL_TOKENS,
        ),
    ] = limits.HOOK_RECALL_TOKENS
    anchored: Annotated[
        bool, Meta(description="Return the facts anchored to code instead, without checking their anchors.")
    ] = False
    loosely: Annotated[bool, Meta(description="Include facts that share only one rare word with the prompt.")] = False
    without_tag: Annotated[str, Meta(description="Leave out the private facts with this tag.")] | None = None
    raw_scores: Annotated[
        bool, Meta(description="Add near misses and raw scores, for a client with private facts.")
    ] = False
    named: Annotated[
        list[fields.FactId], Meta(description="Also return these facts, by full id.", max_length=NAMED_FACTS_MAX)
    ] = []
    received: Annotated[
        dict[str, str],
        Meta(
            description="Report changes to these facts: each full id, with the `recorded_at` of the known revision.",
            max_length=limits.HOOK_RECEIVED_MAX,
        ),
    ] = {}

    def check(self) -> None:
        fields.check_bytes("received", "".join([*self.received, *self.received.values()]), _RECEIVED_BYTES_MAX)
        fields.check_bytes("without_tag", self.without_tag or "", limits.QUERY_BYTES_MAX)
        fields.check_name("without_tag", self.without_tag)
        fields.check_bytes("the prompt", self.prompt or "", limits.QUERY_BYTES_MAX)
        fields.check_bytes("former_projects", "".join(self.former_projects), limits.QUERY_BYTES_MAX)
        fields.check_bytes("without_documents", "".join(self.without_documents), limits.QUERY_BYTES_MAX)
