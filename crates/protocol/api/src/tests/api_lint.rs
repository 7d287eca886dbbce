//! Checks that the public API follows its own rules. buf's STANDARD lint checks most of them too,
//! but is not always installed. These tests also check rules that buf does not have: everything is
//! documented, and mutations and reads have their required fields.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use prost_types::field_descriptor_proto::Type;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
};

use crate::FILE_DESCRIPTOR_SET;

const PACKAGE: &str = "holdfast.v1";

fn files() -> Vec<FileDescriptorProto> {
    let set = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap();
    set.file
        .into_iter()
        .filter(|file| file.package() == PACKAGE)
        .collect()
}

/// All messages, including nested ones, by full name with a leading dot.
fn messages(files: &[FileDescriptorProto]) -> BTreeMap<String, DescriptorProto> {
    fn collect_messages(
        prefix: &str,
        message: &DescriptorProto,
        all: &mut BTreeMap<String, DescriptorProto>,
    ) {
        let name = format!("{prefix}.{}", message.name());
        for nested in &message.nested_type {
            collect_messages(&name, nested, all);
        }
        all.insert(name, message.clone());
    }
    let mut all = BTreeMap::new();
    for message in files.iter().flat_map(|file| &file.message_type) {
        collect_messages(&format!(".{PACKAGE}"), message, &mut all);
    }
    all
}

fn field<'a>(message: &'a DescriptorProto, name: &str) -> Option<&'a FieldDescriptorProto> {
    message.field.iter().find(|field| field.name() == name)
}

fn to_snake_case(name: &str) -> String {
    let mut snake = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(c.to_ascii_lowercase());
    }
    snake
}

fn is_lower_snake(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('_')
        && !name.contains("__")
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
}

#[test]
fn files_lie_where_their_package_says_and_have_the_same_options() {
    let files = files();
    assert!(files.len() >= 6);
    for file in &files {
        let (directory, name) = file.name().rsplit_once('/').unwrap();
        assert_eq!(directory, PACKAGE.replace('.', "/"), "{}", file.name());
        assert!(
            is_lower_snake(name.strip_suffix(".proto").unwrap()),
            "{}",
            file.name()
        );
        assert_eq!(file.syntax(), "proto3", "{}", file.name());
        let options = file.options.as_ref().unwrap();
        assert!(options.java_multiple_files(), "{}", file.name());
        assert_eq!(options.java_package(), "dev.holdfast.v1", "{}", file.name());
        assert!(
            file.public_dependency.is_empty() && file.weak_dependency.is_empty(),
            "{}",
            file.name()
        );
    }
}

#[test]
fn enums_begin_with_unspecified_and_carry_their_prefix() {
    let files = files();
    let messages = messages(&files);
    let nested = messages.values().flat_map(|message| &message.enum_type);
    let enums: Vec<&EnumDescriptorProto> = files
        .iter()
        .flat_map(|file| &file.enum_type)
        .chain(nested)
        .collect();
    assert!(enums.len() > 8);
    for the_enum in enums {
        let prefix = to_snake_case(the_enum.name()).to_uppercase() + "_";
        let first = &the_enum.value[0];
        assert_eq!(
            (first.name(), first.number()),
            (format!("{prefix}UNSPECIFIED").as_str(), 0)
        );
        let mut numbers = BTreeSet::new();
        for value in &the_enum.value {
            assert!(
                value.name().starts_with(&prefix),
                "{} in {}",
                value.name(),
                the_enum.name()
            );
            assert!(numbers.insert(value.number()), "{} is an alias", value.name());
        }
    }
}

#[test]
fn names_are_spelt_as_the_style_guide_says() {
    for (name, message) in messages(&files()) {
        let is_map_entry = message
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry());
        assert!(
            is_map_entry || message.name().starts_with(|c: char| c.is_ascii_uppercase()),
            "{name}"
        );
        assert!(!message.name().contains('_'), "{name}");
        for field in &message.field {
            assert!(is_lower_snake(field.name()), "{name}.{}", field.name());
        }
        for oneof in message
            .oneof_decl
            .iter()
            .filter(|oneof| !oneof.name().starts_with('_'))
        {
            assert!(is_lower_snake(oneof.name()), "{name}.{}", oneof.name());
        }
    }
}

#[test]
fn every_rpc_has_messages_of_its_own() {
    let mut seen = BTreeSet::new();
    for service in files().iter().flat_map(|file| &file.service) {
        assert!(service.name().ends_with("Service"), "{}", service.name());
        for method in &service.method {
            let (request, response) = (method.input_type(), method.output_type());
            assert_eq!(request, format!(".{PACKAGE}.{}Request", method.name()));
            assert_eq!(response, format!(".{PACKAGE}.{}Response", method.name()));
            assert!(seen.insert(request.to_owned()), "{request} is used twice");
        }
    }
    assert!(seen.len() > 20);
}

const READ_VERBS: &str = "Get BatchGet Lookup BatchLookup List Search Check Export";

#[test]
fn mutations_carry_their_id_and_context_and_reads_their_consistency() {
    let files = files();
    let messages = messages(&files);
    for service in files.iter().flat_map(|file| &file.service) {
        for method in &service.method {
            let request = &messages[method.input_type()];
            let response = &messages[method.output_type()];
            let is_read = READ_VERBS.split(' ').any(|verb| method.name().starts_with(verb));
            let has = |name: &str, of: Type| field(request, name).is_some_and(|field| field.r#type() == of);
            let what = format!("{}.{}", service.name(), method.name());
            match (service.name(), method.name()) {
                // Returns what this node knows, regardless of other nodes.
                (_, "GetStatus" | "GetOverview" | "GetPrivacyStatus" | "ListNodes") => continue,
                // A batch carries the requests of other methods. BeginLogin never reads stale.
                ("BatchService", "Batch") | (_, "BeginLogin") => continue,
                // The request's start and the cursors say which changes the stream has.
                ("ChangeService", "WatchAccounts") => {
                    assert!(field(response, "cursor").is_some(), "{what}");
                    continue;
                }
                // The options of the import contain the id and the context. The ids of its items
                // are derived.
                ("AccountService", "ImportAccounts") => {
                    let options = &messages[&format!(".{PACKAGE}.ImportOptions")];
                    assert!(field(options, "import_id").is_some() && field(options, "context").is_some());
                    continue;
                }
                // Each change of the batch has its own request id and context.
                (_, "BatchChangeAccounts" | "BatchTransact") => {}
                // Keys are never read stale, and a consumer's position only moves forward.
                (_, "BatchGetPurposeKeys" | "AcknowledgeChanges") => {}
                (_, _) if is_read => assert!(has("consistency", Type::Message), "{what}"),
                // A login is not a change, so no change event records its actor.
                (_, "RecordLogin" | "CompleteLogin") => assert!(has("request_id", Type::String), "{what}"),
                // Using a session is not a change either, because its collection has no change
                // feed.
                (_, "SlideSession" | "RotateSession") => assert!(has("request_id", Type::String), "{what}"),
                (
                    "AccountService" | "CredentialService" | "IdentifierService" | "ItemService"
                    | "LifecycleService" | "PrivacyService",
                    _,
                ) => {
                    assert!(has("request_id", Type::String), "{what}");
                    assert!(has("context", Type::Message), "{what}");
                }
                // Outside AccountService there are no request ids. Most changes compare an etag or
                // a membership id instead (see proto/README.md).
                (
                    _,
                    "TransferLeadership" | "Drain" | "FinalizeUpgrade" | "TriggerSnapshot" | "SetLogLevel"
                    | "RecordBackup" | "ReleaseState" | "Forget" | "RotateKeys" | "DeleteConsumer"
                    | "InitCluster" | "GiveUpSecrets" | "ConfirmTime" | "EndRealmSessions",
                ) => assert!(has("context", Type::Message), "{what}"),
                // These calls are idempotent, and no other change of the rules may delay them.
                ("AccessService", "RevokeCertificate" | "StopCaller") => {
                    assert!(has("context", Type::Message), "{what}")
                }
                // These calls do not depend on rules that the caller has read, so they have no
                // etag.
                (_, "CreateRealm" | "DeleteRealm" | "UndeleteRealm") => {
                    assert!(
                        has("context", Type::Message) && has("validate_only", Type::Bool),
                        "{what}"
                    );
                }
                ("RealmService" | "AccessService", _) => {
                    assert!(
                        has("etag", Type::String) && has("context", Type::Message),
                        "{what}"
                    );
                    assert!(has("validate_only", Type::Bool), "{what}");
                }
                _ => {
                    assert!(has("expected_membership_id", Type::String), "{what}");
                    assert!(
                        has("context", Type::Message) && has("validate_only", Type::Bool),
                        "{what}"
                    );
                }
            }
            if service.name() != "ClusterService" && method.name() != "ExportAccounts" {
                let token = field(response, "consistency_token");
                assert!(token.is_some_and(|token| token.r#type() == Type::Bytes), "{what}");
            }
        }
    }
}

#[test]
fn everything_is_documented() {
    for file in files() {
        let described: BTreeSet<Vec<i32>> = file
            .source_code_info
            .as_ref()
            .unwrap()
            .location
            .iter()
            .filter(|location| !location.leading_comments().trim().is_empty())
            .map(|location| location.path.clone())
            .collect();
        let check = |path: &[i32], what: &str| {
            assert!(
                described.contains(path),
                "{} lacks a comment in {}",
                what,
                file.name()
            );
        };
        // The numbers are field numbers of FileDescriptorProto, DescriptorProto and so on: see
        // descriptor.proto.
        for (at, message) in file.message_type.iter().enumerate() {
            check(&[4, at as i32], message.name());
            for (field_at, field) in message.field.iter().enumerate() {
                let what = format!("{}.{}", message.name(), field.name());
                check(&[4, at as i32, 2, field_at as i32], &what);
            }
        }
        for (at, the_enum) in file.enum_type.iter().enumerate() {
            check(&[5, at as i32], the_enum.name());
            for (value_at, value) in the_enum.value.iter().enumerate() {
                check(&[5, at as i32, 2, value_at as i32], value.name());
            }
        }
        for (at, service) in file.service.iter().enumerate() {
            check(&[6, at as i32], service.name());
            for (method_at, method) in service.method.iter().enumerate() {
                check(&[6, at as i32, 2, method_at as i32], method.name());
            }
        }
    }
}

#[test]
fn request_fields_say_how_they_behave() {
    // prost drops unknown options, so this test reads the source. Every field outside a oneof must
    // be annotated if it is in a request message or in a message that can be part of one.
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../proto/holdfast/v1/");
    for name in [
        "account_service",
        "realm_service",
        "cluster_service",
        "change_service",
        "credential_service",
        "identifier_service",
        "item_service",
        "lifecycle_service",
        "search",
        "access_service",
        "account",
        "batch",
        "batch_service",
        "common",
    ] {
        let source = std::fs::read_to_string(format!("{root}{name}.proto")).unwrap();
        let mut inside = Vec::new();
        for line in source.lines().map(str::trim) {
            if let Some(opened) = line.strip_suffix(" {") {
                inside.push(opened.to_owned());
            } else if line == "}" || line == "};" {
                inside.pop();
            }
            let in_request = inside.last().is_some_and(|message| {
                message.starts_with("message ") && (message.ends_with("Request") || name == "account")
            });
            if in_request && line.contains(" = ") && !line.starts_with("//") && !line.starts_with("option ") {
                assert!(line.contains("google.api.field_behavior"), "{name}.proto: {line}");
            }
        }
        assert!(inside.is_empty(), "{name}: {inside:?}");
    }
}
