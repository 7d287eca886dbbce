//! `holdfast realm share`

use clap::{ArgGroup, Args};
use holdfast_client::v1;
use serde_json::json;

use super::{change_rules, rules, show};
use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Set the rate limit and the storage quota of the realm, or of one of its callers.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("limit").required(true).multiple(true)))]
pub(crate) struct Share {
    /// Limit this caller instead of the whole realm. `*`: each caller without limits of its own.
    #[arg(long, value_name = "CALLER", value_parser = not_empty)]
    of: Option<String>,
    /// Rate limit, in requests per second to each node. 0: no limit.
    #[arg(long, value_name = "COUNT", group = "limit")]
    requests_per_second_max: Option<u32>,
    /// Storage quota, in bytes. 0: no limit.
    #[arg(long, value_name = "BYTES", group = "limit")]
    stored_bytes_max: Option<u64>,
    /// Remove the caller's own limits, so that those of `*` apply to it.
    #[arg(long, requires = "of", group = "limit", conflicts_with_all = ["requests_per_second_max", "stored_bytes_max"])]
    remove: bool,
    #[command(flatten)]
    why: AuditArgs,
}

impl Share {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let rule = if self.of.is_some() {
            "caller_shares"
        } else {
            "share"
        };
        let realm = change_rules(global, rule, &self.why, |config| {
            match &self.of {
                Some(caller) if self.remove => drop(config.caller_shares.remove(caller)),
                Some(caller) => self.apply_to(config.caller_shares.entry(caller.clone()).or_default()),
                None => self.apply_to(config.share.get_or_insert_default()),
            }
            Ok(())
        });
        let config = realm.await?.config.unwrap_or_default();
        let rules = rules::to_json(&config);
        let document = json!({ "share": rules["share"], "caller_shares": rules["caller_shares"] });
        output::print_result(global.output, &document, || match show::quotas_text(&config) {
            text if text.is_empty() => "the realm has no limits".to_owned(),
            text => text,
        })
    }

    fn apply_to(&self, share: &mut v1::Share) {
        share.requests_per_second_max = self
            .requests_per_second_max
            .unwrap_or(share.requests_per_second_max);
        share.stored_bytes_max = self.stored_bytes_max.unwrap_or(share.stored_bytes_max);
    }
}
