//! Users in the files of other services: Auth0, Amazon Cognito, Firebase Authentication, Keycloak,
//! and tables of any program.
//!
//! Each service has a file that takes the `Fields` of a user and builds an `AccountDraft` of an
//! account. A `TableLayout` does the same for the rows of any other table, whose columns get their
//! meaning from the user's [`Mapping`], from a known [`SourceProgram`] or from their names.
//! [`ExtraRecordData`] has the user's other data, such as credentials.
//!
//! [`JsonLayout`] reads any JSON as such a table, and [`SqlViewLayout`] the rows of a database. A
//! [`MappingStats`] drafts a mapping file. Once a person has confirmed that, nothing is guessed.
//!
//! Imports fail closed. A field that may stop a login or hold a credential is understood, or it is
//! an [`AmbiguousField`] that stops the import. All that is left out or changed is counted
//! ([`RemarkTally`]).

mod auth0;
mod cognito;
mod credential;
mod draft;
mod fields;
pub(crate) mod firebase;
mod guess;
mod item;
mod keycloak;
mod keys;
mod layout;
mod left_out;
mod login_block;
mod mapping;
mod mapping_stats;
mod meaning;
mod names;
mod objects;
mod password;
mod programs;
mod suspect;
mod view;

use std::sync::Arc;

use serde_json::{Map, Value};

use self::draft::AccountDraft;
use self::fields::Fields;
use crate::Error;
use crate::json::{self, AccountJson};
use crate::table::cell::ContentKind;

pub use self::credential::Credential;
pub use self::layout::ColumnMeanings;
pub(crate) use self::layout::TableLayout;
pub use self::left_out::{ExtraRecordData, Remark, RemarkCounts, RemarkTally};
pub(crate) use self::mapping::MAPPED_COLUMNS_MAX;
pub use self::mapping::Mapping;
pub use self::mapping_stats::MappingStats;
pub use self::objects::JsonLayout;
pub(crate) use self::objects::{JsonPaths, USERS_IN_OPTION_HINT};
pub use self::programs::{PROGRAMS, SourceProgram};
pub use self::suspect::AmbiguousField;
pub use self::view::{ConvertedSourceRow, SqlViewLayout};

/// The program that wrote a file.
#[derive(Debug, Clone, Default)]
pub enum Origin {
    /// Holdfast, or a program that writes its format.
    #[default]
    Holdfast,
    /// Any program, as a table.
    Table(Arc<Mapping>),
    /// A service, in its own format.
    Service(Service, Arc<Mapping>),
    /// Any program, as JSON.
    Json(Arc<JsonLayout>),
}

impl Origin {
    /// The user's mapping. `None` for a file in Holdfast's own format.
    pub fn mapping(&self) -> Option<&Mapping> {
        match self {
            Origin::Holdfast => None,
            Origin::Table(mapping) | Origin::Service(_, mapping) => Some(mapping),
            Origin::Json(objects) => Some(&objects.layout.mapping),
        }
    }
}

/// A service whose exports can be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// Auth0.
    Auth0,
    /// Amazon Cognito.
    Cognito,
    /// Firebase Authentication.
    Firebase,
    /// Keycloak.
    Keycloak,
}

/// The services, each with the fields that only it writes.
const SERVICE_SIGNATURES: [(Service, &[&str]); 4] = [
    (
        Service::Auth0,
        &[
            "userid",
            "altid",
            "appmetadata",
            "usermetadata",
            "custompasswordhash",
            "tmpisunique",
            "loginscount",
            "connection",
            "identities[0].connection",
            "identities.[0].connection",
        ],
    ),
    (
        Service::Cognito,
        &[
            "userstatus",
            "usercreatedate",
            "userlastmodifieddate",
            "cognito:username",
            "cognito:mfaenabled",
        ],
    ),
    (
        Service::Firebase,
        &["localid", "provideruserinfo", "lastsignedinat"],
    ),
    (
        Service::Keycloak,
        &[
            "createdtimestamp",
            "realmroles",
            "clientroles",
            "requiredactions",
            "federatedidentities",
            "disableablecredentialtypes",
            "firstname",
        ],
    ),
];

/// Field names that several identity services use, so that they do not identify one service.
const FIELDS_OF_MANY_SERVICES: [&str; 10] = [
    "id",
    "sub",
    "email",
    "emailverified",
    "username",
    "name",
    "givenname",
    "familyname",
    "phonenumber",
    "createdat",
];

/// Fields with ids and identifiers.
const ID_FIELDS: [&str; 8] = [
    "userid",
    "altid",
    "localid",
    "id",
    "sub",
    "username",
    "cognito:username",
    "phonenumber",
];

impl Service {
    /// The service's name in commands, and as the issuer of its ids.
    pub fn name(self) -> &'static str {
        match self {
            Service::Auth0 => "auth0",
            Service::Cognito => "cognito",
            Service::Firebase => "firebase",
            Service::Keycloak => "keycloak",
        }
    }

    /// Converts a user to an account, and the extra data such as credentials.
    fn convert_to_account(
        self,
        fields: Map<String, Value>,
        mapping: &Arc<Mapping>,
    ) -> Result<(AccountJson, ExtraRecordData), String> {
        let mut draft = AccountDraft::new(mapping.clone());
        self.read_into_draft(&mut draft, fields)
            .map_err(|why| json::field_error(&why))?;
        Ok(draft.finish())
    }

    fn read_into_draft(self, draft: &mut AccountDraft, fields: Map<String, Value>) -> Result<(), String> {
        let read = match self {
            Service::Auth0 => auth0::read_user,
            Service::Cognito => cognito::read_user,
            Service::Firebase => firebase::read_user,
            Service::Keycloak => keycloak::read_user,
        };
        read(draft, Fields::new(fields))
    }

    /// The account id of a user whose conversion failed, or an empty text if it is unknown.
    pub(crate) fn extract_account_id(self, fields: Map<String, Value>) -> String {
        let mut draft = AccountDraft::default();
        // Ignore the error, which was reported already. Each reader sets the id before other
        // fields.
        let _ = self.read_into_draft(&mut draft, fields);
        draft.account.account_id
    }

    /// Like [`Service::convert_to_account`], for a JSON object from a file. A realm that was
    /// exported without its users, or an error that was saved instead of an export, must not become
    /// an account.
    pub(crate) fn check_and_convert_user(
        self,
        fields: Map<String, Value>,
        mapping: &Arc<Mapping>,
    ) -> Result<(AccountJson, ExtraRecordData), String> {
        let (account, rest) = self.convert_to_account(fields, mapping)?;
        if account.account_id.is_empty() && account.identifiers.is_empty() {
            let why = "this is not a user, because it has neither an id nor an email address, phone number or \
                       user name; check that the export contains the users";
            return Err(why.to_owned());
        }
        Ok((account, rest))
    }

    /// Refuses a file if its fields show that another program wrote it.
    pub(crate) fn check_file_is_from_service(self, file: &str, fields: &[String]) -> Result<(), Error> {
        if fields.iter().any(|field| field == "account_id") {
            let what = format!("{file} has the format of Holdfast, not of {}", self.name());
            return Err(Error::invalid(what).hint("leave out --from"));
        }
        let writers = candidate_services(fields);
        match writers.first() {
            Some(writer) if !writers.contains(&self) => {
                let (writer, own) = (writer.name(), self.name());
                let what = format!("{file} looks like an export of {writer}, not of {own}");
                Err(Error::invalid(what).hint(format!("use --from {writer}")))
            }
            _ => Ok(()),
        }
    }
}

/// The identity service whose export seems to have these field names. `None` for Holdfast's own
/// format.
pub(crate) fn detect_service(fields: &[String]) -> Option<Service> {
    match fields.iter().any(|field| field == "account_id") {
        true => None,
        false => candidate_services(fields).first().copied(),
    }
}

/// The services that may have written these fields, judging by fields that only one service writes.
fn candidate_services(fields: &[String]) -> Vec<Service> {
    let fields: Vec<String> = fields.iter().map(|field| names::normalize(field)).collect();
    let wrote = |marks: &[&str]| fields.iter().any(|field| marks.contains(&field.as_str()));
    let writers = SERVICE_SIGNATURES.iter().filter(|(_, marks)| wrote(marks));
    writers.map(|(service, _)| *service).collect()
}

/// Whether a service writes a field with this name.
pub(crate) fn is_service_field(name: &str) -> bool {
    let name = names::normalize(name);
    let marks = SERVICE_SIGNATURES.iter().flat_map(|(_, marks)| marks.iter());
    FIELDS_OF_MANY_SERVICES
        .iter()
        .chain(marks)
        .any(|field| *field == name)
}

/// Whether a provider's field holds ids or free text, for the check of spreadsheet damage.
pub(crate) fn field_content_kind(name: &str) -> ContentKind {
    let name = names::normalize(name);
    // A user's ID at an external identity provider is in a column such as `google.com/rawId`.
    match ID_FIELDS.contains(&name.as_str()) || name.ends_with("/rawid") {
        true => ContentKind::Ids,
        false => ContentKind::Text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::json::ServerFields;

    /// The account of a user as JSON, and the user's other data.
    pub(super) fn read(service: Service, user: Value) -> (Value, Vec<String>) {
        read_with(service, user, &[])
    }

    /// Like [`read`], with these arguments of `--map`.
    pub(super) fn read_with(service: Service, user: Value, maps: &[&str]) -> (Value, Vec<String>) {
        let Value::Object(fields) = user else {
            panic!("an object")
        };
        describe_result(
            service
                .convert_to_account(fields, &Arc::new(mapping(maps)))
                .unwrap(),
        )
    }

    pub(super) fn mapping(maps: &[&str]) -> Mapping {
        let pairs: Vec<_> = maps.iter().copied().map(split_pair).collect();
        Mapping::new(&pairs).unwrap()
    }

    /// Splits `NAME=VALUE`.
    pub(super) fn split_pair(text: &str) -> (String, String) {
        let (name, value) = text.split_once('=').unwrap();
        (name.to_owned(), value.to_owned())
    }

    /// The account as JSON, and a list of the fields that were left out, the kinds of the
    /// credentials, the lost ones and the doubts.
    pub(super) fn describe_result(
        (mut account, mut rest): (AccountJson, ExtraRecordData),
    ) -> (Value, Vec<String>) {
        rest.store_create_time(&mut account, ServerFields::State);
        let left_out = rest.remarks.iter().filter(|one| one.example.is_some());
        let mut besides: Vec<String> = left_out.map(|one| one.field.clone()).collect();
        besides.extend(rest.credentials.iter().map(Credential::kind));
        besides.extend(rest.lost.iter().map(|lost| format!("lost {}", lost.field)));
        besides.extend(
            rest.ambiguous_fields
                .iter()
                .map(|ambiguity| format!("doubt {}", ambiguity.field)),
        );
        besides.dedup();
        (serde_json::to_value(&account).unwrap(), besides)
    }

    /// The data of a user that is not part of the account.
    pub(super) fn extra_data_labels(service: Service, user: Value) -> Vec<String> {
        read(service, user).1
    }

    fn fields(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_file_of_another_program_is_recognized() {
        for (names, service) in [
            (&["_id", "email", "_tmp_is_unique"][..], Service::Auth0),
            (&["Username", "Attributes", "UserStatus"], Service::Cognito),
            (&["localId", "email", "createdAt"], Service::Firebase),
            (&["id", "username", "createdTimestamp"], Service::Keycloak),
        ] {
            let fields = fields(names);
            for (other, _) in SERVICE_SIGNATURES {
                let checked = other.check_file_is_from_service("f", &fields);
                assert_eq!(checked.is_ok(), other == service, "{names:?}");
                if let Err(failure) = checked {
                    let hint = failure.hint.unwrap();
                    assert_eq!(hint, format!("use --from {}", service.name()));
                }
            }
        }
        assert!(
            Service::Auth0
                .check_file_is_from_service("f", &fields(&["email", "name"]))
                .is_ok()
        );
        let own = fields(&["account_id", "identifiers"]);
        let refused = Service::Auth0.check_file_is_from_service("f", &own).unwrap_err();
        assert!(refused.message.contains("the format of Holdfast"));
        assert_eq!(detect_service(&own), None);
        assert_eq!(
            detect_service(&fields(&["email", "user_id"])),
            Some(Service::Auth0)
        );
    }

    #[test]
    fn errors_name_the_field() {
        let user = json!({ "user_id": "a", "email": ["a"] });
        let Value::Object(user) = user else {
            panic!("an object")
        };
        let why = Service::Auth0
            .convert_to_account(user, &Arc::default())
            .unwrap_err();
        assert_eq!(why, "field `email`: expected text");
    }
}
