"""The supported clients, by their `--client` names. Hooks import this module, so it imports nothing heavy.

DESIGN.md records how each client behaves. `config_paths.py` expands `{…}` in a path. Other paths are relative to the
project.
"""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct, structs

from cortex.base.system import machine


class Files(Struct, frozen=True):
    """The paths that a client reads in each scope. A scope that it does not support is empty.

    Cortex writes each file whose folder exists, or the first if none does. If `default` is set, the files are
    alternatives instead: Cortex writes the first that exists, or else creates one, preferably named `default`. The
    environment variable `variable` names a file that replaces the user's.
    """

    user: tuple[str, ...] = ()
    project: tuple[str, ...] = ()
    default: str = ""
    variable: str = ""


# The syntax that a client accepts: strict JSON, JSON with comments, JSON with comments and trailing commas, TOML or
# YAML. A client ignores the whole file if it cannot parse it. If the syntax is unknown, use `commas`, the most lenient.
type Form = Literal["json", "comments", "commas", "toml", "yaml"]
type Json = dict[str, Json] | list[Json] | str | int | float | bool | None
type Keys = tuple[str, ...]


class Servers(Struct, frozen=True):
    """The location and format of a client's MCP server entries.

    A new entry has `fields`, and `names` are the client's names for `command`, `args` and `env`. Without a name for
    `args`, the command is a list. Files that match a pattern in `strict` must be plain JSON, whatever the `form`.

    The client rewrites `locked` files constantly, using a folder named `<file>.lock` as a lock. `visible` lists the
    entry fields that make the client load the tools up front instead of deferring them to tool search. `wait_key` is
    the top-level setting for how many milliseconds the client waits for servers before its first request. If
    `needs_folder` is set, the client may start a server outside the project, so a project's entry names the folder.
    `merges` is true if the client reads all of its alternative files, and not only the first.
    """

    files: Files
    key: str = "mcpServers"
    form: Form = "json"
    fields: Mapping[str, Json] = {}
    names: tuple[str, str | None, str] = ("command", "args", "env")
    strict: tuple[str, ...] = ()
    locked: bool = False
    visible: Mapping[str, Json] = {}
    wait_key: str | None = None
    needs_folder: bool = False
    merges: bool = False


class Approvals(Struct, frozen=True):
    """The files that list the tools a client runs without a prompt.

    Cortex writes to `files`. The user may have more rules in `other_files`. The `style` is one of:

    - `lists`: `allow`, `ask` and `deny` lead to lists of tools. If `complete`, none of the three may be missing.
    - `keys`: `allow` leads to a tool's decision, and `fallback` to the decision for all other tools.
    - `tables`: Codex's tables below the server's entry.
    - `policies`: Gemini CLI's policy engine.

    `item` is how the client refers to a tool. In it and in the keys, `{tool}` is the tool's name, `{plain}` is that
    name without dots, and `{folder}` is the project's folder.

    If `asks_if` is set, the client runs tools without asking unless that setting has one of `asking_values`. `note` is
    shown to the user when tools are allowed.
    """

    style: Literal["lists", "keys", "tables", "policies"]
    files: Files
    other_files: Files = Files()
    form: Form = "json"
    item: str | Mapping[str, str] = "mcp__cortex__{plain}"
    allow: Keys = ("permissions", "allow")
    ask: Keys = ("permissions", "ask")
    deny: Keys = ("permissions", "deny")
    complete: bool = False
    fallback: Keys = ()
    asks_if: Keys = ()
    asking_values: tuple[str, ...] = ()
    note: str = ""

    @property
    def is_per_folder(self) -> bool:
        return "{folder}" in self.allow


class Hooks(Struct, frozen=True):
    """The location and format of a client's hooks.

    `grouped` hooks are listed in groups that share a matcher. `typed` hooks need `"type": "command"`. `per_second` is
    the number of timeout units in a second. `top` names a file whose events are top-level keys instead of under
    `hooks`. If `listed`, all hooks are in one list, and each names its event. If `failure_blocks`, a hook that cannot
    start would block the prompt or the tool. The other clients block only on exit code 2. If `is_script`, the
    client has no command hooks, and the file is a plugin that runs them.
    """

    files: Files
    form: Form = "json"
    grouped: bool = True
    typed: bool = True
    per_second: int = 1
    version: int | str | None = None
    top: str | None = None
    listed: bool = False
    failure_blocks: bool = False
    is_script: bool = False


class ToolHook(Struct, frozen=True):
    """An event before or after a tool call. `matcher` selects the tools, or is None if the hook must filter them."""

    event: str
    matcher: str | None = None


class ClientProgram(Struct, frozen=True):
    """A client, such as Claude Code.

    It is detected by one of its `commands`, or by `traces`, the files and folders that it creates when it first runs. A
    folder does not count if all its content matches `foreign`, since other programs put that there.

    `events` maps the hooks to install, by the client's event names, to their timeouts in seconds. Each one runs `cortex
    hook NAME EVENT`. `edit_hook` and `shell_hook` are installed with `--code`.

    `rules` files are read at every start, and are for clients that have no hooks, or whose hook output may not reach
    the model. AGENTS.md is shared with other tools, so Cortex adds only a section to it. If `rules_key` is set, the
    client reads only the rules files that this setting lists, next to its servers.

    `todo` is the step left for the user, `project_todo` replaces it in a project, and `hooks_todo` is added for hooks.
    `marked` is false if the client cannot read a file that begins with a byte order mark. `approvals_note` describes a
    client whose permissions Cortex does not write.
    """

    name: str
    title: str
    servers: Servers
    hooks: Hooks | None = None
    events: Mapping[str, int] = {}
    rules: Files = Files()
    skills: Files = Files()
    learn_skill: Files = Files()
    todo: str = ""
    project_todo: str = ""
    hooks_todo: str = ""
    marked: bool = True
    edit_hook: ToolHook | None = None
    shell_hook: ToolHook | None = None
    approvals: Approvals | None = None
    approvals_note: str = "Cortex cannot allow tools in this client. Approve them there when it asks."
    rules_key: str | None = None
    commands: tuple[str, ...] = ()
    traces: tuple[str, ...] = ()
    foreign: tuple[str, ...] = ()

    @property
    def tool_matchers(self) -> dict[str, str | None]:
        return {hook.event: hook.matcher for hook in (self.edit_hook, self.shell_hook) if hook}


_STDIO: Mapping[str, Json] = {"type": "stdio"}
_SHARED_SKILLS = Files(("{home}/.agents/skills/cortex/SKILL.md",), (".agents/skills/cortex/SKILL.md",))
_OPENCODE_FILES = Files(
    ("{opencode}/opencode.json", "{opencode}/opencode.jsonc"),
    ("opencode.json", "opencode.jsonc", ".opencode/opencode.json", ".opencode/opencode.jsonc"),
    default="opencode.json",
    variable="OPENCODE_CONFIG",
)
# Older versions of the extension for VS Code have their own folder.
_CLINE_EXTENSION = "{config}/Code/User/globalStorage/saoudrizwan.claude-dev"
_CLINE_FILES = Files(
    ("{cline-data}/settings/cline_mcp_settings.json", f"{_CLINE_EXTENSION}/settings/cline_mcp_settings.json"),
    variable="CLINE_MCP_SETTINGS_PATH",
)
_KIRO_FILES = Files(("{kiro}/settings/mcp.json",), (".kiro/settings/mcp.json",))
_CONTEXT_EVENTS = {"SessionStart": 10, "SubagentStart": 10, "UserPromptSubmit": 10}
_MEMORY_TOOLS = ("recall", "search", "show", "store", "revise", "retract", "vote")

HOSTS: tuple[ClientProgram, ...] = (
    ClientProgram(
        "claude-code",
        "Claude Code",
        Servers(
            Files(("{claude-state}/.claude.json",), (".mcp.json",)),
            fields=_STDIO,
            locked=True,
            visible={"alwaysLoad": True},
        ),
        # The project's settings.json is shared with other people, whose machines would not have this command.
        Hooks(Files(("{claude}/settings.json",), (".claude/settings.local.json",))),
        {**_CONTEXT_EVENTS, "PreCompact": 10, "Stop": 10, "SessionEnd": 10},
        skills=Files(("{claude}/skills/cortex/SKILL.md",), (".claude/skills/cortex/SKILL.md",)),
        # OpenCode also reads the folder `skills`, and offers everything there to its model.
        learn_skill=Files(("{claude}/commands/cortex-learn.md",), (".claude/commands/cortex-learn.md",)),
        todo="start a new session; `/mcp` shows the server",
        project_todo="start `claude` here, and approve the server when it asks",
        edit_hook=ToolHook("PostToolUse", "Edit|Write|MultiEdit|NotebookEdit|Bash|PowerShell"),
        shell_hook=ToolHook("PreToolUse", "Bash|PowerShell"),
        approvals=Approvals(
            "lists",
            Files(("{claude}/settings.json",), (".claude/settings.local.json",)),
            Files(project=(".claude/settings.json",)),
        ),
        commands=("claude",),
        traces=("{claude}/", "{claude-state}/.claude.json"),
    ),
    ClientProgram(
        "claude-desktop",
        "Claude Desktop",
        Servers(Files(("{store}/Claude/claude_desktop_config.json", "{config}/Claude/claude_desktop_config.json"))),
        todo="quit it from its menu and start it again",
        traces=("{config}/Claude", "{store}/Claude"),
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
        commands=("cursor", "cursor-agent"),
        traces=("{home}/.cursor",),
    ),
    ClientProgram(
        "vscode",
        "VS Code",
        Servers(
            Files(("{config}/Code/User/mcp.json",), (".vscode/mcp.json",)), key="servers", form="commas", fields=_STDIO
        ),
        # Copilot CLI runs these hooks too.
        Hooks(
            Files(("{copilot}/hooks/cortex.json",), (".github/hooks/cortex.json",)),
            grouped=False,
            version=1,
            failure_blocks=True,
        ),
        {**_CONTEXT_EVENTS, "PreCompact": 10, "Stop": 10},
        rules=Files(
            ("{copilot}/instructions/cortex.instructions.md",), (".github/instructions/cortex.instructions.md",)
        ),
        skills=Files(("{copilot}/skills/cortex/SKILL.md",), (".github/skills/cortex/SKILL.md",)),
        todo="run `MCP: List Servers` there, start cortex, and trust it",
        edit_hook=ToolHook("PostToolUse"),
        shell_hook=ToolHook("PreToolUse"),
        commands=("code",),
        traces=("{config}/Code/User",),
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
        commands=("windsurf", "devin"),
        traces=("{devin}/", "{home}/.codeium/windsurf"),
    ),
    ClientProgram(
        "codex",
        "Codex",
        Servers(
            Files(("{codex}/config.toml",), (".codex/config.toml",)),
            key="mcp_servers",
            form="toml",
            visible={"omit_tools_from": ["deferred"]},
            wait_key="mcp_optional_startup_grace_ms",
        ),
        Hooks(Files(("{codex}/hooks.json",), (".codex/hooks.json",))),
        # A SessionEnd timeout above 3 seconds causes a warning at every start.
        {**_CONTEXT_EVENTS, "PreCompact": 10, "Stop": 10, "SessionEnd": 3},
        rules=Files(("{codex}/AGENTS.md",), ("AGENTS.md",)),
        skills=Files(("{codex}/skills/cortex/SKILL.md",), (".codex/skills/cortex/SKILL.md",)),
        learn_skill=Files(("{codex}/skills/cortex-learn/SKILL.md",), (".codex/skills/cortex-learn/SKILL.md",)),
        todo="start a new session",
        project_todo="start `codex` here and trust the folder when it asks; until then, Codex ignores these files",
        hooks_todo="open `/hooks` there and trust the hooks; until then, they do not run",
        edit_hook=ToolHook("PostToolUse", "apply_patch|Bash"),
        shell_hook=ToolHook("PreToolUse", "Bash"),
        approvals=Approvals("tables", Files(("{codex}/config.toml",), (".codex/config.toml",)), form="toml"),
        commands=("codex",),
        traces=("{codex}/",),
    ),
    ClientProgram(
        "gemini",
        "Gemini CLI",
        Servers(Files(("{gemini}/settings.json",), (".gemini/settings.json",)), form="comments"),
        Hooks(
            Files(("{gemini}/settings.json",), (".gemini/settings.json",)),
            form="comments",
            per_second=1000,
            failure_blocks=True,
        ),
        # No PreCompress hook: it fires before every model turn, even if nothing is compressed.
        {"SessionStart": 10, "BeforeAgent": 10, "AfterAgent": 10, "SessionEnd": 10},
        skills=Files(("{gemini}/skills/cortex/SKILL.md",), (".gemini/skills/cortex/SKILL.md",)),
        # Its model can activate any skill, but not a custom command.
        learn_skill=Files(("{gemini}/commands/cortex-learn.toml",), (".gemini/commands/cortex-learn.toml",)),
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
            item="mcp_cortex_{tool}",
            allow=("tools", "allowed"),
        ),
        commands=("gemini",),
        traces=("{gemini}/",),
        foreign=("antigravity*", "config", "GEMINI.md"),
    ),
    ClientProgram(
        "opencode",
        "OpenCode",
        Servers(
            _OPENCODE_FILES, "mcp", "commas", {"type": "local"}, names=("command", None, "environment"), merges=True
        ),
        Hooks(Files(("{opencode}/plugins/cortex.js",), (".opencode/plugins/cortex.js",)), is_script=True),
        _CONTEXT_EVENTS,
        # Creating an AGENTS.md would stop OpenCode from reading the user's CLAUDE.md.
        rules=Files(("{opencode}/cortex.md",), (".opencode/cortex.md",)),
        rules_key="instructions",
        skills=Files(("{opencode}/skills/cortex/SKILL.md",), (".opencode/skills/cortex/SKILL.md",)),
        todo="restart it; `opencode mcp list` shows the server",
        approvals=Approvals(
            "keys",
            _OPENCODE_FILES,
            form="commas",
            allow=("permission", "cortex_{plain}"),
            fallback=("permission", "*"),
            asks_if=("permission", "*"),
            asking_values=("ask",),
        ),
        commands=("opencode",),
        traces=("{opencode}/", "{home}/.opencode"),
    ),
    ClientProgram(
        "copilot",
        "Copilot CLI",
        Servers(
            Files(("{copilot}/mcp-config.json",), (".mcp.json", ".github/mcp.json"), default="mcp.json"),
            form="commas",
            fields={**_STDIO, "tools": ["*"]},
            strict=(".mcp.json", ".github/mcp.json"),
        ),
        # VS Code would also run the files in the `hooks` folders.
        Hooks(
            Files(("{copilot}/settings.json",), (".github/copilot/settings.local.json",)),
            form="commas",
            grouped=False,
            failure_blocks=True,
        ),
        {**_CONTEXT_EVENTS, "PreCompact": 10, "Stop": 10, "SessionEnd": 10},
        skills=Files(("{copilot}/skills/cortex/SKILL.md",), (".github/skills/cortex/SKILL.md",)),
        todo="start a new session; `/mcp` shows the server",
        project_todo="start `copilot` here and trust the folder; it shares any .mcp.json with Claude Code",
        edit_hook=ToolHook("PostToolUse"),
        shell_hook=ToolHook("PreToolUse"),
        approvals=Approvals(
            "lists",
            Files(("{copilot}/permissions-config.json",), ("{copilot}/permissions-config.json",)),
            form="commas",
            item={"kind": "mcp", "serverName": "cortex", "toolName": "{tool}"},
            allow=("locations", "{folder}", "tool_approvals"),
            note="Copilot CLI keeps permissions per repository, so run this in each one.",
        ),
        commands=("copilot",),
        traces=("{copilot}/",),
        foreign=("hooks", "ide", "instructions", "skills"),
    ),
    ClientProgram(
        "antigravity",
        "Antigravity",
        Servers(
            Files(("{home}/.gemini/config/mcp_config.json",), (".agents/mcp_config.json",)),
            form="commas",
            visible={"tools": {f"cortex_{name}": {"eager": True} for name in _MEMORY_TOOLS}},
            needs_folder=True,
        ),
        rules=Files(("{home}/.gemini/GEMINI.md",), (".agents/rules/cortex.md",)),
        skills=structs.replace(_SHARED_SKILLS, user=("{home}/.gemini/config/skills/cortex/SKILL.md",)),
        todo="restart it; unlike `agy`, the app may not tell Cortex your project, so use --scope project for the app",
        project_todo="restart it in this folder",
        approvals=Approvals(
            "lists",
            Files(("{home}/.gemini/antigravity-cli/settings.json",)),
            form="commas",
            item="mcp(cortex/{tool})",
            note="This applies to `agy`. In the app, approve the tools when it asks.",
        ),
        commands=("agy", "antigravity"),
        traces=("{home}/.gemini/antigravity", "{home}/.gemini/antigravity-cli", "{home}/.gemini/config"),
    ),
    ClientProgram(
        "cline",
        "Cline",
        Servers(_CLINE_FILES),
        rules=Files(("{cline}/rules/cortex.md",)),
        skills=Files(("{cline}/skills/cortex/SKILL.md",)),
        todo="start a new task; unlike `cline`, the editor extension needs --project NAME to find your project",
        marked=False,
        approvals=Approvals(
            "lists",
            _CLINE_FILES,
            item="{tool}",
            allow=("mcpServers", "cortex", "autoApprove"),
            note="This applies to the editor extension, if auto-approval of MCP servers is on there. The command "
            "`cline` approves all tools or none, and all by default.",
        ),
        commands=("cline",),
        traces=("{cline}/", "{cline-data}/", _CLINE_EXTENSION),
    ),
    ClientProgram(
        "zed",
        "Zed",
        Servers(Files(("{zed}/settings.json",), (".zed/settings.json",)), "context_servers", "commas"),
        rules=Files(
            ("{zed}/AGENTS.md",),
            (
                *(".rules", ".cursorrules", ".windsurfrules", ".clinerules", ".github/copilot-instructions.md"),
                *("AGENT.md", "AGENTS.md", "CLAUDE.md", "GEMINI.md"),
            ),
            default="AGENTS.md",
        ),
        skills=_SHARED_SKILLS,
        todo="check that the server is running, in the settings of the Agent Panel",
        project_todo="open this folder in Zed and trust it",
        approvals=Approvals(
            "keys",
            Files(("{zed}/settings.json",)),
            form="commas",
            allow=("agent", "tool_permissions", "tools", "mcp:cortex:{tool}", "default"),
            fallback=("agent", "tool_permissions", "default"),
        ),
        commands=("zed", "zeditor"),
        traces=("{zed}/",),
    ),
    ClientProgram(
        "kiro",
        "Kiro",
        Servers(_KIRO_FILES, form="commas", needs_folder=True),
        Hooks(
            Files(("{kiro}/hooks/cortex.json",), (".kiro/hooks/cortex.json",)),
            version="v1",
            listed=True,
            failure_blocks=True,
        ),
        # No Stop hook: it names no transcript, so there would be nothing to save.
        {"SessionStart": 10, "UserPromptSubmit": 10},
        rules=Files(("{kiro}/steering/cortex.md",), (".kiro/steering/cortex.md",)),
        skills=Files(("{kiro}/skills/cortex/SKILL.md",), (".kiro/skills/cortex/SKILL.md",)),
        todo="restart it; unlike `kiro-cli`, the IDE may not tell Cortex your project, so use --scope project there",
        project_todo="restart it in this folder",
        approvals=Approvals(
            "lists",
            _KIRO_FILES,
            form="commas",
            item="{tool}",
            allow=("mcpServers", "cortex", "autoApprove"),
            deny=("mcpServers", "cortex", "disabledTools"),
        ),
        commands=("kiro", "kiro-cli"),
        traces=("{kiro}/",),
    ),
    ClientProgram(
        "goose",
        "Goose",
        Servers(
            Files(("{goose}/config.yaml",)),
            "extensions",
            "yaml",
            {**_STDIO, "name": "cortex", "description": "Project memory", "enabled": True, "timeout": 300},
            names=("cmd", "args", "envs"),
        ),
        rules=Files(("{goose}/.goosehints",)),
        skills=Files(_SHARED_SKILLS.user),
        todo="start a new session",
        approvals=Approvals(
            "lists",
            Files(("{goose}/permission.yaml",)),
            Files(("{goose}/config.yaml",)),
            form="yaml",
            item="cortex__{tool}",
            allow=("user", "always_allow"),
            ask=("user", "ask_before"),
            deny=("user", "never_allow"),
            complete=True,
            asks_if=("GOOSE_MODE",),
            asking_values=("approve", "smart_approve"),
        ),
        commands=("goose",),
        traces=("{goose}/",),
    ),
    ClientProgram(
        "amp",
        "Amp",
        Servers(
            Files(
                ("{amp}/settings.json", "{amp}/settings.jsonc"),
                (".amp/settings.json", ".amp/settings.jsonc"),
                default="settings.json",
                variable="AMP_SETTINGS_FILE",
            ),
            "amp.mcpServers",
            "commas",
        ),
        rules=Files(("{amp}/AGENTS.md",), ("AGENTS.md", "AGENT.md", "CLAUDE.md"), default="AGENTS.md"),
        skills=structs.replace(_SHARED_SKILLS, user=("{amp}/skills/cortex/SKILL.md",)),
        todo="start a new thread; `amp mcp list` shows the server",
        project_todo="run `amp mcp approve cortex` here",
        marked=False,
        approvals_note="Amp needs no permission: it runs all tools, including retract, without asking, unless you have "
        "a rule in `amp.permissions`.",
        commands=("amp",),
        traces=("{amp}/",),
    ),
)

BY_NAME: Mapping[str, ClientProgram] = {host.name: host for host in HOSTS}


def get_agent_name(host: str) -> str:
    return machine.build_local_agent_name(host)
