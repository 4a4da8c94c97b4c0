"""The entry point of the resident process, which `cortex.base.resident` starts."""

from cortex.cli.resident.installed_files import InstalledFiles

if __name__ == "__main__":
    installed = InstalledFiles()  # snapshot first, so that changes made during the imports are detected

    from cortex.cli.resident.server import main

    main(installed)
