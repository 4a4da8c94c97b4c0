"""Steps of a CI job that are entries, because they only check the code, or build or report something of their own."""

import re

from cortex.code.merge.tree.entries.model import ListEntry

# The first role whose pattern matches a command or an action is its role. A command without a role is a `change`.
_ROLES = {
    "tool": r"^(?:pip[3x]?|npm|go|cargo|gem|uv tool) install(?: -[gU])?(?: \w\S*)+$",
    "change": r"deploy|publish|release|push|migrat|seed|generate|codegen|clean|bump|commit|login|setup|download|install"
    r"|prepare|(?<![a-z])(up|start|serve|(create)?db)\b|--fix|--write|\s-[wi]\b|:fix|GITHUB_(ENV|PATH)"
    r"|^(rm|mv|cp|cd|sed|export|source|git|mkdir|touch)\b|[^2&]>|&$",
    "cache": r"cache@",
    "report": r"codecov|coveralls|upload-|sonar|reporter|\b(coverage|dist|image|size|lighthouse)\b|\b(build|out)/",
    "check": r"lint|\b(flake8|mypy|pyright|bandit|vet|staticcheck|clippy|rubocop|phpstan|psalm|phpcs|shellcheck|detekt"
    r"|trivy|snyk|gitleaks|semgrep|gosec|brakeman|deptry)\b|typecheck|audit|spell|vuln|licen[cs]e|validate|--noEmit"
    r"|(?<![a-z])check(er|style)?(?![a-z])|--verify-no-changes|gofmt -[ld]|cargo deny|dependency-review",
    "test": r"\b(tests?|pytest|jest|vitest|rspec|phpunit|tox|ctest|e2e|bench)\b",
    "docs": r"\b(docs?|mkdocs|sphinx|typedoc|javadoc)\b",
    "build": r"\b(build|compile|tsc)\b",
}
# A test may need a build, and a report may need either. A check needs only the source.
_EXCLUDED_ROLES = {
    "test": "build report cache tool",
    "build": "build report cache tool docs",
    "docs": "report cache tool",
}
_PREPARATION = re.compile(r"""(?i)["']?(prepare|create|set ?up|generate|start|seed|init|reset|wait)""")
_KEY = re.compile(r"^[ -]*([\w-]+):[ \t]*(.*)$", re.MULTILINE)
_SCRIPT = re.compile(r"^[ -]*(?:run|script|command):[ \t]*[|>]?-?(.*(?:\n+ +(?![\w-]+:\s)\S.*)*)", re.MULTILINE)


def read_step(text: str) -> ListEntry | None:
    keys = dict(reversed(_KEY.findall(text)))
    commands = _list_commands(text, keys)
    roles = [next((role for role in _ROLES if re.search(_ROLES[role], each)), "change") for each in commands]
    if not roles or "change" in roles or _PREPARATION.match(keys.get("name", "")):
        return None
    installs = [each.partition("install")[2] for each, role in zip(commands, roles, strict=True) if role == "tool"]
    outputs = re.findall(r"lint|[a-z]\w+", " ".join([*installs, keys.get("path", "")]).replace("lint", " lint"))
    claims = {f"{key} {keys[key]}" for key in ("id", "name") if key in keys} | {f"command {each}" for each in commands}
    inputs = re.findall(r"\w+", " ".join(commands)) + re.findall(r"steps\.([\w-]+)", text)
    return ListEntry(
        "step " + (keys.get("name") or " ".join(commands)),
        frozenset(re.sub(r"@.*", "", claim) for claim in claims),
        writes=frozenset((name,) for name in [*outputs, keys.get("id")] if name),
        reads=frozenset((name,) for name in inputs),
        # A step that installs a tool and then runs it is judged by what it runs.
        roles=frozenset(set(roles) - {"tool"} or roles),
        excludes=frozenset(other for role in roles for other in _EXCLUDED_ROLES.get(role, "").split()),
    )


def _list_commands(text: str, keys: dict[str, str]) -> list[str]:
    if "uses" in keys:
        return [keys["uses"]]
    script = _SCRIPT.search(text)
    body = script[1] if script else "" if keys else text.lstrip("- ")
    commands = (command.strip() for command in re.split(r"\n|&&|;", body.replace("\\\n", " ")))
    return [command for command in commands if command and not command.startswith("#")]
