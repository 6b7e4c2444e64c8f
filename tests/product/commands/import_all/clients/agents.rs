//! Real Vault Agents behind one address, which a test moves from Vault to Conclave as a DNS change would.

use super::company::Company;
use conclave_testkit::{TIMEOUT, eventually};
use std::{fs, net::SocketAddr, path::PathBuf, process::Stdio};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    process::{Child, Command},
    sync::watch,
    task::JoinSet,
};

/// One agent per auth method. Each renders the password in `apps/shop/db`.
pub(super) struct Agents {
    rendered: Vec<(PathBuf, Child)>,
    server: watch::Sender<String>,
    _forwarding: JoinSet<()>,
}

impl Agents {
    pub(super) async fn start(company: &Company) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let (server, changes) = watch::channel(company.vault.root.url.clone());
        let mut forwarding = JoinSet::new();
        forwarding.spawn(forward(listener, changes));

        let file = |text: &str| company.import().file(text);
        let (pod, pipeline) = (
            file(&company.service_account_jwt("shop", "web")),
            file(&company.pipeline_jwt()),
        );
        let (role_id, secret_id) = (file("HIDDEN-batch"), file("HIDDEN-secret-batch"));
        let (certificate, key) = (&company.gateway.certificate, &company.gateway.key);
        let ca = company.cluster.layout().ca_certificate();
        let methods = [
            (
                "kubernetes",
                "kubernetes",
                format!(r#"role = "web" token_path = {pod:?}"#),
            ),
            (
                "jwt",
                "ci",
                format!(r#"role = "deploy" path = {pipeline:?} remove_jwt_after_reading = false"#),
            ),
            (
                "cert",
                "cert",
                format!("ca_cert = {ca:?} client_cert = {certificate:?} client_key = {key:?}"),
            ),
            (
                "approle",
                "approle",
                format!(
                    "role_id_file_path = {role_id:?} secret_id_file_path = {secret_id:?} \
                     remove_secret_id_file_after_reading = false"
                ),
            ),
        ];
        let rendered = methods.map(|(method, mount, config)| spawn(company, address, method, mount, &config));
        Self {
            rendered: rendered.into(),
            server,
            _forwarding: forwarding,
        }
    }

    /// Closes the agents' connections, and sends their next ones to another server. The agents keep running.
    pub(super) fn move_address(&self, url: &str) {
        self.server.send_replace(url.to_owned());
    }

    pub(super) async fn wait_for_password(&self, password: &str) {
        for (file, _) in &self.rendered {
            eventually(
                "the agent renders the password",
                TIMEOUT,
                async || match fs::read_to_string(file) {
                    Ok(text) if text == password => Ok(()),
                    other => Err(format!("{}: {other:?}", file.display())),
                },
            )
            .await;
        }
    }
}

fn spawn(
    company: &Company,
    address: SocketAddr,
    method: &str,
    mount: &str,
    config: &str,
) -> (PathBuf, Child) {
    let (directory, ca) = (company.cluster.path(), company.cluster.layout().ca_certificate());
    let rendered = directory.join(format!("{method}.rendered"));
    let config = format!(
        r#"vault {{ address = "https://{address}" ca_cert = {ca:?} }}
        auto_auth {{
          method "{method}" {{ mount_path = "auth/{mount}" min_backoff = "200ms" max_backoff = "1s" config = {{ {config} }} }}
        }}
        template_config {{ static_secret_render_interval = "1s" }}
        template {{
          contents = "{{{{ with secret \"apps/data/shop/db\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}"
          destination = {rendered:?}
        }}"#
    );
    let file = directory.join(format!("{method}.hcl"));
    fs::write(&file, config).expect("the file is written");
    let mut command = Command::new(&company.vault.program);
    command.args(["agent", "-log-level=warn", "-config"]).arg(file);
    command.env_clear().env("HOME", directory).stdout(Stdio::null());
    (
        rendered,
        command.kill_on_drop(true).spawn().expect("vault starts"),
    )
}

async fn forward(listener: TcpListener, mut server: watch::Receiver<String>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Ok(()) = server.changed() => connections.abort_all(),
            Ok((mut client, _)) = listener.accept() => {
                let address = server.borrow().replace("https://", "");
                connections.spawn(async move { copy_bidirectional(&mut client, &mut TcpStream::connect(address).await?).await });
            }
            else => return,
        }
    }
}
