"""Search for the facts that a newly stored one may repeat or contradict."""
