//! Logs in at the server, and sends commands.

use crate::{
    resp::{self, Reply},
    settings::Settings,
};
use conclave_database_driver::{
    Connector, Failure,
    pool::ConnectionSource,
    tls::{describe_error, server_name},
};
use std::io;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<Stream: AsyncRead + AsyncWrite + Send + Unpin> Transport for Stream {}

pub(crate) struct Connection(BufReader<Box<dyn Transport>>);

impl Connection {
    /// Sends commands in one write, which the server runs consecutively.
    pub(crate) async fn send<const COUNT: usize>(
        &mut self,
        commands: [&[&str]; COUNT],
    ) -> Result<[Reply; COUNT], Failure> {
        let exchange = async {
            self.0.write_all(&resp::encode(&commands)).await?;
            self.0.flush().await?;
            let mut replies = [const { Ok(Vec::new()) }; COUNT];
            for reply in &mut replies {
                *reply = resp::read_reply(&mut self.0).await?;
            }
            Ok(replies)
        };
        exchange
            .await
            .map_err(|error: io::Error| Failure::OutcomeUnknown(describe_error(&error)))
    }

    pub(crate) async fn run(&mut self, command: &[&str]) -> Result<Vec<String>, Failure> {
        let [reply] = self.send([command]).await?;
        reply.map_err(rejection)
    }
}

pub(crate) fn rejection(message: String) -> Failure {
    Failure::Rejected(format!("the database rejected a command: {message}"))
}

pub(crate) struct Server {
    pub(crate) settings: Settings,
    pub(crate) connector: Connector,
}

impl Server {
    pub(crate) async fn log_in(&self, name: &str, password: &str) -> Result<Connection, Failure> {
        let host = &self.settings.host;
        let unreachable = |message: String| Failure::Unreachable(format!("{host}: {message}"));
        let io_failure = |error: io::Error| unreachable(describe_error(&error));
        let stream = self.connector.connect(&host.name, host.port).await;
        let stream = stream.map_err(|error| unreachable(error.to_string()))?;
        stream.set_nodelay(true).map_err(io_failure)?;
        let transport: Box<dyn Transport> = match &self.settings.tls {
            Some(tls) => Box::new(
                tls.connect(server_name(&host.name)?, stream)
                    .await
                    .map_err(io_failure)?,
            ),
            None => Box::new(stream),
        };
        let mut connection = Connection(BufReader::new(transport));
        match connection
            .send([&["AUTH", name, password]])
            .await
            .map_err(Failure::of_read)?
        {
            [Ok(_)] => Ok(connection),
            [Err(message)] if message.starts_with("WRONGPASS") => Err(Failure::LoginRefused(message)),
            [Err(message)] => Err(unreachable(message)),
        }
    }
}

impl ConnectionSource for Server {
    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, Failure> {
        self.log_in(&self.settings.summary.username, &self.settings.password)
            .await
    }

    fn is_closed(&self, _: &Connection) -> bool {
        false
    }

    fn needs_test_before_each_use(&self) -> bool {
        true
    }

    /// A user with only `+@admin` may not send `PING`.
    async fn is_usable(&self, connection: &mut Connection) -> bool {
        connection
            .run(&["ACL", "GETUSER", &self.settings.summary.username])
            .await
            .is_ok()
    }
}
