"""The hosts that Cortex knows, by the name that `--client` takes. Hooks read this in a hurry: it imports nothing heavy.

DESIGN.md has where each of these facts comes from. `config_paths.py` knows what stands for `{…}` in a path; a path
without lies in the project. Of several files for one thing, each is written whose folder is there, or else the first.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple, TypeAlias

from cortex.base.system import machine


class Files(NamedTuple):
    """Where a host looks for something in each scope; nothing where it does not."""

    user: tuple[str, ...] = ()
    project: tuple[str, ...] = ()


# What a host reads: plain JSON, that with comments, with trailing commas too, or TOML. Of what a host does not read, it
# drops the whole file. Where nobody knows, it is `commas`: that refuses the least.
Form: TypeAlias = Literal["json", "comments", "commas", "toml"]


class Servers(NamedTuple):
    """Where a host keeps its MCP servers, under which key, and whether it wants `"type": "stdio"`.

    `locked` files are written by the host all the time, each time under a lock: a folder beside it, with `.lock` added.
    `visible` are the fields of an entry that keep its tools out of the client's deferred tool search. `wait_key` is the
    top-level setting for how many milliseconds the client waits for servers before its first request.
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
    """Where a host keeps its hooks, and in which form.

    `grouped` hooks stand in groups that share a matcher; `typed` ones say that they are a command. `per_second` is the
    unit of their timeouts. `top` is a file whose events stand at the top instead of under `hooks`.
    """

    files: Files
    form: Form = "json"
    grouped: bool = True
    typed: bool = True
    per_second: int = 1
    version: int | None = None
    top: str | None = None


class ToolHook(NamedTuple):
    """An event before or after a tool, and the tools that it is for; None where the hook itself has to tell."""

    event: str
    matcher: str | None = None


class ClientProgram(NamedTuple):
    """A program in which agents work.

    `events` are the hooks that Cortex asks for, named as the host names them, with the seconds that each may take. The
    command behind one is `cortex hook NAME EVENT`. `rules` are read at every start, for hosts whose hooks alone do not
    reach the model for sure; files called AGENTS.md belong to others too and get a section. `todo` is what is left to
    the person, in a project `project_todo`, and for hooks besides `hooks_todo`. One that is not `marked` reads no file
    that begins with a byte order mark. `edit_hook` and `shell_hook` are installed with `--code`.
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
        """The matcher of each event that `--code` installs."""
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
        # The project's settings.json is shared with others, on whose machines the command would not be there.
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
        todo="see that the server is on, under Customize > MCPs",
        edit_hook=ToolHook("postToolUse", "Write|Delete|Shell"),
        # No shell hook: every event before a command must answer with a permission decision.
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
        # More than 3 seconds at the end of a session gives a warning at every start.
        {"SessionStart": 10, "UserPromptSubmit": 10, "PreCompact": 10, "Stop": 10, "SessionEnd": 3},
        rules=Files(("{codex}/AGENTS.md",), ("AGENTS.md",)),
        skills=Files(("{codex}/skills/cortex/SKILL.md",), (".codex/skills/cortex/SKILL.md",)),
        todo="start a new session",
        project_todo="start `codex` here, and trust the folder when it asks: until then it reads nothing of this",
        hooks_todo="open `/hooks` there and trust them: until then none of them runs",
        edit_hook=ToolHook("PostToolUse", "apply_patch|Bash"),
        shell_hook=ToolHook("PreToolUse", "Bash"),
        approvals=Approvals("tables", Files(("{codex}/config.toml",), (".codex/config.toml",)), form="toml"),
    ),
    ClientProgram(
        "gemini",
        "Gemini CLI",
        Servers(Files(("{gemini}/settings.json",), (".gemini/settings.json",)), form="comments"),
        Hooks(Files(("{gemini}/settings.json",), (".gemini/settings.json",)), form="comments", per_second=1000),
        # PreCompress comes before every turn of the model, whether anything is compressed or not.
        {"SessionStart": 10, "BeforeAgent": 10, "AfterAgent": 10, "SessionEnd": 10},
        skills=Files(("{gemini}/skills/cortex/SKILL.md",), (".gemini/skills/cortex/SKILL.md",)),
        todo="start it anew, in a folder that it trusts",
        marked=False,
        edit_hook=ToolHook("AfterTool", "write_file|replace|run_shell_command"),
        shell_hook=ToolHook("BeforeTool", "run_shell_command"),
        # It ignores the policies of a project.
        approvals=Approvals(
            "policies",
            Files(("{gemini}/policies/cortex.toml",), (".gemini/settings.json",)),
            Files(user=("{gemini}/settings.json",)),
            form="comments",
        ),
    ),
)

BY_NAME: Mapping[str, ClientProgram] = {host.name: host for host in HOSTS}


def agent_name(host: str) -> str:
    """The name that agents of a host write under: `claude-code@laptop`."""
    return machine.name_agent_here(host)
