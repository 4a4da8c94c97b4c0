"""Commands that need their own code in the command line interface, such as install, serve and import."""
