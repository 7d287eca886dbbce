//! Every program that uses the client compiles its dependencies. They must not include the server's
//! crates, which bring the tables of Unicode and of phone numbers.

use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn the_client_compiles_nothing_of_the_server() {
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--package", "holdfast-client"])
        .args(["--edges", "no-dev", "--prefix", "none"])
        .output()
        .unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let tree = String::from_utf8(tree.stdout).unwrap();
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    let ours: BTreeSet<&str> = names.filter_map(|name| name.strip_prefix("holdfast-")).collect();
    assert_eq!(ours, BTreeSet::from(["api", "client", "rpc", "text", "types"]));
    for heavy in ["icu_", "phonenumber"] {
        assert!(!tree.contains(heavy), "the client depends on {heavy}");
    }
}
