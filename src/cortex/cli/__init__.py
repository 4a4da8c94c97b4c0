"""The command line interface, with one command per operation and a few standalone commands."""
