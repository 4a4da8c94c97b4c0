"""Operations that cast, read and resolve votes, and operations on the vote ledger."""
