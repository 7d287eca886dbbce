//! The configuration that says where a node gets its root key.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// `[root_key]`: Where the key comes from that seals secrets. Set one of `file`, `command` and
/// `transit_url`. Without this section, secrets are stored as they are. `[previous_root_key]` has
/// the same settings, for the earlier source while the cluster changes to another.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RootKeySource {
    /// A file with lines of a version and 64 hexadecimal digits.
    pub file: Option<PathBuf>,
    /// A program and its arguments. It prints what such a file contains. No shell is involved.
    pub command: Option<Vec<String>>,
    /// A key of the transit engine of OpenBao or Vault, such as
    /// `https://bao.example:8200/v1/transit/keys/holdfast`.
    pub transit_url: Option<String>,
    /// A file with the token for that server. The node renews it. An agent on this machine may add
    /// the token instead.
    pub transit_token_file: Option<PathBuf>,
    /// A PEM file with the CA certificates of that server. The default is those of the system.
    pub transit_ca_file: Option<PathBuf>,
    /// Seconds between two checks that the node could still start with this key. Default: 10, or
    /// 300 for a command.
    pub check_every_s: Option<u64>,
}

impl RootKeySource {
    /// Validates the settings, and returns each invalid field with the reason. This reads no file.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        let mut add = |field, why: &str| problems.push((field, why.to_owned()));
        match (&self.file, &self.command, &self.transit_url) {
            (None, None, None) => add("file", "set one of file, command and transit_url"),
            (Some(_), Some(_), _) => add("command", "set only one of file, command and transit_url"),
            (Some(_), _, Some(_)) | (_, Some(_), Some(_)) => {
                add("transit_url", "set only one of file, command and transit_url");
            }
            _ => {}
        }
        if let Some(words) = &self.command
            && words.first().is_none_or(String::is_empty)
        {
            add(
                "command",
                "must begin with a program, as in [\"/usr/local/bin/print-key\", \"holdfast\"]",
            );
        }
        if self
            .check_every_s
            .is_some_and(|seconds| !(1..=86_400).contains(&seconds))
        {
            add("check_every_s", "must be from 1 to 86400");
        }
        let files = [
            ("file", &self.file),
            ("transit_token_file", &self.transit_token_file),
            ("transit_ca_file", &self.transit_ca_file),
        ];
        for (field, path) in files {
            match path {
                Some(path) if path.as_os_str().is_empty() => add(field, "must not be empty"),
                Some(_) if field != "file" && self.transit_url.is_none() => add(field, "needs transit_url"),
                _ => {}
            }
        }
        problems.extend(super::validate_transit_settings(self));
        problems
    }

    /// The interval between two checks that the root key is usable. It is longer for a command,
    /// which may call a key service that bills per request.
    pub(super) fn check_every(&self) -> Duration {
        let default_s = if self.command.is_some() { 300 } else { 10 };
        Duration::from_secs(self.check_every_s.unwrap_or(default_s))
    }

    /// Names the source in a message. It leaves out a command's arguments, which may be secret.
    pub fn shown(&self) -> String {
        match (&self.file, &self.command, &self.transit_url) {
            (Some(file), ..) => format!("file {}", file.display()),
            (_, Some(words), _) => {
                let program = words.first().and_then(|word| word.split_whitespace().next());
                format!("command {}", program.unwrap_or_default())
            }
            // Omit the URL: with these characters it is invalid, and may contain a password or a
            // token.
            (.., Some(url)) if url.contains(['@', '?', '#']) => "transit server".to_owned(),
            (.., Some(url)) => format!("transit server {url}"),
            _ => "no source".to_owned(),
        }
    }
}

impl std::fmt::Debug for RootKeySource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RootKeySource").field(&self.shown()).finish()
    }
}
