//! Compiles the stored records, without protoc.

use std::error::Error;
use std::path::Path;

fn main() -> Result<(), Box<dyn Error>> {
    // The path is read when this script runs, not when it is compiled. Several clones of the
    // repository may share a target directory, and with it the compiled script.
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    let directory = root.join("holdfast/storage/v1");
    println!("cargo::rerun-if-changed={}", directory.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(&directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    let descriptors = protox::compile(&files, [&root])?;
    // Ordered maps give equal records equal bytes. Bytes fields share the buffer of the record.
    prost_build::Config::new()
        .btree_map(["."])
        .bytes(["."])
        // `src/proto.rs` has a `Debug` that leaves the secrets out.
        .skip_debug(
            [
                "PasswordHash",
                "Totp",
                "RecoveryCode",
                "VerificationCode",
                "Remains",
                "Item",
                "PurposeKey",
            ]
            .map(|name| format!(".holdfast.storage.v1.{name}")),
        )
        .compile_fds(descriptors)?;
    Ok(())
}
