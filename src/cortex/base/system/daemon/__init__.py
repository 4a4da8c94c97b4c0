"""How a background process is started, found, authenticated and stopped: the code worker and the resident process."""
