//! Compiles the protocols between nodes and for clients, without protoc.
//! protox creates two descriptor sets. One contains the public API with its comments, and the node
//! serves it through reflection. The other contains everything. From it, messages and services are
//! generated twice, for tonic and for the simulator's tonic. The storage crate compiles the stored
//! records in `holdfast/storage`. [`methods`] makes a table from the options of the methods.
//! [`secrets`] finds the messages that must not be printed.

mod methods;
mod secrets;

use std::error::Error;
use std::path::{Path, PathBuf};

use protox::prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    // The path is read at run time, because clones may share a target directory with this compiled
    // script.
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../../../proto");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);

    let public = proto_files(&root.join("holdfast/v1"))?;
    let internal = proto_files(&root.join("holdfast/internal/v1"))?;

    let api = compile_protos(&root, &public)?;
    std::fs::write(out.join("public.bin"), api.file_descriptor_set().encode_to_vec())?;
    std::fs::write(out.join("methods.rs"), methods::generate(&api.descriptor_pool())?)?;
    let everything = out.join("everything.bin");
    let all: Vec<PathBuf> = public.into_iter().chain(internal).collect();
    let compiled = compile_protos(&root, &all)?;
    std::fs::write(&everything, compiled.file_descriptor_set().encode_to_vec())?;
    let with_secrets = secrets::marked_messages(&compiled.descriptor_pool())?;
    std::fs::write(out.join("secrets.rs"), secrets::generate(&with_secrets))?;

    // `src/secrets.rs` has a `Debug` for these messages that leaves the secrets out.
    let mut config = prost_build::Config::new();
    config.skip_debug(
        with_secrets
            .iter()
            .map(|message| format!(".{}", message.full_name())),
    );
    // `src/item_limits.rs` finds the descriptor of a request by its name.
    config.enable_type_names();
    // Ordered maps make simulated runs repeatable. Bytes fields share the buffer of the message.
    tonic_build::configure()
        .file_descriptor_set_path(&everything)
        .skip_protoc_run()
        .btree_map(["."])
        .bytes(["."])
        .emit_rerun_if_changed(false)
        .compile_protos_with_config(config, &all, &[root])?;
    Ok(())
}

/// The .proto files of a directory, sorted. Cargo reruns this script when one of them changes.
fn proto_files(directory: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    println!("cargo::rerun-if-changed={}", directory.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Compiles these files and everything they import.
fn compile_protos(root: &Path, files: &[PathBuf]) -> Result<protox::Compiler, Box<dyn Error>> {
    let mut compiler = protox::Compiler::new([root])?;
    compiler
        .include_source_info(true)
        .include_imports(true)
        .open_files(files)?;
    Ok(compiler)
}
