"""The other wordings of a statement that linking has found."""

from collections.abc import Collection

import msgspec

from cortex.db.connect import Tx
from cortex.memory.updates.reading import WORDINGS_MAX

_WORDINGS = (
    "SELECT other.fact_id FROM json_each(?1) AS j CROSS JOIN fact_repeat AS own ON own.fact_id = j.value"
    " CROSS JOIN fact_repeat AS other ON other.group_id = own.group_id"
    " UNION SELECT later FROM json_each(?1) AS j CROSS JOIN fact_link ON earlier = j.value AND repeats"
    " UNION SELECT earlier FROM json_each(?1) AS j CROSS JOIN fact_link ON later = j.value AND repeats"
    f" LIMIT {WORDINGS_MAX}"
)


def list_wordings(tx: Tx, fact_ids: Collection[str]) -> set[str]:
    """Return the ids of up to WORDINGS_MAX facts that repeat one of these, including retracted ones."""
    return {str(each) for (each,) in tx.execute(_WORDINGS, (msgspec.json.encode(list(fact_ids)).decode(),))}
