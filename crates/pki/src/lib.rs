//! Makes certificates for people without an authority of their own.
//!
//! Two authorities in files, nodes' and clients', never the same. The node CA signs node certificates, which
//! bear the URI name `conclave://CLUSTER/NODE`, and the API's server certificates, which bear no
//! such name and serve only as a server's: such a leaf is neither a node nor a client. The client
//! CA signs client certificates and nothing else.
//!
//! A third one signs for machines that join, and for nothing else: `conclave-device://CLUSTER/ID`. Its key lies sealed in
//! the cluster (`src/devices`).
//!
//! May depend on `conclave-files` and `conclave-types`.

mod authority;
mod files;
mod names;
mod requested;
mod subject;

pub use authority::{Authority, AuthorityKind, Issued, PkiError, Validity};
pub use files::{certificate_pem, write_certificate, write_private_file, write_private_key};
pub use names::is_name;
pub use names::{ClientName, DeviceName, NodeName, NodeNameError};
pub use requested::{NewKeyPair, RequestError, RequestedKey};
pub use subject::{CertificateNameError, CertificateSubject, Named};
