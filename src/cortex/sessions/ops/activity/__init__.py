"""Operations that show recorded activity: recent agent sessions, and the clients that use the memory."""
