"""Operations on the transactions log: checkpoints, proofs, exports, and verifying it here or from an export."""
