"""Operations on the transactions log: checkpoints, proofs, exports and verification."""
