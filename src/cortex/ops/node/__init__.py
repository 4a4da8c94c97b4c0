"""Operations on the file and the node that serves it: status, backup, doctor, API keys, health."""
