//! `holdfast key …`

use std::path::PathBuf;

use clap::{Args, Subcommand};
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use holdfast_keys::key_file;
use serde_json::{Value, json};

use crate::commands::cluster::privacy::{self, PrivacyStatus};
use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Create the root key, and rotate the keys that encrypt secrets at rest.
#[derive(Debug, Subcommand)]
pub(crate) enum Key {
    Create(Create),
    Rotate(Rotate),
    GiveUpSecrets(GiveUpSecrets),
    /// Show whether secrets are encrypted, and which members have unwrapped the keys.
    Status,
}

/// Write a new root key to a file that only its owner can read. This needs no cluster.
///
/// Give each node a copy, and name it as `file` in the table `[root_key]` of its configuration.
/// Keep another copy away from the backups: without it, their secrets cannot be read.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// The file. An existing one is never overwritten.
    file: PathBuf,
    /// Add a version to an existing file. Copy it to all nodes, then run `holdfast key rotate`.
    #[arg(long)]
    add_version: bool,
}

/// Wrap the cluster's keys with the newest root key, and re-encrypt all secrets with a new data
/// key.
///
/// Nothing changes until all members have unwrapped the new keys. The command waits until the
/// rotation is complete. It exits with code 5 if that takes longer than --timeout, but the rotation
/// continues. Keep earlier versions of the root key as long as backups need them.
#[derive(Debug, Args)]
pub(crate) struct Rotate {
    /// Only re-wrap the keys, and keep the data key.
    #[arg(long)]
    root_only: bool,
    /// Continue although the new key source lacks the current root key. This works only while the
    /// nodes still have the keys in memory.
    #[arg(long)]
    root_key_lost: bool,
    /// Also replace the key that signs receipts. Earlier receipts verify with the earlier key.
    #[arg(long)]
    receipt_key: bool,
    /// Start the rotation, but do not wait for it.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Delete all credentials, codes, items and consents, because their root key is permanently lost.
///
/// This cannot be undone. The accounts stay. Each one that loses credentials or items gets the
/// restriction `secrets_lost`, so that no login bypasses a lost MFA factor. First make a backup, in
/// case the key is found, and give all nodes a new root key. The cluster refuses while any member
/// may still have the keys.
#[derive(Debug, Args)]
pub(crate) struct GiveUpSecrets {
    /// The root key that is lost, exactly as `holdfast key status` names it.
    #[arg(long, value_name = "NAME", value_parser = not_empty, requires = "reason")]
    lost_root_key: String,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(crate) async fn run(command: &Key, global: &Global) -> Result<(), Failure> {
    match command {
        Key::Create(create) => create.run(global),
        Key::Rotate(rotate) => rotate.run(global).await,
        Key::GiveUpSecrets(give_up) => give_up.run(global).await,
        Key::Status => {
            let status = privacy::fetch_privacy_status(&global.client()?, global).await?;
            output::print_result(global.output, &status_json(&status), || status_text(&status))
        }
    }
}

impl Create {
    fn run(&self, global: &Global) -> Result<(), Failure> {
        let (made, next) = match self.add_version {
            true => (
                key_file::add_version(&self.file),
                "copy the file to all nodes, then run `holdfast key rotate`",
            ),
            false => (
                key_file::create(&self.file),
                "name it in [root_key] on all nodes, and keep a copy away from the backups",
            ),
        };
        let version = made.map_err(|error| Failure::usage(error.to_string()))?;
        let file = self.file.display().to_string();
        let document = json!({ "file": file, "root_key": version });
        output::print_result(global.output, &document, || {
            format!("{file} has {version}\n{next}")
        })
        .map_err(|failure| failure.after_successful_change("the key was written"))
    }
}

impl Rotate {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let client = global.client()?;
        let request = v1::RotateKeysRequest {
            root_only: self.root_only,
            root_key_lost: self.root_key_lost,
            receipt_key: self.receipt_key,
            context: self.why.request_context(),
        };
        if self.receipt_key {
            require_receipt_rotation_support(&privacy::fetch_privacy_status(&client, global).await?)?;
        }
        let generation = client
            .rotate_keys(request, &with_kms_timeout(global).call_options())
            .await?
            .generation;
        if self.no_wait {
            let document = json!({ "generation": generation, "done": false });
            return output::print_result(global.output, &document, || {
                format!("the rotation to generation {generation} has begun; `holdfast key status` follows it")
            });
        }
        let hint = "the rotation continues, so do not start it again; `holdfast key status` follows it";
        let status = privacy::poll_until_done(&client, global, hint, |status| {
            rotation_progress(status, generation)
        })
        .await?;
        let mut document = status_json(&status);
        document["done"] = true.into();
        output::print_result(global.output, &document, || status_text(&status))
            .map_err(|failure| failure.after_successful_change("the keys were rotated"))
    }
}

impl GiveUpSecrets {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let client = global.client()?;
        let request = v1::GiveUpSecretsRequest {
            lost_root_key: self.lost_root_key.clone(),
            context: self.why.request_context(),
        };
        let generation = client
            .give_up_secrets(request, &with_kms_timeout(global).call_options())
            .await?
            .generation;
        let hint = "the cluster goes on; `holdfast key status` follows it";
        let waiting = |status: &PrivacyStatus| {
            let has_keys = |member: &v1::MemberPrivacy| {
                member
                    .privacy
                    .as_ref()
                    .is_some_and(|one| one.key_generation >= generation)
            };
            let is_open = status.members.iter().all(has_keys);
            rotation_progress(status, generation)
                .or_else(|| (!is_open).then(|| member_key_generation_lines(status, generation)))
        };
        let status = privacy::poll_until_done(&client, global, hint, waiting).await?;
        output::print_result(global.output, &status_json(&status), || status_text(&status))
            .map_err(|failure| failure.after_successful_change("the secrets were given up"))
    }
}

/// Raises the default timeout, for calls in which the leader may wait for a key management service.
fn with_kms_timeout(global: &Global) -> Global {
    Global {
        timeout: global.timeout.or(Some(std::time::Duration::from_secs(30))),
        ..global.clone()
    }
}

/// Refuses `--receipt-key` unless all nodes report `keys_in_memory`. A server that is too old to
/// report it would ignore the option and report success.
fn require_receipt_rotation_support(status: &PrivacyStatus) -> Result<(), Failure> {
    let mut reports = status.members.iter().filter_map(|member| member.privacy.as_ref());
    if reports.any(|one| one.key_generation > 0 && !one.keys_in_memory) {
        let why = "--receipt-key needs open keys on all nodes, so nothing was changed";
        return Err(Failure::new(Exit::Conflict, why).hint(
            "see `holdfast key status`. If the keys are open, the server is older than this client; upgrade \
             the servers first",
        ));
    }
    Ok(())
}

/// The progress lines of a key rotation. `None`: all secrets are encrypted with this key
/// generation.
fn rotation_progress(status: &PrivacyStatus, generation: u64) -> Option<Vec<String>> {
    let keys = status.keys.clone().unwrap_or_default();
    match keys.state() {
        v1::KeyState::Sealed if keys.generation >= generation => None,
        v1::KeyState::Resealing | v1::KeyState::GivingUp if keys.generation >= generation => {
            Some(vec![key_state_text(&keys)])
        }
        _ => Some(member_key_generation_lines(status, generation)),
    }
}

fn member_key_generation_lines(status: &PrivacyStatus, generation: u64) -> Vec<String> {
    privacy::member_lines(status, |node| match node.key_problem.as_str() {
        "" if node.key_generation >= generation => format!("has opened generation {generation}"),
        "" => format!("has not opened generation {generation} yet"),
        problem => format!("has a problem: {problem}"),
    })
}

fn key_state_text(keys: &v1::KeyStatus) -> String {
    match keys.state() {
        v1::KeyState::None => "not sealed: that needs [root_key] on all nodes".to_owned(),
        v1::KeyState::Proposed => "new keys wait until all members have opened them".to_owned(),
        v1::KeyState::Resealing => format!(
            "sealing older rows: {}",
            privacy::rounded_percent_text(keys.resealed_ratio)
        ),
        v1::KeyState::Sealed => "all secrets are sealed".to_owned(),
        v1::KeyState::GivingUp => "deleting the secrets of the lost root key".to_owned(),
        v1::KeyState::Unspecified => "unknown to this release".to_owned(),
    }
}

fn status_text(status: &PrivacyStatus) -> String {
    let keys = status.keys.clone().unwrap_or_default();
    let data_key = |key: &v1::DataKey| {
        let made = key.create_time.map(time_text).unwrap_or_default();
        format!("{}, made {made}, under the root key \"{}\"", key.id, key.root_key)
    };
    let (generation, members) = match keys.generation {
        0 => Default::default(),
        generation => (
            generation.to_string(),
            member_key_generation_lines(status, generation),
        ),
    };
    output::format_fields(&[
        ("state", key_state_text(&keys)),
        ("generation", generation),
        (
            "data keys",
            keys.data_keys.iter().map(data_key).collect::<Vec<_>>().join("\n"),
        ),
        ("next root key", keys.proposed_root_key),
        ("receipt key", keys.verifier_key),
        ("members", members.join("\n")),
    ])
}

fn status_json(status: &PrivacyStatus) -> Value {
    let keys = status.keys.clone().unwrap_or_default();
    let data_key = |key: &v1::DataKey| {
        let create_time = key.create_time.map(time_text);
        json!({ "id": key.id, "root_key": key.root_key, "create_time": create_time })
    };
    json!({
        "state": keys.state().as_str_name().trim_start_matches("KEY_STATE_"),
        "generation": keys.generation,
        "data_keys": keys.data_keys.iter().map(data_key).collect::<Value>(),
        "proposed_root_key": keys.proposed_root_key,
        "resealed_ratio": keys.resealed_ratio,
        "verifier_key": keys.verifier_key,
        "earlier_verifier_keys": keys.earlier_verifier_keys,
        "members": privacy::members_json(status),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_not_heard_of_the_rotation_does_not_end_the_wait() {
        let status = |state: v1::KeyState, generation| PrivacyStatus {
            keys: Some(v1::KeyStatus {
                state: state.into(),
                generation,
                ..Default::default()
            }),
            ..Default::default()
        };
        assert!(rotation_progress(&status(v1::KeyState::Sealed, 1), 2).is_some());
        assert!(rotation_progress(&status(v1::KeyState::Resealing, 2), 2).is_some());
        assert!(rotation_progress(&status(v1::KeyState::Sealed, 2), 2).is_none());
        assert!(rotation_progress(&status(v1::KeyState::Sealed, 3), 2).is_none());
    }
}
