"""Operations on a database as a whole: init, status, doctor, health and reindex."""
