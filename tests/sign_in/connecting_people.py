"""A person's machine that runs `cortex connect`, and their browser."""

import html
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.cli.argv import drive

import forked
from cortex.cli import connecting
from cortex.client import sign_in
from cortex.db.connect import connect
from hook_timeouts import PATIENT_CORTEX
from nodes import Node

# A refresh may be slow on a busy machine.
_PATIENT_REFRESH = "from cortex.client import sign_in; sign_in.REFRESH_WAIT_SECONDS = 60"
_CORTEX = (*PATIENT_CORTEX[:-1], f"{_PATIENT_REFRESH}; {PATIENT_CORTEX[-1]}")


def consent(link: str) -> str:
    """Act as a browser, and return the loopback address that it is finally sent to."""
    with httpx2.Client(trust_env=False, verify=False, timeout=60) as browser:
        page = browser.get(link, follow_redirects=True)
        fields = re.findall(r'<input[^>]*name="(\w+)"[^>]*value="([^"]*)"', page.text)
        form = {name: html.unescape(value) for name, value in fields} | {"decision": "allow"}
        origin = link.partition("/oauth/")[0]
        response = browser.post(f"{origin}/oauth/consent", data=form, headers={"origin": origin})
        while httpx2.URL(response.headers["location"]).path != "/callback":
            response = browser.get(response.headers["location"])
        return response.headers["location"]


def visit(address: str) -> int:
    return httpx2.get(address, trust_env=False, verify=False, timeout=60).status_code


class Workstation:
    """A home whose current project is acme/shop. `browse` stands in for the browser of commands in this process."""

    def __init__(self, home: Path, node: Node, patch: pytest.MonkeyPatch) -> None:
        self.node = node
        self.home = home
        self.browse: Callable[[str], object] = lambda link: visit(consent(link))
        patch.setattr(connecting, "open_browser", self._open_browser)
        patch.setattr(connecting, "BROWSER_WAIT_SECONDS", 60)
        patch.setattr(sign_in, "REFRESH_WAIT_SECONDS", 60)
        patch.setenv("HOME", str(home))
        patch.setenv("CORTEX_EMBEDDER_KIND", "none")
        patch.setenv("CORTEX_PROJECT", "acme/shop")
        patch.setenv("BROWSER", "true")
        patch.chdir(home)

    def _open_browser(self, link: str) -> None:
        self.browse(link)

    def run(self, *words: str, exit_code: int = 0) -> str:
        """Run a command, and return its output, which must not contain a token."""
        code, out, err = drive(list(words))
        output = (out + err).decode()
        assert code == exit_code, output
        assert not re.search(r"\bctx_[\w-]{43}", output)
        return output

    def sign_in(self, *options: str, exit_code: int = 0) -> str:
        return self.run("connect", self.node.url, "--sign-in", "--yes", *options, exit_code=exit_code)

    @contextmanager
    def start(self, *words: str, **streams: Any) -> Iterator[subprocess.Popen[str]]:
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE} | streams
        with forked.Popen([*_CORTEX, *words], text=True, start_new_session=True, **streams) as process:
            try:
                yield process
            finally:
                process.kill()

    @contextmanager
    def start_hook(self, session: str = "first") -> Iterator[subprocess.Popen[str]]:
        with self.start("hook", "claude-code", "SessionStart") as process:
            with process.stdin:
                process.stdin.write(json.dumps({"session_id": session, "cwd": str(self.home)}))
            yield process

    def read_briefing(self, session: str = "first") -> str:
        with self.start_hook(session) as hook:
            return hook.stdout.read()

    def list_token_files(self) -> list[Path]:
        return list(self.home.glob(".cortex/cortex.db.sign-ins/*/tokens.json"))

    def read_tokens(self) -> dict[str, Any]:
        [path] = self.list_token_files()
        return json.loads(path.read_bytes())

    def expire_tokens(self) -> None:
        """Expire the access tokens on the server only, as if this machine's clock were behind."""
        with closing(connect(self.node.db, busy_timeout_ms=60_000)) as tx:
            tx.execute("UPDATE access_token SET expires_at = '2001-01-01T00:00:00.000000Z'")

    def is_accepted(self, tokens: dict[str, Any]) -> bool:
        headers = {"authorization": f"Bearer {tokens['access_token']}"}
        return httpx2.get(
            f"{self.node.url}/v1/key", headers=headers, trust_env=False, verify=False, timeout=60
        ).is_success
