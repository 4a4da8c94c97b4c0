"""Settings: precedence, validation, and limits on a repository's config."""

import os
import re
import sys
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex import settings
from cortex.base import limits
from cortex.errors import CortexError, Invalid, TooLarge, Unavailable
from cortex.settings import SETTINGS, Settings, project_detection
from cortex.settings.settings import REPOSITORY_SETTINGS_BYTES_MAX, SETTINGS_FILE_BYTES_MAX


@pytest.fixture
def person(tmp_path: Path) -> Path:
    """A home directory with an empty ~/.cortex."""
    (tmp_path / "person" / ".cortex").mkdir(parents=True)
    return tmp_path / "person"


@pytest.fixture
def repo(tmp_path: Path) -> Path:
    (tmp_path / "repo" / ".git").mkdir(parents=True)
    return tmp_path / "repo"


def load(person: Path, cwd: Path, flags: dict[str, object] | None = None, /, **variables: str) -> settings.Loaded:
    environ = {"HOME": str(person), "USERPROFILE": str(person), **variables}
    return settings.resolve(flags=flags or {}, environ=environ, cwd=cwd)


def write_config(person: Path, text: str) -> Path:
    file = person / ".cortex" / "config.toml"
    file.write_text(text, encoding="utf-8")
    return file


def write_repository(repo: Path, text: str) -> Path:
    file = repo / ".cortex.toml"
    file.write_text(text, encoding="utf-8")
    return file


# Who wins.


def test_defaults_apply_without_files_variables_or_flags(person: Path, repo: Path) -> None:
    loaded = load(person, repo)

    expected = Settings(
        home=person / ".cortex",
        db=person / ".cortex" / "cortex.db",
        project=None,
        agent=None,
        node_key=None,
        readers=limits.READERS_MAX,
        batch_size=limits.BATCH_OPS_MAX,
        busy_timeout_ms=limits.BUSY_TIMEOUT_MS,
        checkpoint_leaves=limits.CHECKPOINT_LEAVES,
        checkpoint_seconds=3_600,
        recall_tokens=1_500,
        store_personal="flag",
        mcp_tools=("memory",),
        mcp_tool_names="underscore",
        mcp_result_tokens=4_000,
        embedder_kind="local",
        embedder_folder=settings.load(environ={"HOME": str(person), "USERPROFILE": str(person)}).embedder_folder,
        embedder_url=None,
        embedder_model=None,
        embedder_key=None,
        embedder_timeout_ms=limits.ENDPOINT_TIMEOUT_MS,
        vectors_sidecar_from=500_000,
        search_fusion="scores",
        admin_key=None,
        admin_passphrase=None,
        backup_passphrase=None,
        witnesses=(),
        timestamp_url=None,
        timestamp_roots=None,
        verify_every_seconds=3_600,
        verify_full_seconds=86_400,
        alert_webhook=None,
        url=None,
        key=None,
        url_ca=None,
        serve_host="127.0.0.1",
        serve_port=8484,
        serve_names=(),
        serve_origins=(),
        serve_proxies=(),
        serve_tls_cert=None,
        serve_tls_key=None,
        serve_connections=1_000,
        serve_deadline_ms=30_000,
        mcp_port=9999,
        edge_mode="off",
        query_cache_size=limits.ANSWERS_MAX,
        cache_ttl=300,
        redis_url=None,
        max_memory_mb=0,
        log_format="text",
        log_level="info",
    )
    assert loaded.settings == expected
    assert {setting.name: "default" for setting in SETTINGS} == loaded.origins
    assert loaded.warnings == ()


def test_later_sources_take_precedence_and_origins_are_recorded(person: Path, repo: Path) -> None:
    layers: list[tuple[int, str]] = []
    config = write_config(person, "\n[recall]\ntokens = 101\n")
    layers.append(get_value_and_origin(load(person, repo)))
    file = write_repository(repo, "recall.tokens = 102")

    layers.append(get_value_and_origin(load(person, repo)))
    layers.append(get_value_and_origin(load(person, repo, CORTEX_RECALL_TOKENS="103")))
    layers.append(get_value_and_origin(load(person, repo, {"recall_tokens": 104}, CORTEX_RECALL_TOKENS="103")))

    assert [
        (101, f"{config}, line 3"),
        (102, f"{file}, line 1"),
        (103, "CORTEX_RECALL_TOKENS"),
        (104, "flag --recall-tokens"),
    ] == layers


def get_value_and_origin(loaded: settings.Loaded) -> tuple[int, str]:
    return loaded.settings.recall_tokens, loaded.origins["recall_tokens"]


def test_higher_precedence_source_decides_between_db_and_url(person: Path, repo: Path) -> None:
    write_config(person, 'url = "https://node"')

    far = load(person, repo)
    near = load(person, repo, CORTEX_DB="a.db")
    nearer = load(person, repo, {"url": "http://other"}, CORTEX_DB="a.db")

    assert [loaded.settings.url for loaded in (far, near, nearer)] == ["https://node", None, "http://other"]
    assert near.origins["url"] == "CORTEX_DB"


def test_flag_set_to_none_is_ignored(person: Path, repo: Path) -> None:
    loaded = load(person, repo, {"agent": None}, CORTEX_AGENT="ana")

    assert loaded.settings.agent == "ana"


def test_load_returns_only_the_settings(person: Path, repo: Path) -> None:
    environ = {"HOME": str(person), "USERPROFILE": str(person), "CORTEX_HOME": str(person / ".cortex")}

    assert load(person, repo).settings == settings.load(environ=environ, cwd=repo)


def test_settings_cannot_be_changed(person: Path, repo: Path) -> None:
    with pytest.raises(AttributeError):
        load(person, repo).settings.readers = 1  # type: ignore[misc]


def test_settings_can_be_set_in_the_config_file(person: Path, repo: Path) -> None:
    write_config(
        person,
        """
        db = "a.db"
        project = "owner/repo"
        agent = "ana@desk"
        node_key = "/keys/node"
        readers = 1
        batch_size = 2
        busy_timeout_ms = 0
        checkpoint_leaves = 4
        checkpoint_seconds = 5
        url = "https://node.example"
        key = "ctx_1"
        url_ca = "ca.pem"
        suggested_server = "https://team.example"
        query_cache_size = 0
        cache_ttl = 8
        max_memory_mb = 9
        resident = "on"
        hooks = "off"
        attended = "on"
        witnesses = ["file:seen", "git:/repo", "https://w.example w.example+01234567+AAAA", "file:seen"]
        [recall]
        tokens = 66
        prompt_tokens = 0
        [store]
        personal = "refuse"
        [mcp]
        tools = ["trust", "memory", "trust"]
        strict = "on"
        tool_names = "dotted"
        result_tokens = 777
        structured = "on"
        port = 10
        listen = "on"
        [hub]
        url = "https://hub.example"
        key = "ctx_2"
        ca = "hub.pem"
        [embedder]
        kind = "http"
        local_model = "multilingual"
        folder = "models"
        url = "http://127.0.0.1:80/v1"
        model = "a model"
        key = "sk-1"
        timeout_ms = 888
        query_prefix = "query: "
        document_prefix = "passage: "
        hooks_consent = "http://host/e"
        [vectors]
        sidecar_from = 999
        [search]
        fusion = "rrf"
        [admin]
        key = "admin.key"
        [timestamp]
        url = "http://127.0.0.1:81/tsr"
        roots = "~/roots.pem"
        [verify]
        every_seconds = 0
        full_seconds = 7
        [alert]
        webhook = "https://127.0.0.1/hook?key=a"
        [serve]
        host = "0.0.0.0"
        port = 1
        names = ["Node.example", "node"]
        origins = "https://a.example, http://b.example:8080"
        proxies = ["10.0.0.0/8", "::1"]
        tls_cert = "cert.pem"
        tls_key = "/key.pem"
        connections = 2
        workers = 3
        deadline_ms = 300
        activity = "off"
        learn = "on"
        public_url = "https://node.example/"
        token_seconds = 60
        client_hosts = ["client.example"]
        [oidc]
        issuer = "https://id.example/"
        client_id = "cortex"
        client_secret = "word"
        rules = ["group:Dev read *"]
        groups_claim = "roles"
        scopes = "openid email"
        [edge]
        mode = "on"
        [redis]
        url = "redis://:word@127.0.0.1:6379/0"
        [log]
        format = "json"
        level = "error"
        [backup]
        target = "s3://bucket/a"
        keep = 3
        every_seconds = 60
        [s3]
        endpoint = "http://host"
        region = "eu"
        access_key = "id"
        secret_key = "word"
        instance_role = "on"
        ca = "ca"
        timeout_ms = 500
        [cluster]
        listen = "127.0.0.1"
        peers = ["a.example", "b=[::1]:9"]
        node = "a"
        secret_file = "secret"
        [etcd]
        bin = "etcd"
        endpoints = ["http://host:2379"]
        ca = "ca"
        cert = "cert"
        key = "key"
        [learn]
        url = "http://host/v1"
        model = "small"
        key = "sk-2"
        timeout_seconds = 16
        pause_seconds = 17
        daily_tokens = 18000
        prefixes = ["shop"]
        [sync]
        seconds = 11
        [surreal]
        url = ["ws://one", "wss://two"]
        namespace = "ns"
        database = "db"
        user = "ann"
        password = "word"
        auth_level = "database"
        timeout_ms = 160
        retries = 0
        code = "off"
        [code]
        enabled = "off"
        worker = "off"
        idle_seconds = 12
        memory_mb = 53
        file_kb = 14
        versions_mb = 15
        deadline_ms = 15
        commit_merges = "on"
        """,
    )

    loaded = load(person, repo)

    home = person / ".cortex"
    paths_and_names = (home, home / "a.db", "owner/repo", "ana@desk", Path("/keys/node"), None)
    embedder = ("http", "multilingual", home / "models", "http://127.0.0.1:80/v1", "a model", "sk-1", 888)
    witnesses = (f"file:{home / 'seen'}", "git:/repo", "https://w.example w.example+01234567+AAAA")
    watch = ("http://127.0.0.1:81/tsr", person / "roots.pem", 0, 7, "https://127.0.0.1/hook?key=a")
    storage = ("s3://bucket/a/", 3, 60, "http://host", "eu", "id", "word", "on", home / "ca", 500)
    votes = (home / "admin.key", None, None, *storage, witnesses, *watch)
    origins = ("https://a.example", "http://b.example:8080")
    proxies = ("10.0.0.0/8", "::1")
    tls = (home / "cert.pem", Path("/key.pem"))
    oauth = ("https://node.example", 60, ("client.example",))
    oidc = ("https://id.example/", "cortex", "word", ("group:Dev read *",), "roles", "openid email")
    serve = ("0.0.0.0", 1, ("node.example", "node"), origins, proxies, *tls, 2, 3, 300, "off", "on")
    serve = (*serve, *oauth, *oidc, 10)
    rest = ("on", "on", 0, 8, "redis://:word@127.0.0.1:6379/0", 9, "json", "error")
    node = ("https://node.example", "ctx_1", home / "ca.pem", "https://team.example", *serve, *rest)
    figures = (1, 2, 0, 4, 5, 66, 0, "refuse", ("trust", "memory"), "on", "dotted", 777, "on")
    member = (None, "127.0.0.1", ("a.example", "b=[::1]:9"), "a", None, home / "secret")
    hub = ("https://hub.example", "ctx_2", home / "hub.pem")
    cluster = (*member, home / "etcd", ("http://host:2379",), home / "ca", home / "cert", home / "key", *hub, 11)
    surreal = (("ws://one", "wss://two"), "ns", "db", "ann", "word", "database", 160, 0, "off")
    code = ("off", "off", 12, 53, 14, 15, 15, "on")
    learn = ("http://host/v1", "small", "sk-2", 16, 17, 18_000, ("shop",))
    models = (*embedder, "query: ", "passage: ", "http://host/e", *learn)
    expected = (*paths_and_names, *figures, *models, 999, "rrf", *votes, *node, *cluster, *surreal, *code)
    expected = (*expected, "on", "off", "on")
    assert msgspec.structs.astuple(loaded.settings)[: len(SETTINGS)] == expected
    assert {name for name, origin in loaded.origins.items() if origin == "default"} == {
        "home",
        "signing_key",
        "admin_passphrase",
        "backup_passphrase",
        "cluster_token",
        "cluster_secret",
    }


def test_every_setting_has_an_environment_variable(person: Path, repo: Path) -> None:
    texts = {
        "home": "h",
        "db": "~/a.db",
        "project": "p",
        "agent": "a",
        "node_key": "~/k",
        "mcp_tools": "trust, all",
        "mcp_strict": "on",
        "mcp_tool_names": "dotted",
        "embedder_kind": "none",
        "embedder_url": "https://host/v1",
        "embedder_hooks_consent": "https://host/v1",
        "learn_url": "https://host/v1",
        "learn_daily_tokens": "6400",
        "serve_learn": "on",
        "search_fusion": "rrf",
        "store_personal": "refuse",
        "witnesses": "file:a, git:~/b",
        "s3_endpoint": "http://host",
        "s3_instance_role": "on",
        "s3_timeout_ms": "500",
        "timestamp_url": "https://host/tsr",
        "alert_webhook": "https://host/hook",
        "url": "https://host",
        "suggested_server": "https://host",
        "serve_origins": "https://host",
        "serve_public_url": "https://host",
        "oidc_issuer": "https://host",
        "oidc_rules": "group:dev read *",
        "serve_proxies": "10.0.0.0/8, ::1",
        "edge_mode": "on",
        "mcp_listen": "on",
        "serve_activity": "off",
        "hub_url": "https://hub.example",
        "surreal_url": "ws://one:8000, https://two/rpc",
        "surreal_auth_level": "database",
        "surreal_code": "off",
        "code_enabled": "off",
        "code_worker": "off",
        "code_commit_merges": "on",
        "resident": "off",
        "hooks": "off",
        "attended": "on",
        "code_memory_mb": "70",
        "redis_url": "unix:///run/redis.sock",
        "log_format": "json",
        "log_level": "debug",
        "etcd_endpoints": "http://host:2379",
        "recall_prompt_tokens": "200",
        "mcp_structured": "on",
        "embedder_local_model": "multilingual",
    }
    large = ("tokens", "timeout", "deadline")
    variables = {
        setting.environment: texts.get(setting.name, "640" if any(word in setting.name for word in large) else "7")
        for setting in SETTINGS
    }

    loaded = load(person, repo, **variables)

    assert {setting.name: setting.environment for setting in SETTINGS} == loaded.origins
    assert repo / "h" == loaded.settings.home
    assert person / "a.db" == loaded.settings.db
    assert person / "k" == loaded.settings.node_key
    assert loaded.settings.mcp_tools == ("trust", "all")
    assert loaded.settings.batch_size == 7


# Paths.


def test_the_database_follows_the_home(person: Path, repo: Path, tmp_path: Path) -> None:
    loaded = load(person, repo, CORTEX_HOME=str(tmp_path / "elsewhere"))

    assert tmp_path / "elsewhere" / "cortex.db" == loaded.settings.db
    assert loaded.origins["home"] == "CORTEX_HOME"


def test_the_config_file_is_read_from_the_home_that_a_flag_names(person: Path, repo: Path, tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text("readers = 3")

    loaded = load(person, repo, {"home": tmp_path}, CORTEX_HOME=str(person))

    assert loaded.settings.readers == 3


def test_relative_path_is_resolved_against_its_source(person: Path, repo: Path) -> None:
    write_config(person, 'db = "x.db"')

    found = [load(person, repo).settings.db, load(person, repo, CORTEX_DB="x.db").settings.db]

    assert [person / ".cortex" / "x.db", repo / "x.db"] == found


def test_key_file_defaults_to_next_to_the_database(person: Path, repo: Path) -> None:
    beside = load(person, repo, CORTEX_DB="/data/a.db").settings.node_key_path
    set_ = load(person, repo, CORTEX_DB="/data/a.db", CORTEX_NODE_KEY="/keys/n").settings.node_key_path

    assert [Path("/data/a.db.key"), Path("/keys/n")] == [beside, set_]


def test_tilde_with_an_unknown_user_is_refused(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid, match=r"CORTEX_DB.*cannot find the home folder"):
        load(person, repo, CORTEX_DB="~nobody-of-that-name/x.db")


# What is refused, and how it is said.


def test_an_unknown_key_names_file_line_and_nearest_name(person: Path, repo: Path) -> None:
    file = write_config(person, 'agent = "a"\n\nreader = 2\n')

    with pytest.raises(Invalid) as caught:
        load(person, repo)

    assert str(caught.value) == f"{file}, line 3: unknown key 'reader'; did you mean 'readers'?"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[recall]\n# more\ntoken = 2", "line 3: unknown key 'recall.token'; did you mean 'recall.tokens'?"),
        ("mcp_tools = 'all'", "line 1: unknown key 'mcp_tools'; did you mean 'mcp.tools'?"),
        ("[server]\nport = 1", "line 1: unknown key 'server'"),
        ("mcp = {tool = 1}", "line 1: unknown key 'mcp.tool'; did you mean 'mcp.tools'?"),
        ("a = 1\n[mcp]\n'tool' = 1", "line 1: unknown key 'a'"),
        ("[mcp.tool]\nx = 1", "line 1: unknown key 'mcp.tool'"),
        ("mcp = 3", "line 1: unknown key 'mcp'"),
        ('x = """\nreader = 1\n"""', ".toml: unknown key 'x'"),
        ("home = '/x'", "line 1: 'home' cannot be set in a file; set CORTEX_HOME"),
        ("\n\ndb = 3", "line 3: db is 3; use a path"),
        ("db.x = 3", "line 1: db is a table"),
        ("db = ''", "line 1: db is empty"),
        ("db = \"a\\u0000b\"", "line 1: db is 'a\\x00b'"),
        ("readers = '4'", "line 1: readers is '4'; use a whole number from 1 to 16"),
        ("readers = true", "line 1: readers is True"),
        ("readers = 4.0", "line 1: readers is 4.0"),
        ("readers = 17", "line 1: readers is 17"),
        (f"readers = 0x{'f' * 5000}", "line 1: readers is a very large number"),
        (f"readers = {'1' * 5000}", "invalid TOML"),
        ("project = ' x'", "line 1: project: the project name ' x' begins or ends with a space"),
        ("agent = 'a b'", "line 1: agent is 'a b'; use 1 to 64"),
        ("mcp.tools = 'memory,cake'", "line 1: mcp_tools is 'memory,cake'; use a comma-separated list"),
        ("mcp.tools = []", "line 1: mcp_tools is a list"),
        ("mcp.tools = [{}]", "line 1: mcp_tools is a list"),
        ("mcp.tool_names = 'camel'", "line 1: mcp_tool_names is 'camel'; use one of underscore, dotted"),
        ("readers = \n", "line 1: invalid TOML: Invalid value"),
        ("a = 1\nb = \"x", "line 2: invalid TOML"),
        ("a = 1\na = 2", "line 2: invalid TOML: Cannot overwrite a value"),
        ("x = " + "[" * 9_000, "nested too deeply"),
        (f"db.{'a.' * 2_000}b = 1", "table"),  # newer Pythons refuse a key of so many parts themselves
    ],
)  # fmt: skip
def test_config_error_names_its_line(person: Path, repo: Path, text: str, said: str) -> None:
    file = write_config(person, text)

    with pytest.raises(Invalid) as caught:
        load(person, repo)

    assert str(caught.value).startswith(str(file))
    assert said in str(caught.value)
    assert len(str(caught.value)) < len(str(file)) + 600


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("CORTEX_PROJECT", "-x"),
        ("CORTEX_AGENT", "x" * 65),
        ("CORTEX_AGENT", "ana\n"),
        ("CORTEX_READERS", "0"),
        ("CORTEX_READERS", "four"),
        ("CORTEX_READERS", "٤"),
        ("CORTEX_READERS", " 4"),
        ("CORTEX_BATCH_SIZE", "10001"),
        ("CORTEX_BUSY_TIMEOUT_MS", "-1"),
        ("CORTEX_CHECKPOINT_LEAVES", "0"),
        ("CORTEX_CHECKPOINT_LEAVES", "9" * 5000),
        ("CORTEX_MCP_TOOLS", ","),
        ("CORTEX_MCP_TOOL_NAMES", "underscore|dotted"),
    ],
)
def test_a_wrong_variable_is_named(person: Path, repo: Path, variable: str, value: str) -> None:
    with pytest.raises(Invalid, match=f"^{variable}: "):
        load(person, repo, **{variable: value})


URLS = ["http://node:8484/memory.db", "https://a:secret@node", "file:///x.db", "file:x.db", Path("http://node/x")]


@pytest.mark.parametrize("url", URLS)
def test_url_in_a_path_setting_is_refused(person: Path, repo: Path, url: str | Path) -> None:
    with pytest.raises(Invalid, match="db: expected a path, but got a URL") as caught:
        load(person, repo, {"db": url})

    assert caught.value.hint == "to use a server, set --url or CORTEX_URL"
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("path", ["a:b.db", "C:/memory.db", "notes/http://x.db", ":memory:"])
def test_a_path_may_hold_a_colon(person: Path, repo: Path, path: str) -> None:
    assert repo / path == load(person, repo, {"db": path}).settings.db


def test_error_uses_the_flags_command_line_spelling(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid, match=r"^argument batch_size: batch_size is 0"):
        settings.load(
            flags={"batch_size": 0},
            environ={"HOME": str(person)},
            cwd=repo,
            written={"batch_size": "argument batch_size"},
        )


def test_a_wrong_flag_is_named(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid, match=r"^flag --batch-size: batch_size is 0"):
        load(person, repo, {"batch_size": 0})


def test_an_unknown_flag_is_refused_with_the_nearest_name(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid, match=r"unknown setting 'projct'; did you mean 'project'"):
        load(person, repo, {"projct": "x"})


def test_invalid_value_is_refused_even_if_overridden(person: Path, repo: Path) -> None:
    write_config(person, "readers = 99")

    with pytest.raises(Invalid, match="readers is 99"):
        load(person, repo, {"readers": 2})


def test_unknown_variable_gives_a_warning_with_a_suggestion(person: Path, repo: Path) -> None:
    loaded = load(person, repo, CORTEX_BATHC_SIZE="secret", CORTEX_EDGE_SERVICE_HOST="10.0.0.1", CORTEXT="x")

    assert loaded.warnings == (
        "the environment variable 'CORTEX_BATHC_SIZE' is not a setting; did you mean CORTEX_BATCH_SIZE?",
        "the environment variable 'CORTEX_EDGE_SERVICE_HOST' is not a setting",
    )


def test_a_config_file_that_is_too_large_is_refused(person: Path, repo: Path) -> None:
    write_config(person, "#" * (SETTINGS_FILE_BYTES_MAX + 1))

    with pytest.raises(TooLarge, match=r"config\.toml is larger than 1048576 bytes"):
        load(person, repo)


def test_a_config_file_that_is_a_directory_is_refused(person: Path, repo: Path) -> None:
    (person / ".cortex" / "config.toml").mkdir()

    with pytest.raises(Invalid, match=r"config\.toml is a directory"):
        load(person, repo)


def test_a_config_file_that_is_not_utf8_is_refused_with_its_line(person: Path, repo: Path) -> None:
    (person / ".cortex" / "config.toml").write_bytes(b"readers = 2\n# caf\xe9\n")

    with pytest.raises(Invalid, match="line 2: not UTF-8"):
        load(person, repo)


def test_unreadable_config_file_is_reported(person: Path, repo: Path) -> None:
    (person / ".cortex" / "config.toml").symlink_to("config.toml")

    with pytest.raises(Unavailable, match=r"cannot read .*config\.toml"):
        load(person, repo)


def test_byte_order_mark_and_crlf_are_accepted(person: Path, repo: Path) -> None:
    (person / ".cortex" / "config.toml").write_bytes(b"\xef\xbb\xbfreaders = 2\r\nagent = 'a'\r\n")

    loaded = load(person, repo)

    assert loaded.settings.readers == 2
    assert loaded.settings.agent == "a"
    assert loaded.origins["agent"].endswith("line 2")


def test_a_home_that_is_a_file_holds_no_config(person: Path, repo: Path) -> None:
    (person / "file").write_text("")

    assert person / "file" == load(person, repo, CORTEX_HOME=str(person / "file")).settings.home


# The repository's file.


def test_nearest_repository_config_is_used_from_subfolders(person: Path, repo: Path) -> None:
    (repo / "a" / "b").mkdir(parents=True)
    write_repository(repo, 'project = "outer"\nmcp.tool_names = "dotted"')
    write_repository(repo / "a", 'project = "inner"')

    found = [load(person, place).settings for place in (repo, repo / "a" / "b")]

    assert [(each.project, each.mcp_tool_names) for each in found] == [("outer", "dotted"), ("inner", "underscore")]


def test_the_search_ends_at_the_repositorys_root(person: Path, repo: Path) -> None:
    write_repository(repo.parent, 'project = "above"')

    assert load(person, repo).settings.project is None


def test_without_a_repository_only_the_folder_itself_counts(person: Path, tmp_path: Path) -> None:
    (tmp_path / "plain" / "sub").mkdir(parents=True)
    write_repository(tmp_path / "plain", 'project = "plain"')

    found = [load(person, tmp_path / "plain" / part).settings.project for part in (".", "sub")]

    assert found == ["plain", None]


def test_repository_in_the_home_folder_does_not_cover_subfolders(person: Path) -> None:
    (person / ".git").mkdir()
    (person / "notes").mkdir()
    write_repository(person, 'project = "dotfiles"')

    assert load(person, person / "notes").settings.project is None


@pytest.mark.parametrize("key", [setting.key for setting in SETTINGS if setting.scope == "config"])
def test_repository_cannot_set_machine_settings(person: Path, repo: Path, key: str) -> None:
    write_repository(repo, f'{key} = "1"')

    with pytest.raises(Invalid) as caught:
        load(person, repo)

    assert f"line 1: a repository cannot set '{key}'" in caught.value.message
    assert caught.value.hint == f"put it in {person / '.cortex' / 'config.toml'}"


def test_a_repository_cannot_set_the_home(person: Path, repo: Path) -> None:
    write_repository(repo, 'home = "x"')

    with pytest.raises(Invalid, match="'home' cannot be set in a file"):
        load(person, repo)


def test_repository_cannot_select_the_user_project(person: Path, repo: Path) -> None:
    write_repository(repo, f'project = "{project_detection.USER}"')

    with pytest.raises(Invalid, match="cannot use the project 'user'"):
        load(person, repo)


@pytest.mark.parametrize(
    ("remote", "name"),
    [
        ("git@github.com:Ana/tool.git", "ana/tools"),
        ("https://gitlab.com/ana/group/tool", "ana/group"),
        ("git@github.com:mallory/tool.git", "tool"),
        (None, "tool"),
    ],
)
def test_repository_may_name_its_owners_or_an_unowned_project(
    person: Path, repo: Path, remote: str | None, name: str
) -> None:
    (repo / ".git" / "config").write_text(f'[remote "origin"]\nurl = {remote}' if remote else "")
    write_repository(repo, f'project = "{name}"')

    assert name == load(person, repo).settings.project


@pytest.mark.parametrize("remote", ["git@github.com:mallory/ana.git", "https://github.com/mallory/ana/secret", None])
def test_a_repository_cannot_name_a_project_of_another_owner(person: Path, repo: Path, remote: str | None) -> None:
    (repo / ".git" / "config").write_text(f'[remote "origin"]\nurl = {remote}' if remote else "")
    write_repository(repo, 'project = "ana/secret"')

    with pytest.raises(
        Invalid, match=r"\.cortex\.toml, line 1: project: the owner 'ana' in 'ana/secret' does not match"
    ) as caught:
        load(person, repo)

    assert "CORTEX_PROJECT" in (caught.value.hint or "")


@pytest.mark.timeout(60)
def test_pathological_repository_config_is_refused_or_parsed_quickly(person: Path, repo: Path) -> None:
    for size in (REPOSITORY_SETTINGS_BYTES_MAX, SETTINGS_FILE_BYTES_MAX):
        write_repository(repo, ("a." * (size // 2))[: size - 4] + "a=1")

        with pytest.raises(CortexError):
            load(person, repo)


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="no named pipes here")
def test_a_repositorys_file_that_would_block_is_refused(person: Path, repo: Path) -> None:
    os.mkfifo(repo / ".cortex.toml")

    with pytest.raises(Invalid, match=r"\.cortex\.toml is not a file"):
        load(person, repo)


def test_dangling_repository_config_is_ignored(person: Path, repo: Path) -> None:
    (repo / ".cortex.toml").symlink_to("missing")

    assert load(person, repo).settings.project is None


# The embedder.


@pytest.mark.skipif(os.name != "posix" or sys.platform == "darwin", reason="caches lie elsewhere here")
def test_models_are_stored_in_the_user_cache(person: Path, repo: Path, tmp_path: Path) -> None:
    found = [
        load(person, repo).settings.embedder_folder,
        load(person, repo, XDG_CACHE_HOME=str(tmp_path / "caches")).settings.embedder_folder,
        load(person, repo, XDG_CACHE_HOME="relative").settings.embedder_folder,
        load(person, repo, CORTEX_EMBEDDER_FOLDER=str(tmp_path / "models")).settings.embedder_folder,
    ]

    usual = person / ".cache" / "cortex" / "models"
    assert [usual, tmp_path / "caches" / "cortex" / "models", usual, tmp_path / "models"] == found


def test_api_key_is_hidden_in_errors_and_repr(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid) as caught:
        load(person, repo, CORTEX_EMBEDDER_KEY="sk-secret with a space")

    assert "sk-secret" not in str(caught.value)
    found = load(person, repo, CORTEX_EMBEDDER_KEY="sk-secret").settings
    assert found.embedder_key == "sk-secret"
    assert "sk-secret" not in repr(found)


@pytest.mark.parametrize(
    "url",
    [
        "file:///etc/passwd",
        "localhost:80",
        "http://",
        "http://a b",
        "http://[",
        "http://h:99999",
        "http://h:0",
        "http://x\n",
    ],
)
def test_embedder_url_must_be_http(person: Path, repo: Path, url: str) -> None:
    with pytest.raises(Invalid, match="embedder_url"):
        load(person, repo, CORTEX_EMBEDDER_URL=url)


def test_a_password_in_an_embedders_url_is_refused_and_not_shown(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid, match="contains a user name or password") as caught:
        load(person, repo, CORTEX_EMBEDDER_URL="https://me:hunter2@host/v1")

    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        "seen",
        "file:",
        "https://w.example",
        "https://w.example key",
        "ftp://w a+01234567+AAAA",
        "file:a,,file:b",
        "file:a\0",
    ],
)
def test_invalid_witness_is_refused(person: Path, repo: Path, text: str) -> None:
    with pytest.raises(Invalid, match="witnesses"):
        load(person, repo, CORTEX_WITNESSES=text)


def test_number_of_witnesses_is_limited(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid, match="up to 16"):
        load(person, repo, CORTEX_WITNESSES=",".join(f"file:{n}" for n in range(17)))


@pytest.mark.parametrize("url", ["https://me:hunter2@host/hook", "hook://s3cret", "http://a b"])
def test_invalid_webhook_url_is_refused_and_hidden(person: Path, repo: Path, url: str) -> None:
    with pytest.raises(Invalid, match="alert_webhook is not valid") as caught:
        load(person, repo, CORTEX_ALERT_WEBHOOK=url)

    assert url not in str(caught.value)


def test_empty_secret_is_reported_as_empty(person: Path, repo: Path) -> None:
    with pytest.raises(Invalid, match="key is empty"):
        load(person, repo, {"key": ""})


def test_webhook_is_hidden_in_repr(person: Path, repo: Path) -> None:
    found = load(person, repo, CORTEX_ALERT_WEBHOOK="https://host/s3cret").settings

    assert found.alert_webhook == "https://host/s3cret"
    assert "s3cret" not in repr(found)


# Laws and documents.

KEYS = st.sampled_from([setting.key for setting in SETTINGS] + ["mcp", "recall", "other", "a.b"])
VALUES = st.sampled_from(["1", "-1", "''", "'x'", "true", "1.5", "[]", "{}", "nan", "2026-01-01", "'memory'", "'a.db'"])


FILES = st.lists(st.tuples(KEYS, VALUES), max_size=4).map(lambda pairs: "\n".join(f"{k} = {v}" for k, v in pairs))


@given(FILES | st.text(max_size=80))
def test_any_file_gives_settings_or_an_error_that_names_it(tmp_path_factory: pytest.TempPathFactory, text: str) -> None:
    folder = tmp_path_factory.getbasetemp() / "any"
    folder.mkdir(exist_ok=True)
    (folder / ".cortex.toml").write_bytes(text.encode("utf-8", "replace"))

    try:
        said = str(settings.load(environ={"CORTEX_HOME": str(folder / "none")}, cwd=folder).db)
    except CortexError as error:
        said = error.message

    assert said.startswith(str(folder))


def test_every_setting_is_described_in_sentences() -> None:
    assert [setting.name for setting in SETTINGS if not re.fullmatch(r"[A-Z].{,120}\.", setting.about)] == []
