"""Take the screenshots in docs/images: `.venv/bin/python scripts/screenshots/make_screenshots.py`. Needs Chromium."""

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
from playwright.sync_api import Page, ViewportSize, sync_playwright

from code_demonstration import UNIT, populate_workspace, stop_worker
from cortex import settings
from cortex.app import open_app
from demonstration import PROJECT, STORY, commit_documents, populate_database

IMAGES = Path(__file__).parents[2] / "docs" / "images"
BYTES_MAX = 150_000
WIDTH = 1160
HEIGHT = 760
OVERVIEW_HEIGHT = 1000
README_VIEWPORT: ViewportSize = {"width": 1160, "height": 436}
CORTEX = [sys.executable, "-m", "cortex"]


async def create_demo_database(home: Path) -> dict[str, str]:
    """Create the demo database in `home`. Return the id of each fact by its text."""
    loaded = settings.load(flags={"embedder_kind": "none", "agent": "lena"}, environ={"HOME": str(home)}, cwd=home)
    app = open_app(loaded, face="python")
    try:
        return await populate_database(app)
    finally:
        await asyncio.to_thread(app.close)


def make_environment(home: Path) -> dict[str, str]:
    own = {"CORTEX_EMBEDDER_KIND": "none", "CORTEX_LOG_LEVEL": "error", "CORTEX_PROJECT": PROJECT, "CORTEX_RESIDENT": "off"}
    return {"PATH": os.environ["PATH"], "HOME": str(home), "CORTEX_AGENT": "lena", **own}


def work_in_repository(home: Path) -> None:
    """Import a repository's documents, install three clients, and send the sessions' prompts to their hooks."""
    folder = home / "api"
    paths = commit_documents(folder)
    environment = make_environment(home)
    run = partial(subprocess.run, env=environment, cwd=folder, check=True, stdout=subprocess.DEVNULL)
    run([*CORTEX, "import", "--yes", *paths])
    for fact in STORY["latest"]:
        command = [*CORTEX, "store", fact["content"], "--type", fact["type"], "--tag", fact["tag"]]
        run(command, env=environment | {"CORTEX_AGENT": fact["author"]})
    run([*CORTEX, "install", "--client=claude-code", "--client=codex", "--client=cursor"], stdin=subprocess.DEVNULL)
    for number, session in enumerate(STORY["sessions"]):
        hook = [*CORTEX, "hook", session["client"]]
        event = {"cwd": str(folder), "session_id": f"session-{number}", "transcript_path": ""}
        run([*hook, "SessionStart"], input=json.dumps(event | {"source": "startup"}).encode())
        for prompt in session["prompts"]:
            run([*hook, "UserPromptSubmit"], input=json.dumps(event | {"prompt": prompt}).encode())
    run([*CORTEX, "ledger", "verify"])


@contextmanager
def serve_dashboard(home: Path) -> Iterator[str]:
    """Run `cortex ui` on the demo database and yield its sign-in link."""
    command = [*CORTEX, "ui", "--no-open"]
    with subprocess.Popen(command, env=make_environment(home), stdout=subprocess.PIPE, cwd=home, text=True) as server:
        assert server.stdout is not None
        try:
            yield server.stdout.readline().strip()
        finally:
            server.terminate()


def save_screenshot(page: Page, name: str) -> None:
    """Save the visible page with a reduced palette, to keep the file small."""
    image = Image.open(io.BytesIO(page.screenshot())).convert("RGB")
    path = IMAGES / f"{name}.png"
    image.quantize(128, method=Image.Quantize.MEDIANCUT, dither=Image.Dither.NONE).save(path, optimize=True)
    size = path.stat().st_size
    assert size < BYTES_MAX, f"{path} has {size} bytes"
    print(f"{path.name}: {size:,} bytes")


def capture_memory_pages(page: Page, url: str, facts: dict[str, str]) -> None:
    page.set_viewport_size({"width": WIDTH, "height": OVERVIEW_HEIGHT})
    page.goto(f"{url}/?project={PROJECT}")
    save_screenshot(page, "dashboard-overview")
    page.set_viewport_size(README_VIEWPORT)
    page.goto(f"{url}/facts?project={PROJECT}")
    save_screenshot(page, "dashboard-facts")
    page.set_viewport_size({"width": WIDTH, "height": HEIGHT})
    page.goto(f"{url}/review")
    save_screenshot(page, "dashboard-review")
    page.goto(f"{url}/search")
    page.get_by_role("searchbox").fill("when do invoices go out")
    page.get_by_text("Filters and time").click()
    page.get_by_role("slider", name="What was true on").fill(
        str(int(float(page.get_by_role("slider", name="What was true on").get_attribute("max") or 0)) - 40 * 86_400)
    )
    page.locator("#results").get_by_text("after the bank").wait_for()
    save_screenshot(page, "dashboard-search")
    fact = next(identity for text, identity in facts.items() if "last working day" in text)
    page.goto(f"{url}/facts/{fact}")
    save_screenshot(page, "dashboard-fact")
    page.emulate_media(color_scheme="dark")
    page.goto(f"{url}/graph?project=harbor/api")
    page.locator(".picture svg").wait_for()
    save_screenshot(page, "dashboard-graph")
    page.emulate_media(color_scheme="light")


def capture_code_pages(page: Page, url: str) -> None:
    for name, address in {
        "unit": f"unit?name={UNIT}",
        "sessions": "sessions",
        "merge": "merge?session=zero-counts",
    }.items():
        page.goto(f"{url}/code/cortex/{address}", timeout=120_000)
        save_screenshot(page, f"dashboard-{name}")


def main() -> None:
    home = Path(tempfile.mkdtemp())
    IMAGES.mkdir(exist_ok=True)
    facts = asyncio.run(create_demo_database(home))
    work_in_repository(home)
    with serve_dashboard(home) as link, sync_playwright() as started:
        browser = started.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        page = browser.new_page()
        page.goto(link)
        url = page.url.removesuffix("/")
        capture_memory_pages(page, url, facts)
        try:
            populate_workspace(home)
            capture_code_pages(page, url)
        finally:
            stop_worker(home)
        with apsw.Connection(str(home / ".cortex" / "cortex.db")) as file:
            file.execute("UPDATE revision SET content = replace(content, '500 euros', '5000 euros')")
        page.goto(f"{url}/ledger?project={PROJECT}")
        page.get_by_role("button", name="Verify everything").click()
        page.get_by_role("alert").wait_for()
        save_screenshot(page, "dashboard-tampered")
        browser.close()
    shutil.rmtree(home)


if __name__ == "__main__":
    main()
