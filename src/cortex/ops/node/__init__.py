"""Operations on the database and its server: status, backup, doctor, API keys and health."""
