//! MongoDB's nodes: a replica set.
//!
//! Its client library takes minutes to compile, so only the feature `mongodb` builds the driver.
//! `cargo xtask bench` turns that on.

#[cfg(feature = "mongodb")]
mod driver;

/// Without the feature, scenarios can name MongoDB, but not measure it.
#[cfg(not(feature = "mongodb"))]
mod driver {
    use super::{Done, Job, MongoDb, Result, Site, Value};

    pub(super) fn command(_site: &Site, _node: u64, _command: &str) -> Result<Value> {
        anyhow::bail!(super::NOT_BUILT)
    }

    pub(super) fn drive(_site: &Site, _store: MongoDb, _job: Job<'_>) -> Result<Done> {
        anyhow::bail!(super::NOT_BUILT)
    }
}

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use holdfast_local::{Endpoint, LocalNode, wait_until};
use serde_json::{Value, json};

use super::System;
use super::install::Server;
use crate::cluster::{START_LIMIT, Site};
use crate::steps::job::{Done, Job};

const SERVER: Server = Server {
    program: "mongod",
    package: "mongodb",
    major_min: 8,
};

const NOT_BUILT: &str = "this program was built without the feature `mongodb`; use `cargo xtask bench`";

/// Each identifier is unique. The documents are in the database `bench`.
const CREATE_INDEXES: &str = r#"{"createIndexes": "accounts", "indexes": [
    {"name": "email", "key": {"email": 1}, "unique": true},
    {"name": "username", "key": {"username": 1}, "unique": true}
]}"#;

/// A replica set, and how it is read. All reads go to the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MongoDb {
    /// A read returns what a majority has. As with PostgreSQL, it is stale if another node has
    /// become the primary without this one's knowledge.
    Majority,
    /// A read is never stale, as with Holdfast and etcd. The primary writes to a majority for it.
    Linearizable,
}

impl System for MongoDb {
    fn name(&self) -> &'static str {
        match self {
            MongoDb::Majority => "mongodb",
            MongoDb::Linearizable => "mongodb-linearizable",
        }
    }

    fn program(&self, _holdfast: &Path) -> Result<PathBuf> {
        ensure!(cfg!(feature = "mongodb"), NOT_BUILT);
        SERVER.find(None)
    }

    fn lay_out(&self, site: &Site, node: &LocalNode) -> Result<()> {
        fs::create_dir(node.data_dir())?;
        Ok(fs::write(
            site.home.join("mongod.yml"),
            include_str!("../../settings/mongod.yml"),
        )?)
    }

    fn server(&self, site: &Site, node: &LocalNode) -> Command {
        // MongoDB accepts no smaller cache.
        let cache_gib = site.tuning.memory_mib.max(256) as f64 / 1024.0;
        let mut command = Command::new(&site.program);
        command
            .args(["--config", "mongod.yml", "--dbpath"])
            .arg(node.data_dir())
            .arg(format!("--bind_ip={}", site.layout.host))
            .arg(format!("--port={}", site.layout.port(Endpoint::Client, node.id)))
            .arg(format!("--wiredTigerCacheSizeGB={cache_gib}"));
        command
    }

    fn introduce_nodes(&self, site: &Site) -> Result<()> {
        let member = |id| json!({ "_id": id, "host": site.layout.address(Endpoint::Client, id) });
        let members: Vec<Value> = site.layout.initial_member_ids().map(member).collect();
        // Elections begin as soon as with Holdfast and etcd. The default is ten seconds.
        let settings = json!({ "electionTimeoutMillis": 1000, "heartbeatIntervalMillis": 200 });
        let set = json!({ "_id": "bench", "members": members, "settings": settings });
        let command = json!({ "replSetInitiate": set }).to_string();
        // This fails until all nodes listen.
        let mut done = Ok(Value::Null);
        wait_until(START_LIMIT, || {
            done = driver::command(site, 1, &command);
            done.is_ok()
        });
        done.map(drop).with_context(|| site.node(1).last_lines())
    }

    fn check_node(&self, site: &Site, node: u64) -> Result<()> {
        let written = |node| {
            let hello = hello(site, node)?;
            let time = &hello["lastWrite"]["opTime"]["ts"]["$timestamp"];
            time["t"]
                .as_u64()
                .zip(time["i"].as_u64())
                .context("it is no member yet")
        };
        ensure!(
            written(self.leader(site)?)? <= written(node)?,
            "it has not caught up"
        );
        Ok(())
    }

    fn leader(&self, site: &Site) -> Result<u64> {
        let is_primary =
            |node: &u64| hello(site, *node).is_ok_and(|hello| hello["isWritablePrimary"] == true);
        site.layout
            .initial_member_ids()
            .find(is_primary)
            .context("there is no primary")
    }

    fn drive(&self, site: &Site, job: Job<'_>) -> Result<Done> {
        driver::drive(site, *self, job)
    }

    fn has_realistic_accounts(&self) -> bool {
        false
    }

    fn create_schema(&self, site: &Site) -> Result<()> {
        driver::command(site, self.leader(site)?, CREATE_INDEXES).map(drop)
    }

    fn flush(&self, site: &Site) -> Result<()> {
        let mut nodes = site.layout.initial_member_ids();
        nodes.try_for_each(|node| driver::command(site, node, r#"{"fsync": 1}"#).map(drop))
    }
}

/// What a node says about itself.
fn hello(site: &Site, node: u64) -> Result<Value> {
    driver::command(site, node, r#"{"hello": 1}"#)
}
