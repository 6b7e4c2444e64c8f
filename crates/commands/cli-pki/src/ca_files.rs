//! Reads the certificates and the private key of an existing CA from files in PEM, DER or PKCS #12.

use crate::issue::read_bytes;
use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_cli_connection::login::read_credential;
use conclave_cli_io::CliError;
use conclave_files::text;
use conclave_x509::{
    Certificate, PemBundle, PrivateKeyFormat, SubjectKey, parse_private_key, private_key_pem, to_pem,
};
use jiff::Timestamp;
use p12_keystore::{Pkcs12Archive, error::Error as Pkcs12Error};
use pkcs8::EncryptedPrivateKeyInfoRef;
use std::{
    error::Error,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

const ENCRYPTED_KEY_START: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
const ENCRYPTED_KEY_END: &str = "-----END ENCRYPTED PRIVATE KEY-----";
const OLD_ENCRYPTION: &str =
    "the key's encryption is not supported; convert it: openssl pkey -aes256 -in FILE -out NEW";
const WRONG_PASSWORD: &str = "the password is wrong, or the file is corrupt";

/// The contents of all files.
pub(crate) struct CaFiles {
    pub(crate) key_pem: Zeroizing<String>,
    /// The key's CA certificate that expires last.
    pub(crate) certificate: Certificate,
    /// The other CA certificates.
    pub(crate) parents: Vec<Certificate>,
    /// The certificates that the CA has issued.
    pub(crate) issued: Vec<Certificate>,
}

struct Reader<'a> {
    bundle: PemBundle,
    password_file: Option<&'a Path>,
    password: Option<Zeroizing<String>>,
}

type ReadResult<T = ()> = Result<T, Box<dyn Error>>;

impl CaFiles {
    pub(crate) fn read(paths: &[PathBuf], password_file: Option<&Path>) -> Result<Self, CliError> {
        Self::from_bundle(read_bundle(paths, password_file)?)
            .map_err(|error| CliError::Invalid(error.to_string()))
    }

    /// The CA's certificate, and then the other CAs.
    pub(crate) fn chain(&self) -> impl Iterator<Item = &Certificate> {
        [&self.certificate].into_iter().chain(&self.parents)
    }

    fn from_bundle(
        PemBundle {
            mut certificates,
            keys,
        }: PemBundle,
    ) -> ReadResult<Self> {
        let [key] = keys.as_slice() else {
            return Err(format!(
                "the files must have one private key, the CA's, and have {}",
                keys.len()
            )
            .into());
        };
        let public_key = SubjectKey::of(key)?;
        let is_own = |other: &Certificate| other.is_ca() && other.public_key == public_key;
        let own = certificates
            .iter()
            .filter(|other| is_own(other))
            .max_by_key(|other| other.not_after);
        let certificate = own
            .ok_or("the files have no CA certificate for the private key")?
            .clone();
        let now = Timestamp::now().as_second();
        certificates.retain(|other| *other != certificate && (other.is_ca() || other.not_after >= now));
        let (issued, parents): (Vec<_>, Vec<_>) = certificates
            .into_iter()
            .partition(|other| !is_own(other) && other.is_signed_by(&certificate));
        if let Some(other) = parents.iter().find(|other| !other.is_ca()) {
            return Err(format!(
                "{} did not sign the certificate of {}, or used SHA-1",
                certificate.subject, other.subject
            )
            .into());
        }
        Ok(Self {
            key_pem: private_key_pem(key, PrivateKeyFormat::Pkcs8)?,
            certificate,
            parents,
            issued,
        })
    }
}

/// A file's only private key in PEM, and its public key.
pub fn read_key_pair(
    path: &Path,
    password_file: Option<&Path>,
) -> Result<(Zeroizing<String>, SubjectKey), CliError> {
    let keys = read_bundle(&[path.to_owned()], password_file)?.keys;
    let encode = || -> ReadResult<_> {
        let [key] = keys.as_slice() else {
            return Err("it must have one private key".into());
        };
        Ok((
            private_key_pem(key, PrivateKeyFormat::Pkcs8)?,
            SubjectKey::of(key)?,
        ))
    };
    encode().map_err(|error| CliError::Invalid(format!("{}: {error}", path.display())))
}

fn read_bundle(paths: &[PathBuf], password_file: Option<&Path>) -> Result<PemBundle, CliError> {
    let mut reader = Reader {
        bundle: PemBundle {
            certificates: Vec::new(),
            keys: Vec::new(),
        },
        password_file,
        password: None,
    };
    for path in paths {
        reader
            .add_file(path)
            .map_err(|error| CliError::Invalid(format!("{}: {error}", path.display())))?;
    }
    Ok(reader.bundle)
}

impl Reader<'_> {
    fn add_file(&mut self, path: &Path) -> ReadResult {
        let bytes = read_bytes(path)?;
        if text::is_pkcs12(&bytes) {
            return self.add_pkcs12(&bytes);
        }
        if bytes.first() != Some(&0x30) || str::from_utf8(&bytes).is_ok() {
            return self.add_pem(&Zeroizing::new(text::decode(&bytes)?));
        }
        if EncryptedPrivateKeyInfoRef::try_from(&bytes[..]).is_ok() {
            return self.add_encrypted_key(&bytes);
        }
        match Certificate::from_der(&bytes) {
            Ok(certificate) => self.bundle.certificates.push(certificate),
            Err(error) => self.add_key(&bytes).map_err(|key_error| {
                format!(
                    "it is not a usable certificate ({error}) or key ({key_error}); give a CRL with --crl"
                )
            })?,
        }
        Ok(())
    }

    fn add_pem(&mut self, text: &str) -> ReadResult {
        if text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(OLD_ENCRYPTION.into());
        }
        let encrypted = text.split_once(ENCRYPTED_KEY_START);
        let encrypted =
            encrypted.and_then(|(before, rest)| Some((before, rest.split_once(ENCRYPTED_KEY_END)?)));
        let mut parts = vec![text];
        if let Some((before, (content, after))) = encrypted {
            self.add_encrypted_key(&BASE64_STANDARD.decode(content.split_whitespace().collect::<String>())?)?;
            parts = vec![before, after];
            parts.retain(|part| part.contains("-----BEGIN"));
        }
        for part in parts {
            let bundle = PemBundle::parse(part)?;
            self.bundle.certificates.extend(bundle.certificates);
            self.bundle.keys.extend(bundle.keys);
        }
        Ok(())
    }

    fn add_pkcs12(&mut self, bytes: &[u8]) -> ReadResult {
        let archive = match Pkcs12Archive::from_pkcs12(bytes, "") {
            Ok(archive) => Ok(archive),
            Err(_) => Pkcs12Archive::from_pkcs12(bytes, self.password()?),
        };
        let archive = archive.map_err(|error| match error {
            Pkcs12Error::MacError(_) => WRONG_PASSWORD.to_owned(),
            error => format!("this PKCS #12 file cannot be read ({error}); convert it: openssl pkcs12 -legacy -in FILE -out NEW"),
        })?;
        for bag in &archive.certs {
            self.bundle
                .certificates
                .push(Certificate::from_der(bag.cert.as_der())?);
        }
        archive
            .keys
            .iter()
            .try_for_each(|bag| self.add_key(bag.key.as_der()))
    }

    fn add_encrypted_key(&mut self, der: &[u8]) -> ReadResult {
        let key = EncryptedPrivateKeyInfoRef::try_from(der).ok();
        let key = key.filter(|key| key.encryption_algorithm.pbes2().is_some());
        let key = key.ok_or(OLD_ENCRYPTION)?;
        let document = key.decrypt(self.password()?).map_err(|_| WRONG_PASSWORD)?;
        self.add_key(document.as_bytes())
    }

    /// The parser detects PKCS #1 and SEC 1 under this label too.
    fn add_key(&mut self, der: &[u8]) -> ReadResult {
        self.bundle
            .keys
            .push(parse_private_key(&Zeroizing::new(to_pem("PRIVATE KEY", der)))?);
        Ok(())
    }

    /// Reads the password when the first file needs it.
    fn password(&mut self) -> ReadResult<&str> {
        if self.password_file.is_none() && !io::stdin().is_terminal() {
            return Err("it is encrypted; give --password-file".into());
        }
        let password = match self.password.take() {
            Some(password) => password,
            None => read_credential(self.password_file, "Password of the CA's key")?,
        };
        Ok(self.password.insert(password).trim_end_matches(['\r', '\n']))
    }
}
