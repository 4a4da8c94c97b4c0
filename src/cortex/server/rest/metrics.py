"""The `/metrics` endpoint, in Prometheus formats."""

import asyncio
import platform
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import apsw
from prometheus_client import ProcessCollector, make_wsgi_app
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.registry import Collector
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from cortex.admin.backup_status import BackupStatus, read_backup_status
from cortex.app import App
from cortex.base import metrics, times
from cortex.base.system.files import stat_or_none
from cortex.base.version import __version__
from cortex.db.connect import Tx
from cortex.errors import CortexError, Forbidden, NotFound
from cortex.ledger import chain
from cortex.memory.background import backlog
from cortex.memory.gate.filters import build_system_filters
from cortex.server import problems
from cortex.server.authentication import Authenticator, Headers
from cortex.server.request_info import decode_headers, is_local, request_info
from cortex.trust.admission import checker
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess
from cortex.trust.ops.verification import run_history
from cortex.trust.votes import log as votes

METRICS_READ_SECONDS = 1


class MetricsPart:
    """The ASGI app for GET /metrics. Local requests need no API key, and remote ones need a key for all projects."""

    def __init__(self, app: App, authenticator: Authenticator) -> None:
        self._app = app
        self._authenticator = authenticator
        database = app.context.database
        record_build()
        metrics.WRITES_WAITING.labels().follow(lambda: database.writes_waiting)
        metrics.READS_WAITING.labels().follow(lambda: database.reads_waiting)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            answer = await self._answer(scope)
        except CortexError as error:
            answer = problems.build_response(scope, error)
        await answer(scope, receive, send)

    async def _answer(self, scope: Scope) -> Response:
        headers = decode_headers(scope["headers"])
        check_request(scope, self._authenticator.admit(headers) if needs_key(scope, headers) else None)
        if metrics.workers is not None:
            await metrics.workers.refresh()
        await self._update_database_metrics()
        _set_backup_metrics(read_backup_status(self._app.context.settings))
        return encode_metrics(headers)

    async def _update_database_metrics(self) -> None:
        """Update the database metrics. If the read fails or times out, omit them rather than report stale values."""
        path = self._app.context.database.path
        for name, file in (("database", path), ("log", Path(f"{path}-wal"))):
            metrics.FILE_BYTES.labels(name).set(getattr(stat_or_none(file), "st_size", 0))
        try:
            metrics.DISK_FREE.labels().set(shutil.disk_usage(path.parent).free)
        except OSError:
            metrics.DISK_FREE.clear()
        try:
            async with asyncio.timeout(METRICS_READ_SECONDS):
                entries, verified, pending, proposed = await self._app.context.database.read(_read_statistics)
        except CortexError, TimeoutError:
            metrics.LEDGER_ENTRIES.clear()
            metrics.EMBEDDING_PENDING.clear()
            metrics.PROPOSALS_WAITING.clear()
            return
        for log, size in entries.items():
            metrics.LEDGER_ENTRIES.labels(log).set(size)
        for log, at in verified.items():
            metrics.LAST_VERIFICATION.labels(log).set(at)
        metrics.EMBEDDING_PENDING.labels().set(pending)
        metrics.PROPOSALS_WAITING.labels().set(proposed)


def record_build() -> None:
    metrics.BUILD.labels(__version__, platform.python_version(), apsw.sqlite_lib_version()).set(1)


def needs_key(scope: Scope, headers: Headers) -> bool:
    return "authorization" in headers or not is_local(scope, headers)


def check_request(scope: Scope, admitted: ApiKeyAccess | None) -> None:
    if admitted is not None:
        request_info(scope).key = admitted.grant.key
        if not admitted.grant.has_all_projects:
            raise Forbidden(
                f"the metrics cover all projects, but {admitted.grant.credential} is limited to some",
                "use a key with access to all projects",
            )
    if scope["method"] not in {"GET", "HEAD"} or scope["path"] != "/metrics":
        raise NotFound("not found: use GET /metrics")


def encode_metrics(headers: Headers) -> Response:
    # The library negotiates the format only in its applications. The ASGI one would send no Content-Length.
    application = make_wsgi_app(_MetricsCollector())
    request = {"REQUEST_METHOD": "GET", "PATH_INFO": "/metrics", "HTTP_ACCEPT": headers.get("accept", "")}
    response_headers: dict[str, str] = {}
    body = application(request, lambda _status, pairs: response_headers.update(pairs))
    return Response(b"".join(body), headers=response_headers)


def _set_backup_metrics(status: BackupStatus | None) -> None:
    metrics.BACKUP_FAILED.labels().set(int(status is not None and status.error is not None))
    metrics.LAST_BACKUP.clear()
    if status is not None and status.succeeded_at is not None:
        metrics.LAST_BACKUP.labels().set(times.to_micros(status.succeeded_at) / 1e6)


def _read_statistics(tx: Tx) -> tuple[dict[str, int], dict[str, float], int, int]:
    """Return each ledger's size and last verification time, and the numbers of pending embeddings and proposals."""
    facts = chain.find_active_log(tx)
    cast = votes.read_state(tx)
    entries = {"transactions": facts.size if facts else 0, "votes": cast.size if cast else 0}
    verified = {run.log: times.to_micros(run.at) / 1e6 for run in run_history.list_last_runs(tx) if run.damaged is None}
    waiting = checker.count_waiting(tx, build_system_filters(None), times.now())
    return entries, verified, backlog.count_pending(tx), waiting


class _MetricsCollector(Collector):
    """A collector for the metrics in `cortex.base.metrics` and the standard process metrics."""

    def collect(self) -> Iterable[Any]:
        for metric in metrics.METRICS.values():
            yield _to_metric_family(metric.add_up())
        totals = {} if metrics.workers is None else metrics.workers.add_up_processes()
        for family in ProcessCollector(registry=None).collect():
            family.samples = [sample._replace(value=totals.get(sample.name, sample.value)) for sample in family.samples]
            yield family


def _to_metric_family(metric: metrics.Metric[Any]) -> Any:
    if metric.kind == "histogram":
        family = HistogramMetricFamily(metric.name, metric.about, labels=metric.label_names)
        for labels, values in list(metric.series.items()):
            counts, total = values.read()
            buckets = [("+Inf" if bound == float("inf") else str(bound), count) for bound, count in counts]
            family.add_metric(labels, buckets, total)
        return family
    kind = CounterMetricFamily if metric.kind == "counter" else GaugeMetricFamily
    numbers = kind(metric.name, metric.about, labels=metric.label_names)
    for labels, series in list(metric.series.items()):
        numbers.add_metric(labels, series.value)
    return numbers
