"""Operations on votes: cast, read and resolve them, and the votes log as a whole."""
