//! A cluster, a PostgreSQL, and the files of a move between them.

use std::fs;
use std::process::{Child, Command, Stdio};

use holdfast_tests::cluster::Cluster;
use holdfast_tests::servers::Server;
use holdfast_tests::{cli, eventually, skip};

pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) postgres: Server,
    /// Further environment variables of all commands.
    pub(crate) variables: Vec<(&'static str, String)>,
}

/// A command that is killed when this is dropped.
pub(crate) struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Fails if the command has ended by itself, which the story notices by what is left undone.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Site {
    /// `None` if the test is skipped.
    pub(crate) async fn start(test: &str, cluster: impl Future<Output = Cluster>) -> Option<Self> {
        let postgres = Server::postgres().map_err(|why| skip(test, &why)).ok()?;
        let cluster = cluster.await;
        eventually("PostgreSQL answers", async || postgres.sql("SELECT").is_ok()).await;
        let site = Site {
            cluster,
            postgres,
            variables: Vec::new(),
        };
        site.sql(
            "CREATE USER mover IN ROLE pg_read_all_stats;
             ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO mover",
        );
        Some(site)
    }

    pub(crate) fn open_shop(&self, settings: &str) {
        self.sql(include_str!("../../../examples/moving/shop.sql"));
        self.sql(include_str!("../../../examples/moving/move.sql"));
        self.settings(settings);
    }

    /// Writes the shop's settings, and these.
    pub(crate) fn settings(&self, more: &str) {
        let shop = include_str!("../../../examples/moving/move.toml").replace("/shop", "/postgres");
        self.write("move.toml", &format!("{more}\n{shop}"));
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::write(self.cluster.path().join(file), text).unwrap();
    }

    pub(crate) async fn set_up(&self) {
        self.sql(&self.expect("setup", 0, "").await);
    }

    pub(crate) fn sql(&self, text: &str) -> String {
        self.postgres.sql(text).unwrap().join("\n")
    }

    pub(crate) async fn until(&self, condition: &str) {
        eventually(condition, async || self.sql(condition) == "t").await;
    }

    /// `holdfast WORDS`
    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = cli::command(&self.cluster, &words.split(' ').collect::<Vec<_>>());
        command
            .current_dir(self.cluster.path())
            .env("HOLDFAST_TIMEOUT", "60s")
            .env("PGUSER", "mover");
        command.env("PGHOST", self.postgres.address.ip().to_string());
        command.env("PGPORT", self.postgres.address.port().to_string());
        command.envs(self.variables.clone());
        command
    }

    pub(crate) fn spawn(&self, step: &str) -> Running {
        Running(
            self.command(&format!("move {step}"))
                .stdout(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }

    /// Runs `holdfast WORDS`, which must end with this code and say `text`. Returns its output.
    pub(crate) async fn holdfast(&self, words: &str, code: i32, text: &str) -> String {
        let plain = self.command(words);
        // A `run` that fails to refuse would never end.
        let mut command = Command::new("timeout");
        command
            .arg("120")
            .arg(plain.get_program())
            .args(plain.get_args())
            .current_dir(self.cluster.path());
        command.envs(plain.get_envs().map(|(name, value)| (name, value.unwrap())));
        let output = cli::finish(command).await;
        let said = format!("{}{}", output.stdout, output.stderr);
        assert!(
            output.code == Some(code) && said.contains(text),
            "{words}: {:?}, not {text}: {said}",
            output.code
        );
        assert!(
            !said.contains("c2FsdA") && !said.contains("hunter2"),
            "a secret is shown: {said}"
        );
        output.stdout
    }

    /// The same for `holdfast move STEP`.
    pub(crate) async fn expect(&self, step: &str, code: i32, text: &str) -> String {
        self.holdfast(&format!("move {step}"), code, text).await
    }

    pub(crate) fn source_takes_writes(&self) -> bool {
        let written = self.postgres.sql("UPDATE users SET name = name WHERE id = 1");
        written
            .inspect_err(|why| assert!(why.contains("have moved"), "{why}"))
            .is_ok()
    }

    pub(crate) async fn holdfast_takes_writes(&self) -> bool {
        let words = format!(
            "account update 1 --display-name {} --output json",
            uuid::Uuid::now_v7()
        );
        let output = cli::finish(self.command(&words)).await;
        assert!(
            output.code == Some(0) || output.stderr.contains("REALM_MIRRORED"),
            "{}",
            output.stderr
        );
        output.code == Some(0)
    }
}

/// The shop with five users, after the setup.
pub(super) async fn small_shop(test: &str) -> Option<Site> {
    let site = Site::start(test, Cluster::single()).await?;
    site.open_shop("pause_seconds_max = 120");
    site.sql("DELETE FROM users WHERE id > 5");
    site.expect("check", 0, "").await;
    site.set_up().await;
    Some(site)
}
