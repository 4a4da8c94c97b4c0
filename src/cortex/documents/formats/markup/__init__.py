"""Readers that reduce Org, reStructuredText, AsciiDoc, HTML, Logseq and Notion files to headings and text."""
