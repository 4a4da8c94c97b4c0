"""Tools that start, load, check and measure a real cluster on one machine."""
