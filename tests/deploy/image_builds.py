"""Builds the images on a stand-in for their base, keeping each stage under a digest of what it is made from.

Buildah's own cache (`--layers`) would copy the whole file system for every instruction if the store is vfs. So the
stages of a Dockerfile are built one by one, unchanged but for the names by which they refer to each other.
`python tests/deploy/image_builds.py` builds both images ahead of the tests.
"""

import hashlib
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from containers import CACHE, PYTHON, ROOT, TOOLS, CommandFailed, Podman, find_obstacle

# The Debian release of the Dockerfiles' default base image.
SUITE = "trixie"
# The number of most recently used images to retain for each stage.
IMAGES_KEPT = 2

_BUNDLE = "/etc/build-certificates.pem"
_DOWNLOAD_VARIABLES = ("PIP_INDEX_URL", "PIP_DEFAULT_TIMEOUT", "HF_ENDPOINT", "HF_HUB_")
_PATH = "PATH=/usr/local/bin:/usr/sbin:/usr/bin"
# Debian's programs come first. The copied Python would look for time zones in its original folder.
_PYTHON_SETTINGS = (f"{_PATH}:/opt/python/bin", "PYTHONTZPATH=/usr/share/zoneinfo")


@contextmanager
def open_store(home: Path) -> Iterator[Podman]:
    """Podman on the shared store. Old images are removed only while no other process has the store open.

    Another run may need any of them, and a removal can fail podman's and buildah's commands on other images too.
    """
    import fcntl  # Windows has none, and imports this module before it skips the tests

    podman = Podman(home)
    with (CACHE / "store.lock").open("w") as lock:
        with suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _remove_old_images(podman)
        fcntl.flock(lock, fcntl.LOCK_SH)
        yield podman


def build_debian(podman: Podman) -> str:
    """Build a minimal Debian image that uses this machine's mirror and certificates. Return its tag."""
    bundle = Path(ssl.get_default_verify_paths().cafile or "/etc/ssl/certs/ca-certificates.crt")
    variables = [
        f"{name}={value}" for name, value in sorted(os.environ.items()) if name.startswith(_DOWNLOAD_VARIABLES)
    ]
    variables += [f"{name}={_BUNDLE}" for name in ("SSL_CERT_FILE", "PIP_CERT", "REQUESTS_CA_BUNDLE")]
    # Empty by default. A machine whose mirror is a snapshot sets it.
    apt_config = podman.run_tool("apt-config", "dump", "Acquire::Check-Valid-Until")
    inputs = [SUITE, bundle.read_text(), apt_config, *variables]
    return _build_once(podman, "debian", inputs, partial(_bootstrap, podman, bundle, variables, apt_config))


def build_base(podman: Podman) -> str:
    """Add Python and pip to Debian, without bytecode, as the official image does. Return the tag."""
    debian = build_debian(podman)
    packages = sorted(path.name for path in (PYTHON / "conda-meta").glob("*.json"))
    return _build_once(podman, "base", [debian, *packages, *_PYTHON_SETTINGS], partial(_add_python, podman, debian))


def build_image(podman: Podman, dockerfile: str) -> str:
    """Build this checkout with one of its Dockerfiles, and return the image's tag."""
    base = build_base(podman)
    tags = dict[str, str]()
    # The stage extras is built together with the next one, which is all that needs it.
    _, *stages = re.split(
        r"(?m)^(?=FROM (?!.*\nCOPY --from=extras))", re.sub(r"(?m)^#.*\n", "", (ROOT / dockerfile).read_text())
    )
    for stage in stages:
        name = [dockerfile.partition(".")[2] or "node", *re.findall(r"(?m)^FROM \S+ AS (\w+)", stage)][-1]
        text = re.sub(r"(?m)(^FROM |--from=)(\w+)", lambda match: match[1] + tags.get(match[2], match[2]), stage)
        if name == "package":  # only its result is kept, since on vfs each use copies the whole image
            text += "FROM scratch\nCOPY --from=package /package /package\n"
        copied = [source for line in re.findall(r"(?m)^COPY (?!--from)(.*) \S+$", text) for source in line.split()]
        inputs = [base, text, *(_digest_source(source, name) for source in copied)]
        tags[name] = _build_once(podman, name, inputs, partial(_build_stage, podman, base, text))
    return tags[name]


def run_build(podman: Podman, dockerfile: Path, context: Path, tag: str, *arguments: str) -> None:
    """A plain `buildah build` with build arguments such as BASE=TAG."""
    options = ["--pull-never", "--no-cache", "--force-rm", *(f"--build-arg={argument}" for argument in arguments)]
    podman.run_tool("buildah", "build", *options, "--file", dockerfile, "--tag", tag, context)


def _build_stage(podman: Podman, base: str, text: str, tag: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        dockerfile = Path(folder, "Dockerfile")
        dockerfile.write_text(f"ARG BASE\n{text}")
        run_build(podman, dockerfile, ROOT, tag, f"BASE={base}")


def _digest_source(name: str, stage: str) -> str:
    if name == "pyproject.toml" and stage != "package":  # the slow stages read only its requirements
        project = tomllib.loads((ROOT / name).read_text())["project"]
        extras = project["optional-dependencies"]
        return repr([project["dependencies"], extras["edge"] if stage == "libraries" else extras])
    digest = hashlib.sha256()
    for path in [ROOT / name, *sorted((ROOT / name).rglob("*"))]:
        if path.is_file() and not path.parent.name.endswith(("__pycache__", ".egg-info")):
            digest.update(bytes(path.relative_to(ROOT)) + b"\0" + path.read_bytes())
    return digest.hexdigest()


def _bootstrap(podman: Podman, bundle: Path, variables: list[str], apt_config: str, tag: str) -> None:
    mirrors = podman.run_tool("apt-get", "indextargets", "--format=$(REPO_URI)", "Label: Debian").split()
    # The options for apt and dpkg stay in the image.
    options = [
        "--variant=minbase",
        f"--keyring={TOOLS}/share/keyrings/debian-archive-keyring.gpg",
        f'--aptopt=Acquire::Languages "none"; {apt_config}'.strip(),
        "--dpkgopt=force-unsafe-io",
    ]
    container = podman.run_tool("buildah", "from", "scratch")
    try:
        root = Path(podman.run_tool("buildah", "mount", container))
        # In a mount namespace of its own, an interrupted run leaves nothing mounted.
        podman.run_tool("unshare", "--mount", "env", "-u", "TMPDIR", "mmdebstrap", *options, SUITE, root, *mirrors[:1])
        # Debian's slim images omit these folders too.
        for folder in ("usr/share/doc", "usr/share/locale", "usr/share/man"):
            shutil.rmtree(root / folder)
            (root / folder).mkdir()
        shutil.copyfile(bundle, f"{root}{_BUNDLE}")
        settings = [_PATH, *variables]
        podman.run_tool("buildah", "config", *(f"--env={setting}" for setting in settings), container)
        podman.run_tool("buildah", "commit", container, tag)
    finally:
        podman.run_tool("buildah", "rm", container)


def _add_python(podman: Podman, debian: str, tag: str) -> None:
    container = podman.run_tool("buildah", "from", "--pull-never", debian)
    try:
        root = Path(podman.run_tool("buildah", "mount", container))
        unneeded = shutil.ignore_patterns("__pycache__", "conda-meta", "include", "share", "*.a")
        shutil.copytree(PYTHON, root / "opt/python", symlinks=True, ignore=unneeded)
        podman.run_tool("buildah", "config", *(f"--env={setting}" for setting in _PYTHON_SETTINGS), container)
        podman.run_tool("buildah", "commit", container, tag)
    finally:
        podman.run_tool("buildah", "rm", container)


def _build_once(podman: Podman, name: str, inputs: list[str], build: Callable[[str], None]) -> str:
    """Build an image unless it exists. Other processes that need it wait. A marker file records its last use."""
    import fcntl

    marker = CACHE / "stages" / name / hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]
    marker.parent.mkdir(parents=True, exist_ok=True)
    tag = _tag_of(marker)
    with marker.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if subprocess.run(["podman", "image", "exists", tag], env=podman.environment, check=False).returncode:
            try:
                build(tag)
            except CommandFailed:  # a download may fail once
                build(tag)
        marker.touch()
    return tag


def _tag_of(marker: Path) -> str:
    return f"localhost/cortex-{marker.parent.name}:{marker.name}"


def _remove_old_images(podman: Podman) -> None:
    for stage in CACHE.glob("stages/*"):
        for marker in sorted(stage.iterdir(), key=os.path.getmtime)[:-IMAGES_KEPT]:
            with suppress(CommandFailed):  # a killed run may have left a container of it
                podman("rmi", "--ignore", _tag_of(marker))
                marker.unlink()


if __name__ == "__main__":
    if obstacle := find_obstacle():
        sys.exit(obstacle)
    with tempfile.TemporaryDirectory() as home, open_store(Path(home)) as podman:
        for file in ("Dockerfile", "Dockerfile.edge"):
            print(build_image(podman, file))
