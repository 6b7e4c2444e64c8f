//! File and certificate formats, as other programs read them.

pub(crate) mod env_files;
pub(crate) mod x509_formats;
