"""What a running process keeps beside the file: cached answers, alerts, and an eye on memory and disk."""
