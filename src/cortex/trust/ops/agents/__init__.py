"""Operations on agents, their keys, and the admin key."""
