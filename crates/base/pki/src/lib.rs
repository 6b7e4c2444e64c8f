//! Creates CAs and issues certificates, for operators who have no PKI of their own.
//!
//! Nodes and clients have separate CAs, stored in files. The node CA signs node certificates, which have the
//! URI name `conclave://CLUSTER/NODE`. It also signs the API's server certificates, which lack that name and
//! are accepted neither as a node nor as a client. The client CA signs only client certificates.
//!
//! A third CA signs only device certificates, named `conclave-device://CLUSTER/ID`. Its key is stored
//! encrypted in the cluster (`crates/services/service/src/devices`).
//!
//! May depend on `conclave-files` and `conclave-types`.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod ca;
mod csr;
mod files;
mod names;
mod subject;

pub use ca::{CaKind, CertificateAuthority, IssuedCertificate, PkiError, Validity};
pub use csr::{CsrError, CsrPublicKey, NewKeyPair};
pub use files::{certificate_pem, write_certificate, write_private_file, write_private_key};
pub use names::is_valid_node_name;
pub use names::{ClientName, DeviceName, NodeName, NodeNameError};
pub use subject::{CertificateNameError, CertificateSubject, SubjectName};
