"""Opening a link in the user's browser."""

import os
import sys

from cortex.cli import terminal


def open_browser(link: str) -> None:
    import webbrowser

    # Without a display, Python would start a text browser in this terminal.
    has_display = sys.platform in {"darwin", "win32"} or any(
        os.environ.get(name) for name in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")
    )
    if not (has_display and webbrowser.open(link)):
        terminal.note(["Could not open a browser. Open the link yourself."])
