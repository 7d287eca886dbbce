//! `holdfast retention …`

use std::time::Duration;

use clap::{Args, Subcommand};
use holdfast_client::v1;
use holdfast_formats::json::{account_id, time_text};
use holdfast_wire::convert::time;
use serde_json::json;

use crate::commands::realm::show::retention_text;
use crate::commands::realm::{change_rules, fetch_realm, rules};
use crate::terminal::args::{AuditArgs, Freshness, Global, duration_with_unit, pair};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Set and preview the retention rules, which delete old data.
#[derive(Debug, Subcommand)]
pub(crate) enum Retention {
    /// Show the rules of the realm.
    Show,
    Set(Set),
    Check(Check),
}

/// Change the rules. Those that are not named stay as they are.
///
/// The cluster applies them soon afterwards, and then daily. A removed attribute cannot be brought
/// back, so run `holdfast retention check` with the same options first.
#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(flatten)]
    rules: RuleArgs,
    #[command(flatten)]
    why: AuditArgs,
}

/// List the accounts that the rules would change now. This changes nothing.
///
/// With the options of `set`, it previews the rules as they would be after that change.
#[derive(Debug, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    rules: RuleArgs,
    /// Maximum number of accounts to show. 0 shows all. The totals always cover all accounts.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u64,
    #[command(flatten)]
    freshness: Freshness,
}

/// Changes of the rules.
#[derive(Debug, Default, PartialEq, Args)]
struct RuleArgs {
    /// Delete accounts that have had no login and no change for this long, such as 730d. They get
    /// the usual grace period. 0s: never.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit)]
    inactive_accounts: Option<Duration>,
    /// Remove an attribute this long after it was set, such as last_ip=90d. An empty value removes
    /// the rule. May be repeated.
    #[arg(long, value_name = "NAME=TIME", value_parser = parse_attribute_rule)]
    attribute: Vec<(String, Option<Duration>)>,
    /// The rules change at most this many accounts per day. Required with the first rule.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    accounts_per_day_max: Option<u64>,
    /// At most this many accounts lose attributes per day. --accounts-per-day-max then counts only
    /// deletions. 0: it counts both.
    #[arg(long, value_name = "COUNT")]
    attribute_removals_per_day_max: Option<u64>,
}

fn parse_attribute_rule(text: &str) -> Result<(String, Option<Duration>), String> {
    let (name, length) = pair(text)?;
    let length = (!length.is_empty()).then(|| duration_with_unit(&length));
    Ok((name, length.transpose()?))
}

impl RuleArgs {
    fn apply_to(&self, retention: &mut v1::Retention) -> Result<(), Failure> {
        if let Some(length) = self.inactive_accounts {
            retention.inactive_accounts = (!length.is_zero()).then(|| time::duration(length));
        }
        for (name, length) in &self.attribute {
            match length {
                Some(length) => drop(retention.attributes.insert(name.clone(), time::duration(*length))),
                // Refuse to remove an unknown rule, because a mistyped attribute name would
                // silently leave the real rule in force.
                None if retention.attributes.remove(name).is_none() => {
                    return Err(Failure::usage(format!(
                        "--attribute: the realm has no rule for {name}"
                    )));
                }
                None => {}
            }
        }
        if let Some(count) = self.attribute_removals_per_day_max {
            retention.attribute_removals_per_day_max = count;
        }
        if let Some(count) = self.accounts_per_day_max {
            retention.accounts_per_day_max = count;
        }
        Ok(())
    }
}

fn has_rules(retention: &v1::Retention) -> bool {
    retention.inactive_accounts.is_some() || !retention.attributes.is_empty()
}

/// Runs the command.
pub(crate) async fn run(command: &Retention, global: &Global) -> Result<(), Failure> {
    let realm = match command {
        Retention::Show => fetch_realm(global).await?,
        Retention::Set(set) => set.run(global).await?,
        Retention::Check(check) => return check.run(global).await,
    };
    let config = realm.config.unwrap_or_default();
    let document = json!({ "retention": rules::to_json(&config)["retention"] });
    output::print_result(global.output, &document, || match retention_text(&config) {
        text if text.is_empty() => "the realm has no retention rules".to_owned(),
        text => text,
    })
}

impl Set {
    async fn run(&self, global: &Global) -> Result<v1::Realm, Failure> {
        if self.rules == RuleArgs::default() {
            return Err(Failure::usage(
                "nothing to change; see `holdfast retention set --help`",
            ));
        }
        let change = |config: &mut v1::RealmConfig| {
            let retention = config.retention.get_or_insert_default();
            self.rules.apply_to(retention)?;
            if has_rules(retention) && retention.accounts_per_day_max == 0 {
                return Err(Failure::usage(
                    "the rules need a daily limit, which bounds the harm of a mistake",
                )
                .hint("add --accounts-per-day-max COUNT"));
            }
            Ok(())
        };
        change_rules(global, "retention", &self.why, change).await
    }
}

impl Check {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let config = fetch_realm(global).await?.config.unwrap_or_default();
        let mut retention = config.retention.unwrap_or_default();
        self.rules.apply_to(&mut retention)?;
        if !has_rules(&retention) {
            return Err(
                Failure::usage("there is no rule to try").hint("add --inactive-accounts or --attribute")
            );
        }
        let (daily, removals) = (
            retention.accounts_per_day_max,
            retention.attribute_removals_per_day_max,
        );
        // A dry run ignores the daily limit, but the server refuses rules without one, so send at
        // least 1.
        retention.accounts_per_day_max = daily.max(1);
        let mut request = v1::ListRetentionEffectsRequest {
            parent: global.realm_name(),
            retention: Some(retention),
            page_token: String::new(),
            consistency: self.freshness.consistency()?,
        };
        let (client, mut counts) = (global.client()?, DryRunAccountCounts::default());
        loop {
            let page = client
                .list_retention_effects(request.clone(), &global.long_call_options())
                .await?;
            counts.examined += page.examined_accounts;
            for effect in &page.effects {
                if self.limit == 0 || counts.changed_total() < self.limit {
                    output::print_line(&retention_effect_line(effect, global.output))?;
                }
                match effect.inactive_since_time {
                    Some(_) => counts.deleted += 1,
                    None => counts.trimmed += 1,
                }
            }
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        if self.limit > 0 && counts.changed_total() > self.limit {
            note!("there are more accounts; --limit 0 shows all");
        }
        counts.print(daily, removals, global)
    }
}

fn retention_effect_line(effect: &v1::RetentionEffect, format: Format) -> String {
    let (id, since) = (
        account_id(&effect.name),
        effect.inactive_since_time.map(time_text),
    );
    let attributes = &effect.expired_attributes;
    match (format, since) {
        (Format::Json, since) => {
            json!({ "account_id": id, "inactive_since_time": since, "expired_attributes": attributes })
                .to_string()
        }
        (Format::Human, Some(since)) => format!("{id} would be deleted: inactive since {since}"),
        (Format::Human, None) => format!("{id} would lose {}", attributes.join(", ")),
    }
}

/// How many accounts a dry run has examined, and how many the rules would change.
#[derive(Default)]
struct DryRunAccountCounts {
    examined: u64,
    deleted: u64,
    /// The accounts that would lose attributes.
    trimmed: u64,
}

impl DryRunAccountCounts {
    fn changed_total(&self) -> u64 {
        self.deleted + self.trimmed
    }

    /// Prints the counts. `daily` and `removals` are the daily limits for deletions and attribute
    /// removals, or 0 if unset.
    fn print(&self, daily: u64, removals: u64, global: &Global) -> Result<(), Failure> {
        let days = (daily > 0).then(|| match removals {
            0 => self.changed_total().div_ceil(daily),
            _ => self.deleted.div_ceil(daily).max(self.trimmed.div_ceil(removals)),
        });
        let document = json!({
            "examined_accounts": self.examined,
            "deleted_accounts": self.deleted,
            "accounts_losing_attributes": self.trimmed,
            "days": days,
        });
        output::print_result(global.output, &document, || {
            output::format_fields(&[
                ("accounts examined", self.examined.to_string()),
                ("would be deleted", self.deleted.to_string()),
                ("would lose attributes", self.trimmed.to_string()),
                (
                    "days at the daily limit",
                    days.map(|days| days.to_string()).unwrap_or_default(),
                ),
            ]) + "nothing was changed"
        })
    }
}
