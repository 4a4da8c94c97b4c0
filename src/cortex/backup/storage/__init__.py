"""Where encrypted backups and exports are kept: a folder, or a prefix in an S3 bucket."""
