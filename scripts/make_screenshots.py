"""Take the screenshots in docs/images: `.venv/bin/python scripts/make_screenshots.py`. Needs Chromium."""

import asyncio
import io
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import apsw
from PIL import Image
from playwright.sync_api import Page, sync_playwright

from code_demonstration import UNIT, furnish_workspace, stop_worker
from cortex import settings
from cortex.app import open_app
from demonstration import PROJECT, furnish

IMAGES = Path(__file__).parent.parent / "docs" / "images"
BYTES_MAX = 150_000
WIDTH, HEIGHT, OVERVIEW_HEIGHT = 1160, 760, 1000
CORTEX = [sys.executable, "-m", "cortex"]


async def make_memory(home: Path) -> dict[str, str]:
    """A furnished memory in `home`. Returns the ids of facts by their texts."""
    loaded = settings.load(flags={"embedder_kind": "none"}, environ={"HOME": str(home)}, cwd=home)
    app = open_app(loaded, face="python")
    try:
        return await furnish(app)
    finally:
        await asyncio.to_thread(app.close)


def make_environment(home: Path) -> dict[str, str]:
    own = {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_LOG_LEVEL": "error", "CORTEX_PROJECT": PROJECT}
    return {"PATH": os.environ["PATH"], "HOME": str(home), "CORTEX_AGENT": "lena", **own}


def connect_clients(home: Path) -> None:
    """Install three clients and start a session in two, so that the overview has clients to show."""
    run = partial(subprocess.run, env=make_environment(home), cwd=home, check=True, stdout=subprocess.DEVNULL)
    run([*CORTEX, "install", "--client=claude-code", "--client=codex", "--client=cursor"], stdin=subprocess.DEVNULL)
    for client in ("codex", "claude-code"):
        event = {"cwd": str(home), "session_id": client, "source": "startup", "transcript_path": ""}
        run([*CORTEX, "hook", client, "SessionStart"], input=json.dumps(event).encode())


@contextmanager
def serve_dashboard(home: Path) -> Iterator[str]:
    """Run `cortex ui` on that memory. Yields its link."""
    command = [*CORTEX, "ui", "--no-open"]
    with subprocess.Popen(command, env=make_environment(home), stdout=subprocess.PIPE, cwd=home, text=True) as server:
        assert server.stdout is not None
        try:
            yield server.stdout.readline().strip()
        finally:
            server.terminate()


def save(page: Page, name: str) -> None:
    """A picture of what is seen, in few colours."""
    taken = Image.open(io.BytesIO(page.screenshot())).convert("RGB")
    path = IMAGES / f"{name}.png"
    taken.quantize(128, method=Image.Quantize.MEDIANCUT, dither=Image.Dither.NONE).save(path, optimize=True)
    size = path.stat().st_size
    assert size < BYTES_MAX, f"{path} has {size} bytes"
    print(f"{path.name}: {size:,} bytes")


def take(page: Page, url: str, facts: dict[str, str]) -> None:
    """Every picture. The last one is of a memory that somebody edited."""
    page.set_viewport_size({"width": WIDTH, "height": OVERVIEW_HEIGHT})
    save(page, "dashboard-overview")
    page.set_viewport_size({"width": WIDTH, "height": HEIGHT})
    page.goto(f"{url}/review")
    save(page, "dashboard-review")
    page.goto(f"{url}/search")
    page.get_by_role("searchbox").fill("when do invoices go out")
    page.get_by_role("slider", name="What was true on").fill(
        str(int(float(page.get_by_role("slider", name="What was true on").get_attribute("max") or 0)) - 40 * 86_400)
    )
    page.locator("#results").get_by_text("after the bank").wait_for()
    save(page, "dashboard-search")
    fact = next(identity for text, identity in facts.items() if "last working day" in text)
    page.goto(f"{url}/facts/{fact}")
    save(page, "dashboard-fact")
    page.emulate_media(color_scheme="dark")
    page.goto(f"{url}/graph?project=harbor/api")
    page.locator(".picture svg").wait_for()
    save(page, "dashboard-graph")
    page.emulate_media(color_scheme="light")


def take_code_pages(page: Page, url: str) -> None:
    """The pictures of code memory."""
    for name, address in {
        "unit": f"unit?name={UNIT}",
        "sessions": "sessions",
        "merge": "merge?session=zero-counts",
    }.items():
        page.goto(f"{url}/code/cortex/{address}", timeout=120_000)
        save(page, f"dashboard-{name}")


def main() -> None:
    home = Path(tempfile.mkdtemp())
    IMAGES.mkdir(exist_ok=True)
    facts = asyncio.run(make_memory(home))
    connect_clients(home)
    with serve_dashboard(home) as link, sync_playwright() as started:
        browser = started.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        page = browser.new_page()
        page.goto(link)
        url = page.url.removesuffix("/")
        take(page, url, facts)
        try:
            furnish_workspace(home)
            take_code_pages(page, url)
        finally:
            stop_worker(home)
        with apsw.Connection(str(home / ".cortex" / "cortex.db")) as file:
            file.execute("UPDATE revision SET content = replace(content, '500 euros', '5000 euros')")
        page.goto(f"{url}/ledger")
        page.get_by_role("button", name="Verify everything").click()
        page.get_by_role("alert").wait_for()
        save(page, "dashboard-tampered")
        browser.close()
    shutil.rmtree(home)


if __name__ == "__main__":
    main()
