"""`status` and `doctor` on PostgreSQL. Neither loads a user."""

import sys

import apsw

from cortex.admin import model_advice
from cortex.admin.database_file import Status
from cortex.admin.doctor import Check, Diagnosis, report_languages
from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.version import __version__
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.facts import counts
from cortex.memory.index.vector_query import PASSAGE
from cortex.postgres import api_keys
from cortex.postgres.connections import Connections
from cortex.settings import Settings
from cortex.trust.access.api_key_records import diagnose_expiry

# With more entries than this, the large tables are counted in a sample of about this size.
COUNTED_ENTRIES_MAX = 1_000_000
# The language check picks its texts from pages with about this many rows.
_SAMPLED_ROWS_MAX = 20_000

_DESCRIBE_STORE = (
    "SELECT current_setting('server_version'), current_database(), pg_database_size(current_database()), embedder,"
    " (SELECT max(number) FROM cortex.migration) FROM cortex.store"
)
_COUNT_USERS = "SELECT count(changed_at), count(*), coalesce(sum(size), 0)::bigint, max(ts) FROM cortex.chain"
_COUNT_PENDING = f"SELECT count(*) FROM cortex.pending WHERE task = {PASSAGE}"
# A page has few users, so the random salts choose among the rows of many pages.
_SAMPLE_TEXTS = (
    f"SELECT left(content, {counts.SAMPLE_CHARS}) FROM cortex.revision TABLESAMPLE SYSTEM ({{}}) REPEATABLE (0)"
    f" WHERE retired_at IS NULL ORDER BY salt LIMIT {counts.SAMPLE_FACTS}"
)
_READ_STATE = (
    "SELECT current_setting('server_version'), current_setting('transaction_read_only') = 'on',"
    " extract(epoch FROM clock_timestamp())::float8"
)


def read_status(connections: Connections) -> Status:
    [(version, name, size_bytes, embedder, schema)] = connections.fetch(_DESCRIBE_STORE)
    [(users, chains, entries, last_entry_at)] = connections.fetch(_COUNT_USERS)
    [(pending,)] = connections.fetch(_COUNT_PENDING)
    share = COUNTED_ENTRIES_MAX / max(entries, COUNTED_ENTRIES_MAX)

    def count_rows(table: str, condition: str = "true") -> int:
        query = f"SELECT count(*) FROM cortex.{table} TABLESAMPLE SYSTEM ({100 * share}) WHERE {condition}"
        return round(int(connections.fetch(query)[0][0]) / share)

    return Status(
        version=__version__,
        sqlite=apsw.sqlite_lib_version(),
        postgres=version,
        path=name,
        bytes=size_bytes,
        log_bytes=0,
        schema=schema,
        project="",
        facts=count_rows("revision", "retired_at IS NULL"),
        revisions=count_rows("revision"),
        projects=users,
        forgotten=count_rows("entry", "kind = 'erase'"),
        unscrubbed=0,
        origin=None,
        origins=chains,
        entries=entries,
        checkpoints=chains,
        last_entry_at=last_entry_at,
        last_activity_at=last_entry_at,
        embedder=embedder,
        vectors=count_rows("vector", f"kind = {PASSAGE}"),
        pending=pending,
        trouble=None,
        votes_log=None,
        verified=[],
    )


def diagnose(
    connections: Connections, settings: Settings, embedder: EmbedderHandle, learning: list[Check]
) -> Diagnosis:
    """Check an open store. Opening it has checked the schema, the signing key and the name of the embedding model."""
    [(version, is_read_only, server_seconds)] = connections.fetch(_READ_STATE)
    skew_seconds = abs(times.to_micros(times.now()) / 1e6 - server_seconds)
    versions = f"Cortex {__version__}, Python {sys.version.split()[0]}, PostgreSQL {version}"
    advice = model_advice.advise_on_model(settings, embedder.name, None, lambda: _estimate_foreign_share(connections))
    checks = [
        Check(name="version", ok=True, found=versions, hint=""),
        _check_access(is_read_only=is_read_only),
        _check_clock(skew_seconds),
        _check_embeddings(connections, embedder),
        report_languages("languages", advice),
        *learning,
    ]
    with api_keys.edit_keys(connections) as keys:
        if expiry := diagnose_expiry(keys.tx, times.now()):
            checks.append(Check(name="API keys", ok=not expiry[1], found=expiry[0], hint=expiry[1]))
    return Diagnosis(ok=all(check.ok for check in checks), checks=checks)


def _estimate_foreign_share(connections: Connections) -> float:
    [(_, _, entries, _)] = connections.fetch(_COUNT_USERS)
    percent = 100 * _SAMPLED_ROWS_MAX / max(entries, _SAMPLED_ROWS_MAX)
    rows = connections.fetch(_SAMPLE_TEXTS.format(percent))
    return counts.measure_foreign_share([text for (text,) in rows])


def _check_access(*, is_read_only: bool) -> Check:
    if is_read_only:
        hint = "check its free space and its setting `default_transaction_read_only`"
        return Check(name="database", ok=False, found="PostgreSQL can be read, but not written", hint=hint)
    return Check(name="database", ok=True, found="writable, with the current schema and this signing key", hint="")


def _check_clock(skew_seconds: float) -> Check:
    is_close = skew_seconds <= limits.CLOCK_STEP_SECONDS
    hint = "" if is_close else "synchronize the clocks of all hosts"
    return Check(name="clock", ok=is_close, found=f"{skew_seconds:.1f} s away from PostgreSQL's", hint=hint)


def _check_embeddings(connections: Connections, embedder: EmbedderHandle) -> Check:
    [(pending,)] = connections.fetch(_COUNT_PENDING)
    backlog = f"{format_count(pending, 'text')} not embedded yet"
    if embedder.unwanted:
        return Check(name="embeddings", ok=True, found=f"turned off on this host; {backlog}", hint="")
    if cause := embedder.explain_unavailable():
        return Check(
            name="embeddings", ok=True, found=f"only full-text search works; {backlog}", hint=cause, warning=True
        )
    hint = "a host embeds them after their user's next request" if pending else ""
    return Check(name="embeddings", ok=True, found=f"{embedder.name}; {backlog}", hint=hint)
