//! The mask of a read: which fields of an account its response contains.
//!
//! A path is the name of a field, or a single entry of a map, such as `attributes.plan`. Attribute
//! names may contain dots, so everything after the first dot is the name. A path that ends in `.*`
//! stands for all entries with that prefix, as in `attributes.profile.*`.

use std::collections::BTreeSet;

use holdfast_accounts::search_field;
use prost_types::FieldMask;

use super::check::{Check, sanitize_for_error};
use crate::v1;

/// The maximum number of paths in a mask. An account has fewer fields, attributes and labels.
pub const READ_PATHS_MAX: usize = 512;

/// Which fields of an account a response contains. The default is all of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadMask(Option<MaskPaths>);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct MaskPaths {
    /// The fields that the response contains, whole or in part.
    fields: BTreeSet<String>,
    /// The names of the selected attributes. `None`: all are selected.
    attributes: Option<BTreeSet<String>>,
    /// The keys of the selected labels. `None`: all are selected.
    labels: Option<BTreeSet<String>>,
}

/// Lists the fields of an account. A test compares the list with the API.
macro_rules! fields {
    ($($field:ident,)*) => {
        /// The names of all fields.
        const ACCOUNT_FIELDS: &[&str] = &[$(stringify!($field)),*];

        /// Keeps only those fields of the account for which `wanted` is true.
        fn keep_fields(account: v1::Account, wanted: impl Fn(&str) -> bool) -> v1::Account {
            let mut kept = v1::Account::default();
            $(
                if wanted(stringify!($field)) {
                    kept.$field = account.$field;
                }
            )*
            kept
        }
    };
}

fields! {
    name,
    account_id,
    etag,
    revision,
    state,
    display_name,
    locale,
    time_zone,
    identifiers,
    attributes,
    labels,
    restrictions,
    create_time,
    update_time,
    delete_time,
    purge_time,
    legal_holds,
    merged_into,
    merge_undo_time,
    secure_time,
}

impl ReadMask {
    /// Whether the response contains whole accounts.
    pub fn selects_all(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the response contains any attributes.
    pub fn selects_attributes(&self) -> bool {
        (self.0.as_ref()).is_none_or(|paths| paths.fields.contains("attributes"))
    }

    /// Removes the fields that the mask does not select. The name always stays, because callers
    /// match accounts by it.
    pub fn apply(&self, account: v1::Account) -> v1::Account {
        let Some(MaskPaths {
            fields,
            attributes,
            labels,
        }) = &self.0
        else {
            return account;
        };
        let mut account = keep_fields(account, |field| field == "name" || fields.contains(field));
        if let Some(names) = attributes {
            account.attributes.retain(|name, _| matches_any(names, name));
        }
        if let Some(keys) = labels {
            account.labels.retain(|key, _| matches_any(keys, key));
        }
        account
    }
}

/// Whether one of the `wanted` names or wildcards matches `name`.
fn matches_any(wanted: &BTreeSet<String>, name: &str) -> bool {
    let mut groups = name
        .match_indices('.')
        .map(|(at, _)| format!("{}.*", &name[..at]));
    wanted.contains(name) || groups.any(|group| wanted.contains(&group))
}

/// Reads the field `read_mask` of a request.
pub(super) fn read_mask(check: &mut Check, message: Option<FieldMask>) -> ReadMask {
    let paths = message.unwrap_or_default().paths;
    if paths.len() > READ_PATHS_MAX {
        let otherwise = format!(
            "must have at most {READ_PATHS_MAX} paths, but has {}",
            paths.len()
        );
        check.wrong("read_mask.paths", otherwise);
        return ReadMask::default();
    }
    if paths.is_empty() || paths == ["*"] {
        return ReadMask::default();
    }
    let mut mask = MaskPaths::default();
    let (mut attributes, mut labels) = (BTreeSet::new(), BTreeSet::new());
    let mut whole = BTreeSet::new();
    for (at, path) in paths.iter().enumerate() {
        let field = match path.split_once('.') {
            Some((map @ ("attributes" | "labels"), "*")) => {
                whole.insert(map);
                map
            }
            Some((map @ ("attributes" | "labels"), name)) => {
                // Label keys have no dots, so wildcards apply only to attributes.
                let group = path.strip_suffix(".*").filter(|_| map == "attributes");
                // Reject an invalid attribute name or label key, because it would silently select
                // nothing.
                if let Err(why) = search_field(group.unwrap_or(path)) {
                    let why = format!(
                        "`{}` {why}; a wildcard is written as in attributes.profile.*",
                        sanitize_for_error(path)
                    );
                    check.wrong(format!("read_mask.paths[{at}]"), why);
                }
                let entries = if map == "attributes" {
                    &mut attributes
                } else {
                    &mut labels
                };
                entries.insert(name.to_owned());
                map
            }
            _ if ACCOUNT_FIELDS.contains(&path.as_str()) => {
                whole.insert(path.as_str());
                path.as_str()
            }
            _ => {
                check.wrong(format!("read_mask.paths[{at}]"), unknown_field_text(path));
                continue;
            }
        };
        mask.fields.insert(field.to_owned());
    }
    mask.attributes = (!whole.contains("attributes")).then_some(attributes);
    mask.labels = (!whole.contains("labels")).then_some(labels);
    ReadMask(Some(mask))
}

fn unknown_field_text(path: &str) -> String {
    format!(
        "`{}` is not a field of an account; the fields are {}, and single entries such as attributes.plan and labels.team",
        sanitize_for_error(path),
        ACCOUNT_FIELDS.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;

    fn parse_mask(paths: &[&str]) -> Result<ReadMask, Vec<String>> {
        let mut check = Check::new();
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        let mask = read_mask(&mut check, Some(FieldMask { paths }));
        match check.finish(Some(mask)) {
            Ok(mask) => Ok(mask),
            Err(holdfast_types::Rejection::Invalid(violations)) => {
                Err(violations.into_iter().map(|wrong| wrong.field).collect())
            }
            Err(other) => panic!("{other:?}"),
        }
    }

    fn account() -> v1::Account {
        let text = |text: &str| v1::Attribute {
            value: Some(v1::attribute::Value::StringValue(text.into())),
            ..v1::Attribute::default()
        };
        v1::Account {
            name: "realms/default/accounts/a".into(),
            account_id: "a".into(),
            display_name: "Ann".into(),
            attributes: BTreeMap::from([("plan".into(), text("gold")), ("crm.city".into(), text("Bern"))]),
            labels: BTreeMap::from([("team".into(), "blue".into()), ("tier".into(), "1".into())]),
            ..v1::Account::default()
        }
    }

    #[test]
    fn every_field_of_an_account_can_be_asked_for() {
        let api = FileDescriptorSet::decode(crate::FILE_DESCRIPTOR_SET).unwrap();
        let messages = api.file.iter().flat_map(|file| &file.message_type);
        let accounts: Vec<_> = messages.filter(|message| message.name() == "Account").collect();
        let fields: Vec<&str> = accounts[0].field.iter().map(|field| field.name()).collect();
        assert_eq!((accounts.len(), ACCOUNT_FIELDS), (1, &fields[..]));
    }

    #[test]
    fn without_a_mask_everything_is_returned() {
        assert_eq!(ReadMask::default().apply(account()), account());
        for all in [&[] as &[&str], &["*"]] {
            assert_eq!(parse_mask(all).unwrap(), ReadMask::default());
        }
    }

    #[test]
    fn a_masked_account_has_its_name_and_the_fields_that_were_asked_for() {
        let name = || account().name;
        let seen = |paths: &[&str]| parse_mask(paths).unwrap().apply(account());
        assert_eq!(
            seen(&["display_name"]),
            v1::Account {
                name: name(),
                display_name: "Ann".into(),
                ..v1::Account::default()
            }
        );
        let some = seen(&["attributes.crm.city", "attributes.none", "labels.tier"]);
        let attributes: Vec<_> = some.attributes.keys().collect();
        assert_eq!(attributes, ["crm.city"]);
        assert_eq!(some.labels, BTreeMap::from([("tier".into(), "1".into())]));
        assert_eq!((some.name, some.display_name), (name(), String::new()));
        // A path to the whole map selects all its entries.
        let all = seen(&["attributes", "attributes.plan"]);
        assert_eq!(all.attributes, account().attributes);
        assert!(all.labels.is_empty());
    }

    #[test]
    fn a_wildcard_selects_its_group_or_is_refused() {
        let names = |path| {
            Vec::from_iter(
                parse_mask(&[path])
                    .unwrap()
                    .apply(account())
                    .attributes
                    .into_keys(),
            )
        };
        assert_eq!(names("attributes.crm.*"), ["crm.city"]);
        assert_eq!(names("attributes.*"), ["crm.city", "plan"]);
        assert!(names("attributes.cr.*").is_empty() && names("attributes.crm").is_empty());
        assert_eq!(
            parse_mask(&["labels.*"]).unwrap().apply(account()).labels.len(),
            2
        );
        for wrong in [
            "attributes.cr*",
            "attributes.*.city",
            "attributes.Plan",
            "labels.team.*",
            "identifiers.*",
        ] {
            assert_eq!(
                parse_mask(&[wrong]),
                Err(vec!["read_mask.paths[0]".to_owned()]),
                "{wrong}"
            );
        }
    }

    #[test]
    fn an_unknown_path_is_refused_by_its_name() {
        let wrong = parse_mask(&[
            "state",
            "displayName",
            "attributes.",
            "identifiers.value",
            "",
            "*",
        ]);
        let fields = [1, 2, 3, 4, 5].map(|at| format!("read_mask.paths[{at}]"));
        assert_eq!(wrong, Err(fields.to_vec()));
        let many = vec!["state"; READ_PATHS_MAX + 1];
        assert_eq!(parse_mask(&many), Err(vec!["read_mask.paths".to_owned()]));
        assert!(unknown_field_text("displayName").contains("`displayName`"));
    }
}
