"""Digesting a gigabyte of transcripts takes under 200 MB, whatever their shape."""

import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.sessions.learning.transcript_files import write_transcript

MEGABYTES = 1_024
AT = "2026-03-01T09:00:00Z"
OUTPUT = 'a line of "output" from a tool\n' * 120
MEASURE = f"""
import pathlib, re, time
from cortex import settings
from cortex.sessions.learning.transcripts.digests import read_digests
digests = read_digests(settings.load(), pathlib.Path.cwd(), since="{AT}")
assert not digests.problems, digests.problems
peak = re.search(r"VmHWM:\\s*(\\d+)", pathlib.Path("/proc/self/status").read_text())[1]
print(sum(len(session.turns) for session in digests.sessions), int(peak) >> 10, round(time.process_time()))
"""


def fill_megabyte(text: str) -> str:
    return text * ((1 << 20) // len(text) + 1)


def format_line(content: object, key: str = "") -> str:
    return json.dumps({"type": "user", "uuid": key, "timestamp": AT, "message": {"content": content}}) + "\n"


def write_many_files(shop: Path) -> int:
    results = fill_megabyte(format_line([{"type": "tool_result", "content": OUTPUT}]))
    for _ in range(MEGABYTES):
        with write_transcript(shop.parent, shop, ["use pnpm"] * 5).open("a") as file:
            file.write(results)
    return 5 * MEGABYTES


def write_one_file(shop: Path) -> int:
    results = fill_megabyte(format_line([{"type": "tool_result", "content": OUTPUT}]))
    with write_transcript(shop.parent, shop, ["start"]).open("a") as file:
        file.writelines(results + format_line("use pnpm", str(number)) for number in range(MEGABYTES))
    return 1 + MEGABYTES


def write_only_prompts(shop: Path) -> int:
    with write_transcript(shop.parent, shop, ["start"]).open("a") as file:
        file.writelines(format_line("use pnpm 🙂 " * 45, str(number)) for number in range(MEGABYTES << 10))
    return 10_000


def write_one_line(shop: Path) -> int:
    start, end = format_line([{"type": "image", "data": "@"}, {"type": "text", "text": "use pnpm"}]).split("@")
    with write_transcript(shop.parent, shop, ["start"]).open("a") as file:
        file.writelines([start, *[fill_megabyte(json.dumps(OUTPUT)[1:-1])] * MEGABYTES, end])
    return 2


def write_small_values(shop: Path) -> int:
    with write_transcript(shop.parent, shop, ["start"]).open("a") as file:
        for megabytes in (1, 1, 3, MEGABYTES):
            file.writelines(['{"data":[', *[fill_megabyte('{"a":"bc"},')] * megabytes, "0]}\n"])
        file.write(format_line("use pnpm"))
    return 2


def write_gemini_document(shop: Path) -> int:
    answers = fill_megabyte(json.dumps({"type": "gemini", "toolCalls": [{"result": OUTPUT}]}, indent=2) + ",")
    prompt = json.dumps({"type": "user", "timestamp": AT, "content": "use pnpm"})
    with write_transcript(shop.parent, shop, [], client="gemini").with_suffix(".json").open("w") as file:
        file.writelines(['{"sessionId": "one", "messages": [', *[answers] * MEGABYTES, prompt, "]}"])
    return 1


@pytest.mark.soak
@pytest.mark.skipif(sys.platform != "linux", reason="reads the peak from /proc")
@pytest.mark.parametrize(
    "write",
    [write_many_files, write_one_file, write_only_prompts, write_one_line, write_small_values, write_gemini_document],
)
def test_a_gigabyte_takes_under_200_mb(tmp_path: Path, write: Callable[[Path], int]) -> None:
    shop = tmp_path / "home/shop"
    shop.mkdir(parents=True)
    try:
        expected = write(shop)
        output = subprocess.check_output([sys.executable, "-c", MEASURE], cwd=shop, env={"HOME": str(shop.parent)})
    finally:
        shutil.rmtree(shop.parent)

    turns, peak_mb, seconds = map(int, output.split())
    print(f"{write.__name__}: {peak_mb} MB, {seconds} s of processor time")
    assert expected == turns
    assert peak_mb < 200
