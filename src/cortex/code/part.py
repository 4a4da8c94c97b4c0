"""Registers code memory with the core, one group of slots at a time, so that a process imports only what it uses."""

from pathlib import Path

from cortex import parts


def register(group: str) -> None:
    """Fill the slots of a group. A module that is only imported here fills its slots itself."""
    match group:
        case "tables":
            from cortex.code import tables

            parts.COMMAND_TABLE.fill(tables.OPERATION_COMMANDS)
            parts.TOOL_TABLE.fill(tables.TOOL_MODULES)
            parts.TOOL_LIST.fill(Path(__file__).with_name("tools.json"))
            parts.PROCESS_ROLES.fill({"cortex.code.worker": ("code worker", "`cortex stop`")})
        case "commands":
            from cortex.cli.extra_commands import CODE_EXTRAS, ExtraCommand

            place = "cortex.code.cli.merge_file:merge_files"
            CODE_EXTRAS.fill([ExtraCommand("merge-file", place, runs_on="machine", names_target=False, error_code=255)])
        case "keeping the worker":
            from cortex.code.worker import files, launch

            parts.KEEP_WORKER.fill(lambda folder: launch.keep_worker(files.WorkerFiles(folder)))
        case "stopping the worker":
            from cortex.code.worker.launch import stop_workers

            parts.STOP_WORKERS.fill(stop_workers)
        case "missed hook":
            from cortex.code.versions.coverage import note_missed_hook

            parts.NOTE_MISSED_HOOK.fill(note_missed_hook)
        case "merge driver":
            from cortex.code.hooks import git_driver
            from cortex.integrations.installation import MERGE_DRIVER

            MERGE_DRIVER.fill(git_driver)
        case "operations":
            import cortex.code.ops.operations
        case "tool texts":
            import cortex.code.tool_texts
        case "anchors":
            import cortex.code.ops.anchor_jobs
        case "workspaces":
            import cortex.code.upkeep
        case "session merge":
            import cortex.code.cli.session_merge
        case "pages":
            import cortex.code.dashboard.pages
        case "shell hook":
            import cortex.code.hooks.before_shell
        case "hook notes":
            import cortex.code.hooks.code_notes
        case "hook anchors":
            import cortex.code.hooks.anchored_facts
        case "hook queries":
            import cortex.code.hooks.code_questions
        case "restore":
            import cortex.code.backup.workspace_restore
        case "mirror":
            import cortex.code.backup.mirror_sync
