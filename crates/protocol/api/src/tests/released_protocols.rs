//! Checks that the protocols stay compatible with programs and stored data of earlier releases.
//! Existing names, numbers and types must not change. Additions are allowed.
//!
//! `proto.binpb` in `tests/released` contains the descriptors of the previous release, which were
//! compared with those of the release before it. [`keep_the_protocols`] creates them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

/// Messages that nodes sent each other only below the floor. They were never stored.
const DELETED: [&str; 2] = [
    "holdfast.internal.v1.ImportStep",
    "holdfast.internal.v1.ExtendedImportStep",
];

fn repository_root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
}

/// Everything that a program or a stored record can rely on: a key that identifies it, and its
/// guaranteed properties.
type ApiSurface = BTreeMap<String, String>;

fn api_surface(set: &FileDescriptorSet) -> ApiSurface {
    let mut found = ApiSurface::new();
    for file in &set.file {
        let package = file.package();
        if !package.starts_with("holdfast.") {
            continue;
        }
        for message in &file.message_type {
            add_message(&format!("{package}.{}", message.name()), message, &mut found);
        }
        for one in &file.enum_type {
            add_enum(&format!("{package}.{}", one.name()), one, &mut found);
        }
        for service in &file.service {
            for method in &service.method {
                let name = format!("rpc {package}.{}/{}", service.name(), method.name());
                let stream = |streams: bool| if streams { "stream " } else { "" };
                let promise = format!(
                    "{}{} returns {}{}",
                    stream(method.client_streaming()),
                    method.input_type(),
                    stream(method.server_streaming()),
                    method.output_type()
                );
                found.insert(name, promise);
            }
        }
        // Java programs refer to the classes by name.
        let options = file.options.as_ref();
        let java = options.map(|options| (options.java_package().to_owned(), options.java_multiple_files()));
        found.insert(format!("file {}", file.name()), format!("{package} {java:?}"));
    }
    found
}

fn add_message(name: &str, message: &DescriptorProto, found: &mut ApiSurface) {
    found.insert(format!("message {name}"), String::new());
    for field in &message.field {
        // `optional` is represented as a oneof with a single field.
        let oneof = field
            .oneof_index
            .filter(|_| !field.proto3_optional())
            .map(|index| message.oneof_decl[index as usize].name());
        let promise = format!(
            "{} {:?} {:?} {} optional: {} oneof: {oneof:?} packed: {:?}",
            field.name(),
            field.label(),
            field.r#type(),
            field.type_name(),
            field.proto3_optional(),
            field.options.as_ref().and_then(|options| options.packed),
        );
        found.insert(format!("field {name} = {}", field.number()), promise);
    }
    for nested in &message.nested_type {
        add_message(&format!("{name}.{}", nested.name()), nested, found);
    }
    for one in &message.enum_type {
        add_enum(&format!("{name}.{}", one.name()), one, found);
    }
}

fn add_enum(name: &str, one: &EnumDescriptorProto, found: &mut ApiSurface) {
    for value in &one.value {
        found.insert(
            format!("enum {name} = {}", value.number()),
            value.name().to_owned(),
        );
    }
}

/// Lists the changes since a release that would break its programs or stored data.
fn breaking_changes(then: &ApiSurface, today: &ApiSurface) -> Vec<String> {
    let differs = |(name, promise): (&String, &String)| match today.get(name) {
        Some(now) if now == promise => None,
        Some(now) => Some(format!("{name}: {promise} became {now}")),
        None => Some(format!("{name}: {promise} is gone")),
    };
    then.iter().filter_map(differs).collect()
}

fn released_descriptors() -> Vec<(PathBuf, FileDescriptorSet)> {
    let folders = std::fs::read_dir(repository_root().join("tests/released")).unwrap();
    let files = folders.map(|folder| folder.unwrap().path().join("proto.binpb"));
    let read = |path: PathBuf| {
        let set = FileDescriptorSet::decode(std::fs::read(&path).unwrap().as_slice()).unwrap();
        (path, set)
    };
    files.filter(|path| path.exists()).map(read).collect()
}

fn current_descriptors() -> FileDescriptorSet {
    let proto = repository_root().join("proto");
    let mut files = Vec::new();
    for package in ["v1", "internal/v1", "storage/v1"] {
        for entry in std::fs::read_dir(proto.join("holdfast").join(package)).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|extension| extension == "proto") {
                files.push(path);
            }
        }
    }
    protox::compile(files, [proto]).unwrap()
}

#[test]
fn nothing_is_removed_renumbered_or_retyped() {
    let today = api_surface(&current_descriptors());
    let released = released_descriptors();
    assert!(!released.is_empty());
    for (path, then) in released {
        let mut then = api_surface(&then);
        then.retain(|key, _| !key.split(' ').any(|name| DELETED.contains(&name)));
        assert!(then.len() > 300, "{}: {}", path.display(), then.len());
        let broken = breaking_changes(&then, &today);
        assert!(broken.is_empty(), "since {}: {broken:#?}", path.display());
    }
}

#[test]
fn a_change_of_each_kind_is_noticed() {
    let set = released_descriptors().remove(0).1;
    let then = api_surface(&set);
    let with = |change: fn(&mut DescriptorProto)| {
        let mut set = set.clone();
        let mut messages = set.file.iter_mut().flat_map(|file| &mut file.message_type);
        change(
            messages
                .find(|message| message.name() == "GetAccountRequest")
                .unwrap(),
        );
        breaking_changes(&then, &api_surface(&set)).len()
    };
    assert_eq!(with(|_| ()), 0);
    assert_eq!(with(|message| drop(message.field.remove(0))), 1, "removed");
    assert_eq!(
        with(|message| message.field[0].number = Some(99)),
        1,
        "renumbered"
    );
    assert_eq!(
        with(|message| message.field[0].set_type(prost_types::field_descriptor_proto::Type::Bytes)),
        1,
        "retyped"
    );
    assert_eq!(
        with(|message| message.field[0].name = Some("title".to_owned())),
        1,
        "renamed"
    );
    let added = |message: &mut DescriptorProto| {
        let mut field = message.field[0].clone();
        (field.name, field.number) = (Some("more".to_owned()), Some(99));
        message.field.push(field);
    };
    assert_eq!(with(added), 0, "added");
}

/// Creates `proto.binpb` of a release from today's protocols.
#[test]
#[ignore = "run it for a new release only, with HOLDFAST_RELEASE=NAME"]
fn keep_the_protocols() {
    let name = std::env::var("HOLDFAST_RELEASE").unwrap();
    let mut set = current_descriptors();
    set.file.sort_by(|one, other| one.name().cmp(other.name()));
    for file in &mut set.file {
        // Comments are not part of the compatibility promise.
        file.source_code_info = None;
    }
    let path = repository_root()
        .join("tests/released")
        .join(name)
        .join("proto.binpb");
    std::fs::write(path, set.encode_to_vec()).unwrap();
}
