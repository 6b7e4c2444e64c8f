//! Runs the CLI in a pseudo-terminal, and types into it as a person does.

use crate::{BINARY, TIMEOUT, TestCluster, eventually, skip};
use rustix::termios::{LocalModes, tcgetattr};
use std::{
    fs,
    process::{Command, Stdio},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, ChildStdin, ChildStdout},
};

/// A CLI process on its own pseudo-terminal, provided by util-linux's `script`.
pub struct Terminal {
    child: Child,
    input: ChildStdin,
    output: ChildStdout,
    device: String,
    /// The output so far.
    pub shown: String,
}

impl Terminal {
    /// Whether `script` is installed. If not, the test is reported as skipped.
    pub fn is_available() -> bool {
        let is_installed = Command::new("script").arg("--version").output().is_ok();
        if !is_installed {
            skip("util-linux's `script` is missing, so the terminal tests do not run");
        }
        is_installed
    }

    /// Starts the CLI as the administrator.
    pub async fn run(cluster: &TestCluster, arguments: &[&str]) -> Self {
        Self::start(&cluster.command(), arguments).await
    }

    /// Starts the CLI with the environment variables and the working directory of `environment`.
    pub async fn start(environment: &Command, arguments: &[&str]) -> Self {
        let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        let words: Vec<String> = arguments.iter().map(|argument| quoted(argument)).collect();
        let line = format!("tty && exec {} {}", quoted(*BINARY), words.join(" "));
        let mut command = Command::new("script");
        command.args(["-q", "-e", "-c", &line, "/dev/null"]);
        if let Some(directory) = environment.get_current_dir() {
            command.current_dir(directory);
        }
        for (name, value) in environment.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()
            .expect("script starts");
        let mut terminal = Self {
            input: child.stdin.take().expect("piped"),
            output: child.stdout.take().expect("piped"),
            child,
            device: String::new(),
            shown: String::new(),
        };
        terminal.wait_for("\n").await;
        let (device, rest) = terminal.shown.split_once('\n').expect("a line");
        (terminal.device, terminal.shown) = (device.trim().to_owned(), rest.to_owned());
        terminal
    }

    /// Waits until the output so far contains `text`.
    pub async fn wait_for(&mut self, text: &str) {
        while !self.shown.contains(text) {
            assert!(self.read().await, "it exited before {text:?}: {}", self.shown);
        }
    }

    async fn read(&mut self) -> bool {
        let mut bytes = [0; 1024];
        let count = tokio::time::timeout(TIMEOUT, self.output.read(&mut bytes))
            .await
            .unwrap_or_else(|_| panic!("no output after {:?}", self.shown))
            .expect("script runs");
        self.shown.push_str(&String::from_utf8_lossy(&bytes[..count]));
        count > 0
    }

    /// Types Ctrl-C.
    pub async fn interrupt(&mut self) {
        self.input.write_all(b"\x03").await.expect("script reads");
        self.input.flush().await.expect("script reads");
    }

    /// Waits for the question, and types a line.
    pub async fn answer(&mut self, question: &str, reply: &str) {
        self.wait_for(question).await;
        self.input
            .write_all(format!("{reply}\n").as_bytes())
            .await
            .expect("script reads");
        self.input.flush().await.expect("script reads");
    }

    /// Types the answer once the terminal has turned echo off, as a user would.
    pub async fn answer_hidden(&mut self, question: &str, reply: &str) {
        self.wait_for(question).await;
        let device = fs::File::open(&self.device).expect("the terminal");
        eventually("the terminal turns echo off", TIMEOUT, async || {
            let modes = tcgetattr(&device).map_err(|error| error.to_string())?;
            if modes.local_modes.contains(LocalModes::ECHO) {
                Err("echo is still on".to_owned())
            } else {
                Ok(())
            }
        })
        .await;
        drop(device);
        self.answer(question, reply).await;
    }

    /// Waits for the process to exit, and returns its output and exit code.
    pub async fn wait_for_exit(mut self) -> (String, i32) {
        while self.read().await {}
        drop(self.input);
        let status = tokio::time::timeout(TIMEOUT, self.child.wait())
            .await
            .expect("it finishes")
            .expect("it finishes");
        (self.shown, status.code().expect("it exited normally"))
    }
}
