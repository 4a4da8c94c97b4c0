"""The texts that organize the help: everyday commands, areas, groups, hidden commands and examples.

A command's own description is the docstring of its operation or click command. After editing, run `make lists`.
"""

from typing import NamedTuple


class Area(NamedTuple):
    """A topic of `cortex help`. `commands` holds the first words of its commands, separated by spaces."""

    summary: str
    commands: str


TAGLINE = "Shared, verifiable memory for AI agents, in one SQLite file."
FOOTER = "For more: `cortex help COMMAND`, `cortex help AREA` or `cortex help --all`."

# `cortex --help` shows one line per everyday command and per area. It must fit in 40 lines.
EVERYDAY = {
    "quickstart": "See how Cortex works, on a throwaway database",
    "install": "Connect Cortex to your AI tools",
    "learn": "Learn rules and decisions from your past agent sessions",
    "check": "Check facts and rule files against the repository",
    "status": "Show connected clients, stored facts and recent activity",
    "activity": "List agent sessions, and the facts that they received",
    "store": "Store a fact",
    "search": "Search the facts",
    "recall": "Print a briefing, or with `continue` a session's hand-over",
    "list": "List facts, most recently changed first",
    "show": "Show one fact in full",
    "revise": "Correct or update a fact",
    "import": "Import facts from files and folders",
    "review": "Review duplicate, outdated and low-value facts",
    "ui": "Open the dashboard in a browser",
}

# Every command belongs to exactly one area. An area named after a command group must contain only that group.
AREAS = {
    "facts": Area(
        "Retract, erase, pin, share and export facts; manage projects",
        "store search recall list show revise history retract forget pin unpin review audit activity hook-facts ui"
        " store-batch learn check import export share document projects project retract-many forget-many forget-tagged",
    ),
    "knowledge": Area(
        "Explore entities, relations and lessons from earlier work", "entities graph path relate episode pattern"
    ),
    "code": Area("Search code, and find callers, tests and dependencies", "code"),
    "files": Area("Recover lost files, and manage workspaces", "vfs workspace flush"),
    "sessions": Area("Let agents work in parallel and merge their changes", "session lock command merge-file"),
    "trust": Area(
        "Verify the ledger, vote on facts, and manage agents",
        "ledger vote vote-batch votes resolve agent admin vote-ledger witness",
    ),
    "server": Area(
        "Connect to a team server, or run one and manage its access",
        "connect disconnect serve key people mcp health edge mirror",
    ),
    "sync": Area("Sync devices, keep facts private, or run a cluster", "hub private cluster"),
    "setup": Area(
        "Configure, diagnose, back up, upgrade or uninstall Cortex",
        "quickstart install uninstall status doctor config init backup restore migrate model embed reindex stop hook"
        " pause copy-users benchmark completion help",
    ),
}

# A one-line description of each command group.
GROUPS = {
    "document": "Manage imported documents. Cortex tracks which facts came from each document.",
    "project": "Rename, configure or delete a project. To list the projects, run `cortex projects`.",
    "episode": "Record and list episodes. An episode describes a task, its outcome and the lessons learned.",
    "pattern": "Derive and list patterns. A pattern is a lesson that several similar episodes support.",
    "code": "Search and navigate source code. Run these commands inside a repository; Cortex indexes it on first use.",
    "vfs": "Read, change and recover files. Cortex saves versions of a workspace's files, including uncommitted ones.",
    "workspace": "Manage workspaces. A workspace is a repository or folder that Cortex indexes and saves versions of.",
    "flush": "Write a virtual tree to a folder or git branch. A virtual tree is a copy that exists only in Cortex.",
    "session": "Manage work sessions. Each session gives an agent an isolated copy of the code, to be merged later.",
    "lock": "Lock files, folders or symbols, so that agents do not change the same code at the same time.",
    "command": "Define and run a workspace's shell commands, such as its tests. A merge can require one to pass.",
    "ledger": "Verify and export the ledger. The ledger is a tamper-evident log of every change to a fact.",
    "agent": "Manage the agents that vote on facts, with their trust levels and signing keys.",
    "admin": "Manage the admin key. It signs changes to trust levels and voting rules, and final verdicts on facts.",
    "vote-ledger": "Verify and export the vote ledger, a tamper-evident log of all votes, and set the voting rules.",
    "witness": "Run a witness. A witness cosigns ledger checkpoints, so that a rewritten history can be detected.",
    "key": "Manage the API keys that clients use to access a Cortex server.",
    "people": "Add and remove the people of a Cortex server, and set their roles.",
    "mcp": "Run the MCP server, through which AI tools use Cortex. `cortex install` sets this up for you.",
    "edge": "Inspect resource usage and the query cache, for example on a small device.",
    "mirror": "Copy facts and code to SurrealDB, and query that copy with SurrealQL.",
    "hub": "Sync this device with a hub. A hub is a Cortex server that your devices share.",
    "private": "Manage private facts. They are stored in a separate file that never syncs.",
    "cluster": "Run several servers as a cluster that replicates facts and votes.",
    "config": "Show or change the settings, or allow a repository to use the project named in its .cortex.toml.",
    "model": "Download and check the local models that semantic search uses.",
}

# These commands work, but lists and shell completion omit them. A visible command's help mentions each one.
HIDDEN = {
    "retract-many": "retract",
    "forget-many": "forget",
    "forget-tagged": "forget",
    "ledger init": "ledger checkpoint",
}

# A paragraph that follows the description of a command.
NOTES = {
    "store": "Without CONTENT, piped text is stored. A replacement, or a new value of a key, inherits the old fact's"
    " type and tags unless you pass them.",
    "search": "It also covers saved agent sessions and kept conversations, so you can ask why something was done.",
    "recall": "`cortex recall continue` prints the hand-over of an unfinished agent session. To give it to an agent,"
    ' start a new session with the prompt "continue".',
    "list": "At a terminal, up to 1,000 facts are shown, one per line, through $PAGER, or 50 without a pager."
    " `cortex tags` is short for --count-by tag, and `cortex log` for --changes.",
    "help": "At a terminal, a result that fills two screens opens in $PAGER, unless you pass --no-pager.",
    "revise": "With only an ID, the text opens in $VISUAL or $EDITOR. --tag replaces all tags.",
    "retract": "To retract several facts, pass several ids or a filter such as --tag."
    " For scripts, `cortex retract-many` also takes --if-digest, which fails if the selection changed after a preview.",
    "forget": "To erase several facts, pass several ids or a filter such as --tag. For scripts, `cortex forget-many`"
    " and `cortex forget-tagged` also take --if-digest, which fails if the selection changed after a preview.",
    "ledger checkpoint": "`cortex ledger init` is another name for this command.",
}

# The arguments of each example, after `cortex` and the command's words.
EXAMPLES = {
    "quickstart": ("", "trust", "cluster", "edge", "README.md"),
    "install": ("", "--client claude-code --hooks", "--client codex --dry-run"),
    "check": ("", "--yes --json", "4f3a9c2e", "--print"),
    "learn": ("", "--since 7d --client codex", "--print", "--auto", "--undo"),
    "connect": ("https://cortex.example.org", "https://cortex.example.org --projects 'acme/*' --no-upload"),
    "uninstall": ("--client cursor",),
    "store": (
        '"We deploy on Tuesdays" --type decision --key deploy-day',
        '"Invoices are sent on the 3rd" --project billing --tag dates',
    ),
    "search": ("when do we deploy --limit 3", "why did we drop Redis", '"invoices" --all-projects --since 7d'),
    "recall": ('"fix the invoice export" --max-tokens 500', "continue"),
    "list": ("--type decision --since 7d", "--source README.md --full", "--all-projects --json"),
    "show": ("7f3a9c2e",),
    "revise": ('7f3a9c2e "We deploy on Thursdays"', "7f3a9c2e", "7f3a9c2e --project billing", "7f3a9c2e --undo"),
    "history": ("7f3a9c2e",),
    "retract": ("7f3a9c2e", "--agent codex --since 1d", "7f3a9c2e --undo"),
    "forget": ("7f3a9c2e", "--tag scratch --yes", '--containing "Ana Ruiz" --all-projects'),
    "import": ("notes.md docs/", "--discover"),
    "export": ("--all-projects --output memory.jsonl", "--format markdown --output notes/"),
    "activity": ("", "last"),
    "review": ("", "--all-projects"),
    "share": ("7f3a9c2e", "--follow"),
    "project rename": ("biling billing --join",),
    "project set": ("acme/shop --admit reviewed", "'acme/*' --admit reviewed --publisher ci --yes"),
    "project include": ("'acme/*' acme/handbook", "acme/legacy acme/handbook --remove"),
    "project subscribe": ("https://platform.example.com acme/handbook --key KEY",),
    "project unsubscribe": ("subscribed:platform.example.com/acme/handbook",),
    "code search": ('"retry a failed payment"', "'open($PATH, $$$)' --language python"),
    "code show": ("charge_card",),
    "code callers": ("charge_card --depth 2",),
    "code impact": ("src/pay.py",),
    "code tests": ("charge_card",),
    "vfs history": ("src/pay.py",),
    "vfs restore": ("src/pay.py", "src/pay.py --at 10m --dry-run"),
    "session start": ('refunds --purpose "Add partial refunds"',),
    "session status": ("refunds",),
    "session preview": ("refunds",),
    "session merge": ("refunds", "refunds --commit --check test", "refunds --branch add-refunds"),
    "lock take": ('src/pay.py --reason "Renaming the payment functions"',),
    "command set": ('test "pytest -q"',),
    "ledger verify": ("", "--incremental"),
    "vote": ('7f3a9c2e +1 --agent reviewer --reason "Matches the contract"',),
    "config set": ("recall.tokens 2000", "recall.tokens --unset"),
    "serve": ("--port 8484",),
    "key create": ("--name laptop --scopes write --expires 90d",),
    "people add": ("ben", "ana --role maintainer --server-url https://memory.example.org:8484"),
    "people set": ("ben --role maintainer",),
    "people remove": ("ben --completely",),
    "hub set": ("https://memory.example.org:8484",),
    "backup": ("memory-copy.db", "backups/ --all --keep 7"),
    "restore": ("memory-copy.db",),
    "help": ("store", "session merge", "facts", "--all"),
}


def list_examples(command: str) -> list[str]:
    return [f"cortex {command} {arguments}".rstrip() for arguments in EXAMPLES.get(command, ())]
