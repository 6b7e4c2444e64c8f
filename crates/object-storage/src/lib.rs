//! Directories and S3 buckets that hold backups and audit archives.
