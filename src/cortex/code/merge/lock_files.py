"""Generated lock files. Their entries depend on each other, so they are never merged by syntax."""

import re
from fnmatch import fnmatchcase

from cortex.code.merge.versions import Three

_COMMANDS = {
    "package-lock.json npm-shrinkwrap.json .package-lock.json": "npm install --package-lock-only",
    "pnpm-lock.yaml shrinkwrap.yaml": "pnpm install --lockfile-only",
    "yarn.lock .pnp.cjs .pnp.data.json": "yarn install",
    "bun.lock bun.lockb": "bun install",
    "deno.lock": "deno install",
    "poetry.lock": "poetry lock",
    "uv.lock *.py.lock": "uv lock",
    "pipfile.lock": "pipenv lock",
    "pdm.lock": "pdm lock",
    "pylock.toml pylock.*.toml": "pip lock",
    "pixi.lock": "pixi lock",
    "conda-lock.yml *.conda-lock.yml": "conda-lock",
    "cargo.lock": "cargo update --workspace",
    "go.sum": "go mod tidy",
    "go.work.sum": "go work sync",
    "composer.lock": "composer update --lock",
    "gemfile.lock gems.locked *.gemfile.lock": "bundle lock",
    "*gradle.lockfile": "gradle dependencies --write-locks",
    "packages.lock.json packages.*.lock.json project.assets.json": "dotnet restore --force-evaluate",
    "paket.lock": "paket install",
    "podfile.lock": "pod install",
    "package.resolved": "swift package resolve",
    "pubspec.lock": "dart pub get",
    "mix.lock": "mix deps.get",
    "flake.lock": "nix flake lock",
    "chart.lock": "helm dependency update",
    ".terraform.lock.hcl": "terraform providers lock",
    "manifest.toml manifest-v*.toml juliamanifest.toml": "",
    "*.lock *.lockfile *[-._]lock.json *[-._]lock.yaml *[-._]lock.yml *[-._]lock.toml": "",
}

_WILDCARD = re.compile(r"[*?]|\[.*?\]")


def list_lock_file_patterns() -> list[str]:
    return " ".join(_COMMANDS).split()


def advise_on_lock_file(path: str, *, in_session: bool = False) -> str | None:
    name = path.replace("\\", "/").rpartition("/")[2].lower()
    for patterns, command in _COMMANDS.items():
        if any(match_name(name, pattern) for pattern in patterns.split()):
            how = f"`{command}`" if command else "the tool that wrote it"
            if in_session:
                return (
                    "this lock file is generated: copy the target's version into the session, add the target's "
                    f"changes to the manifest there, and run {how}; once that is done, take theirs"
                )
            return f"this lock file is generated: merge its manifest, take either side, and regenerate it with {how}"
    return None


def is_regenerated(contents: Three[bytes]) -> bool:
    """Check whether `theirs` has all the lines that `ours` added to a lock file, and none that it removed."""
    base, ours, theirs = contents.map(_list_entries)
    return base != ours and ours - base <= theirs and theirs.isdisjoint(base - ours)


def _list_entries(content: bytes) -> set[bytes]:
    # The hash of the manifest differs in all three versions.
    return {line.strip(b" \t,") for line in content.splitlines() if not re.search(rb"content[-_]hash", line)}


def match_name(name: str, pattern: str) -> bool:
    """Match like `fnmatchcase`. Literal parts go first, since compiling every pattern takes longer than most merges."""
    return all(part in name for part in _WILDCARD.split(pattern)) and fnmatchcase(name, pattern)
