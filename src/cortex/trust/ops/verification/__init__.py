"""Verification of both logs, on demand or on a schedule, including the comparison with witnesses and receipts."""
