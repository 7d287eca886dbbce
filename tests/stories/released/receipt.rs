//! A signed receipt of an erasure, and the public key that its readers were given.

use std::fs;
use std::path::Path;

use holdfast_tests::cli;
use holdfast_tests::cluster::Cluster;

use crate::clients::run;

/// The names of the files, in the folder of a release.
pub(super) const FILE: &str = "zoe.receipt";
const KEY: &str = "receipts.pub";

/// Writes the receipt of an account that the story has purged, and the key, to `folder`.
pub(super) fn keep(cluster: &Cluster, folder: &Path) {
    for (file, arguments) in [
        (FILE, &["receipt", "get", "zoe1"][..]),
        (KEY, &["receipt", "key"]),
    ] {
        let printed = run(&mut cli::command(cluster, arguments)).unwrap();
        fs::write(folder.join(file), printed).unwrap();
    }
}

/// Asserts that the release's receipt and today's are both valid, with the release's key and with
/// today's.
pub(super) fn assert_valid(cluster: &Cluster, release: &Path) {
    keep(cluster, cluster.path());
    for receipts in [release, cluster.path()] {
        for keys in [release, cluster.path()] {
            let mut verify = cli::command(cluster, &["receipt", "verify"]);
            verify.arg(receipts.join(FILE)).arg("--key").arg(keys.join(KEY));
            let text = run(&mut verify).unwrap();
            assert!(text.contains("zoe1"), "{text}");
        }
    }
}
