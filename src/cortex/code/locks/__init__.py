"""Advisory locks with expiry (leases) on the files, folders and symbols of a workspace.

Leases are timed by the machine's uptime, including sleep, so changing the date neither ends nor extends them. Across a
reboot the wall clock is used, and no lease lasts longer than its TTL after the boot. A write checks its fencing tokens
in the transaction that commits it.
"""
