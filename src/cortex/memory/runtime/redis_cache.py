"""Answers that the processes of one file share through Redis. Without it, or while it is down, each has its own alone.

What lies in Redis is locked with a secret that stands in the file, not by a key beside it: whoever reads Redis reads no
fact, and whoever writes there cannot plant an answer. Forgetting a fact changes the secret, so that from that commit on
nobody can read what was kept before, and deletes it.

Redis is asked on an event loop of its own, in a thread: callers wait for it at most SHARED_WAIT_SECONDS, and not at all
while the breaker is open.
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
from cortex.errors import Invalid

# The cache that processes share: how long an answer waits for it, and forgetting; what is under way at once.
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
    """The answers of one file in Redis. `file` names it there; `evicted` is called when any process let go of them."""

    def __init__(self, url: str, file: bytes, evicted: Callable[[], object]) -> None:
        try:
            self._library: Any = importlib.import_module("redis.asyncio")
        except ImportError:
            raise Invalid(
                "redis.url is set, and the package `redis` is not installed", "pip install 'cortex-memory[redis]'"
            ) from None
        self.breaker = Breaker()
        self._url = url
        self._prefix = f"cortex:{file.hex()}:"
        self._evicted = evicted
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
        self._keep(self._listen())
        self._loop.run_forever()
        self._loop.run_until_complete(self._end())
        self._loop.close()

    def _keep(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _end(self) -> None:
        while self._tasks:
            for task in self._tasks:
                task.cancel()  # the library loses one now and then, where it comes while it connects
            await asyncio.wait(self._tasks, timeout=SHARED_WAIT_SECONDS)
        await self._client.aclose()

    def close(self) -> None:
        """Let go of every connection. Safe to call twice."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()

    async def get(self, question: bytes, secret: bytes) -> bytes | None:
        """What was kept under a question; None where there is nothing, or nothing that this secret locked."""
        if self.breaker.state != "closed":
            self._try()
            return None
        name = self._name(question, secret)
        most = limits.ANSWER_BYTES_MAX + SHARED_BYTES_MORE
        # Only so much of it is read: anybody may have written there.
        found = await asyncio.wrap_future(self._ask(lambda client: client.getrange(name, 0, most)))
        opened = _opened(found, name, secret) if found else None
        (_MISSES if opened is None else _HITS).inc()
        return opened

    def put(self, question: bytes, secret: bytes, answer: bytes, seconds: float) -> None:
        """Keep an answer for so long. Nobody waits for it; what is too much at once is left out."""
        if self.breaker.state != "closed" or self._writing >= SHARED_WRITES_MAX:
            return
        name = self._name(question, secret)
        locked = _locked(answer, name, secret)
        self._writing += 1
        done = self._ask(lambda client: client.set(name, locked, px=max(1, int(1000 * seconds))))
        done.add_done_callback(lambda _: self._written())

    def _written(self) -> None:
        self._writing -= 1

    def evict(self) -> bool:
        """Delete every answer of this file, and tell the other processes to let go of theirs.

        False where Redis cannot be reached. Blocks for up to SHARED_EVICT_SECONDS: to be called off the event loop.
        """
        done = asyncio.run_coroutine_threadsafe(self._delete(), self._loop)
        try:
            return done.result(SHARED_EVICT_SECONDS)
        except TimeoutError:
            done.cancel()
            return False

    async def _delete(self) -> bool:
        try:
            # Told first: what another process keeps from now on is locked with the new secret.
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
            self._failed(error)
            return False
        return True

    def _name(self, question: bytes, secret: bytes) -> str:
        """Where the answer lies: not to be guessed from the question. Other versions of Cortex answer otherwise."""
        told = hashlib.blake2b(question, key=secret, digest_size=16, person=__version__.encode()[:16])
        return self._prefix + told.hexdigest()

    def _ask(self, command: Callable[[Any], Coroutine[Any, Any, Any]]) -> "Future[Any]":
        async def asked() -> Any:
            try:
                async with asyncio.timeout(SHARED_WAIT_SECONDS):
                    found = await command(self._client)
            except (self._library.RedisError, OSError) as error:
                self._failed(error)
                return None
            self.breaker.succeeded()
            return found

        return asyncio.run_coroutine_threadsafe(asked(), self._loop)

    def _failed(self, error: Exception) -> None:
        metrics.SHARED_FAILURES.labels().inc()
        self.breaker.failed()
        if self.breaker.state == "open":
            logger.warning("the shared cache is left alone for a while: %s", error)

    def _try(self) -> None:
        """Look whether Redis is back, while nobody waits for it."""
        if self.breaker.allows():
            self._ask(lambda client: client.ping())

    async def _listen(self) -> None:
        """Hear when another process forgets a fact: what is in memory here is to go at once."""
        while True:
            try:
                async with self._client.pubsub() as channel:
                    await channel.subscribe(self._prefix)
                    while True:
                        heard = await channel.get_message(ignore_subscribe_messages=True, timeout=SHARED_LISTEN_SECONDS)
                        if heard is not None:
                            self._evicted()
            except (self._library.RedisError, OSError):
                await asyncio.sleep(limits.BREAKER_PAUSE_SECONDS)


def _locked(answer: bytes, name: str, secret: bytes) -> bytes:
    nonce = os.urandom(_NONCE)
    return nonce + bindings.crypto_aead_xchacha20poly1305_ietf_encrypt(answer, name.encode(), nonce, secret)


def _opened(found: bytes, name: str, secret: bytes) -> bytes | None:
    """What was locked; None where somebody else wrote it, or changed it."""
    try:
        return bindings.crypto_aead_xchacha20poly1305_ietf_decrypt(
            found[_NONCE:], name.encode(), found[:_NONCE], secret
        )
    except (CryptoError, ValueError, TypeError):
        return None
