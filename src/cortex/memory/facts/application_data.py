"""The types of the facts that framework adapters store.

An application expects to read back all that it wrote, so the review and the audit never propose to tidy these up.
"""

from cortex.base.user_projects import USER_PROJECT_GLOB

ITEM_TYPE = "store-item"
UNINDEXED_TYPE = "unindexed-store-item"
FILE_TYPE = "memory-file"
# The type and tag of a record of the messages that `learn` has read, that are hidden, or whose facts are kept.
PROGRESS_TYPE = "learn-progress"
TYPES = (ITEM_TYPE, UNINDEXED_TYPE, FILE_TYPE, PROGRESS_TYPE)
# The type of the chat messages that `add` stores.
MESSAGE_TYPE = "message"
# The `meta` key with the caller's own id for a message.
MESSAGE_ID = "cortex.message_id"
# The `meta` key with the time of a message's last edit.
EDITED_AT = "cortex.edited_at"
# The validity of a record, which hides it from searches and briefings.
RECORD_PERIOD = ("1971-01-01T00:00:00.000001Z", "1971-01-01T00:00:00.000002Z")
# The key of the record that hides a message is this prefix and the message's original id. Its `meta` has the message's
# EDITED_AT, because it does not cover a later text.
HIDDEN_PREFIX = "hidden "
HIDDEN_TAG = "hidden-message"

# An SQL condition on a revision aliased `r` and its project `p`. It also covers the facts of an application's users.
IS_APPLICATION_DATA = f"(r.type IN {TYPES} OR p.name GLOB '{USER_PROJECT_GLOB}')"
# An SQL condition on a project `p`. Only its oldest fact counts, so that a later store cannot hide a team's project.
IS_ADAPTER_PROJECT = (
    f"(SELECT type IN {(ITEM_TYPE, UNINDEXED_TYPE, FILE_TYPE)}"
    f" OR type = '{MESSAGE_TYPE}' AND thread IS 'conversation' AND meta -> 'batch' IS NOT NULL"
    " FROM revision WHERE project_id = p.id ORDER BY id LIMIT 1)"
)
