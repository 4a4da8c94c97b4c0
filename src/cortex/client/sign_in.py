"""The OAuth tokens of a connection, which all processes on this machine share.

A refresh replaces the refresh token, and the server ends the grant if the old one is used again. A hook can be killed
at any time, so the refresh runs in a detached process: this module. Hooks import it too, so it uses no OAuth library.
"""

import os
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import urlencode

import msgspec
from msgspec import Struct, structs

from cortex.base.system import file_lock, files, http_post
from cortex.base.system.http_post import HttpFailure, HttpReply
from cortex.base.system.python_command import build_python_command
from cortex.client.certificates import load_ssl_context
from cortex.errors import CortexError, Unauthenticated, Unavailable

CLIENT_ID = "cortex-cli"

# A request waits this long for its token to be refreshed. The refresh then continues in the background.
REFRESH_WAIT_SECONDS = 8
# A refresh whose response was lost is repeated for this long.
REFRESH_RETRY_SECONDS = 60
# The time for one OAuth request. A repeated refresh must arrive while the server still accepts the old token.
OAUTH_REQUEST_SECONDS = 20
# The pause between attempts to refresh a token that has not expired yet.
EARLY_REFRESH_PAUSE_SECONDS = 60
# The size of the server's response to an OAuth request.
OAUTH_RESPONSE_BYTES_MAX = 16_384

_EARLY_REFRESH_SHARE = 0.75
_RETRY_PAUSE_SECONDS = 1
_GATEWAY_STATUSES = (502, 504)


class Tokens(Struct, frozen=True, kw_only=True):
    """A token response (RFC 6749, 5.1), and the outcome of the refreshes since the sign-in."""

    access_token: str
    expires_in: float
    refresh_token: str | None = None
    received_at: float = 0
    attempts: int = 0
    failure: str | None = None

    def __repr__(self) -> str:
        return "Tokens()"


class _Refusal(Struct, frozen=True):
    error: str = ""
    error_description: str = ""


# Built at import, because threads must not be first to analyse a type at the same time.
_TOKENS_DECODER = msgspec.json.Decoder(Tokens)


class SavedSignIn:
    """One grant of the server at `url`. Its tokens and locks are in `folder`."""

    def __init__(self, folder: Path, url: str, ca: Path | None) -> None:
        self._folder = folder
        self._path = folder / "tokens.json"
        self._url = url
        self._ca = ca

    def redeem_code(self, **fields: str) -> None:
        """Exchange an authorization code for the first tokens, and save them."""
        with self._report_file_errors():
            self._folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._folder.mkdir(mode=0o700)
            response = self._post("token", grant_type="authorization_code", **fields)
            tokens = _decode_tokens(response)
            if tokens is None:
                self._folder.rmdir()
                raise Unauthenticated(f"cannot sign in to {self._url}: {_describe_failure(response)}", "try again")
            files.replace_atomically(self._path, msgspec.json.encode(tokens))

    def read_tokens(self) -> Tokens:
        with self._report_file_errors():
            try:
                return _TOKENS_DECODER.decode(files.read_start(self._path, 2 * OAUTH_RESPONSE_BYTES_MAX))
            except FileNotFoundError, ValueError, msgspec.DecodeError:
                raise self._make_ended_error("its tokens are missing or damaged") from None

    def prepare_tokens(self) -> Tokens:
        """Return the tokens for a request, and refresh them in the background if they expire soon.

        This machine's clock may be wrong, so only the server decides that a token has expired.
        """
        tokens = self.read_tokens()
        age = time.time() - tokens.received_at
        if tokens.refresh_token and _EARLY_REFRESH_SHARE * tokens.expires_in <= age < tokens.expires_in:
            marker = self._folder / "early-refresh"
            # The token still works. A lasting fault is reported when it has expired.
            with suppress(OSError, Unavailable), self._lock("start", 0):
                if not marker.exists() or abs(time.time() - marker.stat().st_mtime) > EARLY_REFRESH_PAUSE_SECONDS:
                    marker.touch(0o600)
                    self._start_refresh(tokens, 0)
        return tokens

    def replace_tokens(self, rejected: Tokens, seconds: float | None = None) -> Tokens:
        """Return newer tokens. Raises Unauthenticated if the sign-in has ended, and Unavailable for other faults."""
        if seconds is None:
            seconds = REFRESH_WAIT_SECONDS
        deadline = time.monotonic() + seconds
        cause = "the server or its identity provider did not respond in time"
        if rejected.refresh_token is not None:
            # Only one caller starts a process. The others share its outcome, or time out at the lock.
            with self._report_file_errors(), suppress(Unavailable), self._lock("start", seconds):
                if self.read_tokens() == rejected:
                    cause = self._start_refresh(rejected, deadline - time.monotonic()) or cause
        tokens = self.read_tokens()
        if tokens.access_token != rejected.access_token:
            return tokens
        if tokens.refresh_token is None:
            raise self._make_ended_error("it has expired, or the server or its provider revoked it")
        if tokens != rejected:
            cause = tokens.failure or cause
        message = f"cannot refresh your sign-in to {self._url}: {cause}"
        raise Unavailable(message, "you are still signed in, so try again later", reason="outage")

    def _start_refresh(self, tokens: Tokens, wait_seconds: float) -> str | None:
        """Start the detached process. Return its error if it fails in time, without having saved an outcome."""
        import subprocess  # slow to import, and few requests need a refresh

        from cortex.base.system.child_process import start_process

        arguments = (str(self._folder), self._url, str(self._ca or ""), str(tokens.attempts))
        command = build_python_command("-m", __name__, *arguments)
        process = start_process(command, stdout=subprocess.PIPE)
        errors: list[str] = []

        def collect_error() -> None:
            output = process.communicate()[0].decode(errors="replace")
            if process.returncode:
                errors.append(output or f"its process exited with {process.returncode}")

        thread = threading.Thread(target=collect_error, name="cortex-refresh", daemon=True)
        thread.start()
        thread.join(wait_seconds)
        return errors[0] if errors else None

    def run_refresh(self, attempts: int) -> None:
        """Refresh in this process, unless another one has tried since the caller read `attempts`."""
        with self._report_file_errors(), self._lock("refresh", REFRESH_WAIT_SECONDS):
            tokens = self.read_tokens()
            if tokens.attempts != attempts:
                return
            with files.replace_file(self._path) as file:
                # Reserve the space first. A refresh whose result cannot be saved would end the grant.
                file.write(bytes(OAUTH_RESPONSE_BYTES_MAX))
                file.flush()
                file.seek(0)
                file.write(msgspec.json.encode(structs.replace(self._request_tokens(tokens), attempts=attempts + 1)))
                file.truncate()

    def _request_tokens(self, tokens: Tokens) -> Tokens:
        """Return new tokens, or the old ones with the reason for the failure."""
        assert tokens.refresh_token is not None, "callers check it"
        deadline = time.monotonic() + REFRESH_RETRY_SECONDS
        may_have_rotated = False
        while True:
            response = self._post(
                "token", grant_type="refresh_token", refresh_token=tokens.refresh_token, resource=self._url
            )
            if fresh := _decode_tokens(response):
                return fresh
            failed = structs.replace(tokens, failure=_describe_failure(response))
            if isinstance(response, HttpFailure):
                may_have_rotated |= response.was_dropped or response.kind == "slow"
            elif _decode_refusal(response).error == "invalid_grant":
                return structs.replace(failed, refresh_token=None)
            else:
                may_have_rotated |= response.status in _GATEWAY_STATUSES
            if not may_have_rotated or time.monotonic() > deadline:
                return failed
            time.sleep(_RETRY_PAUSE_SECONDS)

    def revoke(self) -> None:
        """End the grant, and delete the tokens in any case. Raises a CortexError if either step fails."""
        try:
            tokens = self.read_tokens()
            response = self._post("revoke", token=tokens.refresh_token or tokens.access_token)
        except Unauthenticated:
            raise Unavailable("its tokens are missing or damaged") from None
        finally:
            with self._report_file_errors(), suppress(FileNotFoundError):
                shutil.rmtree(self._folder)
        if isinstance(response, HttpFailure) or response.status != 200:
            raise Unavailable(_describe_failure(response))

    def _post(self, endpoint: str, **fields: str) -> HttpReply | HttpFailure:
        # The address does not come from the server's metadata, so tokens can go only to their issuer.
        return http_post.post(
            f"{self._url}/oauth/{endpoint}",
            urlencode({"client_id": CLIENT_ID, **fields}).encode(),
            kind="application/x-www-form-urlencoded",
            max_bytes=OAUTH_RESPONSE_BYTES_MAX,
            seconds=OAUTH_REQUEST_SECONDS,
            trust=None if self._ca is None else load_ssl_context(self._ca),
        )

    @contextmanager
    def _lock(self, name: str, seconds: float) -> Iterator[None]:
        lock = os.open(self._folder / f"{name}.lock", os.O_RDWR | os.O_CREAT, 0o600)
        with os.fdopen(lock, "rb"), file_lock.hold_lock(lock, self._path, seconds=seconds):
            yield

    @contextmanager
    def _report_file_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            message = f"cannot use {self._path} ({error.strerror})"
            raise Unavailable(message, "check the disk and the permissions", reason="outage") from None

    def _make_ended_error(self, cause: str) -> Unauthenticated:
        hint = f"run `cortex connect {self._url}` to sign in again"
        return Unauthenticated(f"your sign-in to {self._url} has ended: {cause}", hint, reason="outage")


def _decode_tokens(response: HttpReply | HttpFailure) -> Tokens | None:
    if isinstance(response, HttpReply) and response.status == 200:
        with suppress(ValueError, msgspec.DecodeError, RecursionError):
            return structs.replace(_TOKENS_DECODER.decode(response.body), received_at=time.time())
    return None


def _decode_refusal(response: HttpReply) -> _Refusal:
    try:
        return msgspec.json.decode(response.body, type=_Refusal)
    except ValueError, msgspec.DecodeError, RecursionError:
        return _Refusal()


def _describe_failure(response: HttpReply | HttpFailure) -> str:
    if isinstance(response, HttpFailure):
        return f"the request failed ({response.kind}) {response.why}".rstrip()
    refusal = _decode_refusal(response)
    unexpected = f"unexpected response with status {response.status}, perhaps from a proxy"
    return refusal.error_description or refusal.error or unexpected


def _main(folder: str, url: str, ca: str, attempts: str) -> int:
    try:
        SavedSignIn(Path(folder), url, Path(ca) if ca else None).run_refresh(int(attempts))
    except CortexError as error:
        sys.stdout.buffer.write(error.message.encode(errors="replace"))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
