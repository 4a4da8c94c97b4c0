"""Downloading the local model: failing sources, wrong files and interruptions."""

import hashlib
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from msgspec import structs
from tests.local_model import FOLDER, needs_model

from cortex.errors import Corrupt, CortexError, Invalid, NotFound, Unavailable
from cortex.memory.embed import download, model_files
from cortex.memory.embed.download import Source
from cortex.memory.embed.model_files import PinnedFile

NAMES = sorted(file.name for file in model_files.ENGLISH.files)


def runs(code: str, name: str = "test source") -> Source:
    """A source whose program is some Python, with the folder to fill as `sys.argv[1]`."""
    return Source(name, lambda folder: [sys.executable, "-c", f"import sys\n{code}", str(folder)])


def has(folder: Path) -> Source:
    """A source that has what is in `folder`."""
    return runs(f"import shutil; shutil.copytree({str(folder)!r}, sys.argv[1], dirs_exist_ok=True)", "a good one")


BROKEN = runs("sys.exit('nothing here')", "a broken one")
ENDLESS = runs("import time\ntime.sleep(600)", "an endless one")


@pytest.fixture
def target(tmp_path: Path) -> Path:
    return tmp_path / "models" / model_files.VERSION


def list_leftovers(target: Path) -> list[str]:
    """What lies beside and in the target."""
    return sorted(str(path.relative_to(target.parent)) for path in target.parent.rglob("*"))


# Sources.


@needs_model
def test_model_is_installed_from_a_source(target: Path) -> None:
    origin = download.pull(target, source=has(FOLDER))

    assert origin == "a good one"
    assert model_files.read_state(target) == "whole"
    assert list_leftovers(target) == [model_files.VERSION, *(f"{model_files.VERSION}/{name}" for name in NAMES)]


@needs_model
def test_installed_model_is_not_downloaded_again(target: Path) -> None:
    shutil.copytree(FOLDER, target)

    assert download.pull(target, source=BROKEN) == "there already"


@needs_model
@pytest.mark.parametrize("name", NAMES)
def test_damaged_file_is_repaired(target: Path, name: str) -> None:
    shutil.copytree(FOLDER, target)
    (target / name).write_bytes((target / name).read_bytes()[:-1] + b"\0\0")

    download.pull(target, source=has(FOLDER))

    assert model_files.read_state(target) == "whole"


def test_source_without_the_model_reports_the_cause(target: Path) -> None:
    with pytest.raises(Unavailable) as caught:
        download.pull(target, source=BROKEN)

    assert caught.value.message == "cannot download the model: a broken one: nothing here"
    assert "--from FILE" in caught.value.hint
    assert list_leftovers(target) == []


def test_unrunnable_downloader_is_reported(target: Path) -> None:
    source = Source("a lost one", lambda folder: [str(folder / "missing")])

    with pytest.raises(Unavailable, match="cannot run"):
        download.pull(target, source=source)


def test_file_with_the_wrong_hash_is_refused_and_removed(target: Path) -> None:
    code = "from pathlib import Path\nfor n in ('model.safetensors', 'tokenizer.json'): Path(sys.argv[1], n).write_text('x')"

    with pytest.raises(Corrupt, match=r"model\.safetensors has 1 bytes instead of 90868376"):
        download.pull(target, source=runs(code))

    assert list_leftovers(target) == []


@needs_model
def test_weights_of_the_right_size_and_another_content_are_refused(target: Path, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    shutil.copytree(FOLDER, copy)
    with (copy / model_files.ENGLISH.weights.name).open("rb+") as file:
        file.seek(12_345_678)
        file.write(b"\x55\xaa")

    with pytest.raises(Corrupt, match="was altered"):
        download.pull(target, given=copy)

    assert list_leftovers(target) == []


def test_empty_download_is_unavailable(target: Path) -> None:
    with pytest.raises(Unavailable, match="contains no model"):
        download.pull(target, source=runs("pass"))


def test_timeout_kills_the_download(target: Path, tmp_path: Path) -> None:
    code = f"import os, time\nopen({str(tmp_path / 'pid')!r}, 'w').write(str(os.getpid()))\ntime.sleep(600)"

    with pytest.raises(Unavailable, match="timed out"):
        download.pull(target, source=runs(code), seconds=1)

    for told in tmp_path.glob("pid"):  # on a slow machine it may have ended before it said its number
        with pytest.raises(ProcessLookupError):
            os.kill(int(told.read_text()), 0)
    assert list_leftovers(target) == []


def test_pull_can_be_cancelled(target: Path) -> None:
    stop = threading.Event()

    with pytest.raises(Unavailable, match="cancelled"):
        download.pull(target, source=ENDLESS, stop=stop, progress=lambda *told: stop.set())

    assert list_leftovers(target) == []


def test_endless_download_is_aborted(target: Path) -> None:
    code = (
        "import os\nhandle = os.open(sys.argv[1] + '/big', os.O_CREAT | os.O_WRONLY)\n"
        f"os.ftruncate(handle, {download.MODEL_DOWNLOAD_BYTES_MAX + 1})\nimport time\ntime.sleep(600)"
    )

    with pytest.raises(Corrupt, match="the download exceeds 256 MiB"):
        download.pull(target, source=runs(code))


@needs_model
def test_progress_is_reported_up_to_the_total(target: Path) -> None:
    told: list[tuple[int, int, str]] = []

    download.pull(target, source=has(FOLDER), progress=lambda *each: told.append(each))

    assert told
    assert all(0 <= done <= total and label == "MiB of the model" for done, total, label in told)


# What goes wrong around it.


@needs_model
def test_concurrent_pulls_both_succeed(target: Path) -> None:
    found: list[str | CortexError] = []

    def pull() -> None:
        try:
            found.append(download.pull(target, source=has(FOLDER)))
        except CortexError as error:
            found.append(error)

    threads = [threading.Thread(target=pull) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert {"a good one", "there already"} >= set(map(str, found))
    assert model_files.read_state(target) == "whole"
    assert list_leftovers(target) == [model_files.VERSION, *(f"{model_files.VERSION}/{name}" for name in NAMES)]


@pytest.mark.skipif(os.name != "posix", reason="kills a process")
def test_killed_pull_leaves_no_partial_model_and_the_next_cleans_up(target: Path) -> None:
    code = (
        "import sys\nfrom pathlib import Path\nfrom cortex.memory.embed import download\n"
        "source = download.Source('x', lambda folder: [sys.executable, '-c', 'import time; print(1); time.sleep(3)'])\n"
        "download.pull(Path(sys.argv[1]), source=source, progress=lambda *told: print('going', flush=True))"
    )
    child = subprocess.Popen([sys.executable, "-c", code, str(target)], stdout=subprocess.PIPE)
    assert child.stdout is not None
    child.stdout.readline()

    child.send_signal(signal.SIGKILL)
    child.wait()
    child.stdout.close()

    assert model_files.read_state(target) == "missing"
    (work,) = target.parent.glob(".pull-*")
    long_ago = time.time() - download.MODEL_LEFTOVER_SECONDS - 60
    os.utime(work, (long_ago, long_ago))
    with pytest.raises(Unavailable):
        download.pull(target, source=BROKEN)
    assert list_leftovers(target) == []


@needs_model
@pytest.mark.skipif(os.name != "posix", reason="needs limits of a process")
def test_full_disk_is_reported_and_leaves_no_files(target: Path) -> None:
    code = (
        "import resource, sys\nfrom pathlib import Path\nfrom cortex.memory.embed import download\n"
        "from cortex.errors import CortexError\n"
        "resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))\n"
        "try: download.pull(Path(sys.argv[1]), given=Path(sys.argv[2]))\n"
        "except CortexError as error: print(error.kind, error)"
    )

    done = subprocess.run(
        [sys.executable, "-c", code, str(target), str(FOLDER)], capture_output=True, text=True, check=True
    )

    assert done.stdout.startswith("unavailable cannot write the model to ")
    assert "free some disk space" in done.stdout
    assert list_leftovers(target) == []


@pytest.mark.skipif(os.name != "posix" or os.geteuid() == 0, reason="root may write everywhere")
def test_unwritable_folder_is_reported(tmp_path: Path) -> None:
    (tmp_path / "closed").mkdir(mode=0o500)

    with pytest.raises(Unavailable, match="cannot write the model"):
        download.pull(tmp_path / "closed" / "models" / "x", source=BROKEN)


def test_file_in_place_of_the_folder_is_reported(tmp_path: Path) -> None:
    (tmp_path / "models").write_text("")

    with pytest.raises(Unavailable, match="cannot write the model"):
        download.pull(tmp_path / "models" / "x", source=BROKEN)


# Files that are given.


@needs_model
@pytest.mark.parametrize("form", ["folder", "file"])
def test_converted_model_is_accepted_as_a_source(target: Path, form: str) -> None:
    given = FOLDER if form == "folder" else FOLDER / model_files.ENGLISH.weights.name

    assert str(given) == download.pull(target, given=given)
    assert model_files.read_state(target) == "whole"


def test_missing_source_file_is_reported(target: Path, tmp_path: Path) -> None:
    with pytest.raises(NotFound, match="does not exist"):
        download.pull(target, given=tmp_path / "missing")


def test_a_folder_without_a_model_is_refused(target: Path, tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()

    with pytest.raises(Invalid, match="contains no model"):
        download.pull(target, given=tmp_path / "empty")


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="no named pipes here")
def test_a_pipe_is_refused(target: Path, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")

    with pytest.raises(Invalid, match="is not a file"):
        download.pull(target, given=tmp_path / "pipe")


def test_wrong_source_file_is_refused_and_left_in_place(target: Path, tmp_path: Path) -> None:
    (tmp_path / "notes.md").write_text("# Notes")

    with pytest.raises(Corrupt, match=r"notes\.md has 7 bytes instead of"):
        download.pull(target, given=tmp_path / "notes.md")

    assert (tmp_path / "notes.md").exists()
    assert list_leftovers(target) == []


# Hugging Face's own client, with a server on this machine in the place of Hugging Face.


@pytest.fixture
def logins() -> dict[str, list[str | None]]:
    """The Authorization headers that the hub accepts, and those that it was sent."""
    return {"accepted": [None], "sent": []}


@pytest.fixture
def hub(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, logins: dict[str, list[str | None]]
) -> Iterator[dict[str, bytes]]:
    """The files that the model's repository has there, by their names. Those of a branch start with its name."""
    repository: dict[str, bytes] = {}

    def find_file(path: str) -> bytes | None:
        name = path.removeprefix("/sentence-transformers/all-MiniLM-L6-v2/resolve/")
        return repository.get(name.removeprefix(f"{model_files.ENGLISH.revision}/"))

    class Hub(BaseHTTPRequestHandler):
        def do_HEAD(self) -> None:
            logins["sent"].append(self.headers["Authorization"])
            if self.headers["Authorization"] not in logins["accepted"]:
                self.send_error(401)
                return
            content = find_file(self.path)
            self.send_response(404 if content is None else 200)
            if content is None:
                self.send_header("X-Error-Code", "EntryNotFound")
            self.send_header("X-Repo-Commit", "c" * 40)
            self.send_header("ETag", f'"{hashlib.sha256(content or b"").hexdigest()}"')
            self.send_header("Content-Length", str(len(content or b"")))
            self.end_headers()

        def do_GET(self) -> None:
            self.do_HEAD()
            self.wfile.write(find_file(self.path) or b"")

        def log_message(self, *told: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Hub)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    monkeypatch.setenv("HF_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
    monkeypatch.setenv("HF_HOME", str(tmp_path / "hub"))
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.delenv("HF_HUB_OFFLINE", raising=False)
    yield repository
    server.shutdown()
    thread.join()
    server.server_close()


def test_wrong_file_from_the_hub_is_refused(target: Path, hub: dict[str, bytes]) -> None:
    hub.update({"model.safetensors": b"weights", "tokenizer.json": b"{}"})

    with pytest.raises(Corrupt, match=r"model\.safetensors has 7 bytes instead of 90868376"):
        download.pull(target)

    assert list_leftovers(target) == []


@pytest.mark.parametrize("accepted", [None, "Bearer hf_mine"], ids=["an expired login", "a mirror that demands one"])
def test_credentials_are_sent_only_when_required(
    target: Path,
    hub: dict[str, bytes],
    logins: dict[str, list[str | None]],
    monkeypatch: pytest.MonkeyPatch,
    accepted: str | None,
) -> None:
    hub.update({"model.safetensors": b"weights", "tokenizer.json": b"{}"})
    logins["accepted"] = [accepted]
    monkeypatch.setenv("HF_TOKEN", "hf_mine")

    with pytest.raises(Corrupt, match="has 7 bytes"):  # so both files came
        download.pull(target)

    assert set(logins["sent"]) == {None, accepted}


@pytest.mark.parametrize("seconds", ["9" * 20, "-1", "2.5"])
def test_any_timeout_setting_of_the_hub_works(
    target: Path, hub: dict[str, bytes], monkeypatch: pytest.MonkeyPatch, seconds: str
) -> None:
    hub.update({"model.safetensors": b"weights", "tokenizer.json": b"{}"})
    monkeypatch.setenv("HF_HUB_ETAG_TIMEOUT", seconds)
    monkeypatch.setenv("HF_HUB_DOWNLOAD_TIMEOUT", seconds)

    with pytest.raises(Corrupt, match="has 7 bytes"):  # so both files came
        download.pull(target)


def test_main_branch_is_used_only_if_the_pinned_revision_is_missing(target: Path, hub: dict[str, bytes]) -> None:
    hub.update({"model.safetensors": b"weights", "main/model.safetensors": b"new", "main/tokenizer.json": b"{}"})

    with pytest.raises(Corrupt, match="has 7 bytes"):  # so both files came
        download.pull(target)


def test_file_missing_from_the_hub_is_reported(target: Path, hub: dict[str, bytes]) -> None:
    hub["model.safetensors"] = b"weights"

    with pytest.raises(Unavailable, match=r"on Hugging Face: .*404 .*/tokenizer\.json") as caught:
        download.pull(target)

    assert "--from FILE" in caught.value.hint
    assert list_leftovers(target) == []


def test_network_failure_reports_the_cause(target: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")

    with pytest.raises(Unavailable, match=r"on Hugging Face: Cannot reach .*: offline mode is enabled"):
        download.pull(target)


def test_credentials_in_a_mirror_url_are_hidden(target: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HF_ENDPOINT", "http://bob:hunter2@127.0.0.1:9")
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")

    with pytest.raises(Unavailable, match=r"Cannot reach http://127\.0\.0\.1:9/") as caught:
        download.pull(target)

    assert "hunter2" not in str(caught.value)


def test_hub_client_cache_is_used_offline(target: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    kept = tmp_path / "hub" / "hub" / "models--sentence-transformers--all-MiniLM-L6-v2"
    (kept / "refs").mkdir(parents=True)
    (kept / "refs" / "main").write_text("c" * 40)
    (kept / "snapshots" / ("c" * 40)).mkdir(parents=True)
    for name in ("model.safetensors", "tokenizer.json"):
        (kept / "snapshots" / ("c" * 40) / name).write_text("kept")
    digest = hashlib.sha256(b"kept").hexdigest()
    model = structs.replace(model_files.ENGLISH, published=PinnedFile("model.safetensors", 4, digest))
    monkeypatch.setenv("HF_HOME", str(tmp_path / "hub"))
    monkeypatch.delenv("HF_HUB_CACHE", raising=False)
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")

    with pytest.raises(Unavailable, match=r"Cannot reach .*tokenizer\.json"):  # that one is not what it should be
        download.pull(target, model)
    model = structs.replace(model, tokenizer=PinnedFile("tokenizer.json", 4, digest))
    with pytest.raises(Corrupt, match="the weights do not match"):  # the size and the hash were right
        download.pull(target, model)
