"""Take the screenshots in docs/images: `.venv/bin/python scripts/screenshots/make_screenshots.py`. Needs Chromium."""

import asyncio
import io
import os
import shutil
import subprocess
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urljoin

import apsw
from PIL import Image
from playwright.sync_api import Page, sync_playwright

from code_demonstration import UNIT, populate_workspace, stop_worker
from cortex import settings
from cortex.app import App, open_app
from demonstration import PROJECT, STORY, add_proposals, commit_documents, populate_database
from session_demonstration import CORTEX, play_sessions

IMAGES = Path(__file__).parents[2] / "docs" / "images"
BYTES_MAX = 150_000
WIDTH = 1160
HEIGHT = 760


async def change_database[T](home: Path, change: Callable[[App], Awaitable[T]]) -> T:
    loaded = settings.load(flags={"embedder_kind": "none", "agent": "lena"}, environ={"HOME": str(home)}, cwd=home)
    app = open_app(loaded, face="python")
    try:
        return await change(app)
    finally:
        await asyncio.to_thread(app.close)


def make_environment(home: Path) -> dict[str, str]:
    return {
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        "CORTEX_BACKUP_PASSPHRASE": "only for the screenshots",
        "CORTEX_EMBEDDER_KIND": "none",
        "CORTEX_LOG_LEVEL": "error",
        "CORTEX_RESIDENT": "off",
    }


def run_cortex(home: Path, *words: str, agent: str = "lena") -> None:
    environment = make_environment(home) | {"CORTEX_AGENT": agent}
    quiet = subprocess.DEVNULL
    subprocess.run([*CORTEX, *words], env=environment, cwd=home / "api", stdin=quiet, stdout=quiet, check=True)


def create_demonstration(home: Path) -> dict[str, str]:
    """Create the database, with facts, documents, sessions and proposals. Return the id of each fact by its text."""
    facts = asyncio.run(change_database(home, populate_database))
    run_cortex(home, "import", "--yes", *commit_documents(home / "api"))
    run_cortex(home, "install", "--client=claude-code", "--client=codex", "--client=cursor")
    play_sessions(home / "api", make_environment(home))
    for fact in STORY["latest"]:
        run_cortex(home, "store", fact["content"], "--type", fact["type"], "--tag", fact["tag"], agent=fact["author"])
    # This comes after the sessions, because a database with API keys saves no prompts.
    asyncio.run(change_database(home, partial(add_proposals, fact_ids=facts)))
    run_cortex(home, "ledger", "checkpoint")
    run_cortex(home, "ledger", "verify")
    (home / "backups").mkdir()
    run_cortex(home, "backup", str(home / "backups"))
    return facts


@contextmanager
def serve_dashboard(home: Path) -> Iterator[str]:
    """Run `cortex ui` on the demo database and yield its sign-in link."""
    command = [*CORTEX, "ui", "--no-open"]
    environment = make_environment(home) | {"CORTEX_AGENT": "lena"}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, cwd=home, text=True) as server:
        assert server.stdout is not None
        try:
            yield server.stdout.readline().strip()
        finally:
            server.terminate()


def save_screenshot(page: Page, name: str, height: int = HEIGHT) -> None:
    """Save the top of the page with a reduced palette, to keep the file small."""
    page.set_viewport_size({"width": WIDTH, "height": height})
    image = Image.open(io.BytesIO(page.screenshot())).convert("RGB")
    page.set_viewport_size({"width": WIDTH, "height": HEIGHT})
    path = IMAGES / f"{name}.png"
    image.quantize(256, method=Image.Quantize.MAXCOVERAGE, dither=Image.Dither.NONE).save(path, optimize=True)
    size = path.stat().st_size
    assert size < BYTES_MAX, f"{path} has {size} bytes"
    print(f"{path.name}: {size:,} bytes")


def capture_memory_pages(page: Page, url: str, facts: dict[str, str]) -> None:
    fact = next(identity for text, identity in facts.items() if "last working day" in text)
    for name, address, height in (
        ("overview", f"?project={PROJECT}", 830),
        ("facts", f"facts?project={PROJECT}&q=invoice", HEIGHT),
        ("fact", f"facts/{fact}?project={PROJECT}", 1000),
        ("review", "review?kind=disputed", HEIGHT),
        ("proposals", f"review?project={PROJECT}&kind=unconfirmed", 670),
        ("ledger", f"ledger?project={PROJECT}", HEIGHT),
        ("agent", "agents/codex", HEIGHT),
    ):
        page.goto(f"{url}/{address}")
        save_screenshot(page, f"dashboard-{name}", height)
    page.goto(f"{url}/activity?project={PROJECT}")
    page.get_by_role("link", name="Stripe webhooks charge").click()
    page.get_by_role("heading", name="How it ended").wait_for()
    save_screenshot(page, "dashboard-session", 1060)
    page.goto(f"{url}/search")
    page.get_by_role("searchbox").fill("when do invoices go out")
    page.get_by_text("Filters and time").click()
    slider = page.get_by_role("slider", name="What was true on")
    slider.fill(str(int(float(slider.get_attribute("max") or 0)) - 40 * 86_400))
    page.locator("#results").get_by_text("after the bank").wait_for()
    save_screenshot(page, "dashboard-search")
    page.emulate_media(color_scheme="dark")
    page.goto(f"{url}/graph?project={PROJECT}&entity=Harbor+API")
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
    facts = create_demonstration(home)
    with serve_dashboard(home) as link, sync_playwright() as started:
        browser = started.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-sandbox"])
        page = browser.new_page(viewport={"width": WIDTH, "height": HEIGHT})
        page.goto(link)
        url = urljoin(page.url, "/").removesuffix("/")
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
