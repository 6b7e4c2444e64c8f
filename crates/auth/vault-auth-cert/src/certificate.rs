//! Extracts the names and extensions of a client certificate.

use conclave_raft::transport::certificates::Fingerprint;
use std::collections::BTreeMap;
use x509_parser::{
    asn1_rs::{Any, Tag},
    extensions::{GeneralName, ParsedExtension},
    prelude::{FromDer, X509Certificate, X509Extension},
    x509::AttributeTypeAndValue,
};

/// The fields of a client certificate, as text.
#[derive(Default)]
pub(super) struct Certificate {
    /// Empty if the subject has none.
    pub(super) common_name: String,
    pub(super) organizations: Vec<String>,
    pub(super) organizational_units: Vec<String>,
    pub(super) dns_names: Vec<String>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<String>,
    /// The values of extensions by OID. A value that is not a string is empty.
    pub(super) extensions: BTreeMap<String, String>,
    serial_number: String,
    subject_key_id: String,
    authority_key_id: String,
    fingerprint: String,
}

/// The token metadata key for the fingerprint of the certificate that logged in.
const FINGERPRINT: &str = "fingerprint";

impl Certificate {
    /// Parses a DER certificate.
    ///
    /// # Errors
    /// The certificate is malformed, or has more than one common name.
    pub(super) fn parse(der: &[u8]) -> Result<Self, &'static str> {
        const UNREADABLE: &str = "the client certificate cannot be parsed";
        let (_, read) = X509Certificate::from_der(der).map_err(|_| UNREADABLE)?;
        let subject = read.subject();
        let mut common_names = attribute_strings(subject.iter_common_name()).ok_or(UNREADABLE)?;
        let mut certificate = Self {
            common_name: common_names.pop().unwrap_or_default(),
            // A value that is not text matches no pattern. It must not lock its holder out of other roles.
            organizations: subject
                .iter_organization()
                .filter_map(|name| decode_asn1_string(name.attr_value()))
                .collect(),
            organizational_units: attribute_strings(subject.iter_organizational_unit()).ok_or(UNREADABLE)?,
            extensions: read.extensions().iter().map(oid_and_text).collect(),
            serial_number: read.serial.to_string(),
            fingerprint: Fingerprint::of(der).to_string(),
            ..Self::default()
        };
        if !common_names.is_empty() {
            return Err("the client certificate has more than one common name");
        }
        for extension in read.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => certificate.subject_key_id = hexadecimal(id.0),
                ParsedExtension::AuthorityKeyIdentifier(ids) => {
                    let id = ids.key_identifier.as_ref();
                    certificate.authority_key_id = id.map(|id| hexadecimal(id.0)).unwrap_or_default();
                }
                ParsedExtension::SubjectAlternativeName(names) => {
                    names
                        .general_names
                        .iter()
                        .for_each(|name| certificate.add_san(name));
                }
                _ => {}
            }
        }
        Ok(certificate)
    }

    fn add_san(&mut self, name: &GeneralName<'_>) {
        match name {
            GeneralName::DNSName(name) => self.dns_names.push((*name).to_owned()),
            GeneralName::RFC822Name(name) => self.emails.push((*name).to_owned()),
            GeneralName::URI(name) => self.uris.push((*name).to_owned()),
            _ => {}
        }
    }

    /// The entity alias name: the common name, or otherwise the first SAN with its type as a prefix.
    ///
    /// # Errors
    /// The certificate has no name, or its common name imitates a prefixed SAN. Many CAs sign any common
    /// name.
    pub(super) fn alias(&self) -> Result<String, &'static str> {
        let others = [
            ("uri:", &self.uris),
            ("email:", &self.emails),
            ("dns:", &self.dns_names),
        ];
        if others.iter().any(|(kind, _)| self.common_name.starts_with(kind)) {
            return Err("the client certificate has a common name that begins with uri:, email: or dns:");
        }
        if !self.common_name.is_empty() {
            return Ok(self.common_name.clone());
        }
        let mut others = others
            .into_iter()
            .filter_map(|(kind, names)| Some(format!("{kind}{}", names.first()?)));
        others.next().ok_or(
            "missing name in alias: the client certificate has no common name and no subject \
             alternative name",
        )
    }

    /// The token metadata for a login with this role, including the extensions with these OIDs.
    pub(super) fn metadata(&self, role: &str, extensions: &[String]) -> BTreeMap<String, String> {
        let pairs = [
            ("cert_name", role),
            ("common_name", &self.common_name),
            ("serial_number", &self.serial_number),
            ("subject_key_id", &self.subject_key_id),
            ("authority_key_id", &self.authority_key_id),
            (FINGERPRINT, &self.fingerprint),
        ];
        let extensions = extensions.iter().filter_map(|number| {
            let text = self.extensions.get(number)?;
            // Policy templates use dots as separators.
            Some((number.replace('.', "-"), text.clone()))
        });
        let pairs = pairs.map(|(name, text)| (name.to_owned(), text.to_owned()));
        pairs.into_iter().chain(extensions).collect()
    }

    /// Whether a token with this metadata was issued for this certificate.
    pub(super) fn matches_token_metadata(&self, metadata: &BTreeMap<String, String>) -> bool {
        metadata.get(FINGERPRINT) == Some(&self.fingerprint)
    }
}

/// Returns `None` if any value is not a string.
fn attribute_strings<'a, 'b: 'a>(
    names: impl Iterator<Item = &'a AttributeTypeAndValue<'b>>,
) -> Option<Vec<String>> {
    names.map(|name| decode_asn1_string(name.attr_value())).collect()
}

fn oid_and_text(extension: &X509Extension<'_>) -> (String, String) {
    let value = Any::from_der(extension.value).ok();
    let text = value.and_then(|(_, value)| decode_asn1_string(&value));
    (extension.oid.to_id_string(), text.unwrap_or_default())
}

/// Decodes an ASN.1 string.
fn decode_asn1_string(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::NumericString
        | Tag::VisibleString
        | Tag::GeneralString
        | Tag::T61String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::BmpString => {
            let units = value.data.chunks_exact(2);
            let units: Vec<u16> = units.map(|unit| u16::from_be_bytes([unit[0], unit[1]])).collect();
            String::from_utf16(&units).ok()
        }
        _ => None,
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    let bytes: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    bytes.join(":")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use rcgen::{CertificateParams, CustomExtension, DnType, KeyPair, SanType, SerialNumber};

    /// A certificate with all supported fields.
    pub(crate) fn certificate() -> Certificate {
        let mut params = CertificateParams::default();
        params.serial_number = Some(SerialNumber::from(1_000_000_u64));
        params.distinguished_name.push(DnType::CommonName, "web-1");
        params
            .distinguished_name
            .push(DnType::OrganizationName, "Example Ltd");
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, "payments");
        params.subject_alt_names = vec![
            SanType::DnsName("web.example".try_into().unwrap()),
            SanType::Rfc822Name("web@a.example".try_into().unwrap()),
            SanType::URI("spiffe://a/web".try_into().unwrap()),
        ];
        let extension =
            |number: u64, value: &[u8]| CustomExtension::from_oid_content(&[1, 2, 3, number], value.to_vec());
        params.custom_extensions = vec![
            extension(4, b"\x0c\x04live"),
            extension(5, b"\x02\x01\x07"),
            extension(6, b"\x1e\x04\x00a\x00b"),
        ];
        let signed = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        Certificate::parse(signed.der()).unwrap()
    }

    #[test]
    fn token_metadata_identifies_the_certificate() {
        let certificate = certificate();
        let allowed = ["1.2.3.4", "1.2.3.5", "1.2.3.6", "1.2.3.9"].map(str::to_owned);
        let supplied = certificate.metadata("web", &allowed);
        for (name, expected) in [
            ("cert_name", "web"),
            ("common_name", "web-1"),
            ("serial_number", "1000000"),
            ("1-2-3-4", "live"),
            ("1-2-3-5", ""),
            ("1-2-3-6", "ab"),
        ] {
            assert_eq!(supplied[name], expected, "{name}");
        }
        assert!(!supplied.contains_key("1-2-3-9") && certificate.matches_token_metadata(&supplied));
        assert!(
            !super::tests::certificate().matches_token_metadata(&supplied),
            "another of the same name"
        );
        assert!(!certificate.matches_token_metadata(&BTreeMap::new()));
    }

    #[test]
    fn the_alias_falls_back_to_a_san() {
        let mut certificate = certificate();
        assert_eq!(certificate.alias().unwrap(), "web-1");
        certificate.common_name.clear();
        let alias = certificate.alias().unwrap();
        assert_eq!(alias, "uri:spiffe://a/web");
        // A common name cannot imitate that alias.
        certificate.common_name = alias;
        assert!(certificate.alias().is_err() && Certificate::default().alias().is_err());
    }
}
