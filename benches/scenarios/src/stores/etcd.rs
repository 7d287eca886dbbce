//! etcd's nodes.

mod driver;
mod generated;
mod status;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use holdfast_bench::Store;
use holdfast_local::{Endpoint, LocalNode};

use super::System;
use super::install::GoServer;
use crate::cluster::Site;
use crate::steps::job::{Done, Job};
use crate::task::block_on;

/// Maximum number of HTTP/2 connections. Each carries many concurrent calls.
const CONNECTIONS_MAX: usize = 4;

/// Debian 12 and conda-forge have only release 3.4.
const SERVER: GoServer = GoServer {
    program: "etcd",
    module: "go.etcd.io/etcd/server/v3",
    version: "3.7.4",
};

/// A cluster of etcd.
#[derive(Debug)]
pub(super) struct Etcd;

impl System for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn program(&self, _holdfast: &Path) -> Result<PathBuf> {
        SERVER.find()
    }

    fn has_realistic_accounts(&self) -> bool {
        false
    }

    fn lay_out(&self, site: &Site, node: &LocalNode) -> Result<()> {
        let url = |endpoint, id| format!("http://{}", site.layout.address(endpoint, id));
        let member = |id| format!("node{id}={}", url(Endpoint::Peer, id));
        let members: Vec<String> = site.layout.initial_member_ids().map(member).collect();
        let [client, peer] = [Endpoint::Client, Endpoint::Peer].map(|endpoint| url(endpoint, node.id));
        let text = format!(
            "{}\nname: node{}\ndata-dir: {}\nlisten-client-urls: {client}\nadvertise-client-urls: {client}\n\
             listen-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\ninitial-cluster: {}\n",
            include_str!("../../settings/etcd.yml"),
            node.id,
            node.data_dir().display(),
            members.join(",")
        );
        Ok(fs::write(configuration(node), text)?)
    }

    fn server(&self, site: &Site, node: &LocalNode) -> Command {
        let mut command = Command::new(&site.program);
        command.arg("--config-file").arg(configuration(node));
        command
    }

    fn check_node(&self, site: &Site, node: u64) -> Result<()> {
        // A new session makes a linearizable read, which a node answers once it has caught up.
        let address = site.layout.address(Endpoint::Client, node);
        block_on(async { Ok(driver::Etcd::new(&[address], 1)?.session(0).await.map(drop)?) })
    }

    fn leader(&self, site: &Site) -> Result<u64> {
        let addresses = site.layout.addresses(Endpoint::Client);
        block_on(async { Ok(driver::leader(&addresses).await.context("there is no leader")? as u64) })
    }

    fn drive(&self, site: &Site, job: Job<'_>) -> Result<Done> {
        let addresses = if job.has_events {
            site.layout.addresses(Endpoint::Client)
        } else {
            // This gives etcd its best results. Holdfast's SDK finds the leader by itself.
            vec![site.layout.address(Endpoint::Client, self.leader(site)?)]
        };
        let connections = job.clients().min(CONNECTIONS_MAX);
        job.run(async || Ok(driver::Etcd::new(&addresses, connections)?))
    }
}

fn configuration(node: &LocalNode) -> PathBuf {
    node.config().with_extension("yml")
}
