"""The list of followed files on this machine, and the cheap check for changes in them."""
