"""Agent sessions as read from their transcripts: their tasks, and the hand-over of unfinished work."""
