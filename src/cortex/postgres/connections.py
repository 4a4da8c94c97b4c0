"""The connection pool, and PostgreSQL's errors as Cortex's.

Nothing here keeps state in a server session, so a pooler may run each transaction on another connection.
"""

import re
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Self

import psycopg
from psycopg import errors
from psycopg.abc import Params
from psycopg.conninfo import conninfo_to_dict
from psycopg_pool import ConnectionPool, PoolClosed, PoolTimeout

from cortex.base.system import forks
from cortex.errors import CortexError, Forbidden, Invalid, Unauthenticated, Unavailable, make_closed_error

POSTGRES_CONNECTIONS_MAX = 8
CONNECT_SECONDS = 5
# The pool doubles its pause between attempts. Starting over after this time lets it notice a failover soon.
_RECONNECT_SECONDS = 1
_RETRY_AFTER_MS = 1_000
_TRANSACTION_TIMEOUT_VERSION = 170_000
# The SQLSTATEs of a failed connection, a shutdown, and the two time limits of a transaction.
_DISCONNECTION_CODES = ("08", "57P", "25P03", "25P04")

# The URL can override each of these.
_DEFAULTS = {
    "application_name": "cortex",
    "connect_timeout": CONNECT_SECONDS,
    "target_session_attrs": "primary",
    "keepalives_idle": 10,
    "keepalives_interval": 5,
    "tcp_user_timeout": 30_000,
}
# libpq would take a part of a password with `@` or `/` for the host or the database, and quote it in its errors.
# The same holds for a parameter that precedes the `?`.
_UNAMBIGUOUS_ADDRESS = re.compile(r"([^@/?]*@)?[^@?=]*(\?[^@]*)?")
_QUOTED_NAME = re.compile(r"""( for \w+)? ("[^"]*"|'[^']*')""")
_CONNECT_HINT = "check the URL, and the server's status and connection limit"

Connection = psycopg.Connection[tuple[Any, ...]]


class _ReportingConnection(Connection):
    """A connection that passes the outcome of connecting to the option `report`."""

    @classmethod
    def connect(cls, *arguments: Any, **options: Any) -> Self:
        report: Callable[[psycopg.Error | None], None] = options.pop("report")
        with forks.GATE.delay_fork():  # a child that was forked meanwhile would inherit OpenSSL's locks
            try:
                connection = super().connect(*arguments, **options)
            except psycopg.Error as error:
                report(error)
                raise
            report(None)
            is_read_only = connection.info.parameter_status("default_transaction_read_only") == "on"
            if is_read_only and options["target_session_attrs"] == "primary":
                # A switchover may leave the old primary read-only. If no other host takes writes, reads go on here.
                options["target_session_attrs"] = "read-write"
                with suppress(psycopg.Error):
                    writable = super().connect(*arguments, **options)
                    connection.close()
                    return writable
            return connection


class Connections:
    """The connections of one process. They are in autocommit mode."""

    def __init__(self, url: str) -> None:
        self._options: dict[str, Any] = _DEFAULTS | _parse_url(url) | {"client_encoding": "UTF8"}
        self._options |= {"autocommit": True, "prepare_threshold": None}
        self._borrowed: set[Connection] = set()
        # Why the pool's latest attempt to connect failed. The pool itself only logs that.
        self._refusal = ""
        self._pool: ConnectionPool[Connection] = ConnectionPool(
            connection_class=_ReportingConnection,
            kwargs=self._options | {"report": self._record_attempt},
            min_size=0,
            max_size=POSTGRES_CONNECTIONS_MAX,
            reconnect_timeout=_RECONNECT_SECONDS,
            num_workers=1,
            name="cortex",
            open=True,
        )

    def connect(self) -> Connection:
        """Open a connection outside the pool, which would retry after a failure."""
        try:
            return _ReportingConnection.connect(**self._options, report=self._record_attempt)
        except psycopg.Error as error:
            raise _explain_refusal(error) from None
        except UnicodeError:
            raise Invalid("invalid PostgreSQL URL", "check its host name") from None

    @contextmanager
    def borrow(self) -> Iterator[Connection]:
        """Lend a connection. A transaction that is still open at the end is rolled back."""
        connection = self._wait_for_connection()
        self._borrowed.add(connection)
        try:
            yield connection
        except psycopg.Error as error:
            if is_lost_connection(error):  # The idle connections lead to the same server.
                connection.close()
                self._pool.drain()
            raise
        finally:
            _end_transaction(connection)
            self._borrowed.remove(connection)
            self._pool.putconn(connection)

    def fetch(self, query: str, parameters: Params = ()) -> list[tuple[Any, ...]]:
        """Run a query that is safe to repeat, on a new connection if the first one was lost."""
        with translate_errors():
            try:
                return self._fetch_once(query, parameters)
            except psycopg.Error as error:
                if not is_lost_connection(error):
                    raise
            return self._fetch_once(query, parameters)

    def close(self) -> None:
        self._pool.close()

    def disconnect(self) -> None:
        """Close the pool, and cut the connections in use. A cancelled commit would instead report success."""
        self.close()
        for connection in self._borrowed.copy():
            with suppress(OSError, psycopg.Error), socket.socket(fileno=socket.dup(connection.fileno())) as duplicate:
                duplicate.shutdown(socket.SHUT_RDWR)

    def describe_refusal(self) -> str:
        """Return the end of a message about a timeout: the cause, if the latest attempt to connect has failed."""
        return f" ({self._refusal})" if self._refusal else ""

    def _record_attempt(self, error: psycopg.Error | None) -> None:
        # A server's clients may see this before they are authenticated, so it names no host, role or database.
        self._refusal = "" if error is None else _QUOTED_NAME.sub("", _find_cause(error).rpartition("failed: ")[2])

    def _wait_for_connection(self) -> Connection:
        deadline = time.monotonic() + CONNECT_SECONDS
        while True:  # A pool that has given up starts over only for a new request.
            try:
                return self._pool.getconn(_RECONNECT_SECONDS)
            except PoolTimeout:
                if time.monotonic() >= deadline:
                    message = f"cannot get a connection to PostgreSQL within {CONNECT_SECONDS} s"
                    raise PoolTimeout(message + self.describe_refusal()) from None

    def _fetch_once(self, query: str, parameters: Params) -> list[tuple[Any, ...]]:
        with forks.GATE.delay_fork(), self.borrow() as connection:
            return connection.execute(query, parameters).fetchall()


def begin_locking(connection: Connection, wait_seconds: int, hold_seconds: int) -> None:
    """Begin a transaction that the server ends if this host freezes, so that other hosts get its locks."""
    limits = {"idle_in_transaction_session_timeout": hold_seconds}
    # A session does not count as idle while the host has a large result to read, or is in the middle of a pipeline.
    limits["tcp_user_timeout"] = hold_seconds
    if connection.info.server_version >= _TRANSACTION_TIMEOUT_VERSION:
        limits["transaction_timeout"] = wait_seconds + hold_seconds
    set_limits = "; ".join(f"SET LOCAL {name} = '{seconds}s'" for name, seconds in limits.items())
    # A stricter isolation level would hide the work of the host that held a lock before.
    connection.execute(f"BEGIN ISOLATION LEVEL READ COMMITTED; {set_limits}")
    # Citus sends this whole string to the worker, which would log a warning if it included the BEGIN.
    connection.execute(f"SET LOCAL citus.propagate_set_commands = 'local'; SET LOCAL lock_timeout = '{wait_seconds}s'")


def is_lost_connection(error: psycopg.Error) -> bool:
    """Check whether the server has gone away, has ended the session or has become a standby."""
    if isinstance(error, PoolTimeout | PoolClosed):
        return False
    if error.sqlstate is None:
        return isinstance(error, psycopg.OperationalError)
    return error.sqlstate.startswith(_DISCONNECTION_CODES) or isinstance(error, errors.ReadOnlySqlTransaction)


@contextmanager
def translate_errors() -> Iterator[None]:
    try:
        yield
    except psycopg.Error as error:
        raise _translate(error) from None


def describe_error(error: psycopg.Error) -> str:
    """Return the first line of an error. Its details may quote a user's text."""
    return " ".join((error.diag.message_primary or str(error)).partition("\n")[0].split())


def _translate(error: psycopg.Error) -> CortexError:
    if isinstance(error, PoolClosed):
        return make_closed_error()
    if isinstance(error, PoolTimeout):
        return Unavailable(str(error), f"try again; if it lasts, {_CONNECT_HINT}", _RETRY_AFTER_MS)
    if isinstance(error, errors.LockNotAvailable):
        return make_busy_error()
    reason = describe_error(error)
    if isinstance(error, errors.InsufficientPrivilege):
        return Forbidden(
            f"PostgreSQL refused access: {reason}",
            "make this role the owner of a schema named `cortex` and its tables,"
            " and grant it USAGE on pgvector's schema",
        )
    if isinstance(error, errors.ReadOnlySqlTransaction):
        return Unavailable(
            f"PostgreSQL is read-only: {reason}",
            "check its free storage and `default_transaction_read_only`, or wait for a failover to finish",
            _RETRY_AFTER_MS,
        )
    if is_lost_connection(error):
        return Unavailable(f"lost the connection to PostgreSQL: {reason}", "try again", _RETRY_AFTER_MS)
    return Unavailable(f"PostgreSQL failed: {reason}", "see the server's log")


def make_busy_error() -> Unavailable:
    return Unavailable("another request is still using this user's memory", "try again", _RETRY_AFTER_MS)


def _explain_refusal(error: psycopg.Error) -> CortexError:
    # libpq reports no error code for a failed connection. The message has a line for each host of the URL.
    if refusal := re.search(r"(\w+ authentication failed|no password supplied).*", str(error)):
        return Unauthenticated(
            f"cannot sign in to PostgreSQL: {refusal[0]}", "check the user and the password in the URL"
        )
    return Unavailable(f"cannot connect to PostgreSQL: {_find_cause(error)}", _CONNECT_HINT)


def _find_cause(error: psycopg.Error) -> str:
    """Return why a connection failed. A server's own refusal says more than the failure of the URL's other hosts."""
    refusal = re.search(r"FATAL: +(.*)", str(error))
    return refusal[1] if refusal else describe_error(error).removeprefix("connection failed: ")


def _end_transaction(connection: Connection) -> None:
    try:
        connection.rollback()
    except psycopg.Error:
        connection.close()  # The server rolls back, and the pool replaces the connection.


def _parse_url(url: str) -> dict[str, Any]:
    """Return the connection's parameters. An error quotes at most the names of parameters."""
    address = url.partition("://")[2]
    try:
        options = conninfo_to_dict(f"postgresql://{address}")
    except psycopg.Error, UnicodeError:
        options = None
    if options is not None and "\0" not in address and _UNAMBIGUOUS_ADDRESS.fullmatch(address):
        ports = str(options.get("port", ""))
        if re.fullmatch(r"[0-9,]*", ports):
            return options
    if options is None and (names := _list_refused_parameters(address)):
        raise Invalid(
            f"invalid PostgreSQL URL: libpq does not accept the parameter {' or '.join(names)}",
            "remove it if it is meant for another library, such as Prisma; Cortex always uses the schema `cortex`",
        )
    raise Invalid(
        "invalid PostgreSQL URL",
        "use postgresql://USER:PASSWORD@HOST:PORT/DATABASE with only libpq's parameters,"
        " and percent-encode any `@`, `/`, `?`, `%`, `=` or space in a name or the password",
    )


def _list_refused_parameters(address: str) -> list[str]:
    """Name the parameters that libpq refuses, except any that may be part of a password with an unencoded `&`."""
    if not _UNAMBIGUOUS_ADDRESS.fullmatch(address):
        return []
    names = []
    for parameter in address.partition("?")[2].split("&"):
        name, separator, _ = parameter.partition("=")
        if "password" in name.lower() or not (separator and name.isidentifier()):
            break
        try:
            conninfo_to_dict(f"postgresql://?{parameter}")
        except psycopg.Error, UnicodeError:
            names.append(f"`{name}`")
    return names
