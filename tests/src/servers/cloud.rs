//! Vault, and emulators of the clouds' storage. All their keys are made up.

use std::net::SocketAddr;
use std::process::Command;

use rustix::process::Signal;

use super::{PORT, Server, address, directory, find, finish};

/// The account of [`Server::azure`].
pub const AZURE_ACCOUNT: &str = "madeup";
/// Its key: `made-up` in Base64.
pub const AZURE_KEY: &str = "bWFkZS11cA==";

impl Server {
    /// Starts Vault in memory. An error says why this machine cannot run it.
    pub fn vault() -> Result<Self, String> {
        Self::with_words("vault", |address| {
            format!(
                "server -dev -dev-no-store-token -dev-root-token-id=made-up -dev-listen-address={address}"
            )
        })
    }

    /// Posts JSON to a path of Vault, with its root token.
    pub fn ask_vault(&self, path: &str, body: &str) -> serde_json::Value {
        let answer = self.request("POST", &format!("v1/{path}"), &["X-Vault-Token: made-up"], body);
        serde_json::from_str(&answer).unwrap_or_default()
    }

    /// Starts Azurite. An error says why this machine cannot run it.
    pub fn azure() -> Result<Self, String> {
        Self::with_words("azurite-blob", |address| {
            format!(
                "--blobHost {} --blobPort {PORT} --inMemoryPersistence --disableTelemetry --silent",
                address.ip()
            )
        })
    }

    /// Starts fake-gcs-server, for clients that reach it through a port of 127.0.0.1. An error says
    /// why this machine cannot run it.
    pub fn google() -> Result<Self, String> {
        Self::with_words("fake-gcs-server", |address| {
            format!(
                "-scheme http -backend memory -host {} -port {PORT} -public-host 127.0.0.1",
                address.ip()
            )
        })
    }

    /// Sends a request until the server is ready for it, and returns the answer.
    pub fn request(&self, method: &str, path: &str, headers: &[&str], body: &str) -> String {
        let mut command = Command::new("curl");
        command
            .args(["--silent", "--show-error", "--fail", "--noproxy", "*"])
            .args(["--retry", "20", "--retry-delay", "1", "--retry-all-errors"])
            .args([
                "--request",
                method,
                "--data",
                body,
                "--header",
                "Content-Type: application/json",
            ])
            .args(headers.iter().flat_map(|header| ["--header", header]))
            .arg(format!("http://{}/{path}", self.address));
        finish(&mut command).unwrap()
    }

    fn with_words(name: &str, words: fn(SocketAddr) -> String) -> Result<Self, String> {
        let program = find(name).ok_or(format!("{name} is not installed"))?;
        find("curl").ok_or("curl is not installed")?;
        let (address, directory) = (address(), directory());
        let (programs, home) = (program.parent().unwrap().to_owned(), directory.path().to_owned());
        let command = move || {
            let mut command = Command::new(&program);
            command
                .args(words(address).split(' '))
                .current_dir(&home)
                .env("HOME", &home);
            command.env("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{AZURE_KEY}"));
            // Without these, libraries in the servers may probe the clouds' metadata addresses.
            command
                .env("SNOWFLAKE_DISABLE_PLATFORM_DETECTION", "true")
                .env("APPLICATION_INSIGHTS_NO_STATSBEAT", "true");
            command
        };
        let mut server = Self::start_first(address, programs, directory, command);
        server.stop = Signal::KILL;
        Ok(server)
    }
}
