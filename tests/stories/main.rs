//! End-to-end tests on real clusters, one subject per file. They assert what callers are promised:
//! no acknowledged write is lost, no request takes effect twice, and no call hangs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod backup;
mod bad_input;
mod bench;
mod certificates;
mod clients;
mod clocks;
mod command_line;
mod console;
mod credentials;
mod demo;
mod destinations;
mod disk_full;
mod disputes;
mod erasure;
mod exactly_once;
mod failures;
mod freeze;
mod identifier_life;
mod identifiers;
mod identity;
mod import;
mod items;
mod kill_restart;
mod kubernetes;
mod machine;
mod many;
mod memory;
mod monitoring;
mod moving;
mod openapi;
mod overload;
mod package;
mod parquet;
mod pipes;
mod privacy_commands;
mod python;
mod rebuild;
mod recover;
mod reflection;
mod regions;
mod released;
mod replace;
mod search;
mod support;
mod tls;
mod tokens;
mod transfer;
mod undo;
mod uniqueness;
mod upgrade;
mod watch;
mod wrong_cluster;
