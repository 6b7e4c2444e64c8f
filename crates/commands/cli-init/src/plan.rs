//! Turns the answers into a validated plan. Nothing is written before the plan is complete.

use crate::{
    ClusterRecord, HelmRelease, Node,
    bundle::is_plain_file_name,
    helm,
    hosts::{ClientAddress, check_nodes, is_dns_label, parse_first_nodes, parse_name, parse_port},
    options::{Answers, HelmAnswers, ProxyAnswers},
    prompt::{Prompter, given, reject_unused},
    seal,
    settings::{SEAL_KEY, SharedSettings, TLS_FILES},
    storage,
};
use conclave_cli_io::{CliError, output::Format};
use conclave_config::ProxyNetwork;
use conclave_files::{pem, text};
use conclave_pki::certificate_pem;
use conclave_types::random::random_bytes;
use std::{
    collections::BTreeMap,
    env,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// Files for the directory `keys/` of every node, by name.
pub(crate) type SharedFiles = BTreeMap<String, Zeroizing<Vec<u8>>>;

/// Kubernetes allows 1 MiB for all files of a Secret.
const SHARED_FILE_BYTES_MAX: u64 = 512 << 10;
const SHARED_FILES_MAX: usize = 32;

/// All that `conclave init` needs to write a directory, except the keys that it generates.
pub(crate) struct Plan {
    pub cluster: ClusterRecord,
    pub settings: SharedSettings,
    pub files: SharedFiles,
}

/// The settings and files of the answers so far.
pub(crate) struct Draft {
    pub settings: SharedSettings,
    files: SharedFiles,
    /// The region of the seal's KMS key, if it has one.
    pub kms_region: Option<String>,
}

impl Plan {
    /// Collects the answers. `check_name` rejects a cluster's name before the other questions are asked.
    pub(crate) fn new(
        answers: &Answers,
        format: Format,
        check_name: impl Fn(&str) -> Result<(), CliError>,
    ) -> Result<Self, CliError> {
        let mut prompter = Prompter::new(format);
        let mut draft = Draft {
            settings: SharedSettings::new(),
            files: SharedFiles::new(),
            kms_region: None,
        };
        let name = prompter.require(
            ("--name", &answers.name),
            "What is the cluster's name?",
            parse_name,
        )?;
        check_name(&name)?;
        let helm = choose_release(&answers.helm, &mut prompter)?;
        let nodes = choose_nodes(answers, helm.as_ref(), &mut prompter)?;
        let address = prompter.require(
            ("--public-address", &answers.address),
            "Which address do clients use? Give the load balancer's or proxy's, or none if they connect to the nodes.",
            ClientAddress::parse,
        )?;
        let is_proxy_asked = answers.address.is_none() && address.is_some() && helm.is_none();
        choose_proxy(&answers.proxy, is_proxy_asked, &mut prompter, &mut draft)?;
        seal::choose(answers, &mut prompter, &mut draft)?;
        storage::choose(answers, &mut prompter, &mut draft)?;
        prompter.show_typed_options();
        draft.complete(answers, address.as_ref(), &nodes)?;
        let cluster = ClusterRecord {
            id: hex::encode(random_bytes::<4>()),
            context: name.clone(),
            name,
            address: address.map(|address| address.url),
            has_started: false,
            joining: Vec::new(),
            leaving: Vec::new(),
            revoking: Vec::new(),
            helm,
            nodes,
            former_nodes: Vec::new(),
        };
        if let Some(release) = &cluster.helm {
            helm::values(&cluster, release, &draft.settings, &draft.files, "")
                .map_err(|reason| CliError::Usage(format!("--set: {reason}")))?;
        }
        Ok(Self {
            cluster,
            settings: draft.settings,
            files: draft.files,
        })
    }
}

impl Answers {
    /// Whether `--set` gives this key.
    pub(crate) fn sets(&self, key: &str) -> bool {
        let mut keys = self.settings.iter().filter_map(|setting| setting.split_once('='));
        keys.any(|(name, _)| name == key)
    }
}

impl Draft {
    /// Adds a file, and the key that names it.
    pub(crate) fn add_file(&mut self, key: &str, name: &str, content: Zeroizing<Vec<u8>>) {
        self.settings.set(key, format!("keys/{name}"));
        self.files.insert(name.to_owned(), content);
    }

    /// Applies `--set` and `--include`, and checks the result as a whole.
    fn complete(
        &mut self,
        answers: &Answers,
        address: Option<&ClientAddress>,
        nodes: &[Node],
    ) -> Result<(), CliError> {
        let answered = self.settings.config().map_err(CliError::Usage)?;
        for setting in &answers.settings {
            let result = self.settings.apply(setting);
            result.map_err(|reason| CliError::Usage(format!("--set: {reason}")))?;
        }
        let config = self.settings.check().map_err(CliError::Usage)?;
        // These would escape the checks of their options.
        if (&config.backup.to, &config.audit.archive) != (&answered.backup.to, &answered.audit.archive) {
            return Err(CliError::Usage(
                "--set: give the locations with --backups and --audit-archive".to_owned(),
            ));
        }
        check_nodes(nodes, config.proxy.listen.map(|listen| listen.port()))
            .map_err(|reason| CliError::Usage(format!("--proxy-port: {reason}")))?;
        let mut hosts = config.api.allowed_hosts;
        if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
            return Err(CliError::Usage(format!(
                "--set: api.allowed_hosts: {host:?} is not a lowercase DNS name or an IP address"
            )));
        }
        if let Some(address) = address.filter(|address| !hosts.contains(&address.host)) {
            hosts.push(address.host.clone());
            self.settings.set("api.allowed_hosts", hosts);
        }
        let named_files = self.settings.shared_files();
        for path in &answers.included_files {
            let result = self.include(path, &named_files);
            result.map_err(|reason| CliError::Usage(format!("--include {}: {reason}", path.display())))?;
        }
        let is_missing = |name: &String| name != SEAL_KEY && !self.files.contains_key(name);
        match named_files
            .iter()
            .find(|(name, is_required)| **is_required && is_missing(name))
        {
            Some((name, _)) => Err(CliError::Usage(format!(
                "a setting names keys/{name}; give that file with --include"
            ))),
            None => Ok(()),
        }
    }

    fn include(&mut self, path: &Path, named_files: &BTreeMap<String, bool>) -> Result<(), String> {
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.filter(|name| is_plain_file_name(name));
        let name = name.ok_or("a file's name must consist of letters, digits and ._-")?;
        if name == SEAL_KEY
            || self.files.contains_key(name)
            || TLS_FILES.iter().any(|(_, file)| *file == name)
        {
            return Err("another file has this name".to_owned());
        }
        if !named_files.contains_key(name) {
            return Err(format!(
                "no setting names keys/{name} or /etc/conclave/keys/{name}"
            ));
        }
        if self.files.len() >= SHARED_FILES_MAX {
            return Err(format!("at most {SHARED_FILES_MAX} files can be included"));
        }
        self.files.insert(name.to_owned(), read_shared_file(path)?);
        Ok(())
    }
}

fn is_host(text: &str) -> bool {
    ClientAddress::parse(text).is_ok_and(|address| address.is_some_and(|address| address.host == text))
}

fn choose_release(options: &HelmAnswers, prompter: &mut Prompter) -> Result<Option<HelmRelease>, CliError> {
    let parse_label = |text: &str| match is_dns_label(text) {
        true => Ok(text.to_owned()),
        false => Err(format!("{text:?} is not a DNS label")),
    };
    let Some(namespace) = given(("--kubernetes", &options.kubernetes), parse_label)? else {
        return Ok(None);
    };
    let release = given(("--release", &options.release), |text| {
        match text.len() <= 40 && text.starts_with(|first: char| first.is_ascii_lowercase()) {
            true => parse_label(text),
            false => Err("must begin with a lowercase letter, and have at most 40 characters".to_owned()),
        }
    })?;
    let question = "To which repository did you push the image?";
    let image = prompter.require(("--image", &options.image), question, |text| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"./:_-".contains(&byte);
        let name = text.rsplit('/').next().unwrap_or_default();
        match text.bytes().all(is_allowed) && !name.is_empty() && !name.contains(':') {
            true => Ok(text.to_owned()),
            false => {
                Err("expected a repository without a tag, such as registry.example.org/conclave".to_owned())
            }
        }
    })?;
    let aws_role = given(("--aws-role", &options.aws_role), |text| {
        match text.split(':').collect::<Vec<_>>()[..] {
            ["arn", _, "iam", "", _, resource] if resource.starts_with("role/") => Ok(text.to_owned()),
            _ => Err("expected arn:aws:iam::ACCOUNT:role/NAME".to_owned()),
        }
    })?;
    Ok(Some(HelmRelease {
        namespace,
        release: release.unwrap_or_else(|| "conclave".to_owned()),
        image,
        aws_role,
    }))
}

fn choose_nodes(
    answers: &Answers,
    release: Option<&HelmRelease>,
    prompter: &mut Prompter,
) -> Result<Vec<Node>, CliError> {
    let nodes = match release {
        Some(release) => helm::pods(release, answers.helm.nodes.unwrap_or(3))
            .map_err(|reason| CliError::Usage(format!("--nodes: {reason}")))?,
        None => prompter.require(
            ("--hosts", &answers.hosts),
            "Which hosts run the nodes? Give three or five DNS names or IP addresses, separated by commas.",
            |text| parse_first_nodes(text, answers.ipv6),
        )?,
    };
    if nodes.len() == 1 {
        prompter.warn_about_production("a single node tolerates no failure");
    }
    Ok(nodes)
}

fn choose_proxy(
    options: &ProxyAnswers,
    is_asked: bool,
    prompter: &mut Prompter,
    draft: &mut Draft,
) -> Result<(), CliError> {
    let addresses = prompter.offer(
        ("--proxy-addresses", &options.proxy_addresses),
        is_asked,
        "If it terminates TLS, from which IP addresses or CIDR blocks does it connect? Otherwise press Enter.",
        parse_networks,
    )?;
    let passthrough_addresses = prompter.offer(
        ("--proxy-passthrough-addresses", &options.proxy_passthrough_addresses),
        is_asked && addresses.is_none(),
        "If it sends the PROXY protocol, from which IP addresses or CIDR blocks does it connect? Otherwise press Enter.",
        parse_networks,
    )?;
    if let Some(addresses) = passthrough_addresses {
        draft.settings.set("proxy.passthrough_addresses", addresses);
    }
    let Some(addresses) = addresses else {
        return reject_unused(
            &[("--proxy-port", options.proxy_port.is_some())],
            "--proxy-addresses",
        );
    };
    draft.settings.set("proxy.addresses", addresses);
    let port = prompter.offer(
        ("--proxy-port", &options.proxy_port),
        is_asked,
        "To serve it without TLS, give a port such as 8280. Otherwise press Enter.",
        parse_port,
    )?;
    if let Some(port) = port {
        draft.settings.set("proxy.listen", format!("0.0.0.0:{port}"));
    }
    Ok(())
}

fn parse_networks(text: &str) -> Result<Vec<String>, String> {
    let parse = |network: &str| ProxyNetwork::try_from(network.trim().to_owned()).map(String::from);
    text.split(',').map(parse).collect()
}

/// Resolves a leading `~/`, because no shell has seen an answer to a question.
fn expand_home(path: &str) -> PathBuf {
    match path.strip_prefix("~/").zip(env::var_os("HOME")) {
        Some((relative_path, home)) => Path::new(&home).join(relative_path),
        None => path.into(),
    }
}

/// Reads a text file that a user names, and that may hold a secret.
pub(crate) fn read_user_text(path: &str) -> Result<Zeroizing<String>, String> {
    let text = text::read(&expand_home(path), SHARED_FILE_BYTES_MAX);
    // The path is left out, because a user may have given the secret itself.
    text.map(Zeroizing::new)
        .map_err(|error| format!("cannot read the file: {}", error.reason))
}

/// Reads only the certificates of a PEM file, which may also have the CA's key.
pub(crate) fn read_ca(path: &str) -> Result<Zeroizing<Vec<u8>>, String> {
    let chain = pem::certificates(&expand_home(path)).map_err(|error| error.to_string())?;
    let text: String = chain.iter().map(|der| certificate_pem(der)).collect();
    Ok(Zeroizing::new(text.into_bytes()))
}

/// Reads a file for `keys/`, byte for byte.
pub(crate) fn read_shared_file(path: &Path) -> Result<Zeroizing<Vec<u8>>, String> {
    let mut content = Zeroizing::new(Vec::with_capacity(SHARED_FILE_BYTES_MAX as usize + 1));
    File::open(path)
        .and_then(|file| file.take(SHARED_FILE_BYTES_MAX + 1).read_to_end(&mut content))
        .map_err(|error| error.to_string())?;
    match content.len() as u64 > SHARED_FILE_BYTES_MAX {
        true => Err(format!("has more than {SHARED_FILE_BYTES_MAX} bytes")),
        false => Ok(content),
    }
}
