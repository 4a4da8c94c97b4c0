"""The supported clients, by their `--client` names. Hooks import this module, so it imports nothing heavy.

DESIGN.md records how each client behaves. `config_paths.py` expands `{…}` in a path. Other paths are relative to the
project. If several files are listed, Cortex writes each one whose folder exists, or the first if none does.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple, TypeAlias

from cortex.base.system import machine


class Files(NamedTuple):
    """The paths that a client reads in each scope. A scope that it does not support is empty."""

    user: tuple[str, ...] = ()
    project: tuple[str, ...] = ()


# The syntax that a client accepts: strict JSON, JSON with comments, JSON with comments and trailing commas, or TOML. A
# client ignores the whole file if it cannot parse it. If the syntax is unknown, use `commas`, the most lenient.
Form: TypeAlias = Literal["json", "comments", "commas", "toml"]


class Servers(NamedTuple):
    """The location and format of a client's MCP server entries. `typed` entries need `"type": "stdio"`.

    The client rewrites `locked` files constantly, using a folder named `<file>.lock` as a lock. `visible` lists the
    entry fields that make the client load the tools up front instead of deferring them to tool search. `wait_key` is
    the top-level setting for how many milliseconds the client waits for servers before its first request.
    """

    files: Files
    key: str = "mcpServers"
    form: Form = "json"
    typed: bool = False
    locked: bool = False
    visible: Mapping[str, bool | tuple[str, ...]] = {}
    wait_key: str | None = None


class Approvals(NamedTuple):
    """The files that list the tools a client runs without a prompt.

    Cortex writes to `files`. The user may have more rules in `other_files`. The `style` is `lists` for
    `permissions.allow`, `tables` for tables below the server's entry, and `policies` for Gemini CLI's policy engine.
    """

    style: Literal["lists", "tables", "policies"]
    files: Files
    other_files: Files = Files()
    form: Form = "json"


class Hooks(NamedTuple):
    """The location and format of a client's hooks.

    `grouped` hooks are listed in groups that share a matcher. `typed` hooks need `"type": "command"`. `per_second` is
    the number of timeout units in a second. `top` names a file whose events are top-level keys instead of under
    `hooks`.
    """

    files: Files
    form: Form = "json"
    grouped: bool = True
    typed: bool = True
    per_second: int = 1
    version: int | None = None
    top: str | None = None


class ToolHook(NamedTuple):
    """An event before or after a tool call. `matcher` selects the tools, or is None if the hook must filter them."""

    event: str
    matcher: str | None = None


class ClientProgram(NamedTuple):
    """A client, such as Claude Code.

    `events` maps the hooks to install, by the client's event names, to their timeouts in seconds. Each one runs `cortex
    hook NAME EVENT`. `edit_hook` and `shell_hook` are installed with `--code`.

    `rules` files are read at every start, and are for clients whose hook output may not reach the model. AGENTS.md is
    shared with other tools, so Cortex adds only a section to it.

    `todo` is the step left for the user, `project_todo` replaces it in a project, and `hooks_todo` is added for hooks.
    `marked` is false if the client cannot read a file that begins with a byte order mark.
    """

    name: str
    title: str
    servers: Servers
    hooks: Hooks | None = None
    events: Mapping[str, int] = {}
    rules: Files = Files()
    skills: Files = Files()
    todo: str = ""
    project_todo: str = ""
    hooks_todo: str = ""
    marked: bool = True
    edit_hook: ToolHook | None = None
    shell_hook: ToolHook | None = None
    approvals: Approvals | None = None

    @property
    def tool_matchers(self) -> dict[str, str | None]:
        return {hook.event: hook.matcher for hook in (self.edit_hook, self.shell_hook) if hook}


HOSTS: tuple[ClientProgram, ...] = (
    ClientProgram(
        "claude-code",
        "Claude Code",
        Servers(
            Files(("{claude-state}/.claude.json",), (".mcp.json",)),
            typed=True,
            locked=True,
            visible={"alwaysLoad": True},
        ),
        # The project's settings.json is shared with other people, whose machines would not have this command.
        Hooks(Files(("{claude}/settings.json",), (".claude/settings.local.json",))),
        {"SessionStart": 10, "UserPromptSubmit": 10, "PreCompact": 10, "Stop": 10, "SessionEnd": 10},
        skills=Files(("{claude}/skills/cortex/SKILL.md",), (".claude/skills/cortex/SKILL.md",)),
        todo="start a new session; `/mcp` shows the server",
        project_todo="start `claude` here, and approve the server when it asks",
        edit_hook=ToolHook("PostToolUse", "Edit|Write|MultiEdit|NotebookEdit|Bash|PowerShell"),
        shell_hook=ToolHook("PreToolUse", "Bash|PowerShell"),
        approvals=Approvals(
            "lists",
            Files(("{claude}/settings.json",), (".claude/settings.local.json",)),
            Files(project=(".claude/settings.json",)),
        ),
    ),
    ClientProgram(
        "claude-desktop",
        "Claude Desktop",
        Servers(Files(("{store}/Claude/claude_desktop_config.json", "{config}/Claude/claude_desktop_config.json"))),
        todo="quit it from its menu and start it again",
    ),
    ClientProgram(
        "cursor",
        "Cursor",
        Servers(Files(("{home}/.cursor/mcp.json",), (".cursor/mcp.json",)), form="comments"),
        Hooks(
            Files(("{home}/.cursor/hooks.json",), (".cursor/hooks.json",)),
            form="comments",
            grouped=False,
            typed=False,
            version=1,
        ),
        {"sessionStart": 10, "beforeSubmitPrompt": 10, "preCompact": 10, "stop": 10, "sessionEnd": 10},
        rules=Files(project=(".cursor/rules/cortex.mdc",)),
        skills=Files(("{home}/.cursor/skills/cortex/SKILL.md",), (".cursor/skills/cortex/SKILL.md",)),
        todo="check that the server is enabled under Customize > MCPs",
        edit_hook=ToolHook("postToolUse", "Write|Delete|Shell"),
        # No shell hook, because this client requires a permission decision from every pre-command hook.
    ),
    ClientProgram(
        "vscode",
        "VS Code",
        Servers(
            Files(("{config}/Code/User/mcp.json",), (".vscode/mcp.json",)), key="servers", form="commas", typed=True
        ),
        Hooks(Files(("{copilot}/hooks/cortex.json",), (".github/hooks/cortex.json",)), grouped=False, version=1),
        {"SessionStart": 10, "UserPromptSubmit": 10, "PreCompact": 10, "Stop": 10},
        rules=Files(
            ("{copilot}/instructions/cortex.instructions.md",), (".github/instructions/cortex.instructions.md",)
        ),
        skills=Files(("{copilot}/skills/cortex/SKILL.md",), (".github/skills/cortex/SKILL.md",)),
        todo="run `MCP: List Servers` there, start cortex, and trust it",
        edit_hook=ToolHook("PostToolUse"),
        shell_hook=ToolHook("PreToolUse"),
    ),
    ClientProgram(
        "windsurf",
        "Windsurf",
        Servers(
            Files(
                ("{devin}/mcp_config.json", "{home}/.codeium/windsurf/mcp_config.json"),
                (".devin/mcp_config.json",),
            ),
            form="commas",
        ),
        Hooks(Files(("{devin}/config.json",), (".devin/hooks.v1.json",)), form="commas", top=".devin/hooks.v1.json"),
        {"SessionStart": 10, "UserPromptSubmit": 10, "PostCompaction": 10, "Stop": 10, "SessionEnd": 10},
        rules=Files(("{devin}/AGENTS.md",), (".devin/rules/cortex.md",)),
        skills=Files(("{home}/.agents/skills/cortex/SKILL.md",), (".devin/skills/cortex/SKILL.md",)),
        todo="refresh the list of MCP servers in its agent panel",
        edit_hook=ToolHook("PostToolUse"),
        shell_hook=ToolHook("PreToolUse", "exec"),
        approvals=Approvals(
            "lists",
            Files(("{devin}/config.json",), (".devin/config.local.json",)),
            Files(project=(".devin/config.json",)),
            form="commas",
        ),
    ),
    ClientProgram(
        "codex",
        "Codex",
        Servers(
            Files(("{codex}/config.toml",), (".codex/config.toml",)),
            key="mcp_servers",
            form="toml",
            visible={"omit_tools_from": ("deferred",)},
            wait_key="mcp_optional_startup_grace_ms",
        ),
        Hooks(Files(("{codex}/hooks.json",), (".codex/hooks.json",))),
        # A SessionEnd timeout above 3 seconds causes a warning at every start.
        {"SessionStart": 10, "UserPromptSubmit": 10, "PreCompact": 10, "Stop": 10, "SessionEnd": 3},
        rules=Files(("{codex}/AGENTS.md",), ("AGENTS.md",)),
        skills=Files(("{codex}/skills/cortex/SKILL.md",), (".codex/skills/cortex/SKILL.md",)),
        todo="start a new session",
        project_todo="start `codex` here and trust the folder when it asks; until then, Codex ignores these files",
        hooks_todo="open `/hooks` there and trust the hooks; until then, they do not run",
        edit_hook=ToolHook("PostToolUse", "apply_patch|Bash"),
        shell_hook=ToolHook("PreToolUse", "Bash"),
        approvals=Approvals("tables", Files(("{codex}/config.toml",), (".codex/config.toml",)), form="toml"),
    ),
    ClientProgram(
        "gemini",
        "Gemini CLI",
        Servers(Files(("{gemini}/settings.json",), (".gemini/settings.json",)), form="comments"),
        Hooks(Files(("{gemini}/settings.json",), (".gemini/settings.json",)), form="comments", per_second=1000),
        # No PreCompress hook: it fires before every model turn, even if nothing is compressed.
        {"SessionStart": 10, "BeforeAgent": 10, "AfterAgent": 10, "SessionEnd": 10},
        skills=Files(("{gemini}/skills/cortex/SKILL.md",), (".gemini/skills/cortex/SKILL.md",)),
        todo="restart it in a folder that it trusts",
        marked=False,
        edit_hook=ToolHook("AfterTool", "write_file|replace|run_shell_command"),
        shell_hook=ToolHook("BeforeTool", "run_shell_command"),
        # Gemini CLI ignores a project's policy files.
        approvals=Approvals(
            "policies",
            Files(("{gemini}/policies/cortex.toml",), (".gemini/settings.json",)),
            Files(user=("{gemini}/settings.json",)),
            form="comments",
        ),
    ),
)

BY_NAME: Mapping[str, ClientProgram] = {host.name: host for host in HOSTS}


def get_agent_name(host: str) -> str:
    return machine.build_local_agent_name(host)
