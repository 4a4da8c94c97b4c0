"""Chromium for the tests that need a real browser."""

import shutil

import pytest

from suites import needs

# The headless shell is Chromium without its windows and services, so a new page takes a fraction of the time.
PROGRAMS = ("chromium-headless-shell", "chromium", "google-chrome")
CHROMIUM = next(filter(None, map(shutil.which, PROGRAMS)), None)

BROWSER_MARKS = [
    needs("a browser", CHROMIUM, "make browser"),
    # One browser at a time is enough for all of these.
    pytest.mark.xdist_group("browser"),
]
