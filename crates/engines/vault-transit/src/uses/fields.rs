//! The request fields of the routes that compute with a key.

use crate::settings::NAME;
use conclave_vault::routes::{Field, Kind, field};

pub(super) const ENCRYPT: &[Field] = &[
    field("plaintext", Kind::Base64, "The data to encrypt, in base64."),
    CONTEXT,
    ASSOCIATED_DATA,
    KEY_VERSION,
    PADDING_SCHEME,
    batch(&[
        "plaintext",
        "context",
        "associated_data",
        "key_version",
        "padding_scheme",
    ]),
    PARTIAL_FAILURE_RESPONSE_CODE,
    field(
        "type",
        Kind::Text,
        "The type of the key, if this request creates it. Default: `aes256-gcm96`.",
    ),
    field(
        "convergent_encryption",
        Kind::Flag,
        "If this request creates the key: equal inputs give equal ciphertexts. It needs a `context`.",
    ),
    NONCE,
    IV,
    NAME,
];

pub(super) const DECRYPT: &[Field] = &[
    CIPHERTEXT,
    CONTEXT,
    ASSOCIATED_DATA,
    field("padding_scheme", Kind::Text, DECRYPTION_PADDING),
    batch(&["ciphertext", "context", "associated_data", "padding_scheme"]),
    PARTIAL_FAILURE_RESPONSE_CODE,
    NONCE,
    NAME,
];

pub(super) const REWRAP: &[Field] = &[
    CIPHERTEXT,
    CONTEXT,
    ASSOCIATED_DATA,
    KEY_VERSION,
    field("decrypt_padding_scheme", Kind::Text, DECRYPTION_PADDING),
    field("encrypt_padding_scheme", Kind::Text, PADDING_SCHEME.about),
    batch(&[
        "ciphertext",
        "context",
        "associated_data",
        "key_version",
        "decrypt_padding_scheme",
        "encrypt_padding_scheme",
    ]),
    NONCE,
    NAME,
];

pub(super) const DATA_KEY: &[Field] = &[
    field(
        "bits",
        Kind::Integer,
        "The size of the data key: 128, 256 or 512. Default: 256.",
    ),
    CONTEXT,
    ASSOCIATED_DATA,
    KEY_VERSION,
    PADDING_SCHEME,
    NONCE,
    NAME,
];

pub(super) const SIGN: &[Field] = &[
    INPUT,
    CONTEXT,
    KEY_VERSION,
    HASH_ALGORITHM,
    DEPRECATED_ALGORITHM,
    PREHASHED,
    SIGNATURE_ALGORITHM,
    SALT_LENGTH,
    MARSHALING_ALGORITHM,
    batch(&["input", "context"]),
    SIGNATURE_CONTEXT,
    NAME,
];

pub(super) const HMAC: &[Field] = &[
    INPUT,
    KEY_VERSION,
    field(
        "algorithm",
        Kind::Text,
        "`sha1`, or `sha2-` or `sha3-` and 224, 256, 384 or 512, unless the path gives it. Default: `sha2-256`.",
    ),
    batch(&["input"]),
    NAME,
];

pub(super) const VERIFY: &[Field] = &[
    INPUT,
    field("signature", Kind::Text, "The signature, as `sign` returned it."),
    field(
        "hmac",
        Kind::Text,
        "Instead of `signature`: the HMAC, as `hmac` returned it.",
    ),
    CONTEXT,
    HASH_ALGORITHM,
    DEPRECATED_ALGORITHM,
    PREHASHED,
    SIGNATURE_ALGORITHM,
    SALT_LENGTH,
    MARSHALING_ALGORITHM,
    batch(&["input", "signature", "hmac", "context"]),
    SIGNATURE_CONTEXT,
    CMAC,
    field("mac_length", Kind::Integer, CMAC.about).rejected(),
    NAME,
];

/// The rejected fields that Vault also reads from the items of a batch.
pub(super) const REJECTED_IN_ITEMS: [Field; 4] = [NONCE, IV, SIGNATURE_CONTEXT, CMAC];
pub(super) const BATCH_INPUT: &str = "batch_input";

/// Policies check only `item_fields` in an item, so a handler must read no other field from it.
const fn batch(item_fields: &'static [&'static str]) -> Field {
    field(
        BATCH_INPUT,
        Kind::Batch(item_fields),
        "Several inputs, each with its own fields and an optional `reference`. `batch_results` has the same order.",
    )
}

const CIPHERTEXT: Field = field(
    "ciphertext",
    Kind::Text,
    "The ciphertext, with its prefix `vault:vN:`.",
);
const INPUT: Field = field("input", Kind::Base64, "The data, in base64.");
const CONTEXT: Field = field(
    "context",
    Kind::Base64,
    "The context from which a derived key is computed, in base64.",
);
const ASSOCIATED_DATA: Field = field(
    "associated_data",
    Kind::Base64,
    "Data that is authenticated but not encrypted, in base64. Decryption needs the same. Not for RSA keys.",
);
const KEY_VERSION: Field = field(
    "key_version",
    Kind::Integer,
    "The version to use. Default: 0, the latest.",
);
const PADDING_SCHEME: Field = field(
    "padding_scheme",
    Kind::Text,
    "For RSA keys: `oaep`, the default, or `pkcs1v15`, which Conclave cannot decrypt.",
);
const DECRYPTION_PADDING: &str = "For RSA keys. Only `oaep`, the default, is accepted.";
const PARTIAL_FAILURE_RESPONSE_CODE: Field = field(
    "partial_failure_response_code",
    Kind::Integer,
    "The HTTP status if only some items of a batch fail. Default: 400.",
);
const HASH_ALGORITHM: Field = field(
    "hash_algorithm",
    Kind::Text,
    "`sha1`, `sha2-` or `sha3-` and 224, 256, 384 or 512, or `none`, unless the path gives it. Default: `sha2-256`.",
);
const DEPRECATED_ALGORITHM: Field = field(
    "algorithm",
    Kind::Text,
    "The former name of `hash_algorithm`. As in Vault, a signature uses it only if that is an empty string.",
);
const PREHASHED: Field = field(
    "prehashed",
    Kind::Flag,
    "The input is a digest. Not for Ed25519 keys.",
);
const SIGNATURE_ALGORITHM: Field = field(
    "signature_algorithm",
    Kind::Text,
    "For RSA keys: `pss`, the default, or `pkcs1v15`.",
);
const SALT_LENGTH: Field = field(
    "salt_length",
    Kind::Text,
    "For `pss`: `hash`, a number of bytes, or `auto`, the default, which signs with the longest salt and verifies any.",
);
const MARSHALING_ALGORITHM: Field = field(
    "marshaling_algorithm",
    Kind::Text,
    "The signature's form: `asn1`, the default, or `jws`, as in a JWT.",
);

const NONCE: Field = field(
    "nonce",
    Kind::Text,
    "The server chooses every nonce, because a repeated one reveals plaintexts and allows forgeries.",
)
.rejected();
const IV: Field = field("iv", Kind::Text, "There are no AES-CBC keys.").rejected();
const SIGNATURE_CONTEXT: Field =
    field("signature_context", Kind::Text, "Only pure Ed25519 is available.").rejected();
const CMAC: Field = field("cmac", Kind::Text, "There are no CMAC keys.").rejected();
