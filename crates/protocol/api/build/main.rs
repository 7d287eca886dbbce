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
    let public = out.join("holdfast.v1.rs");
    limit_items(&public)?;
    let server = encoded_server(&std::fs::read_to_string(public)?)?;
    Ok(std::fs::write(out.join("encoded_server.rs"), server)?)
}

/// A copy of AccountService's server whose gets answer with the type of `src/encoded.rs`. The
/// original stays, because programs may implement it.
fn encoded_server(generated: &str) -> Result<String, Box<dyn Error>> {
    let missing = "the generated code no longer has the module `account_service_server`";
    let begin = generated
        .find("pub mod account_service_server {")
        .ok_or(missing)?;
    let (server, _) = generated[begin..].split_once("\n}\n").ok_or(missing)?;
    let mut server = format!("{server}\n}}\n").replace("super::", "crate::v1::");
    for response in [
        "crate::v1::GetAccountResponse",
        "crate::v1::BatchGetAccountsResponse",
    ] {
        server = server.replace(response, &format!("super::Encoded<{response}>"));
    }
    Ok(server)
}

/// Makes the public servers count the items of a request before they decode it. This edits the
/// generated code, because madsim's generator has no option for the codec.
fn limit_items(generated: &Path) -> Result<(), Box<dyn Error>> {
    const PLAIN_CODEC: &str = "tonic::server::Grpc::new(codec)";
    const LIMITED_CODEC: &str = "tonic::server::Grpc::new(crate::item_limits::Limited(codec))";
    let code = std::fs::read_to_string(generated)?;
    if !code.contains(PLAIN_CODEC) {
        return Err(format!("the generated servers no longer contain `{PLAIN_CODEC}`").into());
    }
    Ok(std::fs::write(
        generated,
        code.replace(PLAIN_CODEC, LIMITED_CODEC),
    )?)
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
