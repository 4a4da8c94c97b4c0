"""The receipts that agents keep of their votes, and the comparison of a log with them."""
