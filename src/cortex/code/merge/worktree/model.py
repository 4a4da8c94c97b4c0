"""The values that describe a merge of trees. Clients import this module, so it imports nothing heavy.

As in git, `ours` is the tree that is merged into and `theirs` the one that is merged.
"""

from msgspec.structs import replace

from cortex.base.result import Result
from cortex.code.model import ResolutionChoice


class TreeConflict(Result, frozen=True, kw_only=True):
    """A conflict that needs a decision. `id` is a digest of the conflicting content, so it changes with either side.

    `line` refers to the `theirs` version. A text is None if that side has no such file or the file is binary.
    `abridged` is true if texts were truncated for this response. `resolution` is one of `choices`, or None while the
    conflict is open.
    """

    id: str
    path: str
    kind: str
    reason: str
    unit: str = ""
    line: int | None = None
    base: str | None = None
    ours: str | None = None
    theirs: str | None = None
    proposal: str | None = None
    abridged: bool = False
    choices: tuple[ResolutionChoice, ...] = ("ours", "theirs")
    resolution: ResolutionChoice | None = None
    resolved_by: str | None = None

    @property
    def texts(self) -> dict[str, str]:
        texts = {"base": self.base, "ours": self.ours, "theirs": self.theirs, "proposal": self.proposal}
        return {name: text for name, text in texts.items() if text is not None}

    def abridge(self, chars: int) -> TreeConflict:
        cut = {name: text[:chars] for name, text in self.texts.items() if len(text) > chars}
        return replace(self, abridged=True, **cut) if cut else self
