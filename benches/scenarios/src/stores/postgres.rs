//! PostgreSQL's nodes: node 1 is the primary, and the others are its standbys.
//!
//! A database cluster that the distribution has created is not touched.

pub(crate) mod copy;

mod driver;

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_local::{Endpoint, LocalNode, postgres, wait_until};

use self::driver::Postgres;
pub(super) use self::driver::Schema;
use super::install::Server;
use super::{REQUEST_WINDOW_MIN, System, output_of};
use crate::cluster::{START_LIMIT, Site};
use crate::steps::job::{Done, Job};
use crate::task::{Signals, block_on};
use crate::usage::allocated;

const SERVER: Server = Server {
    program: "postgres",
    package: "postgresql",
    major_min: 18,
};

const PRIMARY: u64 = 1;

impl System for Schema {
    fn name(&self) -> &'static str {
        Schema::name(*self)
    }

    fn program(&self, _holdfast: &Path) -> Result<PathBuf> {
        SERVER.find(postgres::newest_debian_bin_dir().map(|programs| programs.join("postgres")))
    }

    fn lay_out(&self, site: &Site, node: &LocalNode) -> Result<()> {
        let data = node.data_dir();
        fs::create_dir(&data)?;
        fs::set_permissions(&data, Permissions::from_mode(0o700))?;
        postgres::chown_to_server_user(&data)?;
        if node.id != PRIMARY {
            let is_ready = wait_until(START_LIMIT, || self.check_node(site, PRIMARY).is_ok());
            ensure!(
                is_ready,
                "the primary is not ready:\n\n{}",
                site.node(PRIMARY).last_lines()
            );
            let mut copy = postgres::create_standby(&programs(site), &data, address(site, PRIMARY));
            return output_of(&mut copy).map(drop);
        }
        output_of(&mut postgres::create(&programs(site), &data))?;
        let path = data.join("postgresql.conf");
        let mut text = format!(
            "{}\n{}\nshared_buffers = {}MB\n",
            fs::read_to_string(&path)?,
            include_str!("../../settings/postgresql.conf"),
            site.tuning.memory_mib * site.tuning.buffers_percent / 100,
        );
        if site.layout.founders == 1 {
            text += "synchronous_standby_names = ''\n";
        }
        Ok(fs::write(path, text)?)
    }

    fn server(&self, site: &Site, node: &LocalNode) -> Command {
        let mut command = postgres::server(&programs(site), &node.data_dir(), address(site, node.id));
        if node.id != PRIMARY {
            command.arg(format!(
                "--primary_conninfo=host={} port={} user=postgres application_name=standby{}",
                site.layout.host,
                address(site, PRIMARY).port(),
                node.id - PRIMARY
            ));
        }
        command
    }

    fn check_node(&self, site: &Site, node: u64) -> Result<()> {
        let committed = sql(site, PRIMARY, "SELECT pg_current_wal_flush_lsn()")?;
        if node != PRIMARY {
            let question = format!("SELECT pg_last_wal_replay_lsn() >= '{committed}'");
            ensure!(sql(site, node, &question)? == "t", "it has not caught up");
        }
        Ok(())
    }

    fn leader(&self, _site: &Site) -> Result<u64> {
        Ok(PRIMARY)
    }

    fn drive(&self, site: &Site, job: Job<'_>) -> Result<Done> {
        let connections = job
            .clients()
            .min(site.tuning.connections.max(site.tuning.readers));
        let is_fleet = job.is_fleet;
        let connect = async || Ok(driver(site, *self, connections).for_fleet(is_fleet));
        match job.items {
            Some(items) => job.run_items(items, connect),
            None => job.run(connect),
        }
    }

    fn declare_items(&self, site: &Site) -> Result<()> {
        ensure!(*self == Schema::Equivalent, "this schema has no items");
        sql(site, PRIMARY, include_str!("../../settings/schema_items.sql")).map(drop)
    }

    fn shorten_lives(&self, site: &Site, lifetime: Duration) -> Result<()> {
        let [lifetime, window] =
            [lifetime, lifetime.max(REQUEST_WINDOW_MIN)].map(|time| format!("{} seconds", time.as_secs()));
        let statements = include_str!("../../settings/expiry.sql");
        sql(
            site,
            PRIMARY,
            &statements
                .replace("LIFETIME", &lifetime)
                .replace("WINDOW", &window),
        )
        .map(drop)
    }

    fn expire(&self, site: &Site, signals: &Signals) -> Result<()> {
        block_on(async { Ok(driver(site, *self, 1).expire(|| signals.must_stop()).await?) })
    }

    fn stored_sessions(&self, site: &Site) -> Result<u64> {
        Ok(sql(site, PRIMARY, "SELECT count(*) FROM sessions")?.parse()?)
    }

    fn create_schema(&self, site: &Site) -> Result<()> {
        block_on(async { Ok(driver(site, *self, 1).create_tables().await?) })
    }

    fn flush(&self, site: &Site) -> Result<()> {
        // Otherwise the first read of each page would write to it, which halves the reads.
        sql(site, PRIMARY, "VACUUM (FREEZE, ANALYZE)")?;
        let mut nodes = site.layout.initial_member_ids();
        nodes.try_for_each(|node| sql(site, node, "CHECKPOINT").map(drop))
    }

    fn log_files_bytes(&self, node: &LocalNode) -> Result<Option<u64>> {
        Ok(Some(allocated(&node.data_dir().join("pg_wal"))?))
    }

    fn resize_cache(&self, node: &LocalNode, mib: u64) -> Result<()> {
        let path = node.data_dir().join("postgresql.conf");
        let text = format!("{}shared_buffers = {mib}MB\n", fs::read_to_string(&path)?);
        Ok(fs::write(path, text)?)
    }

    /// An immediate shutdown. After SIGKILL, the server's other processes would run on for a while.
    fn crash_signal(&self) -> Option<&'static str> {
        Some("QUIT")
    }
}

fn driver(site: &Site, schema: Schema, connections: usize) -> Postgres {
    let primary = site.layout.address(Endpoint::Client, PRIMARY);
    Postgres::new(primary, schema, connections, site.tuning.readers)
}

/// The directory of PostgreSQL's programs.
fn programs(site: &Site) -> PathBuf {
    site.program.with_file_name("")
}

fn address(site: &Site, node: u64) -> SocketAddr {
    SocketAddr::from((site.layout.host, site.layout.port(Endpoint::Client, node)))
}

/// Runs a statement on a node, and returns its result as text.
fn sql(site: &Site, node: u64, statement: &str) -> Result<String> {
    let mut command = postgres::sql(&programs(site), address(site, node), statement);
    Ok(output_of(command.current_dir(&site.home))?.trim().to_owned())
}
