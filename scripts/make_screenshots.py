"""Takes the pictures of docs/dashboard.md: `.venv/bin/python scripts/make_screenshots.py`. Needs Chromium."""

import asyncio
import io
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import apsw
import httpx2
from PIL import Image
from playwright.sync_api import Page, sync_playwright

from code_demonstration import UNIT, furnish_workspace, stop_worker
from cortex import settings
from cortex.app import open_app
from cortex.ops.node.api_keys import CreateKey
from demonstration import furnish

IMAGES = Path(__file__).parent.parent / "docs" / "images"
BYTES_MAX = 150_000
BUSY_SECONDS = 40


async def make_memory(home: Path) -> tuple[str, dict[str, str]]:
    """A furnished memory in `home`. Returns an API key, and the ids of facts by their texts."""
    loaded = settings.load(flags={"embedder_kind": "none"}, environ={"HOME": str(home)}, cwd=home)
    app = open_app(loaded, face="python")
    try:
        facts = await furnish(app)
        return (await app.call(CreateKey(name="lena", scopes=["admin"]))).secret, facts
    finally:
        await asyncio.to_thread(app.close)


@contextmanager
def serving(home: Path) -> Iterator[str]:
    """A node of that memory. Yields its URL."""
    environment = {**os.environ, "HOME": str(home), "CORTEX_EMBEDDER_KIND": "none", "CORTEX_LOG_LEVEL": "error"}
    command = [sys.executable, "-m", "cortex", "serve", "--port", "0"]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, cwd=home) as node:
        assert node.stdout is not None
        found = re.search(rb"http://[\w.:]+", node.stdout.readline())
        assert found is not None
        try:
            yield found[0].decode()
        finally:
            node.terminate()


def keep_busy(url: str, key: str, ended: threading.Event) -> None:
    """Agents at work, so that the charts have something to show."""
    headers = {"authorization": f"Bearer {key}", "cortex-agent": "ops-agent"}
    with httpx2.Client(base_url=url, headers=headers) as agent:
        number = 4100
        while not ended.wait(random.random() / 20):
            words = random.choice(["invoices", "refunds", "postgresql", "deployments", "stripe"])
            agent.get("/v1/search", params={"query": words, "all_projects": "true"}).raise_for_status()
            if random.random() < 0.04:
                number += 1
                text = f"Build {number} of Harbor Web passed in {random.randint(3, 9)} minutes."
                fact = {"content": text, "type": "episode", "project": "harbor/ops", "tags": ["build"]}
                agent.post("/v1/facts", json=fact).raise_for_status()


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
    save(page, "dashboard-overview")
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
    key, facts = asyncio.run(make_memory(home))
    with serving(home) as url, sync_playwright() as started:
        ended = threading.Event()
        agents = threading.Thread(target=keep_busy, args=(url, key, ended))
        agents.start()
        browser = started.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        page = browser.new_page(viewport={"width": 1160, "height": 760})
        page.goto(f"{url}/login")
        page.get_by_label("API key").fill(key)
        page.keyboard.press("Enter")
        page.wait_for_url(f"{url}/")
        page.wait_for_timeout(1000 * BUSY_SECONDS)
        take(page, url, facts)
        ended.set()
        agents.join()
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
