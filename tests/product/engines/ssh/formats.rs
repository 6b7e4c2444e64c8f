//! Builds public keys and decodes certificates and KRLs, independently of the server's code.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The generator of P-256.
const P256_POINT: &str =
    "BGsX0fLhLEJH+Lzm5WOkQPJ3A32BLeszoPShOUXYmMKWT+NC4v4af5uO5+tKfA+eFivOM1drMV7Oy7ZAaDe/UfU=";

pub(crate) fn ed25519_key() -> String {
    key_line("ssh-ed25519", &[&[9; 32]])
}

/// A key of each kind: Ed25519, RSA with 2048 and 3072 bits, P-256, and the FIDO keys with Ed25519 and P-256.
pub(crate) fn sample_keys() -> [String; 6] {
    let point = STANDARD.decode(P256_POINT).expect("base64");
    let rsa_key = |bits: usize| {
        key_line(
            "ssh-rsa",
            &[&[1, 0, 1], &[vec![0], vec![0xc1; bits / 8]].concat()],
        )
    };
    [
        ed25519_key(),
        rsa_key(2048),
        rsa_key(3072),
        key_line("ecdsa-sha2-nistp256", &[b"nistp256", &point]),
        key_line("sk-ssh-ed25519@openssh.com", &[&[9; 32], b"ssh:"]),
        key_line(
            "sk-ecdsa-sha2-nistp256@openssh.com",
            &[b"nistp256", &point, b"ssh:"],
        ),
    ]
}

/// The line of a `.pub` file.
pub(crate) fn key_line(name: &str, fields: &[&[u8]]) -> String {
    let mut blob = Vec::new();
    for field in [name.as_bytes()].iter().chain(fields) {
        blob.extend(u32::try_from(field.len()).expect("a short field").to_be_bytes());
        blob.extend(*field);
    }
    line_of(&blob)
}

fn line_of(blob: &[u8]) -> String {
    format!("{} {}\n", Reader(blob).text(), STANDARD.encode(blob))
}

#[derive(Debug)]
pub(crate) struct Certificate {
    pub line: String,
    /// In hexadecimal.
    pub serial: String,
    pub issuer_key: String,
    pub terms: Terms,
}

/// What two CAs with the same role put into a certificate alike.
#[derive(Debug, PartialEq)]
pub(crate) struct Terms {
    pub public_key: String,
    pub is_host: bool,
    pub key_id: String,
    pub principals: Vec<String>,
    pub validity_s: u64,
    pub critical_options: Value,
    pub extensions: Value,
    pub signature_algorithm: String,
}

impl Certificate {
    /// Decodes the certificate in the `data` of a response.
    pub(crate) fn of(data: &Value) -> Self {
        let certificate = Self::parse(data["signed_key"].as_str().expect("a certificate"));
        assert_eq!(data["serial_number"], certificate.serial);
        certificate
    }

    pub(crate) fn parse(line: &str) -> Self {
        let blob = STANDARD
            .decode(line.split_whitespace().nth(1).expect("two words"))
            .expect("base64");
        let mut reader = Reader(&blob);
        let name = reader.text().replace("-cert-v01@openssh.com", "");
        let (is_fido, _nonce) = (name.starts_with("sk-"), reader.string());
        let field_count = 2 + usize::from(is_fido) - usize::from(name.ends_with("ed25519"));
        let fields: Vec<&[u8]> = (0..field_count).map(|_| reader.string()).collect();
        let public_key = key_line(
            &format!("{name}{}", if is_fido { "@openssh.com" } else { "" }),
            &fields,
        );
        let (serial, is_host, key_id) = (reader.number(8), reader.number(4) == 2, reader.text());
        let principals = Reader(reader.string()).all(Reader::text);
        let (valid_after_s, valid_before_s) = (reader.number(8), reader.number(8));
        let (critical_options, extensions, _reserved) = (reader.options(), reader.options(), reader.string());
        let issuer_key = line_of(reader.string());
        let terms = Terms {
            public_key,
            is_host,
            key_id,
            principals,
            validity_s: valid_before_s - valid_after_s,
            critical_options,
            extensions,
            signature_algorithm: Reader(reader.string()).text(),
        };
        Self {
            line: line.to_owned(),
            serial: format!("{serial:x}"),
            issuer_key,
            terms,
        }
    }

    /// The entry of its issuer's key in a KRL.
    pub(super) fn issuer_entry(&self) -> (String, String) {
        (self.issuer_key.clone(), String::new())
    }

    /// Its entry in a KRL.
    pub(super) fn entry(&self) -> (String, String) {
        (self.issuer_key.clone(), self.serial.clone())
    }
}

/// The issuer's key and the serial number of each certificate in a KRL, and each revoked key without a number.
pub(super) fn krl_entries(krl: &[u8]) -> BTreeSet<(String, String)> {
    let mut reader = Reader(&krl.strip_prefix(b"SSHKRL\n\0").expect("a KRL")[28..]);
    let (_reserved, _comment) = (reader.string(), reader.string());
    let sections = reader.all(|reader| {
        let (kind, mut section) = (reader.number(1), Reader(reader.string()));
        if kind == 2 {
            return section.all(|keys| (line_of(keys.string()), String::new()));
        }
        assert_eq!(kind, 1);
        let (issuer_key, _reserved) = (line_of(section.string()), section.string());
        assert_eq!(section.number(1), 0x20);
        Reader(section.string()).all(|serials| (issuer_key.clone(), format!("{:x}", serials.number(8))))
    });
    sections.into_iter().flatten().collect()
}

/// A KRL as `ssh-keygen` writes it, with a bitmap of the serial numbers 1 and 10 for each CA.
pub(super) fn foreign_krl(issuer_keys: &[&str]) -> Vec<u8> {
    let string = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
    let mut krl = [&b"SSHKRL\n\0\0\0\0\x01"[..], &[0; 32]].concat();
    for line in issuer_keys {
        let key = STANDARD.decode(line.split_whitespace().nth(1).expect("two words"));
        let bitmap = [1_u64.to_be_bytes().to_vec(), string(&[2, 1])].concat();
        let section = [
            string(&key.expect("base64")),
            string(&[]),
            vec![0x22],
            string(&bitmap),
        ];
        krl.push(1);
        krl.extend(string(&section.concat()));
    }
    krl
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> &'a [u8] {
        self.0.split_off(..length).expect("enough bytes")
    }

    fn number(&mut self, length: usize) -> u64 {
        self.take(length)
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    fn string(&mut self) -> &'a [u8] {
        let length = self.number(4);
        self.take(length as usize)
    }

    fn text(&mut self) -> String {
        String::from_utf8(self.string().to_vec()).expect("text")
    }

    fn options(&mut self) -> Value {
        let options = Reader(self.string()).all(|reader| {
            let (name, value) = (reader.text(), Reader(reader.string()).all(Reader::text).concat());
            (name, Value::from(value))
        });
        assert!(options.is_sorted_by_key(|(name, _)| name.clone()));
        Map::from_iter(options).into()
    }

    fn all<T>(mut self, mut read: impl FnMut(&mut Self) -> T) -> Vec<T> {
        std::iter::from_fn(|| (!self.0.is_empty()).then(|| read(&mut self))).collect()
    }
}
