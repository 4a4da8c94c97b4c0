"""The entry point of the resident process, which `cortex.base.resident` starts."""

from cortex.cli.resident.installed_files import InstalledFiles

if __name__ == "__main__":
    installed = InstalledFiles()  # first, so that a file that changes during the imports counts as changed

    from cortex.cli.resident.server import main

    main(installed)
