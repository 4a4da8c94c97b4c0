"""The query of a hook and its result. They are the same for a database, the resident process and a server."""

from typing import Literal

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import label_included
from cortex.memory.gate.reader import Reader
from cortex.memory.model import Fact
from cortex.memory.recall.arranging import Selection

# One notice has at most this many corrections. The others come with the next prompt.
CORRECTIONS_MAX = 20

CorrectionReason = Literal["retracted", "replaced", "reworded", "ended", "false", "disputed", "forgotten"]


class HookQuery(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A copy of the request for `memory.hook_facts`. Importing that operation is too slow for a hook."""

    project: str
    prompt: str | None = None
    without_documents: tuple[str, ...] = ()
    former_projects: tuple[str, ...] = ()
    max_tokens: int = limits.HOOK_RECALL_TOKENS
    anchored: bool = False
    loosely: bool = False
    without_tag: str | None = None
    raw_scores: bool = False
    named: tuple[str, ...] = ()
    received: dict[str, str] = {}
    # The agent's folder within its repository. It belongs to the caller, so a server gets it in a header.
    folder: str = ""

    def build_filters(self, reader: Reader, projects: tuple[str, ...]) -> Filters:
        return Filters(
            reader=reader, projects=projects, without_documents=self.without_documents, without_tag=self.without_tag
        )


class TermCounts(Result, frozen=True):
    """The number of facts, and the number that contain each term of a prompt.

    `stored` leaves out the sections of documents, and `sections` is their number.
    """

    size: int
    having: dict[str, int]
    stored: TermCounts | None = None
    sections: int = 0


class PromptEmbedding(Result, frozen=True, kw_only=True):
    """The vectors of a prompt and of a neutral one, and the score from which their model's matches count.

    `unrelated_cosine` is the cosine that the model gives to two unrelated texts.
    """

    embedder: str
    prompt: list[float]
    neutral: list[float]
    score_min: float
    unrelated_cosine: float = 0.0


class PromptScores(Result, frozen=True, kw_only=True):
    """The data from which a client scores a server's facts again, together with its private facts.

    `by_words` maps a fact's id to the text that matched. `by_meaning` maps it to its cosines with the prompt and with a
    neutral prompt. `cosines` are those of all the nearest facts.
    """

    counts: TermCounts
    by_words: dict[str, str]
    by_meaning: dict[str, tuple[float, float]]
    cosines: list[float]
    embedding: PromptEmbedding | None = None


class Correction(Result, frozen=True, kw_only=True):
    """A change to a fact that a session has received.

    `new` is the fact that applies now, if the caller may be briefed with it. Its text differs from `changed_at` on.
    """

    id: str
    reason: CorrectionReason
    new: Fact | None = None
    changed_at: int = 0

    def label_included(self, projects: tuple[str, ...]) -> Correction:
        """Label the new fact if it belongs to one of these included projects."""
        if self.new is None or self.new.project not in projects:
            return self
        return structs.replace(self, new=label_included(self.new))


class HookFacts(Selection, frozen=True, kw_only=True):
    """Facts in display order. The hook skips those that its session has seen, and fills its token budget.

    `later` maps a fact's id to the id of a later fact that is possibly related. `repeats` counts the
    other facts that say the same. `passages` holds the part of a long fact that matches the prompt. `unvouched` lists
    the ids to set apart. `unread` is the number of further facts that did not fit. `scores` is set on request.
    For a briefing, `loaded` holds the sections of `without_documents`. The hook checks them, but does not show them.
    `note_parts` maps a note's leading section to the ids of the note's other sections. The hook only points to the
    first, so `facts` leaves the others out, unless `scores` or `later` needs them.
    `loose` are the leading sections that match only well enough for a session's first prompt.
    `aliases` are the project's former names, under which a client may still have private facts.
    For a briefing, `followed_stamp` is the stamp of the record of the project's followed documents, and
    `waiting_proposals` is the number of proposals that the caller, as a maintainer, has to decide.
    `corrections` are the changes to the `received` facts.
    """

    passages: dict[str, str] = {}
    note_parts: dict[str, list[str]] = {}
    loose: list[str] = []
    scores: PromptScores | None = None
    loaded: list[Fact] = []
    aliases: list[str] = []
    followed_stamp: str | None = None
    waiting_proposals: int = 0
    corrections: list[Correction] = []

    def list_part_ids(self) -> set[str]:
        return {part for parts in self.note_parts.values() for part in parts}

    def drop_note_parts(self) -> HookFacts:
        """Keep only the sections that a hook points to, and those that it may quote as updates."""
        dropped = self.list_part_ids().difference(self.note_parts, self.later, *self.later.values())
        passages = {fact_id: text for fact_id, text in self.passages.items() if fact_id not in dropped}
        return structs.replace(self, facts=[fact for fact in self.facts if fact.id not in dropped], passages=passages)

    def hide_project(self, project: str | None) -> HookFacts:
        named = {fact_id: fact for fact_id, fact in self.named.items() if fact.project != project}
        return structs.replace(self, facts=[fact for fact in self.facts if fact.project != project], named=named)


NO_FACTS = HookFacts(facts=[])
