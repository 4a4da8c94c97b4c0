"""The connection pool, and PostgreSQL's errors as Cortex's.

Nothing here keeps state in a server session, so a pooler may run each transaction on another connection.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TypeAlias

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict
from psycopg_pool import ConnectionPool, PoolClosed, PoolTimeout

from cortex.errors import CortexError, Forbidden, Invalid, Unauthenticated, Unavailable

POSTGRES_CONNECTIONS_MAX = 8
CONNECT_SECONDS = 5
# The pool doubles its pause between attempts. Starting over after this time lets it notice a failover soon.
_RECONNECT_SECONDS = 2
_RETRY_AFTER_MS = 1_000

# The URL can override each of these.
_DEFAULTS = {
    "application_name": "cortex",
    "connect_timeout": CONNECT_SECONDS,
    "target_session_attrs": "read-write",
    "keepalives_idle": 10,
    "keepalives_interval": 5,
    "tcp_user_timeout": 30_000,
}
# libpq would take a part of a password with `@` or `/` for the host or the database, and quote it in its errors.
_UNAMBIGUOUS_ADDRESS = re.compile(r"([^@/?]*@)?[^@]*")

Connection: TypeAlias = psycopg.Connection[tuple[Any, ...]]


class Connections:
    """The connections of one process. They are in autocommit mode."""

    def __init__(self, url: str) -> None:
        self._options: dict[str, Any] = _DEFAULTS | _parse_url(url) | {"client_encoding": "UTF8"}
        self._options |= {"autocommit": True, "prepare_threshold": None}
        self._pool: ConnectionPool[Connection] = ConnectionPool(
            kwargs=self._options,
            min_size=0,
            max_size=POSTGRES_CONNECTIONS_MAX,
            timeout=CONNECT_SECONDS,
            reconnect_timeout=_RECONNECT_SECONDS,
            num_workers=1,
            name="cortex",
            open=True,
        )

    def connect(self) -> Connection:
        """Open a connection outside the pool. The pool would retry, and hide the reason for a failure."""
        try:
            return psycopg.connect(**self._options)
        except psycopg.Error as error:
            raise _explain_refusal(error) from None

    @contextmanager
    def borrow(self) -> Iterator[Connection]:
        """Lend a connection. A transaction that is still open at the end is rolled back."""
        connection = self._pool.getconn()
        try:
            yield connection
        except psycopg.Error as error:
            if is_lost_connection(error):  # The idle connections lead to the same server.
                connection.close()
                self._pool.drain()
            raise
        finally:
            _end_transaction(connection)
            self._pool.putconn(connection)

    def fetch(self, query: str, parameters: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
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

    def _fetch_once(self, query: str, parameters: tuple[Any, ...]) -> list[tuple[Any, ...]]:
        with self.borrow() as connection:
            return connection.execute(query, parameters).fetchall()


def is_lost_connection(error: psycopg.Error) -> bool:
    """Check whether the server has gone away or has become a standby."""
    if isinstance(error, PoolTimeout | PoolClosed):
        return False
    if error.sqlstate is None:
        return isinstance(error, psycopg.OperationalError)
    return error.sqlstate.startswith(("08", "57P")) or isinstance(error, errors.ReadOnlySqlTransaction)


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
        return Invalid("the memory is closed", "open it again")
    if isinstance(error, PoolTimeout):
        return Unavailable(
            f"cannot get a connection to PostgreSQL within {CONNECT_SECONDS} s",
            "check that the server is running and accepts connections, then try again",
            _RETRY_AFTER_MS,
        )
    if isinstance(error, errors.LockNotAvailable):
        return make_busy_error()
    reason = describe_error(error)
    if isinstance(error, errors.InsufficientPrivilege):
        return Forbidden(f"PostgreSQL refused access: {reason}", "make this role the owner of a schema named `cortex`")
    if is_lost_connection(error):
        return Unavailable(f"lost the connection to PostgreSQL: {reason}", "try again", _RETRY_AFTER_MS)
    return Unavailable(f"PostgreSQL failed: {reason}", "see the server's log")


def make_busy_error() -> Unavailable:
    return Unavailable("another request is still using this user's memory", "try again", _RETRY_AFTER_MS)


def _explain_refusal(error: psycopg.Error) -> CortexError:
    reason = describe_error(error).removeprefix("connection failed: ")
    # libpq reports no error code for a failed connection.
    if "authentication failed" in reason or "no password supplied" in reason:
        return Unauthenticated(f"cannot sign in to PostgreSQL: {reason}", "check the user and the password in the URL")
    return Unavailable(f"cannot connect to PostgreSQL: {reason}", "check the URL, and that the server is running")


def _end_transaction(connection: Connection) -> None:
    try:
        connection.rollback()
    except psycopg.Error:
        connection.close()  # The server rolls back, and the pool replaces the connection.


def _parse_url(url: str) -> dict[str, Any]:
    """Return the connection's parameters. An error never quotes the URL."""
    address = url.partition("://")[2]
    try:
        options = conninfo_to_dict(f"postgresql://{address}")
    except (psycopg.Error, UnicodeError):
        options = None
    if options is not None and _UNAMBIGUOUS_ADDRESS.fullmatch(address):
        ports = str(options.get("port", ""))
        if re.fullmatch(r"[0-9,]*", ports):
            return options
    raise Invalid(
        "invalid PostgreSQL URL",
        "use postgresql://USER:PASSWORD@HOST:PORT/DATABASE with only libpq's parameters,"
        " and percent-encode any `@`, `/`, `?`, `%` or space in a name or the password",
    )
