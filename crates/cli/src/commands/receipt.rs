//! `holdfast receipt …`

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use holdfast_client::v1;
use holdfast_formats::files;
use holdfast_keys::ReceiptKey;
use holdfast_keys::note::{self, NOTE_BYTES_MAX, NoteError};
use holdfast_text::stored;
use serde_json::json;

use crate::commands::cluster::privacy;
use crate::terminal::args::{Freshness, Global, consistency_token_text, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Get and verify signed erasure receipts (GDPR).
#[derive(Debug, Subcommand)]
pub(crate) enum Receipt {
    Get(Get),
    /// Print the public key with which the cluster's receipts are verified.
    Key {
        /// Also print the keys of earlier receipts, newest first, one on each line.
        #[arg(long)]
        all: bool,
    },
    Verify(Verify),
}

/// Print a signed receipt of the progress of a purged account's or realm's erasure.
///
/// Store the output as it is, such as with `> receipt.txt`. Any change breaks the signature.
#[derive(Debug, Args)]
pub(crate) struct Get {
    /// ID of the account.
    #[arg(required_unless_present = "whole_realm")]
    account: Option<String>,
    /// Get the receipt for the purged realm that --realm names.
    #[arg(long, conflicts_with = "account")]
    whole_realm: bool,
    #[command(flatten)]
    freshness: Freshness,
}

/// Check the signature of a receipt, and print what it says. This needs no cluster.
///
/// Exits with code 2 if this key has not signed exactly this receipt.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// The receipt (`-`: standard input).
    file: PathBuf,
    /// The public key from `holdfast receipt key`, or a file with it. Get it from the cluster's
    /// operators, not together with the receipt.
    #[arg(long, value_parser = not_empty)]
    key: String,
}

/// Runs the command.
pub(crate) async fn run(command: &Receipt, global: &Global) -> Result<(), Failure> {
    match command {
        Receipt::Get(get) => get.run(global).await,
        Receipt::Key { all } => print_verifier_keys(*all, global).await,
        Receipt::Verify(verify) => verify.run(global),
    }
}

impl Get {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::GetErasureReceiptRequest {
            name: match &self.account {
                Some(account) => global.account_name(account),
                None => global.realm_name(),
            },
            consistency: self.freshness.consistency()?,
        };
        let receipt = global
            .client()?
            .get_erasure_receipt(request, &global.call_options())
            .await?;
        let document = json!({
            "note": receipt.note,
            "recorded": receipt.recorded,
            "clean": receipt.clean,
            "is_final": receipt.is_final,
            "acknowledged_consumers": receipt.acknowledged_consumers,
            "pending_consumers": receipt.pending_consumers,
            "consistency_token": consistency_token_text(&receipt.consistency_token),
        });
        output::print_result(global.output, &document, || receipt.note)
    }
}

async fn print_verifier_keys(all: bool, global: &Global) -> Result<(), Failure> {
    let status = privacy::fetch_privacy_status(&global.client()?, global).await?;
    let v1::KeyStatus {
        verifier_key: key,
        earlier_verifier_keys: earlier,
        ..
    } = status.keys.unwrap_or_default();
    if key.is_empty() {
        return Err(
            Failure::new(Exit::Conflict, "the cluster has no key for receipts yet")
                .hint("it needs a root key on all nodes; see `holdfast key status`"),
        );
    }
    let document = json!({ "verifier_key": key, "earlier_verifier_keys": earlier });
    output::print_result(global.output, &document, || {
        let earlier = earlier.into_iter().rev().filter(|_| all);
        [key].into_iter().chain(earlier).collect::<Vec<_>>().join("\n")
    })
}

/// Verifies a receipt with any of these keys, one per line, and returns its text.
fn verify_with_any_key(receipt: &[u8], keys: &str) -> Result<String, NoteError> {
    let mut refusal = NoteError::BadKey("it must have the form NAME+ID+KEY");
    for key in keys.lines().map(str::trim).filter(|key| !key.is_empty()).rev() {
        match note::verify(receipt, key) {
            Err(error @ NoteError::OtherKey { .. }) => refusal = error,
            verified => return verified.inspect(|text| warn_if_cluster_mismatch(text, key)),
        }
    }
    Err(refusal)
}

/// Warns if the receipt was issued by one cluster but signed with another cluster's key. In release
/// 0.3.0, a restored cluster kept signing with the original cluster's key.
fn warn_if_cluster_mismatch(text: &str, key: &str) {
    let issuer = text.lines().find_map(|line| line.strip_prefix("cluster: "));
    if let Some((issuer, maker)) = issuer.zip(ReceiptKey::cluster_id_of_verifier_key(key))
        && issuer != maker
    {
        note!(
            "warning: this receipt is from the restored cluster {issuer}, and says nothing about the key's cluster {maker}"
        );
    }
}

impl Verify {
    fn run(&self, global: &Global) -> Result<(), Failure> {
        // `--key` is either a public key or a file name. If it is no existing file and contains
        // `+`, it is a key. Do not open a key as a file: it may contain slashes, and be too long
        // for a file name.
        let key = match Path::new(&self.key) {
            path if !path.is_file() && self.key.contains('+') => self.key.clone(),
            // Concatenated files have byte order marks in the middle.
            path => String::from_utf8_lossy(&stored::decode(&read_size_limited_file(path)?))
                .replace('\u{feff}', ""),
        };
        let receipt = read_size_limited_file(&self.file)?;
        let text = verify_with_any_key(&receipt, &key).map_err(|error| {
            let (subject, hint) = match error {
                NoteError::BadKey(_) => {
                    return Failure::usage(format!("--key: {error}"))
                        .hint("`holdfast receipt key` prints it");
                }
                NoteError::OtherKey { .. } => ("is not valid for this key", "each cluster has its own key, and `holdfast receipt key --all` also prints its earlier ones"),
                _ if receipt.starts_with(b"{") => {
                    ("is JSON", "the receipt is its field `note`: `jq -j .note`")
                }
                _ => ("is not valid", "`holdfast receipt get` prints a new one"),
            };
            Failure::usage(format!("{} {subject}: {error}", self.file.display())).hint(hint)
        })?;
        let document = json!({ "valid": true, "text": text });
        output::print_result(global.output, &document, || {
            format!("{text}\nThe signature is valid.")
        })
    }
}

/// Reads a file up to the maximum size of a receipt plus one byte, so that an oversized file is
/// detected and refused.
fn read_size_limited_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let failed = |error: std::io::Error| Failure::io(path.display(), &error);
    let source: Box<dyn Read> = match files::is_stdin(path) {
        true => Box::new(std::io::stdin()),
        false => Box::new(std::fs::File::open(path).map_err(failed)?),
    };
    let mut content = Vec::new();
    let mut limited = source.take(NOTE_BYTES_MAX as u64 + 1);
    limited.read_to_end(&mut content).map_err(failed)?;
    Ok(content)
}
