"""Bounds that are promised to callers or shared by modules, and how they relate.

A bound with one reader stands at the top of that module. Nothing grows without one.
"""

# Text that callers give, in bytes of UTF-8 unless the name says otherwise.
CONTENT_BYTES_MAX = 1 << 20
QUERY_BYTES_MAX = 1 << 20
QUERY_TERMS_MAX = 64
META_BYTES_MAX = 64 << 10
META_DEPTH_MAX = 32
NAME_CHARS_MAX = 128
KEY_CHARS_MAX = 512
SOURCE_CHARS_MAX = 2048
TYPE_CHARS_MAX = 64
TAG_CHARS_MAX = 128
TAGS_MAX = 64
SEQ_MAX = (1 << 53) - 1
# What is looked through for secrets while others wait: a few milliseconds at worst.
SCREENED_AT_ONCE_BYTES = 8 << 10
# Names of projects and agents in which none was found: the same few come with every fact.
CLEAN_NAMES_MAX = 256

# Requests.
BATCH_FACTS_MAX = 1_000
BATCH_BYTES_MAX = 16 << 20
PAGE_MAX = 1_000
PAGE_DEFAULT = 50
PAGE_BYTES_MAX = 16 << 20
TOP_K_MAX = 200
TOP_K_DEFAULT = 10
CONTEXT_MAX = 10
SNIPPET_CHARS = 240
SNIPPET_TEXT_CHARS_MAX = 4_000
ID_PREFIX_CHARS_MIN = 4
CURSOR_CHARS_MAX = 512

# Finding by meaning.
DIMENSION_MIN = 8
DIMENSION_MAX = 4096
LIST_DEPTH = 100
# How many more of the nearest are kept with an answer, for when some of them go.
LIST_SPARE = 20
EMBED_BATCH = 32
# A search stops counting the facts that wait for their vectors here.
PENDING_COUNTED_MAX = 5_000

# The local model: what it reads of a text, and how long getting it may take.
LOCAL_TOKENS_MAX = 256
MODEL_PULL_SECONDS = 900
MODEL_PULL_SECONDS_MAX = 3_600

# For how long what may be down is left alone after several failures in a row.
BREAKER_PAUSE_SECONDS = 5.0

# An embedder behind HTTP.
ENDPOINT_TIMEOUT_MS = 10_000
ENDPOINT_URL_CHARS_MAX = 2_048
ANSWERS_MAX = 10_000
ANSWER_BYTES_MAX = 64 << 10
# A kept answer is looked at again where no more facts than this were added since.
ADDITIONS_MAX = 100
EXTRACT_BATCH = 100
EMBEDDER_PAUSE_SECONDS_MAX = 60

# Near duplicates and contradictions: how much of a text is compared, how many others are looked at and named.
LIKENESS_CHARS = 4_000
LIKENESS_BUCKET = 32
LIKENESS_CANDIDATES = 12
CONTRADICTS_MAX = 5

# The graph of entities. Those so many places apart in a fact are mentioned together.
ENTITY_NAME_CHARS_MAX = 200
LINK_PLACES = 8
GRAPH_DEPTH_MAX = 3
GRAPH_EVIDENCE_MAX = 3

# Recall, in tokens as `token_count.count` counts them.
RECALL_TOKENS_MIN = 64
RECALL_TOKENS_MAX = 100_000
PROMPT_TOKENS_MAX = 300
RECALL_FACTS_MAX = 200
RECALL_FACT_CHARS = 16_000

# Hooks of the programs in which agents work: how long one may hold its host up, and what it tells its model.
HOOK_SECONDS = 2
HOOK_RECALL_TOKENS = 1_500

# The database: one transaction takes what is queued, up to these.
BATCH_OPS_MAX = 100
QUEUE_OPS_MAX = 100 * BATCH_OPS_MAX
BUSY_TIMEOUT_MS = 30_000
READERS_MAX = 4
READ_QUEUE_MAX = 1_000

# Among how many events of a restore those are looked for that it undid.
RESTORE_EVENTS_MAX = 100_000

# Import and export.
IMPORT_BATCH_FACTS = 200
IMPORT_FILES_MAX = 1_000
IMPORT_FILE_BYTES_MAX = 4 << 30
IMPORT_LINE_BYTES_MAX = 8 << 20
IMPORT_SKIPS_SHOWN = 20
# Markdown becomes up to a kilobyte of tokens for every line, however short.
IMPORT_MARKDOWN_BYTES_MAX = 4 << 20
# What is told of an earlier Cortex's file.
IMPORT_OLD_SKIPS_MAX = 1_000

# The ledger.
CHECKPOINT_LEAVES = 1_000
VERIFY_CHUNK_LEAVES = 1 << 11
TEXT_CHUNK_LEAVES = 1 << 10
VERIFY_INLINE_LEAVES = 5_000
FINDINGS_PER_CODE_MAX = 20
# How much a finding tells of an error that nobody foresaw.
FINDING_SAID_CHARS = 200
LEDGER_BATCH_MAX = 10_000
NODE_LEVEL_MIN = 8
BUNDLE_LINE_BYTES_MAX = 64 << 10
# Room for 16 post-quantum signatures of 5 kB in base64, which C2SP signed-note requires.
NOTE_BYTES_MAX = 128 << 10
NOTE_SIGNATURES_MAX = 64
PROOF_HASHES_MAX = 53
TIMESTAMP_ROOTS_BYTES_MAX = 1 << 20
# What is remembered of the logs of a database, in the person's folder.
REMEMBERED_FILE_BYTES_MAX = 16 << 20

# Witnesses: trust files, and what a witness is told and answers.
TRUST_FILE_BYTES_MAX = 256 << 10
WITNESS_SAID_CHARS = 200
WITNESS_BODY_BYTES_MAX = 160 << 10
WITNESS_PROOF_LINES_MAX = 63

# How much a verification that nobody waits for stands back.
WATCH_NICENESS = 10

# Votes. Roots are over complete batches of votes; a log may jump by so much without its admin.
VOTE_BATCH_LEAVES = 1_000
VOTES_BATCH_MAX = 1_000
REASON_BYTES_MAX = 4 << 10
EVENT_TEXT_CHARS_MAX = 256
KEY_PROJECTS_MAX = 16
CLOCK_JUMP_DAYS = 30

# Keys of agents and the receipts that they keep. A receipt's line holds its leaf twice (as ballot and as text), a
# promise and a proof.
PASSPHRASE_CHARS_MAX = 1_024
RECEIPT_LINE_BYTES_MAX = 1 << 20
RECEIPTS_MAX = 1_000_000
# How much of a file of receipts is held at a time while it is compared with the log.
RECEIPTS_PART = 1 << 10

# A wall clock behind the file's last entry by no more than this still sees that entry as present.
CLOCK_STEP_SECONDS = 600

# Each place that is changed takes a pass through the file, which may have come with cloned code.
HOST_PLACES_MAX = 50
# Names of agents.
AGENT_CHARS_MAX = 64

# The MCP server. A line holds a batch of facts even where JSON escapes much of it.
MCP_LINE_BYTES_MAX = 2 * BATCH_BYTES_MAX
MCP_CALLS_MAX = 200
MCP_DRAIN_MS = 1_000
MCP_EXIT_MS = 1_800

# A node: where it listens, and what one client may take of it.
SERVE_PORT = 8484
HOSTS_MAX = 64
HTTP_BODY_BYTES_MAX = 2 * BATCH_BYTES_MAX
HTTP_BLOCK_BYTES = 256 << 10
HTTP_HEADERS_MAX = 100
# For how long a client may owe a request's head, the next part of a body, or to take an answer; and how much a part is.
HTTP_CLIENT_SECONDS = 20
HTTP_PACE_BYTES = 64 << 10
HTTP_STOP_SECONDS = 10
HTTP_BACKLOG = 1_024

# A client of a node.
CLIENT_ANSWER_BYTES_MAX = 64 << 20

# SQLite's cache for each connection.
PAGES_KIB = 16_000

# API keys.
KEY_USED_SECONDS = 60

# The dashboard: for how long somebody stays signed in.
SESSION_SECONDS = 12 * 3_600

# The benchmark. The bytes are what the disk must have free for each fact.
BENCH_FACTS_MAX = 1_000_000
BENCH_PROBE_SECONDS = 900
BENCH_DATA_BYTES_MAX = 256 << 20
BENCH_FACT_BYTES = 4 << 10
# How long a process that was measured has to end by itself.
BENCH_STOP_SECONDS = 30

assert QUEUE_OPS_MAX >= BATCH_OPS_MAX, "the queue must hold at least one full batch"
assert BATCH_BYTES_MAX >= CONTENT_BYTES_MAX, "a batch must hold at least one full fact"
assert IMPORT_BATCH_FACTS <= BATCH_FACTS_MAX, "an import batch is a batch"
assert IMPORT_LINE_BYTES_MAX > CONTENT_BYTES_MAX, "a full fact fits a line"
assert NOTE_BYTES_MAX + 64 * WITNESS_PROOF_LINES_MAX < WITNESS_BODY_BYTES_MAX, "a witness reads a full note and proof"
assert RECEIPT_LINE_BYTES_MAX > 4 * (BUNDLE_LINE_BYTES_MAX + NOTE_BYTES_MAX), "a full receipt fits its line"
assert 1 << PROOF_HASHES_MAX > SEQ_MAX, "a proof reaches every leaf that can be counted"
assert MCP_DRAIN_MS < MCP_EXIT_MS, "calls under way are answered before the process is ended"

# From this many items on, `status` and the start hook mention the review queue.
REVIEW_MENTION_ITEMS = 5
