"""Every setting: its key, who may give it, what it accepts, its default."""

from pathlib import Path
from typing import Literal

from msgspec import Struct, structs

from cortex.base import limits
from cortex.settings import value_types
from cortex.settings.value_types import SettingType, Value

ENVIRONMENT_PREFIX = "CORTEX_"


class Setting(Struct, frozen=True):
    """One setting. `scope` is the least trusted place that may give it; each one includes those before it."""

    key: str  # in TOML
    scope: Literal["environment", "config", "repository"]
    kind: SettingType
    default: Value  # a Path lies in `home`
    about: str
    secret: bool = False  # whether the value is kept out of everything that is shown

    @property
    def name(self) -> str:
        return self.key.replace(".", "_")

    @property
    def environment(self) -> str:
        return ENVIRONMENT_PREFIX + self.name.upper()


class Settings(Struct, frozen=True, kw_only=True):
    """What SETTINGS describes, by name."""

    home: Path
    db: Path
    project: str | None
    agent: str | None
    node_key: Path | None
    readers: int
    batch_size: int
    busy_timeout_ms: int
    checkpoint_leaves: int
    checkpoint_seconds: int
    recall_tokens: int
    recall_prompt_tokens: int = limits.PROMPT_TOKENS_MAX
    store_personal: Literal["flag", "refuse"]
    mcp_tools: tuple[str, ...]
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
    serve_host: str
    serve_port: int
    serve_names: tuple[str, ...]
    serve_origins: tuple[str, ...]
    serve_proxies: tuple[str, ...]
    serve_tls_cert: Path | None
    serve_tls_key: Path | None
    serve_connections: int
    serve_deadline_ms: int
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
    resident: Literal["auto", "on", "off"] = "auto"

    @property
    def node_key_path(self) -> Path:
        """The key file: as set, else beside the database."""
        return self.node_key or self.db.with_name(self.db.name + ".key")

    @property
    def roster_path(self) -> Path:
        """The list of a cluster's members, in the member's private folder. It exists only on a member."""
        return self.db.with_name(self.db.name + ".cluster") / "roster.json"

    @property
    def mirror_folder(self) -> Path:
        """The folder beside the database that holds the files of its SurrealDB mirror."""
        return self.db.with_name(self.db.name + ".mirror")

    @property
    def code_folder(self) -> Path:
        """The folder beside the database that holds the files of code memory."""
        return self.db.with_name("code")

    @property
    def private_db(self) -> Path:
        """The second database, for facts that never leave this machine. Most memories have none."""
        return self.db.with_name(self.db.name + ".private")

    @property
    def is_private_file(self) -> bool:
        """Whether `db` is itself the private file of another database."""
        return self.db.suffix == ".private"

    def for_private_file(self) -> "Settings":
        """These settings for the private file, which shares the signing key and uses no service of the shared one."""
        unused = dict.fromkeys(("url", "redis_url", "timestamp_url", "alert_webhook", "backup_target", "hub_url"))
        return structs.replace(self, db=self.private_db, node_key=self.node_key_path, witnesses=(), **unused)

    @property
    def hub_folder(self) -> Path:
        """The private folder beside the database in which a device keeps what concerns its hub."""
        return self.db.with_name(self.db.name + ".hub")

    @property
    def hub_file(self) -> Path:
        """The URL and key of the hub. It exists only on a device."""
        return self.hub_folder / "hub.json"


# Everything about settings comes from this table: keys, variables, `cortex config show`, errors.
SETTINGS: tuple[Setting, ...] = (
    Setting("home", "environment", value_types.PATH, Path(), "folder of Cortex's own files; else ~/.cortex"),
    Setting("db", "config", value_types.PATH, Path("cortex.db"), "the database file; else cortex.db in home"),
    Setting("project", "repository", value_types.PROJECT, None, "the project; else found from the working directory"),
    Setting("agent", "config", value_types.AGENT, None, "the name that changes are written under"),
    Setting("node_key", "config", value_types.PATH, None, "file of the ledger's signing key; else <db>.key"),
    Setting("readers", "config", value_types.READERS, limits.READERS_MAX, "connections that read at once"),
    Setting("batch_size", "config", value_types.BATCH, limits.BATCH_OPS_MAX, "most operations that one commit takes"),
    Setting("busy_timeout_ms", "config", value_types.BUSY, limits.BUSY_TIMEOUT_MS, "longest wait for a locked file"),
    Setting("checkpoint_leaves", "config", value_types.LEAVES, limits.CHECKPOINT_LEAVES, "leaves between checkpoints"),
    Setting("checkpoint_seconds", "config", value_types.SECONDS, 3_600, "longest time between them"),
    Setting("recall.tokens", "repository", value_types.TOKENS, 1_500, "most tokens of a briefing"),
    Setting(
        "recall.prompt_tokens",
        "repository",
        value_types.PROMPT_TOKENS,
        limits.PROMPT_TOKENS_MAX,
        "most tokens that a hook adds to a prompt; 0 for none",
    ),
    Setting("store.personal", "config", value_types.PERSONAL, "flag", "what becomes of facts with personal data"),
    Setting("mcp.tools", "config", value_types.PRESETS, ("memory",), "sets of tools that the MCP server offers"),
    Setting("mcp.tool_names", "repository", value_types.STYLE, "underscore", "cortex_search or cortex.search"),
    Setting(
        "mcp.result_tokens",
        "repository",
        value_types.RESULT_TOKENS,
        4_000,
        "most of one result",
    ),
    Setting("mcp.structured", "config", value_types.STRUCTURED, "auto", "whether results come as JSON too"),
    Setting("embedder.kind", "config", value_types.EMBEDDER, "local", "what turns texts into vectors"),
    Setting("embedder.local_model", "config", value_types.LOCAL_MODEL, "english", "which local model embeds"),
    Setting(
        "embedder.folder",
        "config",
        value_types.PATH,
        Path("models"),
        "folder of local models; else in the user's cache",
    ),
    Setting("embedder.url", "config", value_types.ENDPOINT, None, "where an HTTP embedder is asked"),
    Setting("embedder.model", "config", value_types.MODEL, None, "the model that an HTTP embedder is asked for"),
    Setting("embedder.key", "config", value_types.KEY, None, "the key that an HTTP embedder wants", secret=True),
    Setting(
        "embedder.timeout_ms",
        "config",
        value_types.ENDPOINT_WAIT,
        limits.ENDPOINT_TIMEOUT_MS,
        "longest wait for an embedder's answer",
    ),
    Setting(
        "vectors.sidecar_from",
        "config",
        value_types.SIDECAR_FROM,
        500_000,
        "vectors from which a graph of them is made; 0 for never",
    ),
    Setting("search.fusion", "config", value_types.FUSION, "scores", "how the lists of a hybrid search become one"),
    Setting("admin.key", "config", value_types.PATH, None, "file of the votes log's admin key; else below home"),
    Setting("admin.passphrase", "environment", value_types.PASSPHRASE, None, "what unlocks the admin key", secret=True),
    Setting("backup.passphrase", "environment", value_types.PASSPHRASE, None, "encrypts backups, exports", secret=True),
    Setting("backup.target", "config", value_types.STORAGE, None, "where backups go unless a target is given"),
    Setting("backup.keep", "config", value_types.BACKUPS_KEPT, 0, "how many numbered backups stay; 0 for all"),
    Setting("backup.every_seconds", "config", value_types.EVERY, 0, "how often a node backs up; 0 for never"),
    Setting("s3.endpoint", "config", value_types.ENDPOINT, None, "the S3 server; else AWS_ENDPOINT_URL"),
    Setting("s3.region", "config", value_types.REGION, None, "the bucket's region; else AWS_REGION, or asked for"),
    Setting("s3.access_key", "config", value_types.KEY, None, "the key's id; else AWS_ACCESS_KEY_ID", secret=True),
    Setting("s3.secret_key", "config", value_types.KEY, None, "its secret; else AWS_SECRET_ACCESS_KEY", secret=True),
    Setting("s3.instance_role", "config", value_types.SWITCH, "off", "on uses the AWS role of the instance or pod"),
    Setting("s3.ca", "config", value_types.PATH, None, "the server's certificate authority, as PEM"),
    Setting("s3.timeout_ms", "config", value_types.ENDPOINT_WAIT, 15_000, "longest silence of the server"),
    Setting("witnesses", "config", value_types.WITNESSES, (), "who cosigns or keeps the ledgers' checkpoints"),
    Setting("timestamp.url", "config", value_types.ENDPOINT, None, "the RFC 3161 authority for checkpoints"),
    Setting("timestamp.roots", "config", value_types.PATH, None, "its root certificates, as PEM"),
    Setting(
        "verify.every_seconds",
        "config",
        value_types.EVERY,
        3_600,
        "how often what is new is verified; 0 for never",
    ),
    Setting(
        "verify.full_seconds",
        "config",
        value_types.EVERY,
        86_400,
        "how often all of it is; 0 for never",
    ),
    Setting("alert.webhook", "config", value_types.WEBHOOK, None, "where findings are told", secret=True),
    Setting("url", "config", value_types.ENDPOINT, None, "a running node to use instead of a file"),
    Setting("key", "config", value_types.KEY, None, "the API key for that node", secret=True),
    Setting("url_ca", "config", value_types.PATH, None, "whose certificates it may have, as PEM; else the system's"),
    Setting("serve.host", "config", value_types.HOST, "127.0.0.1", "the address that `cortex serve` listens on"),
    Setting("serve.port", "config", value_types.PORT, limits.SERVE_PORT, "its port; 0 for any that is free"),
    Setting("serve.names", "config", value_types.HOSTS, (), "names that the node is reached by, besides its address"),
    Setting("serve.origins", "config", value_types.ORIGINS, (), "web pages of other origins that may call it"),
    Setting("serve.proxies", "config", value_types.NETWORKS, (), "proxies that are believed for whom they ask"),
    Setting("serve.tls_cert", "config", value_types.PATH, None, "its certificate chain, as PEM"),
    Setting("serve.tls_key", "config", value_types.PATH, None, "the certificate's private key, as PEM"),
    Setting("serve.connections", "config", value_types.CONNECTIONS, 1_000, "connections open at once"),
    Setting("serve.deadline_ms", "config", value_types.DEADLINE, 30_000, "longest time for one request"),
    Setting("mcp.port", "config", value_types.PORT, 9999, "the port of `cortex mcp start` over a network"),
    Setting("mcp.listen", "config", value_types.SWITCH, "off", "on has `cortex serve` answer MCP on that port too"),
    Setting("edge.mode", "config", value_types.SWITCH, "off", "on holds caches and models within a small device"),
    Setting(
        "query_cache_size", "config", value_types.CACHE_SIZE, limits.ANSWERS_MAX, "answers kept for repeated questions"
    ),
    Setting("cache_ttl", "config", value_types.EVERY, 300, "longest time in seconds that one is kept"),
    Setting("redis.url", "config", value_types.REDIS, None, "a cache that several nodes share", secret=True),
    Setting("max_memory_mb", "config", value_types.MEMORY, 0, "memory from which caches are emptied; 0 for no limit"),
    Setting("log.format", "config", value_types.LOG_FORMAT, "text", "how a node writes its log"),
    Setting("log.level", "config", value_types.LOG_LEVEL, "info", "the least important lines that are in it"),
    Setting("cluster.token", "environment", value_types.KEY, None, "the token for `cortex cluster join`", secret=True),
    Setting("cluster.listen", "config", value_types.HOST, None, "the address that a member binds; else its own"),
    Setting("cluster.peers", "config", value_types.PEERS, (), "the nodes that form a cluster by themselves"),
    Setting("cluster.node", "config", value_types.NODE, None, "which of them this node is"),
    Setting("cluster.secret", "environment", value_types.KEY, None, "the secret that they share", secret=True),
    Setting("cluster.secret_file", "config", value_types.PATH, None, "a file with that secret; made if missing"),
    Setting("etcd.bin", "config", value_types.PATH, None, "the etcd program; else found on PATH"),
    Setting(
        "etcd.endpoints", "config", value_types.ETCD_ENDPOINTS, (), "an external etcd, instead of a supervised one"
    ),
    Setting("etcd.ca", "config", value_types.PATH, None, "its certificate authority, as PEM; else the system's"),
    Setting("etcd.cert", "config", value_types.PATH, None, "the client certificate for it, as PEM"),
    Setting("etcd.key", "config", value_types.PATH, None, "that certificate's private key, as PEM"),
    Setting("hub.url", "config", value_types.ENDPOINT, None, "the hub that a node sets when it starts"),
    Setting("hub.key", "config", value_types.KEY, None, "the API key for that hub", secret=True),
    Setting("hub.ca", "config", value_types.PATH, None, "the CA of its certificate, as PEM; else the system's"),
    Setting("sync.seconds", "config", value_types.SECONDS, 30, "how often the hub or a member is asked for news"),
    Setting("surreal.url", "config", value_types.SURREAL_URLS, (), "the SurrealDB that mirrors facts and code"),
    Setting("surreal.namespace", "config", value_types.SURREAL_NAME, "cortex", "the mirror's namespace"),
    Setting("surreal.database", "config", value_types.SURREAL_NAME, "memory", "the mirror's database"),
    Setting("surreal.user", "config", value_types.AGENT, None, "the user that signs in to its servers"),
    Setting("surreal.password", "config", value_types.PASSPHRASE, None, "that user's password", secret=True),
    Setting("surreal.auth_level", "config", value_types.SURREAL_LEVEL, "root", "where that user is defined"),
    Setting("surreal.timeout_ms", "config", value_types.ENDPOINT_WAIT, 30_000, "longest wait for a server"),
    Setting("surreal.retries", "config", value_types.SURREAL_RETRIES, 3, "further tries once every server has failed"),
    Setting("surreal.code", "config", value_types.SWITCH, "on", "off mirrors facts and entities alone"),
    Setting("code.enabled", "config", value_types.SWITCH, "on", "off refuses all operations and hooks of code memory"),
    Setting("code.worker", "config", value_types.SWITCH, "on", "off runs code jobs in the calling process"),
    Setting("code.idle_seconds", "config", value_types.SECONDS, 900, "how long an unused code worker stays"),
    Setting(
        "code.memory_mb", "config", value_types.CODE_MEMORY, 110, "memory from which the code worker empties caches"
    ),
    Setting("code.file_kb", "config", value_types.CODE_FILE, 1_024, "the largest file that is indexed"),
    Setting("code.versions_mb", "config", value_types.CODE_VERSIONS, 500, "disk space for a workspace's file versions"),
    Setting("code.deadline_ms", "config", value_types.CODE_DEADLINE, 5_000, "time after which an answer is partial"),
    Setting("resident", "config", value_types.AUTO_SWITCH, "auto", "whether a background process runs commands"),
)
