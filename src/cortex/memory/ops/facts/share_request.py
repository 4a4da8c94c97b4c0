"""The request and the response of `private share`. The review sends it too."""

from typing import Annotated

from msgspec import Meta

from cortex.base.result import Result
from cortex.ops import fields
from cortex.ops.operation import Request

SHARE_FACTS_MAX = 100


class SharedFact(Result, frozen=True, kw_only=True):
    """A shared fact, with its new `id` and its former private id."""

    id: str
    private_id: str
    project: str
    content: str
    pinned: bool = False
    notes: Annotated[list[str], Meta(description="In a reviewed project, these say that it is a proposal.")] = []


class SharedFacts(Result, frozen=True, kw_only=True):
    """The shared facts, in request order."""

    facts: list[SharedFact]


class SharePrivate(Request[SharedFacts], frozen=True, kw_only=True):
    """Move private facts to the shared database."""

    ids: Annotated[
        list[fields.FactId], Meta(description="The ids of private facts.", min_length=1, max_length=SHARE_FACTS_MAX)
    ]
