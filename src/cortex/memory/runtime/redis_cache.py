"""A query cache that the processes of one database share through Redis. It is optional if Redis is down.

Values in Redis are encrypted with a secret stored in the database. Access to Redis is therefore not enough to read
facts or inject results. Forgetting a fact replaces the secret, which makes all older values unreadable. The values are
then deleted.

Redis is called from a separate thread with its own event loop. Callers wait at most SHARED_WAIT_SECONDS. They do not
wait while the circuit breaker is open.
"""

import asyncio
import hashlib
import importlib
import logging
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from nacl import bindings
from nacl.exceptions import CryptoError

from cortex.base import limits, metrics
from cortex.base.system.circuit_breaker import Breaker
from cortex.base.version import __version__
from cortex.errors import Invalid, advise_extra

# Timeouts and concurrency limits of the shared cache.
SHARED_WAIT_SECONDS = 0.05
SHARED_EVICT_SECONDS = 5
SHARED_LISTEN_SECONDS = 60
SHARED_CONNECTIONS_MAX = 64
SHARED_WRITES_MAX = 32
SHARED_BYTES_MORE = 4 << 10
SHARED_SCAN = 1_000

logger = logging.getLogger("cortex.ops.shared")

_HITS, _MISSES = (metrics.CACHE_LOOKUPS.labels("shared", result) for result in ("hit", "miss"))
_NONCE = bindings.crypto_aead_xchacha20poly1305_ietf_NPUBBYTES


class RedisCache:
    """The Redis cache of the database that `file` identifies. `on_evict` runs when any process clears the cache."""

    def __init__(self, url: str, file: bytes, on_evict: Callable[[], object]) -> None:
        try:
            self._library: Any = importlib.import_module("redis.asyncio")
        except ImportError:
            raise Invalid("redis.url is set, but the package `redis` is not installed", advise_extra("redis")) from None
        self.breaker = Breaker()
        self._url = url
        self._prefix = f"cortex:{file.hex()}:"
        self._on_evict = on_evict
        self._loop = asyncio.new_event_loop()
        self._client: Any = None
        self._writing = 0
        self._tasks: set[asyncio.Task[None]] = set()
        self._thread = threading.Thread(target=self._run, name="cortex-shared", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._client = self._library.Redis.from_url(
            self._url,
            socket_timeout=SHARED_WAIT_SECONDS,
            socket_connect_timeout=SHARED_WAIT_SECONDS,
            max_connections=SHARED_CONNECTIONS_MAX,
            retry=None,
        )
        self._start_task(self._listen())
        self._loop.run_forever()
        self._loop.run_until_complete(self._shut_down())
        self._loop.close()

    def _start_task(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _shut_down(self) -> None:
        while self._tasks:
            for task in self._tasks:
                task.cancel()  # the library can swallow a cancellation while it connects
            await asyncio.wait(self._tasks, timeout=SHARED_WAIT_SECONDS)
        await self._client.aclose()

    def close(self) -> None:
        """Close all connections. Safe to call twice."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()

    async def get(self, question: bytes, secret: bytes) -> bytes | None:
        if self.breaker.state != "closed":
            self._probe()
            return None
        name = self._make_key(question, secret)
        bytes_max = limits.ANSWER_BYTES_MAX + SHARED_BYTES_MORE
        # Limit the read, because anyone with access to Redis may have written the value.
        encrypted = await asyncio.wrap_future(self._submit(lambda client: client.getrange(name, 0, bytes_max)))
        decrypted = decrypt(encrypted, name, secret) if encrypted else None
        (_MISSES if decrypted is None else _HITS).inc()
        return decrypted

    def put(self, question: bytes, secret: bytes, answer: bytes, seconds: float) -> None:
        """Cache a result for `seconds`, without waiting. The write is dropped if too many are in progress."""
        if self.breaker.state != "closed" or self._writing >= SHARED_WRITES_MAX:
            return
        name = self._make_key(question, secret)
        encrypted = encrypt(answer, name, secret)
        self._writing += 1
        done = self._submit(lambda client: client.set(name, encrypted, px=max(1, int(1000 * seconds))))
        done.add_done_callback(lambda _: self._on_write_done())

    def _on_write_done(self) -> None:
        self._writing -= 1

    def evict(self) -> bool:
        """Delete all cached results of this database, and tell the other processes to clear their local caches.

        Return False if Redis is unreachable. Blocks for up to SHARED_EVICT_SECONDS, so call it off the event loop.
        """
        done = asyncio.run_coroutine_threadsafe(self._delete(), self._loop)
        try:
            return done.result(SHARED_EVICT_SECONDS)
        except TimeoutError:
            done.cancel()
            return False

    async def _delete(self) -> bool:
        try:
            # Notify other processes first, so that they use the new secret for anything they cache from now on.
            await self._client.publish(self._prefix, "evict")
            names: list[bytes] = []
            async for name in self._client.scan_iter(match=f"{self._prefix}*", count=SHARED_SCAN):
                names.append(name)
                if len(names) >= SHARED_SCAN:
                    await self._client.unlink(*names)
                    names = []
            if names:
                await self._client.unlink(*names)
        except (self._library.RedisError, OSError) as error:
            self._record_failure(error)
            return False
        return True

    def _make_key(self, question: bytes, secret: bytes) -> str:
        """Return a query's Redis key. The key cannot be guessed from the query and differs between Cortex versions."""
        digest = hashlib.blake2b(question, key=secret, digest_size=16, person=__version__.encode()[:16])
        return self._prefix + digest.hexdigest()

    def _submit(self, command: Callable[[Any], Coroutine[Any, Any, Any]]) -> Future[Any]:
        async def run_command() -> Any:
            try:
                async with asyncio.timeout(SHARED_WAIT_SECONDS):
                    reply = await command(self._client)
            except (self._library.RedisError, OSError) as error:
                self._record_failure(error)
                return None
            self.breaker.record_success()
            return reply

        return asyncio.run_coroutine_threadsafe(run_command(), self._loop)

    def _record_failure(self, error: Exception) -> None:
        metrics.SHARED_FAILURES.labels().inc()
        self.breaker.record_failure()
        if self.breaker.state == "open":
            logger.warning("pausing the shared cache after an error: %s", error)

    def _probe(self) -> None:
        if self.breaker.allow_request():
            self._submit(lambda client: client.ping())

    async def _listen(self) -> None:
        """Listen for evictions by other processes, so that a forgotten fact leaves the local cache immediately."""
        while True:
            try:
                async with self._client.pubsub() as channel:
                    await channel.subscribe(self._prefix)
                    while True:
                        message = await channel.get_message(
                            ignore_subscribe_messages=True, timeout=SHARED_LISTEN_SECONDS
                        )
                        if message is not None:
                            self._on_evict()
            except self._library.RedisError, OSError:
                await asyncio.sleep(limits.BREAKER_PAUSE_SECONDS)


def encrypt(answer: bytes, name: str, secret: bytes) -> bytes:
    nonce = os.urandom(_NONCE)
    return nonce + bindings.crypto_aead_xchacha20poly1305_ietf_encrypt(answer, name.encode(), nonce, secret)


def decrypt(encrypted: bytes, name: str, secret: bytes) -> bytes | None:
    try:
        return bindings.crypto_aead_xchacha20poly1305_ietf_decrypt(
            encrypted[_NONCE:], name.encode(), encrypted[:_NONCE], secret
        )
    except CryptoError, ValueError, TypeError:
        return None
