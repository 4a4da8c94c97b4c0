"""Short descriptions of the tool set `code`. They share a budget with those in `mcp/tool_texts.py`."""

from cortex.code.answers.questions import FindCallers, ShowCode
from cortex.code.ops.session_tool import UseSession
from cortex.code.search.jobs import SearchCode
from cortex.code.vfs.jobs import RestoreFiles
from cortex.mcp.tool_texts import CODE_TOOL_TEXTS, ToolText

_TREE = "Worktree or revision."
_SYMBOL = "Invoice.charge, path:name, path:line, file or folder."

_TEXTS: dict[type, ToolText] = {
    SearchCode: ToolText(
        "Find the files to change for a task, message, name or pattern. Searches symbols, text and commit subjects.",
        {
            "query": "In a code pattern, $X is one node and $$$ any number: open($X, $$$).",
            "mode": "similar: symbols like the one named.",
            "path": "Only this file, folder or glob.",
            "language": "",
            "kind": "Such as class,function.",
            "limit": "",
            "tree": _TREE,
            "workspace": "",
        },
    ),
    ShowCode: ToolText(
        "Show the source (default), definition or outline of a function, class or file.",
        {
            "name": _SYMBOL,
            "mode": "definition: only signature and docstring.",
            "from_line": "Start at this line of the file.",
            "max_tokens": "",
            "deadline_ms": "",
            "tree": _TREE,
            "workspace": "",
        },
    ),
    FindCallers: ToolText(
        "List the callers (default), callees or references of a function, class or file, or the impact of changing it "
        "and the tests to run. Without a name, impact and tests cover the uncommitted changes, or else the branch.",
        {
            "name": _SYMBOL,
            "mode": "",
            "depth": "How many levels of calls to follow.",
            "path": "Only results in this file, folder or glob.",
            "since": "Analyze all changes since this branch or commit.",
            "limit": "",
            "offset": "",
            "max_tokens": "",
            "deadline_ms": "",
            "tree": _TREE,
            "workspace": "",
        },
    ),
    RestoreFiles: ToolText(
        "Restore deleted or overwritten files, even uncommitted ones. Without arguments, list recent versions and "
        "removed worktrees. With only a path, undo a file's last change or a folder's last wipe. Overwritten files "
        "are saved as versions.",
        {
            "path": "File or folder.",
            "version": "Number in the file's history.",
            "at": "A time: 10m (ago), 14:30, yesterday or a date.",
            "source": "Read from this removed worktree, snapshot, tree or revision.",
            "to": "Restore to this path instead.",
            "keep_new": "Keep files added since.",
            "dry_run": "Only list versions and what would change.",
            "expected_version": "Fail unless the file is at this version (0: missing).",
            "lock_tokens": "",
            "tree": _TREE,
            "workspace": "",
        },
    ),
    UseSession: ToolText(
        "Work in isolation from other agents, then merge. start gives you a folder to edit. status lists others' "
        "colliding changes. merge is atomic: resolve each conflict, then merge again.",
        {
            "action": "",
            "session": "Session name.",
            "name": "Same as session.",
            "purpose": "",
            "adopt": "Use the current worktree as the session.",
            "virtual": "No folder; write with vfs, passing the session as tree.",
            "clean": "Start without uncommitted files.",
            "path": "Show only this file or folder.",
            "strategy": "In conflicts, ours keeps the target, theirs the session. force overwrites files.",
            "check_with": "Workspace command that the merge must pass, such as test.",
            "keep_open": "Keep the session after merging.",
            "commit": "Bring the session's commits into the merge, with git's hooks and signing.",
            "branch": "Put the commits on this new branch instead, ready to push.",
            "message": "Commit message for uncommitted work.",
            "into": "Tree to merge into.",
            "conflict": "Id of the conflict to resolve.",
            "take": "ours is the target, theirs the session.",
            "text": "Lines that replace the conflict.",
            "tree": _TREE,
            "workspace": "",
        },
    ),
}

CODE_TOOL_TEXTS.fill(_TEXTS)
