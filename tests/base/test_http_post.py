"""HTTP POST: failures are returned as values, and local requests never use a proxy."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from cortex.base import limits, urls
from cortex.base.system import http_post
from cortex.base.system.http_post import HttpFailure, HttpReply


@contextmanager
def serve_http(answer: Callable[[BaseHTTPRequestHandler], None]) -> Iterator[str]:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.body = self.rfile.read(int(self.headers["Content-Length"]))
            try:
                answer(self)
            except OSError:
                pass  # the client has gone

        def log_message(self, *told: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}/place"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def make_responder(status: int, body: bytes, *headers: tuple[str, str]) -> Callable[[BaseHTTPRequestHandler], None]:
    def answer(handler: BaseHTTPRequestHandler) -> None:
        handler.send_response(status)
        for name, value in headers:
            handler.send_header(name, value)
        handler.end_headers()
        handler.wfile.write(body)

    return answer


def post(url: str, *, max_bytes: int = 100, seconds: float = 20, body: bytes = b"asked") -> HttpReply | HttpFailure:
    return http_post.post(
        url, body, kind="a/b", max_bytes=max_bytes, seconds=seconds, headers={"Authorization": "Bearer k"}
    )


def test_a_response_that_is_cut_short_is_a_failure() -> None:
    with serve_http(make_responder(409, b"1", ("Content-Length", "3"))) as url:
        assert post(url) == HttpFailure("unreachable", "IncompleteRead", was_dropped=True)


def test_body_content_type_and_headers_are_sent() -> None:
    seen: list[tuple[object, ...]] = []

    def answer(handler: BaseHTTPRequestHandler) -> None:
        body = getattr(handler, "body", None)
        seen.append((handler.path, body, handler.headers["Content-Type"], handler.headers["Authorization"]))
        make_responder(200, b"good")(handler)

    with serve_http(answer) as url:
        found = post(f"{url}?q=1")

    assert HttpReply(200, b"good") == found
    assert seen == [("/place?q=1", b"asked", "a/b", "Bearer k")]


@pytest.mark.parametrize("status", [201, 302, 307, 404, 500, 599])
def test_any_status_is_returned_and_redirects_are_not_followed(status: int) -> None:
    with serve_http(make_responder(status, b"said", ("Location", "http://127.0.0.1:1/"))) as url:
        found = post(url)

    assert HttpReply(status, b"said") == found


def test_response_size_is_limited() -> None:
    with serve_http(make_responder(200, b"x" * 100)) as url:
        fits = post(url)
        large = post(url, max_bytes=99)

    assert HttpReply(200, b"x" * 100) == fits
    assert HttpFailure("large") == large


def test_local_requests_bypass_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "HTTP_PROXY", "all_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:1/")
    monkeypatch.delenv("no_proxy", raising=False)
    monkeypatch.delenv("NO_PROXY", raising=False)

    with serve_http(make_responder(200, b"here")) as url:
        assert HttpReply(200, b"here") == post(url) == post(url.replace("127.0.0.1", "localhost"))


def test_a_remote_host_is_reached_through_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_post, "is_loopback_url", lambda _: False)
    monkeypatch.delenv("no_proxy", raising=False)
    monkeypatch.delenv("NO_PROXY", raising=False)

    with (
        serve_http(make_responder(200, b"direct")) as url,
        serve_http(lambda handler: make_responder(200, handler.path.encode())(handler)) as proxy,
    ):
        monkeypatch.setenv("http_proxy", proxy.removesuffix("/place"))

        assert HttpReply(200, url.encode()) == post(url)


def test_slow_response_is_abandoned_at_the_deadline() -> None:
    done = threading.Event()

    def answer(handler: BaseHTTPRequestHandler) -> None:
        make_responder(200, b"x")(handler)
        while not done.wait(0.02):
            handler.wfile.write(b"x")

    with serve_http(answer) as url:
        found = post(url, max_bytes=1 << 20, seconds=0.3)
        done.set()

    assert HttpFailure("slow") == found


@contextmanager
def going_on() -> Iterator[str]:
    """Whoever connects is told to continue, again and again, and never more."""
    open_ones: list[socket.socket] = []
    with socket.create_server(("127.0.0.1", 0)) as place:

        def serve() -> None:
            connection, _ = place.accept()
            open_ones.append(connection)
            with suppress(OSError):  # the client has gone
                while True:
                    connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
                    time.sleep(0.1)  # newer Pythons give up after 100 of them, which must not come before the deadline

        thread = threading.Thread(target=serve)
        thread.start()
        yield f"http://127.0.0.1:{place.getsockname()[1]}/place"
        for connection in open_ones:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        thread.join()
        for connection in open_ones:
            connection.close()


@contextmanager
def silent() -> Iterator[str]:
    """Whoever connects waits for TLS."""
    with socket.create_server(("127.0.0.1", 0)) as place:
        yield f"https://127.0.0.1:{place.getsockname()[1]}/place"


@pytest.mark.parametrize("server", [going_on, silent])
def test_no_thread_outlasts_the_deadline(server: Callable[[], AbstractContextManager[str]]) -> None:
    before = set(threading.enumerate())

    with server() as url:
        found = post(url, max_bytes=1 << 30, seconds=0.3)
        asking = [each for each in threading.enumerate() if each not in before and each.name == "cortex-post"]
        for each in asking:
            each.join(60)

    assert HttpFailure("slow") == found
    assert [each for each in asking if each.is_alive()] == []


def test_concurrent_requests_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_post, "_free_slots", threading.BoundedSemaphore(1))
    here = threading.Event()
    done = threading.Event()

    def answer(handler: BaseHTTPRequestHandler) -> None:
        here.set()
        done.wait(60)
        make_responder(200, b"good")(handler)

    with serve_http(answer) as url:
        first: list[object] = []
        thread = threading.Thread(target=lambda: first.append(post(url)))
        thread.start()
        here.wait(60)
        second = post(url, seconds=0.1)
        done.set()
        thread.join(60)
        third = post(url)

    assert [HttpReply(200, b"good"), HttpFailure("slow"), HttpReply(200, b"good")] == [*first, second, third]


def test_missing_or_non_http_server_is_unreachable() -> None:
    with serve_http(lambda handler: handler.wfile.write(b"\0\xff\r\n")) as url:
        junk = post(url)

    gone = post(url)

    assert (junk.kind if isinstance(junk, HttpFailure) else "") == "unreachable"
    assert (gone.kind if isinstance(gone, HttpFailure) else "") == "unreachable"
    assert all(isinstance(one, HttpFailure) and one.why and "/place" not in one.why for one in (junk, gone))


@pytest.mark.parametrize(
    ("url", "host"),
    [
        ("http://a", "a"),
        ("HTTPS://a:8/x?y#z", "a:8"),
        ("http://[::1]:8/", "::1:8"),
        *(
            (url, None)
            for url in (
                "", "a", "ftp://a/", "file:///a", "http://", "http://?a", "http://a:0/", "http://a:b/", "http://a:99999/",
                "http://u:p@a/", "http://a b/", "http://ä/", "http://a/\r\nX: y", "http://[", "http://a/\0",
                "http://" + "a" * limits.ENDPOINT_URL_CHARS_MAX,
            )
        ),
    ],
)  # fmt: skip
def test_only_http_urls_without_a_password_are_accepted(url: str, host: str | None) -> None:
    assert host == urls.parse_host(url)
