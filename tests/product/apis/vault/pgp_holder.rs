//! The holder of a PGP key, who decrypts the unseal keys and root tokens that nodes encrypt to it.

use base64::{Engine, engine::general_purpose::STANDARD};
use pgp::{
    composed::{
        EncryptionCaps, KeyType, Message, SecretKeyParamsBuilder, SignedSecretKey, SubkeyParamsBuilder,
    },
    ser::Serialize,
    types::{KeyDetails, Password},
};
use std::{
    fs,
    process::{Command, Output},
};
use tempfile::TempDir;

pub(crate) struct PgpHolder {
    /// The public key, in base64 with line breaks as tools export it.
    pub exported: String,
    pub fingerprint: String,
    private: PrivateKey,
}

enum PrivateKey {
    Here(Box<SignedSecretKey>),
    /// GnuPG's home directory, which has the private key.
    GnuPg(TempDir),
}

impl PgpHolder {
    pub(crate) fn new(name: &str) -> Self {
        let part = SubkeyParamsBuilder::default()
            .key_type(KeyType::X25519)
            .can_encrypt(EncryptionCaps::All)
            .build()
            .expect("a subkey for encryption");
        let params = SecretKeyParamsBuilder::default()
            .key_type(KeyType::Ed25519Legacy)
            .can_certify(true)
            .can_sign(true)
            .primary_user_id(format!("{name} <{name}@example.com>"))
            .subkey(part)
            .build()
            .expect("a kind of key");
        let key = params.generate(&mut rand::rng()).expect("a key");
        Self {
            exported: base64_lines(&key.to_public_key().to_bytes().expect("bytes")),
            fingerprint: key.fingerprint().to_string(),
            private: PrivateKey::Here(Box::new(key)),
        }
    }

    /// A holder with GnuPG's default key type. Returns `None` if GnuPG is not installed.
    pub(crate) fn with_gpg(name: &str) -> Option<Self> {
        let home = tempfile::tempdir().expect("a directory");
        Command::new("gpg").arg("--version").output().ok()?;
        gpg(&home, &["--quick-gen-key", name, "default", "default"]);
        let listed = gpg(&home, &["--with-colons", "--list-keys"]).stdout;
        let listed = String::from_utf8(listed).expect("text");
        let fingerprint = listed.lines().find(|line| line.starts_with("fpr:"));
        let fingerprint = fingerprint.and_then(|line| line.split(':').nth(9));
        Some(Self {
            exported: base64_lines(&gpg(&home, &["--export"]).stdout),
            fingerprint: fingerprint.expect("a fingerprint").to_lowercase(),
            private: PrivateKey::GnuPg(home),
        })
    }

    /// Decrypts a base64 message from a node.
    pub(crate) fn decrypt(&self, encrypted: &str) -> String {
        let encrypted = STANDARD.decode(encrypted).expect("base64");
        let text = match &self.private {
            PrivateKey::Here(key) => {
                let message = Message::from_bytes(&encrypted[..]).expect("a message");
                let message = message.decrypt(&Password::empty(), key);
                message
                    .expect("the message is encrypted to this key")
                    .as_data_vec()
                    .expect("its text")
            }
            PrivateKey::GnuPg(home) => {
                let file = home.path().join("message");
                fs::write(&file, encrypted).expect("a file");
                gpg(home, &["--decrypt", file.to_str().expect("a path in UTF-8")]).stdout
            }
        };
        String::from_utf8(text).expect("text")
    }
}

impl Drop for PgpHolder {
    fn drop(&mut self) {
        if let PrivateKey::GnuPg(home) = &self.private {
            // Stop gpg-agent, which would otherwise keep running.
            let stopping = Command::new("gpgconf")
                .args(["--kill", "all"])
                .env("GNUPGHOME", home.path())
                .status();
            drop(stopping);
        }
    }
}

fn gpg(home: &TempDir, arguments: &[&str]) -> Output {
    let output = Command::new("gpg")
        .args(["--batch", "--pinentry-mode", "loopback", "--passphrase", ""])
        .args(arguments)
        .env("GNUPGHOME", home.path())
        .output()
        .expect("gpg");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    output
}

fn base64_lines(bytes: &[u8]) -> String {
    let text = STANDARD.encode(bytes);
    let lines = text.as_bytes().chunks(76);
    let lines = lines.map(|line| str::from_utf8(line).expect("base64 is ASCII"));
    lines.flat_map(|line| [line, "\n"]).collect()
}
