"""The transactions log: its Merkle tree, its signed checkpoints, and proofs that third parties can check."""
