"""Limits that callers can rely on, or that several modules share.

A limit that only one module uses is defined in that module. The `#:` comments are the headings and descriptions of
docs/reference/limits.md: run `make lists` after editing them. Sizes are in bytes of UTF-8.
"""

# Default values for settings.
BATCH_OPS_MAX = 100
BUSY_TIMEOUT_MS = 30_000
READERS_MAX = 4
CHECKPOINT_LEAVES = 1_000
ENDPOINT_TIMEOUT_MS = 10_000
ANSWERS_MAX = 10_000
SERVE_PORT = 8484

#: Facts
CONTENT_BYTES_MAX = 1 << 20  #: Size of a fact's text.
META_BYTES_MAX = 64 << 10  #: Size of a fact's metadata.
FILTER_CONDITIONS_MAX = 64  #: Conditions in a filter on metadata.
META_DEPTH_MAX = 32  #: Nesting depth of a fact's metadata.
NAME_CHARS_MAX = 128  #: Length of a project name.
KEY_CHARS_MAX = 512  #: Length of a fact key or a thread name.
SOURCE_CHARS_MAX = 2048  #: Length of a fact's source.
TYPE_CHARS_MAX = 64  #: Length of a fact's type.
TAG_CHARS_MAX = 128  #: Length of a tag.
TAGS_MAX = 64  #: Tags on one fact.
AGENT_CHARS_MAX = 64  #: Length of an agent name.
ENTITY_NAME_CHARS_MAX = 200  #: Length of an entity name.
BATCH_FACTS_MAX = 1_000  #: Facts in one batch.
BATCH_BYTES_MAX = 16 << 20  #: Size of one batch.
ID_PREFIX_CHARS_MIN = 4  #: Minimum length of a short id.
CONTRADICTS_MAX = 5  #: Contradicting facts that are reported for one fact.
LIKENESS_CHARS = 4_000  #: Length of the text that is compared to find near duplicates.

#: Search and recall
QUERY_BYTES_MAX = 1 << 20  #: Size of a query.
QUERY_READ_CHARS = 16_000  #: Length of the beginning of a query that search and recall use.
QUERY_TERMS_MAX = 64  #: Words of a query that full-text search uses.
TOP_K_MAX = 200  #: Results of one search.
TOP_K_DEFAULT = 10  #: Default number of search results.
CONTEXT_MAX = 10  #: Neighboring turns of a thread that are shown with a search result.
SNIPPET_CHARS = 240  #: Usual length of a search result's snippet.
SNIPPET_CHARS_MAX = 600  #: Length of a snippet that needs more room for a complete block and its headings.
PAGE_MAX = 1_000  #: Items on one page of a list.
PAGE_DEFAULT = 50  #: Default number of items on a page.
PAGE_BYTES_MAX = 16 << 20  #: Size at which a page ends early.
GRAPH_DEPTH_MAX = 3  #: Depth of an entity graph.
GRAPH_EVIDENCE_MAX = 3  #: Facts that are shown as evidence for one relation.
RECALL_TOKENS_MIN = 64  #: Smallest token budget of a briefing.
RECALL_TOKENS_MAX = 100_000  #: Largest token budget of a briefing.
RECALL_FACTS_MAX = 200  #: Facts in one briefing.
RECALL_FACT_CHARS = 16_000  #: Length of one fact's text that a briefing considers.
ANSWER_BYTES_MAX = 64 << 10  #: Size of one result in the query cache.

#: Embeddings
DIMENSION_MIN = 8  #: Minimum dimensions of an embedding.
DIMENSION_MAX = 4096  #: Maximum dimensions of an embedding.
LOCAL_TOKENS_MAX = 256  #: Tokens of a text that the local model reads.
MODEL_PULL_SECONDS = 900  #: Default time limit for downloading a model.
MODEL_PULL_SECONDS_MAX = 3_600  #: Largest time limit for downloading a model.

#: Hooks and MCP
HOOK_SECONDS = 2  #: Time that a hook may delay its client.
HOOK_RECALL_TOKENS = 1_500  #: Tokens in the briefing at the start of an agent session.
HOOK_RECEIVED_MAX = 300  #: Facts, the last ones that an agent session received, whose changes it is told of.
PROMPT_TOKENS_MAX = 500  #: Tokens that a hook adds to a prompt.
# Leaves room for a full batch with many JSON escapes.
MCP_LINE_BYTES_MAX = 2 * BATCH_BYTES_MAX  #: Size of one MCP message.
MCP_CALLS_MAX = 200  #: Concurrent calls in one MCP session.

#: Import
IMPORT_FILES_MAX = 1_000  #: Paths named in one import request.
IMPORT_FILE_BYTES_MAX = 4 << 30  #: Size of an imported file, and of all uploads in one request.
IMPORT_LINE_BYTES_MAX = 8 << 20  #: Size of one line in a JSON Lines or CSV file.
# The parser needs up to a kilobyte of memory for every line, however short.
IMPORT_MARKDOWN_BYTES_MAX = 4 << 20  #: Size of a Markdown file.
IMPORT_SKIPS_SHOWN = 20  #: Skipped records of each kind that an import report lists.

#: Ledgers and votes
FINDINGS_PER_CODE_MAX = 20  #: Findings of each code that a verification lists. The rest are counted.
BUNDLE_LINE_BYTES_MAX = 64 << 10  #: Size of one ledger entry.
NOTE_SIGNATURES_MAX = 64  #: Signatures on one checkpoint.
TRUST_FILE_BYTES_MAX = 256 << 10  #: Size of a trust file.
WITNESS_BODY_BYTES_MAX = 160 << 10  #: Size of a request to a witness.
VOTES_BATCH_MAX = 1_000  #: Votes in one batch.
REASON_BYTES_MAX = 4 << 10  #: Size of a vote's reason.
KEY_PROJECTS_MAX = 16  #: Project patterns that an agent's signing key can be restricted to.
CLOCK_JUMP_DAYS = 30  #: Gap between vote ledger entries above which the clock must be confirmed.
HOLIDAY_DAYS_MAX = 90  #: Pause in all changes after which a recent fact still confirms the clock.
PASSPHRASE_CHARS_MAX = 1_024  #: Length of a passphrase.
RECEIPTS_MAX = 1_000_000  #: Vote receipts that are read from one file.

#: Server
HTTP_BODY_BYTES_MAX = 2 * BATCH_BYTES_MAX  #: Size of a JSON request body.
HTTP_HEADERS_MAX = 100  #: Headers in one request.
HTTP_CLIENT_SECONDS = 20  #: Time that a client may stall while it sends a request or reads a response.
HTTP_STOP_SECONDS = 10  #: Time for running requests to finish when the server stops.
QUEUE_OPS_MAX = 100 * BATCH_OPS_MAX  #: Writes that can wait for the database.
READ_QUEUE_MAX = 1_000  #: Reads that can wait for the database.
OVERLOAD_WAIT_MS = 250  #: Expected wait above which a server refuses new requests.
OVERLOAD_WAITING_MIN = 32  #: Requests that must already be waiting before a server refuses new ones.
# Leaves room for the rest of a request within nginx's default limit of 1 MiB.
UPLOAD_BATCH_BYTES = 768 << 10  #: Size at which `connect`, an import or a device's sync starts another request.
CLIENT_ANSWER_BYTES_MAX = 64 << 20  #: Size of a JSON response that Cortex accepts from a server.
SESSION_SECONDS = 12 * 3_600  #: Time until a dashboard sign-in expires.

# The remaining limits are internal.
SEQ_MAX = (1 << 53) - 1
# The most text that is scanned for secrets while blocking other work. That takes a few milliseconds at worst.
SCREENED_AT_ONCE_BYTES = 8 << 10
# The cache size for validated project and agent names. Most facts repeat the same few names.
CLEAN_NAMES_MAX = 256

# Requests.
SNIPPET_TEXT_CHARS_MAX = 4_000
CURSOR_CHARS_MAX = 512

# Semantic search.
LIST_DEPTH = 100
# Extra nearest neighbors that are cached with a result, in case some of its facts are removed.
LIST_SPARE = 20
EMBED_BATCH = 32
# A search stops counting unembedded facts at this number.
PENDING_COUNTED_MAX = 5_000

# The time for which a circuit breaker stays open after several consecutive failures.
BREAKER_PAUSE_SECONDS = 5.0

# The HTTP embedder.
ENDPOINT_URL_CHARS_MAX = 2_048
# A cached result is rechecked instead of discarded if at most this many facts were added since.
ADDITIONS_MAX = 100
EXTRACT_BATCH = 300
EMBEDDER_PAUSE_SECONDS_MAX = 60

# How many other facts are compared to find near duplicates.
LIKENESS_BUCKET = 32
LIKENESS_CANDIDATES = 12

# In the entity graph, entities at most this many positions apart in a fact count as mentioned together.
LINK_PLACES = 8

# The maximum number of events to search for changes that a restore undid.
RESTORE_EVENTS_MAX = 100_000

# Import and export.
IMPORT_BATCH_FACTS = 200
# The maximum number of skipped records to report when importing a database from an earlier Cortex.
IMPORT_OLD_SKIPS_MAX = 1_000

# The ledger.
VERIFY_CHUNK_LEAVES = 1 << 11
TEXT_CHUNK_LEAVES = 1 << 10
VERIFY_INLINE_LEAVES = 5_000
# The maximum length of an unexpected error's message in a finding.
FINDING_SAID_CHARS = 200
LEDGER_BATCH_MAX = 10_000
NODE_LEVEL_MIN = 8
CA_BYTES_MAX = 1 << 20
# Room for 16 post-quantum signatures of 5 kB in base64, which C2SP signed-note requires.
NOTE_BYTES_MAX = 128 << 10
PROOF_HASHES_MAX = 53
TIMESTAMP_ROOTS_BYTES_MAX = 1 << 20
# The maximum size of the file in the Cortex home that saves the verified state of a database's logs.
REMEMBERED_FILE_BYTES_MAX = 16 << 20

# Witnesses.
WITNESS_SAID_CHARS = 200
WITNESS_PROOF_LINES_MAX = 63

# The niceness of background verification.
WATCH_NICENESS = 10

# Votes. Merkle roots are computed over complete batches of votes.
VOTE_BATCH_LEAVES = 1_000
EVENT_TEXT_CHARS_MAX = 256

# Agents' vote receipts. A receipt's line holds its leaf twice (as ballot and as text), a promise and a proof.
RECEIPT_LINE_BYTES_MAX = 1 << 20
# The number of receipts held in memory at a time while comparing them with the log.
RECEIPTS_PART = 1 << 10

# If the wall clock is behind the database's last entry by at most this much, that entry still counts as current.
CLOCK_STEP_SECONDS = 600

# The maximum edits to one client configuration. Each edit rescans the file, which may come from a clone.
HOST_PLACES_MAX = 50

# The MCP server.
MCP_DRAIN_MS = 1_000
MCP_EXIT_MS = 1_800

# The HTTP server.
HOSTS_MAX = 64
HTTP_BLOCK_BYTES = 256 << 10
# A client must send at least this many bytes of a request body every HTTP_CLIENT_SECONDS.
HTTP_PACE_BYTES = 64 << 10
HTTP_BACKLOG = 1_024

# SQLite's cache for each connection.
PAGES_KIB = 16_000
# The same on a small device.
SMALL_PAGES_KIB = 1_000

# API keys.
KEY_USED_SECONDS = 60

# Benchmarks. BENCH_FACT_BYTES is the free disk space that each fact needs.
BENCH_FACTS_MAX = 1_000_000
BENCH_PROBE_SECONDS = 900
BENCH_DATA_BYTES_MAX = 256 << 20
BENCH_FACT_BYTES = 4 << 10
# How long to wait for a benchmarked process to exit by itself.
BENCH_STOP_SECONDS = 30

assert QUEUE_OPS_MAX >= BATCH_OPS_MAX, "the queue must hold at least one full batch"
assert BATCH_BYTES_MAX >= CONTENT_BYTES_MAX, "a batch must hold at least one full fact"
assert IMPORT_BATCH_FACTS <= BATCH_FACTS_MAX, "an import batch must be a valid batch"
assert IMPORT_LINE_BYTES_MAX > CONTENT_BYTES_MAX, "a full fact fits a line"
assert NOTE_BYTES_MAX + 64 * WITNESS_PROOF_LINES_MAX < WITNESS_BODY_BYTES_MAX, "a witness reads a full note and proof"
assert RECEIPT_LINE_BYTES_MAX > 4 * (BUNDLE_LINE_BYTES_MAX + NOTE_BYTES_MAX), "a full receipt fits its line"
assert 1 << PROOF_HASHES_MAX > SEQ_MAX, "a proof reaches every leaf that can be counted"
assert MCP_DRAIN_MS < MCP_EXIT_MS, "running calls are answered before the process exits"

# `status` and the start hook mention the review queue once it has this many items.
REVIEW_MENTION_ITEMS = 5
