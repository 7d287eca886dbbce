//! The import options for updating existing accounts, and counts of the data that the import
//! overwrites in them.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_accounts::is_attribute_name;
use holdfast_client::v1;
use holdfast_formats::Error;
use holdfast_formats::json::AccountJson;
use holdfast_types::{Account, counted, thousands};
use serde_json::{Value, json};

use super::Mode;

/// What a line does to an account that exists, besides its mode.
#[derive(Debug, Clone, Default, Args)]
pub struct EditArgs {
    /// With `--mode upsert` or `patch`: reject a line whose account has changed since it was
    /// exported. Each line needs the `etag` or the `revision` of its export.
    #[arg(long)]
    if_unchanged: bool,
    /// With `--mode patch`: remove this attribute from each line's account, whatever value the line
    /// has for it. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = parse_attribute_name)]
    remove_attribute: Vec<String>,
    /// With `--mode upsert` or `patch`: let lines remove and shorten restrictions. Without it, an
    /// upsert rejects such a line, and a patch keeps the later end.
    #[arg(long)]
    pub lift_restrictions: bool,
}

impl EditArgs {
    /// Refuses options that this mode has no use for.
    pub fn check(&self, mode: Mode) -> Result<(), Error> {
        if self.if_unchanged && !matches!(mode, Mode::Upsert | Mode::Patch) {
            return Err(Error::invalid("--if-unchanged needs --mode upsert or patch"));
        }
        if self.lift_restrictions && !matches!(mode, Mode::Upsert | Mode::Patch) {
            return Err(Error::invalid("--lift-restrictions needs --mode upsert or patch"));
        }
        if !self.remove_attribute.is_empty() && mode != Mode::Patch {
            return Err(Error::invalid("--remove-attribute needs --mode patch"));
        }
        Ok(())
    }

    /// The options as a string without spaces, to check that a resumed import has the same ones.
    pub fn resume_fingerprint(&self) -> String {
        let condition = if self.if_unchanged { "+if-unchanged" } else { "" };
        let lifting = if self.lift_restrictions {
            "+lift-restrictions"
        } else {
            ""
        };
        self.remove_attribute
            .iter()
            .fold([condition, lifting].concat(), |word, name| word + "," + name)
    }

    /// Applies `--if-unchanged` and `--remove-attribute` to an import item. `revision` is the
    /// line's [`exported_revision`].
    pub(super) fn apply_to_item(
        &self,
        mut item: v1::ImportItem,
        revision: Option<u64>,
    ) -> Result<v1::ImportItem, String> {
        if self.if_unchanged {
            item.etag = revision
                .ok_or("--if-unchanged needs the `etag` or the `revision` of the account's export")?
                .to_string();
        }
        if let Some(account) = &mut item.account {
            account
                .attributes
                .retain(|name, _| !self.remove_attribute.contains(name));
        }
        item.remove_attributes.clone_from(&self.remove_attribute);
        Ok(item)
    }
}

fn parse_attribute_name(text: &str) -> Result<String, &'static str> {
    (is_attribute_name(text) && !text.starts_with("attributes."))
        .then(|| text.to_owned())
        .ok_or("must be the name of an attribute, such as `plan`, without `attributes.`")
}

/// The revision that a line's account had when it was exported. A CSV table has no etag, so its
/// `revision` column is used.
pub(super) fn exported_revision(line: &AccountJson) -> Option<u64> {
    match line.etag.is_empty() {
        true => Some(line.revision).filter(|revision| *revision > 0),
        false => line.etag.parse().ok(),
    }
}

/// Counts the data that an import overwrites or removes in existing accounts.
#[derive(Debug, Default)]
pub(super) struct OverwriteStats {
    /// Number of lines whose account has changed since the line was exported. `first_stale` is the
    /// first such line.
    stale: u64,
    first_stale: u64,
    /// How many identifiers, attributes and so on the import would remove. Set only in a dry run
    /// that has read the cluster's accounts.
    pub(super) removed: Option<RemovalCounts>,
}

impl OverwriteStats {
    /// Counts the line as stale if it has updated an account that had changed since the revision
    /// `exported`.
    pub(super) fn record_result(&mut self, line: u64, exported: Option<u64>, result: &v1::ImportItemResult) {
        if result.action() == v1::ImportAction::Updated
            && exported.is_some_and(|exported| exported < result.revision.saturating_sub(1))
        {
            if self.stale == 0 {
                self.first_stale = line;
            }
            self.stale += 1;
        }
    }

    pub(super) fn warning(&self, is_dry_run: bool) -> Option<String> {
        let has = if is_dry_run { "would be" } else { "were" };
        (self.stale > 0).then(|| {
            format!(
                "warning: {} changed after the export, first that of line {}. Newer values that differ {has} \
                 overwritten; --if-unchanged rejects such lines",
                counted(self.stale, "account had", "accounts had"),
                self.first_stale
            )
        })
    }

    pub(super) fn add_to_summary(&self, summary: &mut Value, is_dry_run: bool) {
        if self.stale > 0 {
            summary["stale"] = self.stale.into();
        }
        if is_dry_run {
            summary["cluster_checked"] = self.removed.is_some().into();
        }
        if let Some(RemovalCounts(counts)) = &self.removed {
            summary["removed"] = json!(counts);
        }
    }

    /// The text about removed data in the summary of a dry run.
    pub(super) fn removal_summary(&self) -> String {
        let Some(RemovalCounts(counts)) = &self.removed else {
            return "It could not read the cluster's accounts, so it does not know what would be replaced."
                .to_owned();
        };
        let counts = Vec::from_iter(
            counts
                .iter()
                .map(|(kind, count)| format!("{kind}: {}", thousands(*count))),
        );
        match counts.is_empty() {
            true => "Nothing would be removed.".to_owned(),
            false => format!("To be removed from existing accounts:\n  {}", counts.join("\n  ")),
        }
    }
}

/// How many identifiers, restrictions, attributes and so on an import would remove, by kind.
#[derive(Debug, Default)]
pub(super) struct RemovalCounts(BTreeMap<&'static str, u64>);

impl RemovalCounts {
    /// Counts the parts of an account that are in `before`, but not in `after`.
    pub(super) fn add(&mut self, before: &Account, after: &Account) {
        for had in &before.restrictions {
            let end = after
                .restrictions
                .iter()
                .find(|has| has.code == had.code)
                .and_then(|has| has.expire_time);
            if end.is_some_and(|end| had.expire_time.is_none_or(|was| end < was)) {
                *self.0.entry("restrictions_shortened").or_default() += 1;
            }
        }
        for ((kind, had), (_, has)) in account_part_names_by_kind(before)
            .into_iter()
            .zip(account_part_names_by_kind(after))
        {
            for _ in had.iter().filter(|one| !has.contains(one)) {
                *self.0.entry(kind).or_default() += 1;
            }
        }
    }
}

/// The names of an account's parts, by kind.
fn account_part_names_by_kind(account: &Account) -> [(&'static str, Vec<Vec<u8>>); 6] {
    let bytes = |name: &String| name.clone().into_bytes();
    let fields = [
        ("display_name", &account.display_name),
        ("locale", &account.locale),
        ("time_zone", &account.time_zone),
    ];
    let fields = fields.into_iter().filter(|(_, text)| !text.is_empty());
    let verified = account
        .identifiers
        .iter()
        .filter(|one| one.verification.is_some());
    let identifiers = account.identifiers.iter().map(|one| one.canonical.claim_bytes());
    [
        ("fields", fields.map(|(name, _)| name.into()).collect()),
        ("identifiers", identifiers.collect()),
        (
            "verifications",
            verified.map(|one| one.canonical.claim_bytes()).collect(),
        ),
        (
            "restrictions",
            account.restrictions.iter().map(|one| bytes(&one.code)).collect(),
        ),
        ("attributes", account.attributes.keys().map(bytes).collect()),
        ("labels", account.labels.keys().map(bytes).collect()),
    ]
}
