"""An edge container with 100,000 facts under a memory limit of the kernel.

`python tests/deploy/large_device.py` times it from `podman start` to the answer to its first search.
"""

import os
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from containers import Container, Podman
from image_builds import build_image, open_store

from cortex.bench import corpus, fixture
from cortex.bench.node import node_files
from cortex.memory.embed import model_files
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.search.embed import EmbedFacts

FACTS = 100_000
SEARCH_MODES = {256: "hybrid", 128: "text"}
# The CPU limit that the manifests pair with each memory limit.
CORES = {256: 1, 128: 0.5}
USER_ID = 10001
STARTS = 3


def make_data(folder: Path) -> None:
    """Fill a folder for /data. For speed, a stub embedder creates vectors with the real model's name and size."""
    path = folder / "cortex.db"
    node_files.make_file(path, lambda app: fixture.store(app, corpus.generate_facts(FACTS)))
    embedder = WordEmbedder(model_files.DIMENSION)
    embedder.name = model_files.VERSION
    with fixture.open_with_embedder(path, embedder) as app:
        assert fixture.run_in_loop(app, lambda app: app.call(EmbedFacts())).pending == 0


def limit_memory(megabytes: int) -> list[str]:
    """Podman's options for a hard limit without swap."""
    return [f"--memory={megabytes}m", f"--memory-swap={megabytes}m", f"--env=CORTEX_MAX_MEMORY_MB={megabytes}"]


def list_profile_options(megabytes: int) -> list[str]:
    """Return Podman's options for the manifests' profile with this memory limit."""
    options = [*limit_memory(megabytes), f"--cpus={CORES[megabytes]}"]
    if SEARCH_MODES[megabytes] == "text":
        options += ["--env=CORTEX_EMBEDDER_KIND=none", "--env=CORTEX_QUERY_CACHE_SIZE=50"]
    return options


@contextmanager
def create_on_copy(podman: Podman, image: str, data: Path, *options: str) -> Iterator[Container]:
    """A container on a copy of `data`, not yet started."""
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(data, folder, dirs_exist_ok=True)
        podman.run_tool("chown", "-R", f"{USER_ID}:{USER_ID}", folder)
        with podman.create(image, f"--volume={folder}:/data", *options) as container:
            container.key = node_files.read_api_key(data / "cortex.db")
            yield container


def evict_files(container: Container) -> None:
    """Drop its files from the page cache, as after a boot. Pages that are cached already would not count for its limit."""
    folders = [container.podman("mount", container.name), container.inspect()["Mounts"][0]["Source"]]
    container.podman.run_tool("sync", "--file-system", *folders)
    for path in (path for folder in folders for path in Path(folder).rglob("*")):
        if not path.is_symlink() and path.is_file():
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    container.podman("unmount", container.name)


def read_memory(container: Container) -> tuple[int, int]:
    """Return the container's memory limit in MB, and its number of out-of-memory kills."""
    script = """cd /sys/fs/cgroup
        if [ -d memory ]; then cat memory/memory.limit_in_bytes memory/memory.oom_control
        else cat memory.max memory.events; fi"""
    words = container.podman("exec", container.name, "sh", "-ec", script).split()
    return int(words[0]) >> 20, int(words[words.index("oom_kill") + 1])


def time_first_search(container: Container, mode: str, query: str, *, cold: bool) -> float:
    if cold:
        evict_files(container)
    began = time.perf_counter()
    container.start()
    result = container.request("POST", "/v1/search", query=query, all_projects=True)
    seconds = time.perf_counter() - began
    assert mode == result["mode"], result
    assert result["hits"]
    container.stop()
    return seconds


def report_start_times(podman: Podman, data: Path) -> None:
    image = build_image(podman, "Dockerfile.edge")
    for megabytes, mode in SEARCH_MODES.items():
        with create_on_copy(podman, image, data, *list_profile_options(megabytes)) as device:
            for cold in (True, False):
                times = [time_first_search(device, mode, f"server deploy {n}", cold=cold) for n in range(STARTS)]
                label = f"{megabytes} MB, {mode}, {'cold' if cold else 'warm'} page cache"
                print(f"{label}: median {statistics.median(times):.2f} s, slowest {max(times):.2f} s", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home, tempfile.TemporaryDirectory() as facts:
        make_data(Path(facts))
        with open_store(Path(home)) as podman:
            report_start_times(podman, Path(facts))
