"""The code memory pages, imported when the first of them is opened."""
