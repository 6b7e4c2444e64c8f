//! Generates random roles and requests. Values come from short lists, so that requests often lie on a role's boundary.

use serde_json::{Value, json};

const DOMAINS: &[&str] = &[
    "example.com",
    "example.org",
    "Example.com",
    "a.example.com",
    "*.example.com",
    "web-*.example.org",
    "*",
    "xn--bcher-kva.example",
    "bücher.example",
    "com",
    "",
    "{{identity.entity.metadata.team}}.example.com",
    "{{identity.entity.metadata.missing}}.example.com",
    "*.{{identity.entity.name}}.example.org",
    "{{identity.entity.metadata.star}}.example.com",
    "{{identity.entity.metadata.empty}}",
    "{{example.com",
];
const USUAL_NAMES: &[&str] = &[
    "a.example.com",
    "b.example.com",
    "web.example.com",
    "x.a.example.com",
    "*.example.com",
    "example.com",
    "web-1.example.org",
    "localhost",
];
const UNUSUAL_NAMES: &[&str] = &[
    "A.example.com",
    "a.EXAMPLE.com",
    "EXAMPLE.COM",
    "*.EXAMPLE.com",
    "a.example.com.",
    "badexample.com",
    "example.com.evil.test",
    "evil.test",
    "evil.test.",
    "*.a.example.com",
    "a*.example.com",
    "*a.example.com",
    "a*b.example.com",
    "a*b*.example.com",
    "a.*.example.com",
    "*.*.example.com",
    "*",
    "*.com",
    "*example.com",
    "web-*.example.org",
    "x.ada.example.org",
    "a_b.example.com",
    "a b.example.com",
    "-a.example.com",
    "a..example.com",
    ".example.com",
    "a.localhost",
    "*.localhost",
    "localdomain",
    "LOCALHOST",
    "xn--bcher-kva.example",
    "a.xn--bcher-kva.example",
    "xn--99999999999.example.com",
    "192.0.2.1",
    "Ada Lovelace",
    "a/b.example.com",
    "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.example.com",
];
const INTERNATIONAL_NAMES: &[&str] = &[
    "bücher.example",
    "a.bücher.example",
    "Ü.example.com",
    "*.ü.example.com",
    "ü@example.com",
];
const EMAIL_ADDRESSES: &[&str] = &[
    "ada@example.com",
    "ada@a.example.com",
    "Ada@EXAMPLE.com",
    "ada@localhost",
    "*@example.com",
    "ada@*.example.com",
    "a@b@example.com",
    "example.com@evil.test",
    "ada@a_b.example.com",
];
const ADDRESSES: &[&str] = &["192.0.2.1", "10.0.0.1", "2001:db8::1", "::ffff:192.0.2.2"];
const URI_PATTERNS: &[&str] = &[
    "*",
    "spiffe://prod/*",
    "spiffe://prod/*",
    "spiffe://prod/web",
    "https://*.example.com/*",
    "spiffe://prod/{{identity.entity.metadata.team}}",
    "spiffe://{{identity.entity.metadata.star}}",
];
const URIS: &[&str] = &[
    "spiffe://prod/web",
    "spiffe://prod/web",
    "spiffe://prod/db%20a",
    "spiffe://dev/web",
    "https://a.example.com/x?y=1#z",
    "https://u@a.example.com:8443/",
    "urn:a:b",
    "SPIFFE://prod/web",
    "spiffe://prod/a b",
    "spiffe://prod./a",
    "spiffe://prod:x/",
];
const KEY_USAGES: &[&str] = &[
    "DigitalSignature",
    "keyencipherment",
    "KeyAgreement",
    "ContentCommitment",
    "CRLSign",
    "CertSign",
    "DecipherOnly",
];
const EXTENDED_USAGES: &[&str] = &[
    "ServerAuth",
    "clientauth",
    "CodeSigning",
    "TimeStamping",
    "OCSPSigning",
    "IPSECUser",
    "Any",
];
const OIDS: &[&str] = &["1.2.3.9", "1.3.6.1.4.1.311.20.2.2"];
const DURATIONS: &[&str] = &["0", "90s", "1h", "50h", "1000h", "1700h", "3000h"];
pub(super) const ISSUERS: &[&str] = &["default", "ec", "rsa", "narrow"];
/// The keys of CSRs, as `key_type` and `key_bits`.
pub(super) const KEYS: [(&str, u32); 4] = [("ec", 256), ("ec", 384), ("ed25519", 0), ("rsa", 2048)];

/// A role, and a request to it.
pub(super) struct Case {
    pub(super) role: Value,
    pub(super) path: String,
    pub(super) fields: Value,
    /// The [content](crate::engines::pki::leaf::csr) of the CSR, and an index into [`KEYS`].
    pub(super) csr: Option<(Value, usize)>,
}

/// SplitMix64, so that a seed gives the same cases with every version of every library.
pub(super) struct Generator {
    state: u64,
    now: jiff::Timestamp,
    /// Whether the current request has few unusual parts. One with many is refused for the first, which hides the others.
    is_plain: bool,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            state: seed,
            now: jiff::Timestamp::now(),
            is_plain: false,
        }
    }

    pub(super) fn case(&mut self) -> Case {
        let operation = self.pick(&[
            "issue/r",
            "issue/r",
            "sign/r",
            "sign/r",
            "sign/r",
            "sign-verbatim/r",
            "sign-verbatim",
        ]);
        let key = self.pick(&[0, 0, 0, 1, 2, 3]);
        let mut role = self.role();
        self.is_plain = self.chance(65);
        // Generating RSA keys would take most of the time.
        let may_differ = self.is_unusual(15) || (key == 3 && operation == "issue/r");
        let (key_type, key_bits) = if may_differ {
            KEYS[self.below(3)]
        } else {
            KEYS[key]
        };
        role["key_type"] = if self.chance(15) { "any" } else { key_type }.into();
        role["key_bits"] = self.pick(&[0, key_bits]).into();
        let prefix = match self.chance(20) {
            true => format!("issuer/{}/", self.pick(ISSUERS)),
            false => String::new(),
        };
        Case {
            role,
            path: format!("pki/{prefix}{operation}"),
            fields: self.fields(operation.starts_with("sign-verbatim")),
            csr: (operation != "issue/r").then(|| (self.csr(), key)),
        }
    }

    fn role(&mut self) -> Value {
        let mut domains = self.some(DOMAINS, 3);
        domains.extend(self.chance(75).then_some("example.com"));
        let mut role = json!({"allowed_domains": domains});
        for (name, percent) in [
            ("allow_any_name", 15),
            ("allow_bare_domains", 70),
            ("allow_subdomains", 88),
            ("allow_glob_domains", 50),
            ("allow_wildcard_certificates", 75),
            ("allow_localhost", 70),
            ("allow_ip_sans", 75),
            ("allowed_domains_template", 60),
            ("allowed_uri_sans_template", 60),
            ("enforce_hostnames", 60),
            ("require_cn", 40),
            ("use_csr_common_name", 70),
            ("use_csr_sans", 70),
            ("server_flag", 50),
            ("client_flag", 50),
            ("code_signing_flag", 30),
            ("email_protection_flag", 30),
            ("use_pss", 30),
            ("basic_constraints_valid_for_non_ca", 30),
            ("no_store", 20),
            ("generate_lease", 20),
        ] {
            if self.chance(92) {
                role[name] = self.chance(percent).into();
            }
        }
        let policies = [
            "1.2.3",
            r#"{"oid":"1.2.4","cps":"https://cps.test","notice":"Notice"}"#,
        ];
        let subject_values = ["b", "a", "Ü x", "a"];
        let lists: [(&str, &[&str], u64); 15] = [
            ("allowed_uri_sans", URI_PATTERNS, 70),
            (
                "allowed_other_sans",
                &["1.2.3.4;UTF8:*", "1.2.3.4;utf-8:ada", "1.2.3.5;UTF8:a*"],
                60,
            ),
            ("allowed_serial_numbers", &["*", "dev-*", "7"], 60),
            ("allowed_user_ids", &["*", "Ada", "bot-*"], 60),
            ("key_usage", KEY_USAGES, 30),
            ("ext_key_usage", EXTENDED_USAGES, 30),
            ("ext_key_usage_oids", OIDS, 15),
            ("policy_identifiers", &policies, 15),
            ("ou", &subject_values, 15),
            ("organization", &subject_values, 15),
            ("country", &["DE", "US"], 10),
            ("locality", &subject_values, 10),
            ("province", &subject_values, 10),
            ("street_address", &subject_values, 10),
            ("postal_code", &subject_values, 10),
        ];
        for (name, values, percent) in lists {
            if self.chance(percent) {
                role[name] = self.some(values, 2).into();
            }
        }
        let not_after = self.time();
        let singles: [(&str, &[&str], u64); 9] = [
            ("allowed_other_sans", &["*"], 15),
            (
                "cn_validations",
                &["disabled", "disabled", "hostname", "email", "hostname,email"],
                20,
            ),
            ("serial_number_source", &["json", "json-csr"], 30),
            ("signature_bits", &["256", "384", "512"], 20),
            ("ttl", DURATIONS, 25),
            ("max_ttl", DURATIONS, 35),
            ("not_after", &[&not_after], 5),
            ("not_before_duration", &["0", "10s", "30m", "30m", "2h"], 15),
            ("issuer_ref", ISSUERS, 30),
        ];
        self.is_plain = false;
        self.set_singles(&mut role, &singles);
        role
    }

    fn fields(&mut self, is_verbatim: bool) -> Value {
        let mut fields = json!({});
        if self.chance(85) {
            fields["common_name"] = self.any_name().into();
        }
        if self.chance(30) {
            let names: Vec<&str> = (0..=self.below(2)).map(|_| self.any_name()).collect();
            fields["alt_names"] = names.join(self.pick(&[",", ", "])).into();
        }
        let not_after = self.time();
        let singles: [(&str, &[&str], u64); 11] = [
            ("ip_sans", ADDRESSES, 15),
            (
                "ip_sans",
                &["192.0.2.01", "a.test", "192.0.2.1,2001:db8::1", ""],
                3,
            ),
            ("uri_sans", URIS, 15),
            (
                "other_sans",
                &[
                    "1.2.3.4;UTF8:ada",
                    "1.2.3.4;utf-8:bob",
                    "1.2.3.5;UTF8:ab",
                    "1.2.3.4:ada",
                ],
                8,
            ),
            ("serial_number", &["7", "dev-1", "DEV-1"], 7),
            ("user_ids", &["ada", "bot-1", "bot-1,ada", "BOT-1"], 7),
            ("exclude_cn_from_sans", &["true", "false"], 40),
            ("ttl", DURATIONS, 30),
            ("not_after", &[&not_after], 8),
            ("issuer_ref", ISSUERS, 10),
            ("remove_roots_from_chain", &["true"], 10),
        ];
        self.set_singles(&mut fields, &singles);
        if is_verbatim {
            let singles: [(&str, &[&str], u64); 5] = [
                ("key_usage", KEY_USAGES, 30),
                ("ext_key_usage", EXTENDED_USAGES, 30),
                ("ext_key_usage_oids", OIDS, 20),
                ("signature_bits", &["384", "512"], 20),
                ("use_pss", &["true"], 20),
            ];
            self.set_singles(&mut fields, &singles);
        }
        fields
    }

    fn csr(&mut self) -> Value {
        let mut csr = json!({});
        if self.chance(75) {
            csr["cn"] = self.any_name().into();
        }
        if self.chance(50) {
            csr["dns"] = (0..=self.below(2)).map(|_| self.dns_name()).collect();
        }
        let lists: [(&str, &[&str], u64); 6] = [
            ("dns", &["evil.test@a.example.com"], 1),
            ("email", EMAIL_ADDRESSES, 8),
            ("ip", &ADDRESSES[..3], 15),
            ("uri", URIS, 12),
            ("other", &["ada", "bob"], 8),
            (
                "extensions",
                &[
                    "ca",
                    "no ca",
                    "digital signature",
                    "cert sign",
                    "code signing",
                    "private",
                    "critical",
                ],
                30,
            ),
        ];
        for (name, values, percent) in lists {
            if self.is_unusual(percent) {
                csr[name] = json!([self.pick(values)]);
            }
        }
        self.set_singles(
            &mut csr,
            &[
                ("o", &["Chosen"], 20),
                ("serial", &["7", "dev-2"], 7),
                ("uid", &["ADA", "bob"], 7),
            ],
        );
        csr
    }

    fn any_name(&mut self) -> &'static str {
        if !self.is_unusual(18) {
            return self.dns_name();
        }
        let names = self.pick(&[INTERNATIONAL_NAMES, EMAIL_ADDRESSES, EMAIL_ADDRESSES]);
        self.pick(names)
    }

    fn dns_name(&mut self) -> &'static str {
        let names = if self.is_unusual(35) {
            UNUSUAL_NAMES
        } else {
            USUAL_NAMES
        };
        self.pick(names)
    }

    /// A time in RFC 3339 that is not close to any limit.
    fn time(&mut self) -> String {
        let hours = self.pick(&[-5, 3, 3, 500, 1_800, 2_500]);
        (self.now + jiff::SignedDuration::from_hours(hours)).to_string()
    }

    /// Sets each member, with its chance in percent, to one of its values.
    fn set_singles(&mut self, object: &mut Value, members: &[(&str, &[&str], u64)]) {
        for (name, values, percent) in members {
            if self.is_unusual(*percent) {
                object[*name] = self.pick(values).into();
            }
        }
    }

    fn some<'a>(&mut self, values: &[&'a str], count_max: usize) -> Vec<&'a str> {
        (0..=self.below(count_max)).map(|_| self.pick(values)).collect()
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    fn is_unusual(&mut self, percent: u64) -> bool {
        self.chance(percent) && (!self.is_plain || self.chance(30))
    }

    fn chance(&mut self, percent: u64) -> bool {
        (self.below(100) as u64) < percent
    }

    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }
}
