"""Storage for encrypted backups and exports: a folder, or a prefix in an S3 bucket."""
