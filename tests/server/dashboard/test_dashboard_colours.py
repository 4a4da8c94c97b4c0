"""The palette has enough contrast for WCAG 2.2, level AA."""

import re

import pytest

from cortex.server.dashboard.rendering import read_asset

# Text, the grounds that it stands on, and the contrast that it needs.
READ = [
    ("text", ("ground", "surface", "sunk", "wash", "mark", "good-wash", "bad-wash", "warn-wash"), 4.5),
    ("soft", ("ground", "surface", "sunk", "wash"), 4.5),
    ("accent", ("ground", "surface", "wash"), 4.5),
    ("on-accent", ("accent",), 4.5),
    ("good", ("surface", "good-wash"), 4.5),
    ("bad", ("surface", "bad-wash"), 4.5),
    ("warn", ("surface", "warn-wash"), 4.5),
]


def palettes() -> dict[str, dict[str, str]]:
    """The colours of light and of dark."""
    named = re.findall(
        r"--([\w-]+): light-dark\((#[0-9a-f]{6}), (#[0-9a-f]{6})\)", read_asset("dashboard.css").decode()
    )
    return {
        "light": {name: light for name, light, _ in named},
        "dark": {name: dark for name, _, dark in named},
    }


def luminance(colour: str) -> float:
    parts = [int(colour[place : place + 2], 16) / 255 for place in (1, 3, 5)]
    red, green, blue = (part / 12.92 if part <= 0.04045 else ((part + 0.055) / 1.055) ** 2.4 for part in parts)
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


def contrast(one: str, other: str) -> float:
    darker, lighter = sorted((luminance(one), luminance(other)))
    return (lighter + 0.05) / (darker + 0.05)


@pytest.mark.parametrize("name", list(palettes()))
def test_every_text_colour_contrasts_with_its_background(name: str) -> None:
    colours = palettes()[name]

    low = {
        f"{text} on {ground}": round(contrast(colours[text], colours[ground]), 2)
        for text, grounds, least in READ
        for ground in grounds
        if contrast(colours[text], colours[ground]) < least
    }

    assert low == {}
