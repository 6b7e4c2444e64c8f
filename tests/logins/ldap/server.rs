//! A real OpenLDAP server on loopback.
//!
//! | user | groups |
//! |---|---|
//! | alice | dev, Admins |
//! | bob | dev, ops |
//! | carol | none |
//!
//! Like many directories, it treats a bind with an empty password as an anonymous one, which succeeds.

use conclave_testkit::{TIMEOUT, eventually, loopback::unique_address, prerequisites::install};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use std::{
    env::consts::ARCH,
    fs,
    net::{SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

pub(crate) const BIND_DN: &str = "cn=conclave,dc=example,dc=com";
pub(crate) const BIND_PASSWORD: &str = "service-account-password";
pub(crate) const USER_DN: &str = "ou=people,dc=example,dc=com";
pub(crate) const GROUP_DN: &str = "ou=groups,dc=example,dc=com";
const ROOT_DN: &str = "cn=root,dc=example,dc=com";
const ROOT_PASSWORD: &str = "directory-root-password";

pub(crate) fn password_of(user: &str) -> String {
    format!("{user}-password")
}

/// The LDIF of a user whose name needs no escaping.
pub(crate) fn user_ldif(name: &str) -> String {
    format!(
        "dn: uid={name},{USER_DN}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name} Example\nsn: Example\n\
         mail: {name}@example.com\nuserPassword: {}\n\n",
        password_of(name)
    )
}

/// The LDIF of a group with these users, of whom there must be at least one.
pub(crate) fn group_ldif(name: &str, users: &[&str]) -> String {
    let members: Vec<_> = users
        .iter()
        .map(|user| format!("member: uid={user},{USER_DN}\n"))
        .collect();
    format!(
        "dn: cn={name},{GROUP_DN}\nobjectClass: groupOfNames\ncn: {name}\n{}\n",
        members.concat()
    )
}

/// A CA, and the client certificate that it issued.
pub(crate) struct Certificates {
    pub ca_pem: String,
    pub client_certificate_pem: String,
    pub client_key_pem: String,
}

impl Certificates {
    /// Writes `ca.pem`, `server.pem` and `server.key`.
    pub(crate) fn write(directory: &Path, host: &str) -> Self {
        let parameters = |common_name: &str, names: Vec<String>| {
            let mut parameters = CertificateParams::new(names).unwrap();
            parameters
                .distinguished_name
                .push(DnType::CommonName, common_name);
            parameters
        };
        let mut ca_parameters = parameters("directory CA", Vec::new());
        ca_parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(ca_parameters, KeyPair::generate().unwrap()).unwrap();
        let issue = |parameters: CertificateParams| {
            let key = KeyPair::generate().unwrap();
            (
                parameters.signed_by(&key, &ca).unwrap().pem(),
                key.serialize_pem(),
            )
        };
        let (certificate, key) = issue(parameters("directory", vec![host.to_owned()]));
        for (name, text) in [
            ("ca.pem", ca.pem()),
            ("server.pem", certificate),
            ("server.key", key),
        ] {
            fs::write(directory.join(name), text).unwrap();
        }
        let (client_certificate_pem, client_key_pem) = issue(parameters("conclave", Vec::new()));
        Self {
            ca_pem: ca.pem(),
            client_certificate_pem,
            client_key_pem,
        }
    }
}

/// A server, which is killed when this is dropped or the thread that started it exits.
pub(crate) struct Directory {
    process: Option<Child>,
    /// The directory of the unpacked packages.
    programs: PathBuf,
    address: SocketAddr,
    tls_port: u16,
    pub certificates: Certificates,
    files: TempDir,
}

impl Directory {
    /// Installs OpenLDAP. If this host cannot, the test is reported as skipped.
    pub(crate) async fn is_available() -> bool {
        install("openldap").await.is_some()
    }

    pub(crate) async fn start() -> Self {
        Self::start_with("").await
    }

    /// Starts a server with additional global lines in `slapd.conf`.
    pub(crate) async fn start_with(settings: &str) -> Self {
        let programs = install("openldap").await.expect("OpenLDAP can be installed");
        let (address, files) = (unique_address(), tempfile::tempdir().unwrap());
        let listeners = [address.port(), 0].map(|port| TcpListener::bind((address.ip(), port)).unwrap());
        let mut directory = Self {
            process: None,
            programs: programs.into(),
            address,
            tls_port: listeners[1].local_addr().unwrap().port(),
            certificates: Certificates::write(files.path(), &address.ip().to_string()),
            files,
        };
        drop(listeners);
        directory.write_configuration(settings);
        directory.restart().await;
        directory.modify(&initial_ldif());
        directory
    }

    fn write_configuration(&self, settings: &str) {
        let (programs, files) = (self.programs.display(), self.files.path().display());
        let configuration = format!(
            "include {programs}/etc/ldap/schema/core.schema\n\
             include {programs}/etc/ldap/schema/cosine.schema\n\
             include {programs}/etc/ldap/schema/inetorgperson.schema\n\
             include {programs}/etc/ldap/schema/nis.schema\n\
             modulepath {programs}/usr/lib/ldap\n\
             moduleload back_mdb\n\
             moduleload memberof\n\
             loglevel 0\n\
             allow bind_anon_dn\n\
             TLSCACertificateFile {files}/ca.pem\n\
             TLSCertificateFile {files}/server.pem\n\
             TLSCertificateKeyFile {files}/server.key\n\
             {settings}\n\
             access to attrs=userPassword by * auth\n\
             access to * by * read\n\
             database mdb\n\
             dbnosync\n\
             directory {files}\n\
             suffix dc=example,dc=com\n\
             rootdn {ROOT_DN}\n\
             rootpw {ROOT_PASSWORD}\n\
             overlay memberof\n"
        );
        fs::write(self.files.path().join("slapd.conf"), configuration).unwrap();
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL"])
            .arg(self.programs.join(program));
        command.env(
            "LD_LIBRARY_PATH",
            self.programs.join(format!("usr/lib/{ARCH}-linux-gnu")),
        );
        command.current_dir(self.files.path()).stdin(Stdio::null());
        command
    }

    /// Starts the server again, with its data and at its addresses.
    pub(crate) async fn restart(&mut self) {
        self.stop();
        let log_path = self.files.path().join("slapd.log");
        let mut command = self.command("usr/sbin/slapd");
        command.args(["-d", "stats", "-f", "slapd.conf", "-h"]);
        command.arg(format!("{} {}", self.url(), self.tls_url()));
        command.stderr(fs::File::create(&log_path).unwrap());
        let (address, process) = (self.address, self.process.insert(command.spawn().unwrap()));
        eventually("slapd listens", TIMEOUT, async || {
            let is_running = process.try_wait().unwrap().is_none();
            assert!(is_running, "{}", fs::read_to_string(&log_path).unwrap());
            TcpStream::connect(address).map_err(|error| error.to_string())
        })
        .await;
    }

    pub(crate) fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// The server's log of connections and operations.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.files.path().join("slapd.log")).unwrap()
    }

    /// The `ldap://` URL, which also offers StartTLS.
    pub(crate) fn url(&self) -> String {
        format!("ldap://{}", self.address)
    }

    pub(crate) fn tls_url(&self) -> String {
        format!("ldaps://{}:{}", self.address.ip(), self.tls_port)
    }

    pub(crate) fn ca_pem(&self) -> &str {
        &self.certificates.ca_pem
    }

    /// A body for `auth/ldap/config`: no TLS, a service account, and groups.
    pub(crate) fn config(&self) -> Value {
        json!({
            "url": self.url(),
            "binddn": BIND_DN,
            "bindpass": BIND_PASSWORD,
            "userdn": USER_DN,
            "userattr": "uid",
            "groupdn": GROUP_DN,
        })
    }

    /// Applies LDIF as the directory's administrator. Entries without a `changetype` are added.
    pub(crate) fn modify(&self, ldif: &str) {
        fs::write(self.files.path().join("change.ldif"), ldif).unwrap();
        let mut command = self.command("usr/bin/ldapmodify");
        command.args([
            "-a",
            "-x",
            "-D",
            ROOT_DN,
            "-w",
            ROOT_PASSWORD,
            "-f",
            "change.ldif",
            "-H",
        ]);
        let output = command.arg(self.url()).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.stop();
    }
}

fn initial_ldif() -> String {
    let structure = format!(
        "dn: dc=example,dc=com\nobjectClass: domain\ndc: example\n\n\
         dn: {USER_DN}\nobjectClass: organizationalUnit\nou: people\n\n\
         dn: {GROUP_DN}\nobjectClass: organizationalUnit\nou: groups\n\n\
         dn: {BIND_DN}\nobjectClass: person\ncn: conclave\nsn: conclave\nuserPassword: {BIND_PASSWORD}\n\n"
    );
    [
        structure,
        ["alice", "bob", "carol"].map(user_ldif).concat(),
        group_ldif("dev", &["alice", "bob"]),
        group_ldif("Admins", &["alice"]),
        group_ldif("ops", &["bob"]),
    ]
    .concat()
}
