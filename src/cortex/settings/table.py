"""The table of all settings, with each one's key, scope, accepted values and default."""

import os
from functools import cached_property
from pathlib import Path
from typing import Literal

from msgspec import Struct, structs

from cortex.base import limits
from cortex.settings import value_types
from cortex.settings.place import Place, resolve_place
from cortex.settings.value_types import SettingType, Value

ENVIRONMENT_PREFIX = "CORTEX_"
# The variables that set `home`. The later one wins. CORTEX_DATA is the name that CORTEX 4 used.
HOME_VARIABLES = ("CORTEX_DATA", "CORTEX_HOME")
# A path at which no file can exist.
NO_FILE = Path(os.devnull, "postgresql")


class Setting(Struct, frozen=True):
    """One setting. `scope` is the least trusted source that may set it. More trusted sources may set it too."""

    key: str  # in TOML
    scope: Literal["environment", "config", "repository"]
    kind: SettingType
    default: Value  # a Path is relative to `home`
    about: str
    secret: bool = False  # if true, the value is never shown
    fallback: str = ""  # describes a default that is determined at run time

    @property
    def name(self) -> str:
        return self.key.replace(".", "_")

    @property
    def environment(self) -> str:
        return ENVIRONMENT_PREFIX + self.name.upper()


class Settings(Struct, frozen=True, kw_only=True, dict=True):
    """The value of each setting in SETTINGS."""

    home: Path
    db: Path
    project: str | None
    agent: str | None
    node_key: Path | None
    signing_key: value_types.Secret | None = None
    readers: int
    batch_size: int
    busy_timeout_ms: int
    checkpoint_leaves: int
    checkpoint_seconds: int
    recall_tokens: int
    recall_prompt_tokens: int = limits.PROMPT_TOKENS_MAX
    store_personal: Literal["flag", "refuse"]
    mcp_tools: tuple[str, ...]
    mcp_strict: Literal["on", "off"] = "off"
    mcp_tool_names: str
    mcp_result_tokens: int
    mcp_structured: Literal["auto", "on", "off"] = "auto"
    embedder_kind: str
    embedder_local_model: Literal["english", "multilingual"] = "english"
    embedder_folder: Path
    embedder_url: str | None
    embedder_model: str | None
    embedder_key: value_types.Secret | None
    embedder_timeout_ms: int
    embedder_query_prefix: str | None = None
    embedder_document_prefix: str | None = None
    embedder_hooks_consent: str | None = None
    learn_url: str | None = None
    learn_model: str | None = None
    learn_key: value_types.Secret | None = None
    learn_timeout_seconds: int = 600
    learn_pause_seconds: int = 300
    learn_daily_tokens: int = 1_000_000
    learn_prefixes: tuple[str, ...] = ("users",)
    vectors_sidecar_from: int
    search_fusion: Literal["scores", "rrf"]
    admin_key: Path | None
    admin_passphrase: value_types.Secret | None
    backup_passphrase: value_types.Secret | None
    backup_target: str | None = None
    backup_keep: int = 0
    backup_every_seconds: int = 0
    s3_endpoint: str | None = None
    s3_region: str | None = None
    s3_access_key: value_types.Secret | None = None
    s3_secret_key: value_types.Secret | None = None
    s3_instance_role: Literal["on", "off"] = "off"
    s3_ca: Path | None = None
    s3_timeout_ms: int = 15_000
    witnesses: tuple[str, ...]
    timestamp_url: str | None
    timestamp_roots: Path | None
    verify_every_seconds: int
    verify_full_seconds: int
    alert_webhook: value_types.Secret | None
    url: str | None
    key: value_types.Secret | None
    url_ca: Path | None
    suggested_server: str | None = None
    serve_host: str
    serve_port: int
    serve_names: tuple[str, ...]
    serve_origins: tuple[str, ...]
    serve_proxies: tuple[str, ...]
    serve_tls_cert: Path | None
    serve_tls_key: Path | None
    serve_connections: int
    serve_workers: int = 1
    serve_deadline_ms: int
    serve_activity: Literal["on", "off"] = "on"
    serve_learn: Literal["on", "off"] = "off"
    serve_public_url: str | None = None
    serve_token_seconds: int = 3_600
    serve_client_hosts: tuple[str, ...] = ()
    oidc_issuer: str | None = None
    oidc_client_id: str | None = None
    oidc_client_secret: value_types.Secret | None = None
    oidc_rules: tuple[str, ...] = ()
    oidc_groups_claim: str = "groups"
    oidc_scopes: str | None = None
    mcp_port: int
    mcp_listen: Literal["on", "off"] = "off"
    edge_mode: Literal["on", "off"]
    query_cache_size: int
    cache_ttl: int
    redis_url: value_types.Secret | None
    max_memory_mb: int
    log_format: Literal["text", "json"]
    log_level: Literal["debug", "info", "warning", "error"]
    cluster_token: value_types.Secret | None = None
    cluster_listen: str | None = None
    cluster_peers: tuple[str, ...] = ()
    cluster_node: str | None = None
    cluster_secret: value_types.Secret | None = None
    cluster_secret_file: Path | None = None
    etcd_bin: Path | None = None
    etcd_endpoints: tuple[str, ...] = ()
    etcd_ca: Path | None = None
    etcd_cert: Path | None = None
    etcd_key: Path | None = None
    hub_url: str | None = None
    hub_key: value_types.Secret | None = None
    hub_ca: Path | None = None
    sync_seconds: int = 30
    surreal_url: tuple[str, ...] = ()
    surreal_namespace: str = "cortex"
    surreal_database: str = "memory"
    surreal_user: str | None = None
    surreal_password: value_types.Secret | None = None
    surreal_auth_level: Literal["root", "namespace", "database"] = "root"
    surreal_timeout_ms: int = 30_000
    surreal_retries: int = 3
    surreal_code: Literal["on", "off"] = "on"
    code_enabled: Literal["on", "off"] = "on"
    code_worker: Literal["on", "off"] = "on"
    code_idle_seconds: int = 900
    code_memory_mb: int = 110
    code_file_kb: int = 1_024
    code_versions_mb: int = 500
    code_deadline_ms: int = 5_000
    code_commit_merges: Literal["on", "off"] = "off"
    resident: Literal["auto", "on", "off"] = "auto"
    hooks: Literal["on", "off"] = "on"
    attended: Literal["auto", "on", "off"] = "auto"

    # The remaining fields are not settings. If `db` was set to this URL, it is now NO_FILE.
    postgres_url: value_types.Secret | None = None
    # The others say how `settings/connections` applies.
    # False if the caller named a database, which then has all projects.
    follows_connections: bool = True
    # True if `url` and `key` come from a connection, so that only its projects may use them.
    is_connection: bool = False
    # True while `connect` uploads `project`, which is not bound yet. The server has no other project of this machine.
    is_connecting: bool = False

    @cached_property
    def place(self) -> Place:
        return resolve_place(self)

    @property
    def has_connections(self) -> bool:
        """Whether some projects are bound to servers. Every request checks it, so it builds no Path."""
        is_followed = self.follows_connections and (self.url is None or self.is_connection)
        return is_followed and os.access(f"{self.db}.connections", os.F_OK)

    @property
    def node_key_path(self) -> Path:
        return self.node_key or self.db.with_name(self.db.name + ".key")

    @property
    def roster_path(self) -> Path:
        """The file that lists a cluster's members. Only members have it, in their private folder."""
        return self.db.with_name(self.db.name + ".cluster") / "roster.json"

    @property
    def mirror_folder(self) -> Path:
        return self.db.with_name(self.db.name + ".mirror")

    @property
    def code_folder(self) -> Path:
        return self.db.with_name("code")

    @property
    def private_db(self) -> Path:
        """The second database, for facts that never leave this machine. Most memories have none."""
        return self.db.with_name(self.db.name + ".private")

    @property
    def learn_lock(self) -> str:
        """The path of the lock that keeps runs of `cortex learn` apart. The file stays after the first run."""
        return f"{self.private_db}.learn.lock"

    @property
    def is_private_file(self) -> bool:
        return str(self.db).endswith(".private")  # `Path.suffix` is slow, and every request checks this

    def for_private_file(self) -> Settings:
        """Return the settings for the private database, which shares the signing key and uses no external service."""
        unused = dict.fromkeys(("url", "redis_url", "timestamp_url", "alert_webhook", "backup_target", "hub_url"))
        return structs.replace(
            self, db=self.private_db, node_key=self.node_key_path, witnesses=(), is_connection=False, **unused
        )

    @property
    def hub_folder(self) -> Path:
        """The private folder next to the database in which a device keeps its sync state."""
        return self.db.with_name(self.db.name + ".hub")

    @property
    def subscriptions_folder(self) -> Path:
        """The private folder next to the database with a file for each subscription."""
        return self.db.with_name(self.db.name + ".subscriptions")

    @property
    def hub_file(self) -> Path:
        """The file with the hub's URL and API key. It exists only on a device."""
        return self.hub_folder / "hub.json"

    @property
    def served_file(self) -> Path:
        """The file that shows that a server has served the database. It is empty unless that offered sign-in."""
        return Path(f"{self.db}.served")

    @property
    def has_hub_file(self) -> bool:
        """Whether this is a device. Every write checks it, and building a Path takes longer than the system call."""
        return os.access(f"{self.db}.hub", os.F_OK) and self.hub_file.exists()


# The definition of all settings. docs/reference/settings.md is generated from it (run `make lists`).
SETTINGS: tuple[Setting, ...] = (
    Setting("home", "environment", value_types.PATH, Path(),
            "The folder for Cortex's own files.", fallback="`CORTEX_DATA`, or else `~/.cortex`"),
    Setting("db", "config", value_types.PATH, Path("cortex.db"),
            "The database file, or a PostgreSQL URL for an application's users.", fallback="`cortex.db` in `home`"),
    Setting("project", "repository", value_types.PROJECT, None,
            "The project to store facts in and to search.", fallback="detected from the folder"),
    Setting("agent", "config", value_types.AGENT, None, "The author name that is recorded with each change."),
    Setting("node_key", "config", value_types.PATH, None,
            "The file with the ledger's signing key.", fallback="`<db>.key`"),
    Setting("signing_key", "environment", value_types.KEY, None,
            "The secret that signs users' chains on PostgreSQL. It needs at least 32 characters.", secret=True,
            fallback="the file `node_key`, if that is set"),
    Setting("readers", "config", value_types.READERS, limits.READERS_MAX,
            "The number of database connections for concurrent reads."),
    Setting("batch_size", "config", value_types.BATCH, limits.BATCH_OPS_MAX,
            "The maximum number of operations in one commit."),
    Setting("busy_timeout_ms", "config", value_types.BUSY, limits.BUSY_TIMEOUT_MS,
            "How long to wait for a database that another process has locked."),
    Setting("checkpoint_leaves", "config", value_types.LEAVES, limits.CHECKPOINT_LEAVES,
            "Sign a checkpoint after this many new ledger entries."),
    Setting("checkpoint_seconds", "config", value_types.SECONDS, 3_600,
            "The maximum time between a new ledger entry and the next checkpoint."),
    Setting("recall.tokens", "repository", value_types.TOKENS, 1_500, "The token budget of a briefing."),
    Setting("recall.prompt_tokens", "repository", value_types.PROMPT_TOKENS, limits.PROMPT_TOKENS_MAX,
            "The maximum number of tokens that a hook adds to a prompt. 0 adds nothing."),
    Setting("store.personal", "config", value_types.PERSONAL, "flag",
            "Whether a fact with personal data is stored with a warning, or refused."),
    Setting("mcp.tools", "config", value_types.PRESETS, ("memory",), "The tool sets that the MCP server offers."),
    Setting("mcp.strict", "config", value_types.SWITCH, "off",
            "Whether a network client's URL can only narrow the tool sets. Setting `mcp.tools` always turns it on."),
    Setting("mcp.tool_names", "repository", value_types.STYLE, "underscore",
            "Whether tools are named like `cortex_search` or `cortex.search`."),
    Setting("mcp.result_tokens", "repository", value_types.RESULT_TOKENS, 4_000,
            "The maximum number of tokens in one tool result."),
    Setting("mcp.structured", "config", value_types.STRUCTURED, "auto",
            "Whether tool results also include JSON. `auto` decides for each client."),
    Setting("embedder.kind", "config", value_types.EMBEDDER, "local",
            "What computes embeddings: the local model or an HTTP service. `none` turns semantic search off."),
    Setting("embedder.local_model", "config", value_types.LOCAL_MODEL, "english", "The local embedding model."),
    Setting("embedder.folder", "config", value_types.PATH, Path("models"),
            "The folder for local models.", fallback="`cortex/models` in the user's cache folder"),
    Setting("embedder.url", "config", value_types.ENDPOINT, None, "The URL of the HTTP embedding service."),
    Setting("embedder.model", "config", value_types.MODEL, None,
            "The model to request from the HTTP embedding service."),
    Setting("embedder.key", "config", value_types.KEY, None,
            "The API key for the HTTP embedding service.", secret=True),
    Setting("embedder.timeout_ms", "config", value_types.ENDPOINT_WAIT, limits.ENDPOINT_TIMEOUT_MS,
            "The timeout for a request to the HTTP embedding service."),
    Setting("embedder.query_prefix", "config", value_types.TEXT_PREFIX, None,
            "The text that the HTTP embedding model expects before a query."),
    Setting("embedder.document_prefix", "config", value_types.TEXT_PREFIX, None,
            "The text that the HTTP embedding model expects before a stored text. After a change, run `cortex embed`."),
    Setting("embedder.hooks_consent", "config", value_types.ENDPOINT, None,
            "The URL of an embedder on another machine that hooks may send prompts to. Only your config file counts."),
    Setting("learn.url", "config", value_types.ENDPOINT, None,
            "An OpenAI-compatible API for `cortex learn` and `cortex check`, such as `http://localhost:11434/v1`.",
            fallback="the client that wrote each transcript"),
    Setting("learn.model", "config", value_types.MODEL, None,
            "The model to request from that API or, without `learn.url`, from Claude Code and Codex."),
    Setting("learn.key", "config", value_types.KEY, None, "The API key for `learn.url`.", secret=True),
    Setting("learn.timeout_seconds", "config", value_types.SECONDS, 600,
            "How long `cortex learn`, `cortex check` and background learning wait for one reply."),
    Setting("learn.pause_seconds", "config", value_types.SECONDS, 300,
            "Background learning reads a user's messages once they have written nothing for this long."),
    Setting("learn.daily_tokens", "config", value_types.DAILY_TOKENS, 1_000_000,
            "The most that background learning sends to the model in a day, for all users and processes together."),
    Setting("learn.prefixes", "config", value_types.USER_PREFIXES, ("users",),
            "Background learning reads only the users with one of these values of `for_user`'s `prefix`."),
    Setting("vectors.sidecar_from", "config", value_types.SIDECAR_FROM, 500_000,
            "Build a separate vector index at this many vectors. It needs the `scale` extra. 0 never builds one."),
    Setting("search.fusion", "config", value_types.FUSION, "scores",
            "How full-text and semantic results are combined: by score, or by reciprocal rank fusion."),
    Setting("admin.key", "config", value_types.PATH, None,
            "The file with the vote ledger's admin key.", fallback="`admin/<log>.key` in `home`"),
    Setting("admin.passphrase", "environment", value_types.PASSPHRASE, None,
            "The passphrase of the admin key.", secret=True),
    Setting("backup.passphrase", "environment", value_types.PASSPHRASE, None,
            "The passphrase for encrypted backups and exports.", secret=True),
    Setting("backup.target", "config", value_types.STORAGE, None, "The default destination for backups."),
    Setting("backup.keep", "config", value_types.BACKUPS_KEPT, 0, "How many numbered backups to keep. 0 keeps all."),
    Setting("backup.every_seconds", "config", value_types.EVERY, 0,
            "The interval between a server's automatic backups. 0 turns them off."),
    Setting("s3.endpoint", "config", value_types.ENDPOINT, None,
            "The URL of the S3 server.", fallback="`AWS_ENDPOINT_URL`"),
    Setting("s3.region", "config", value_types.REGION, None,
            "The bucket's region.", fallback="`AWS_REGION`, or detected"),
    Setting("s3.access_key", "config", value_types.KEY, None,
            "The S3 access key id.", secret=True, fallback="`AWS_ACCESS_KEY_ID`"),
    Setting("s3.secret_key", "config", value_types.KEY, None,
            "The S3 secret key.", secret=True, fallback="`AWS_SECRET_ACCESS_KEY`"),
    Setting("s3.instance_role", "config", value_types.SWITCH, "off", "Use the AWS role of the instance or pod."),
    Setting("s3.ca", "config", value_types.PATH, None, "A PEM file with the S3 server's certificate authority."),
    Setting("s3.timeout_ms", "config", value_types.ENDPOINT_WAIT, 15_000,
            "How long the S3 server may stay silent before a request fails."),
    Setting("witnesses", "config", value_types.WITNESSES, (), "The witnesses that store or cosign ledger checkpoints."),
    Setting("timestamp.url", "config", value_types.ENDPOINT, None,
            "The RFC 3161 authority that timestamps checkpoints."),
    Setting("timestamp.roots", "config", value_types.PATH, None,
            "A PEM file with the root certificates of the timestamp authority."),
    Setting("verify.every_seconds", "config", value_types.EVERY, 3_600,
            "How often a long-running process verifies new ledger entries. 0 turns this off."),
    Setting("verify.full_seconds", "config", value_types.EVERY, 86_400,
            "How often a long-running process verifies the complete ledgers. 0 turns this off."),
    Setting("alert.webhook", "config", value_types.WEBHOOK, None,
            "The URL that receives verification findings and other alerts as JSON.", secret=True),
    Setting("url", "config", value_types.ENDPOINT, None, "A Cortex server to use instead of a database file."),
    Setting("key", "config", value_types.KEY, None, "The API key for the server at `url`.", secret=True),
    Setting("url_ca", "config", value_types.PATH, None,
            "A PEM file with the certificate authority of the server at `url`.", fallback="the system's"),
    Setting("suggested_server", "repository", value_types.ENDPOINT, None,
            "The URL that `cortex connect` suggests. Nothing is sent there until you pass it to that command."),
    Setting("serve.host", "config", value_types.HOST, "127.0.0.1", "The address that `cortex serve` listens on."),
    Setting("serve.port", "config", value_types.PORT, limits.SERVE_PORT,
            "The port of `cortex serve`. 0 picks a free port."),
    Setting("serve.names", "config", value_types.HOSTS, (),
            "The host names that the server accepts, in addition to IP addresses and localhost."),
    Setting("serve.origins", "config", value_types.ORIGINS, (), "Other web origins that may call the server (CORS)."),
    Setting("serve.proxies", "config", value_types.NETWORKS, (),
            "Reverse proxies that are trusted to report the client's address."),
    Setting("serve.tls_cert", "config", value_types.PATH, None, "A PEM file with the server's TLS certificate chain."),
    Setting("serve.tls_key", "config", value_types.PATH, None,
            "A PEM file with the server's TLS private key. It must not be world-readable."),
    Setting("serve.connections", "config", value_types.CONNECTIONS, 1_000, "The maximum number of open connections."),
    Setting("serve.workers", "config", value_types.WORKERS, 1,
            "The number of processes in which `cortex serve` handles requests."),
    Setting("serve.deadline_ms", "config", value_types.DEADLINE, 30_000, "The time limit for one request."),
    Setting("serve.activity", "config", value_types.SWITCH, "on",
            "Record for 30 days which facts the server sent to whom, for `cortex activity`."),
    Setting("serve.learn", "config", value_types.SWITCH, "off",
            "Learn from the messages of an application's users in the background, with the model at `learn.url`."),
    Setting("serve.public_url", "config", value_types.PUBLIC_URL, None,
            "The URL at which people reach the server. Setting it turns on OAuth."),
    Setting("serve.token_seconds", "config", value_types.TOKEN_SECONDS, 3_600,
            "The lifetime of an access token. A person whom the provider disables loses access within this time."),
    Setting("serve.client_hosts", "config", value_types.HOSTS, (),
            "The hosts from which the server may fetch the metadata documents of OAuth clients."),
    Setting("oidc.issuer", "config", value_types.ISSUER, None,
            "The issuer URL of the OpenID Connect provider through which people sign in."),
    Setting("oidc.client_id", "config", value_types.MODEL, None, "The server's client id at the provider."),
    Setting("oidc.client_secret", "config", value_types.KEY, None,
            "The server's client secret at the provider.", secret=True),
    Setting("oidc.rules", "config", value_types.ACCESS_RULES, (),
            "Who may sign in, with which scope and projects. A person who matches no rule is refused."),
    Setting("oidc.groups_claim", "config", value_types.MODEL, "groups", "The claim that lists a person's groups."),
    Setting("oidc.scopes", "config", value_types.MODEL, None,
            "The scopes to request from the provider, separated by spaces.",
            fallback="`openid email profile`, and `offline_access` and `groups` if the provider lists them"),
    Setting("mcp.port", "config", value_types.PORT, 9999,
            "The port that `cortex mcp start` uses for network transports."),
    Setting("mcp.listen", "config", value_types.SWITCH, "off", "Make `cortex serve` also serve MCP on `mcp.port`."),
    Setting("edge.mode", "config", value_types.SWITCH, "off",
            "Use defaults for a small device: 2 readers, 200 cached results and a memory limit of 256 MB."),
    Setting("query_cache_size", "config", value_types.CACHE_SIZE, limits.ANSWERS_MAX,
            "The maximum number of results in the query cache."),
    Setting("cache_ttl", "config", value_types.EVERY, 300, "How many seconds a result stays in the query cache."),
    Setting("redis.url", "config", value_types.REDIS, None,
            "A Redis server for a query cache that several servers share.", secret=True),
    Setting("max_memory_mb", "config", value_types.MEMORY, 0,
            "Above this memory use, Cortex empties its caches and postpones heavy work. 0 means no limit."),
    Setting("log.format", "config", value_types.LOG_FORMAT, "text", "The format of the server's log."),
    Setting("log.level", "config", value_types.LOG_LEVEL, "info", "The lowest level that the server logs."),
    Setting("cluster.token", "environment", value_types.KEY, None, "The token for `cortex cluster join`.", secret=True),
    Setting("cluster.listen", "config", value_types.HOST, None,
            "The address on which this member listens for other members.", fallback="the advertised host"),
    Setting("cluster.peers", "config", value_types.PEERS, (),
            "The 1, 3 or 5 servers that form a cluster automatically."),
    Setting("cluster.node", "config", value_types.NODE, None, "This server's name in `cluster.peers`."),
    Setting("cluster.secret", "environment", value_types.KEY, None,
            "The secret that the servers in `cluster.peers` share. It needs at least 32 characters.", secret=True),
    Setting("cluster.secret_file", "config", value_types.PATH, None,
            "A file with the cluster secret. It is created if it is missing."),
    Setting("etcd.bin", "config", value_types.PATH, None, "The etcd executable.", fallback="`etcd` on PATH"),
    Setting("etcd.endpoints", "config", value_types.ETCD_ENDPOINTS, (),
            "An external etcd cluster to use. Without it, Cortex runs etcd itself."),
    Setting("etcd.ca", "config", value_types.PATH, None,
            "A PEM file with the certificate authority of the external etcd.", fallback="the system's"),
    Setting("etcd.cert", "config", value_types.PATH, None,
            "A PEM file with the client certificate for the external etcd."),
    Setting("etcd.key", "config", value_types.PATH, None, "A PEM file with the private key for `etcd.cert`."),
    Setting("hub.url", "config", value_types.ENDPOINT, None, "The hub that a server connects to when it starts."),
    Setting("hub.key", "config", value_types.KEY, None, "The API key for the hub.", secret=True),
    Setting("hub.ca", "config", value_types.PATH, None,
            "A PEM file with the hub's certificate authority.", fallback="the system's"),
    Setting("sync.seconds", "config", value_types.SECONDS, 30,
            "How often Cortex asks the hub or other cluster members for changes."),
    Setting("surreal.url", "config", value_types.SURREAL_URLS, (),
            "The SurrealDB database that mirrors facts and code."),
    Setting("surreal.namespace", "config", value_types.SURREAL_NAME, "cortex", "The mirror's namespace."),
    Setting("surreal.database", "config", value_types.SURREAL_NAME, "memory", "The mirror's database name."),
    Setting("surreal.user", "config", value_types.AGENT, None, "The SurrealDB user name."),
    Setting("surreal.password", "config", value_types.PASSPHRASE, None, "The SurrealDB password.", secret=True),
    Setting("surreal.auth_level", "config", value_types.SURREAL_LEVEL, "root",
            "The level at which the SurrealDB user is defined."),
    Setting("surreal.timeout_ms", "config", value_types.ENDPOINT_WAIT, 30_000,
            "The timeout for a request to SurrealDB."),
    Setting("surreal.retries", "config", value_types.SURREAL_RETRIES, 3,
            "How many times to retry after all SurrealDB servers have failed."),
    Setting("surreal.code", "config", value_types.SWITCH, "on", "Mirror code as well as facts and entities."),
    Setting("code.enabled", "config", value_types.SWITCH, "on", "Enable the operations and hooks of code memory."),
    Setting("code.worker", "config", value_types.SWITCH, "on",
            "Run code jobs in a background worker. With `off`, they run in the calling process."),
    Setting("code.idle_seconds", "config", value_types.SECONDS, 900, "How long an idle code worker keeps running."),
    Setting("code.memory_mb", "config", value_types.CODE_MEMORY, 110,
            "Above this memory use, the code worker empties its caches."),
    Setting("code.file_kb", "config", value_types.CODE_FILE, 1_024, "The size of the largest file that is indexed."),
    Setting("code.versions_mb", "config", value_types.CODE_VERSIONS, 500,
            "The disk space for each workspace's file versions."),
    Setting("code.deadline_ms", "config", value_types.CODE_DEADLINE, 5_000,
            "The time after which a code query returns a partial result."),
    Setting("code.commit_merges", "config", value_types.SWITCH, "off",
            "Make `--commit` the default of `cortex session merge`."),
    Setting("resident", "config", value_types.AUTO_SWITCH, "auto",
            "Speed up commands with a background process. `auto` means on, except under `CI` and in edge mode."),
    Setting("hooks", "repository", value_types.LENIENT_SWITCH, "on",
            "Whether hooks run, and `learn` and `import` read those sessions. A repository can only set `off`."),
    Setting("attended", "config", value_types.LENIENT_AUTO_SWITCH, "auto",
            "Whether a person writes the prompts. `auto` means no for headless runs, such as `claude -p`."),
)  # fmt: skip
