"""Reads, stores and votes through the public Python client, on a fixed schedule."""

import asyncio
import math
import time
import uuid
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

from cortex.bench.cluster.local_node import LocalNode
from cortex.client.api import Cortex
from cortex.errors import CortexError, NotFound

# Low enough that three nodes, their etcd and the clients leave CPU time for a recovery on two shared cores.
REQUESTS_PER_SECOND = 10
# A request that takes longer counts as failed, although the client would keep waiting.
PATIENCE_SECONDS = 30
PROJECT = "cluster"

# Clients are replaced this often. The balancer's cookie keeps a client on the node that it failed over to, so without
# new clients a later fault could hit a node that serves no requests.
_CLIENT_SECONDS = 20
# The length shares no factor with the number of clients, so each client sends every kind.
_KINDS = ("search", "store", "show", "vote", "read votes")


@dataclass
class ScheduledRequest:
    """One request. `marker` identifies a write in the database, even if a retry applied it twice under two ids."""

    kind: str
    due: float
    end: float = math.inf
    marker: tuple[str, ...] = ()
    error: str = ""


async def send_requests(
    clients: Sequence[LocalNode], facts: Sequence[str], home: Path, is_finished: Callable[[], bool]
) -> list[ScheduledRequest]:
    """Start each request when it is due, however many are still waiting. Otherwise an outage would count only once."""
    requests: list[ScheduledRequest] = []
    started = time.monotonic()

    async def send_part(numbers: range) -> None:
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            memories = [
                await stack.enter_async_context(Cortex(client.url, key=client.key, project=PROJECT, home=home))
                for client in clients
            ]
            for number in numbers:
                turn, place = divmod(number, len(_KINDS))
                request = ScheduledRequest(_KINDS[place], started + number / REQUESTS_PER_SECOND)
                await asyncio.sleep(request.due - time.monotonic())
                if is_finished():
                    break
                requests.append(request)
                # Each agent votes once on each fact.
                agent, fact = divmod(turn, len(facts))
                memory = memories[number % len(memories)]
                tasks.create_task(_record_outcome(memory, request, facts[fact], f"voter{agent}"))
            else:
                parts.create_task(send_part(range(numbers.stop, numbers.stop + len(numbers))))

    async with asyncio.TaskGroup() as parts:
        parts.create_task(send_part(range(_CLIENT_SECONDS * REQUESTS_PER_SECOND)))
    return requests


async def _record_outcome(memory: Cortex, request: ScheduledRequest, fact: str, agent: str) -> None:
    try:
        async with asyncio.timeout(request.due + PATIENCE_SECONDS - time.monotonic()):
            await _send(memory, request, fact, agent)
    except CortexError as error:
        request.error = error.message
    except TimeoutError:
        request.error = f"no response within {PATIENCE_SECONDS} s"
    request.end = time.monotonic()


async def _send(memory: Cortex, request: ScheduledRequest, fact: str, agent: str) -> None:
    match request.kind:
        case "search":
            if not await memory.search("service replicas"):
                raise NotFound("a search found none of the initial facts")
        case "show":
            await memory.show(fact)
        case "read votes":
            await memory.votes(fact, consistency="linearizable")
        case "store":
            content = f"Job {uuid.uuid4().hex[:12]} has finished"
            request.marker = (content,)
            await memory.store(content)
        case "vote":
            request.marker = (fact, agent)
            await memory.vote(fact, 1, agent=agent)
