"""Proposals: facts that wait for admission to a reviewed project.

A proposal is an ordinary fact with a record in its `meta`. The record holds everything by which it would affect other
facts, such as its key, so no query needs to know of proposals in order to keep an admitted fact in force.
"""

from typing import Any

import msgspec
from msgspec import Struct

PROPOSAL_KEY = "cortex.proposal"

# An SQL condition on `revision` that can use the index of proposals. Other text can contain the key too.
MAY_BE_PROPOSAL = f"""instr(meta, '"{PROPOSAL_KEY}"') AND retired_at IS NULL"""
# The person who proposed revision `r`, or NULL if it is no proposal.
PROPOSER = f"""r.meta ->> '$."{PROPOSAL_KEY}".by'"""


class Proposed(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The record of a proposal. `by` is its author, as `audience.name_person` identifies them."""

    by: str
    key: str | None = None
    thread: str | None = None
    seq: int | None = None
    replaces: tuple[str, ...] = ()


def read_proposed(meta: dict[str, Any] | None) -> Proposed | None:
    if not meta or PROPOSAL_KEY not in meta:
        return None
    try:
        return msgspec.convert(meta[PROPOSAL_KEY], Proposed)
    except msgspec.ValidationError:
        return None
