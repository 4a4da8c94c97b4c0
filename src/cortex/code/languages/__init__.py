"""For each language, how a file becomes units and a form, and the rules by which its names resolve."""
