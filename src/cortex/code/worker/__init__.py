"""Running jobs: in the process that all of a user's agents share, or in the calling one."""
