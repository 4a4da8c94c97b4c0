"""Alerts about ledger findings, sent as a metric, a log line and an optional webhook.

Alerts contain only finding codes and counts, never the content of the database.
"""

import json
import logging
import queue
import threading
import time
from collections import Counter
from collections.abc import Iterable

from cortex.base import metrics, times, urls
from cortex.base.system.circuit_breaker import compute_backoff
from cortex.settings.value_types import Secret

ALERT_ATTEMPTS_MAX = 3
ALERT_PAUSE_SECONDS = 2
ALERT_SECONDS = 10
ALERT_ANSWER_BYTES_MAX = 64 << 10
ALERTS_WAITING_MAX = 100

logger = logging.getLogger("cortex.ledger")


class Alerts:
    """The alert sender, shared by all verifications of an application. `close` stops it.

    The webhook is called from a background thread, so that it never blocks a caller.
    """

    def __init__(self, webhook: Secret | None = None) -> None:
        self._webhook = webhook
        self._waiting: queue.Queue[bytes] = queue.Queue(ALERTS_WAITING_MAX)
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None
        self._ending = threading.Event()

    def report_findings(self, event: str, log: str, origin: str | None, codes: Iterable[str]) -> None:
        counts = Counter(codes)
        if not counts:
            return
        for code, count in counts.items():
            metrics.VERIFICATION_FINDINGS.labels(log, code).inc(count)
            logger.error(json.dumps({"event": event, "log": log, "code": code, "count": count}))
        if self._webhook is not None:
            payload = {"event": event, "log": log, "origin": origin, "at": times.now(), "findings": dict(counts)}
            self._queue(json.dumps(payload).encode())

    def flush(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while self._waiting.unfinished_tasks and time.monotonic() < deadline and not self._ending.is_set():
            self._ending.wait(_POLL_SECONDS)

    def close(self) -> None:
        """Wait briefly for queued alerts, then stop sending. Safe to call twice."""
        self.flush(ALERT_SECONDS)
        self.stop()

    def stop(self) -> None:
        self._ending.set()

    def _queue(self, body: bytes) -> None:
        with self._starting:
            try:
                self._waiting.put_nowait(body)
            except queue.Full:
                _log_unsent("the webhook queue is full, so this alert was dropped")
                return
            if self._thread is None:
                self._thread = threading.Thread(target=self._send_all, name="cortex-alerts", daemon=True)
                self._thread.start()

    def _send_all(self) -> None:
        """Send alerts until the queue is empty. The next alert starts a new thread."""
        while not self._ending.is_set():
            with self._starting:
                try:
                    body = self._waiting.get_nowait()
                except queue.Empty:
                    self._thread = None
                    return
            try:
                self._send(body)
            finally:
                self._waiting.task_done()

    def _send(self, body: bytes) -> None:
        error = ""
        for attempt in range(ALERT_ATTEMPTS_MAX):
            if attempt and self._ending.wait(compute_backoff(ALERT_PAUSE_SECONDS, attempt - 1)):
                break
            error, can_retry = self._post(body)
            if not can_retry:
                break
        if error:
            _log_unsent(error)

    def _post(self, body: bytes) -> tuple[str, bool]:
        """Post an alert once. Return the error message ("" on success) and whether a retry may help."""
        # Imported here, because few commands send an alert and HTTP is slow to load.
        from http import HTTPStatus

        from cortex.base.system import http_post

        url = str(self._webhook)
        # The URL is never logged, because anyone who knows it can post to the webhook.
        if urls.parse_host(url) is None:
            return "alert.webhook is not a valid URL", False
        answer = http_post.post(url, body, kind=http_post.JSON, max_bytes=ALERT_ANSWER_BYTES_MAX, seconds=ALERT_SECONDS)
        if isinstance(answer, http_post.HttpFailure):
            return f"cannot reach the webhook ({answer.kind})", True
        if answer.status < HTTPStatus.MULTIPLE_CHOICES:
            return "", False
        is_transient = (
            answer.status == HTTPStatus.TOO_MANY_REQUESTS or answer.status >= HTTPStatus.INTERNAL_SERVER_ERROR
        )
        return f"the webhook returned HTTP {answer.status}", is_transient


def _log_unsent(reason: str) -> None:
    logger.warning(json.dumps({"event": "alert_not_sent", "why": reason}))


_POLL_SECONDS = 0.05
