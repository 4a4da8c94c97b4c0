"""Running jobs, either in the worker process that all of a user's agents share or in the calling process."""
