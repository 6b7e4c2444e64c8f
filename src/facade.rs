//! The public Rust paths of released versions, which must keep compiling. New code names the crates directly.
//!
//! `tests/compatibility` imports every one of them.

pub use conclave_catalog::{index, metadata, registry};
pub use conclave_config_check as config_check;
pub use conclave_dev as dev;
pub use conclave_load as bench;
pub use conclave_pki as pki;
pub use conclave_process::{hardening, telemetry};
pub use conclave_service::{metric_definitions, mounts, operations, operator, proofs};
pub use conclave_types::{grants, name, object, plaintext};

pub mod api {
    pub use crate::router::router;
    pub use conclave_api::*;
    pub use conclave_api_setec as setec;
    pub use conclave_server::BodyError;

    pub mod conclave {
        pub use conclave_proto::{events, messages};
    }

    pub mod vault {
        pub use conclave_vault_policy as policy;
    }
}

pub mod audit {
    pub use conclave_audit::*;
    pub use conclave_proto::bundle;
    pub use conclave_service::proofs::{Archiver, Cosigner};
}

pub mod command {
    pub use crate::command_line::CommandLine;
    pub use conclave_cli::{Failure, exit};
}

pub mod config {
    pub use conclave_audit_retention::AtAuditLimit;
    pub use conclave_config::*;
    pub use conclave_config_check::{Finding, Severity, check};
}

pub mod devices {
    pub use conclave_proto::Approval;
    pub use conclave_service::devices::*;
}

pub mod identity {
    pub use conclave_identity::*;
    pub use conclave_pki::CertificateNameError;
    pub use conclave_proto::audit_entry::AskedPath;
}

pub mod leases {
    pub use conclave_proto::{Permission, tailnet_rights::*};
    pub use conclave_service::leases::*;
}

pub mod seal {
    pub use conclave_seal::*;
    pub use conclave_types::random::random_bytes;
}

pub mod server {
    pub use crate::node::{ConfigSource, RunError, RuntimeFile, run};
    pub use conclave_api::{Answer, Edge, admission::NotAdmitted};
    pub use conclave_server::*;
}

pub mod stream {
    pub use conclave_proto::events as messages;
    pub use conclave_service::stream::*;

    pub mod record {
        pub use conclave_proto::audit_entry::{AuditEntry, ToldAccess};
    }
}
