//! Tests that run whole simulated clusters, each in its own process.

#![cfg(madsim)]

mod one_seed;
mod workload;
