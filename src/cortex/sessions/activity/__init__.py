"""The activity record: the ids of the facts that each recent agent session saw or changed."""
