"""The parts of evaluation that only languages with static types and overloads need."""
