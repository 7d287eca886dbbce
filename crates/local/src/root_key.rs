//! The root key of a cluster on this machine.
//!
//! The key is stored beside the data, which is good enough for trials. A server keeps it elsewhere.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::error::LocalError;

const KEY_FILE_NAME: &str = "root.key";

/// The TOML table that points a node to the key file. The path is relative, so the node must run in
/// the cluster's directory.
pub const ROOT_KEY_TABLE: &str = "[root_key]\nfile = \"root.key\"\n";

/// Gives the cluster in `home` a random root key, unless it has one.
pub fn ensure_root_key(home: &Path) -> Result<(), LocalError> {
    let path = home.join(KEY_FILE_NAME);
    if path.exists() {
        return Ok(());
    }
    create_key_file(&path).map_err(|why| LocalError::io(format!("cannot write {}", path.display()), why))
}

/// Writes a random root key. This does not use `holdfast-keys`, because `cargo xtask` would have to
/// compile it.
fn create_key_file(path: &Path) -> io::Result<()> {
    let mut key = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    let digits: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    let draft = path.with_extension("new");
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&draft)?;
    writeln!(file, "1 {digits}")?;
    file.sync_all()?;
    fs::rename(draft, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}
