"""Operations that show the activity record: recent agent sessions, and the clients that use the memory."""
