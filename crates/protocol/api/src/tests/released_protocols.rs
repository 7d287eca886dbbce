//! Checks that the protocols stay compatible with programs and stored data of earlier releases.
//! Existing names, numbers and types must not change. Additions are allowed.
//!
//! `tests/released/*/proto.binpb` contains the descriptors of each release. [`keep_the_protocols`]
//! creates them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
}

/// Everything that a program or a stored record can rely on: a key that identifies it, and its
/// guaranteed properties.
type Promises = BTreeMap<String, String>;

fn promises(set: &FileDescriptorSet) -> Promises {
    let mut found = Promises::new();
    for file in &set.file {
        let package = file.package();
        if !package.starts_with("holdfast.") {
            continue;
        }
        for message in &file.message_type {
            of_message(&format!("{package}.{}", message.name()), message, &mut found);
        }
        for one in &file.enum_type {
            of_enum(&format!("{package}.{}", one.name()), one, &mut found);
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

fn of_message(name: &str, message: &DescriptorProto, found: &mut Promises) {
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
        of_message(&format!("{name}.{}", nested.name()), nested, found);
    }
    for one in &message.enum_type {
        of_enum(&format!("{name}.{}", one.name()), one, found);
    }
}

fn of_enum(name: &str, one: &EnumDescriptorProto, found: &mut Promises) {
    for value in &one.value {
        found.insert(
            format!("enum {name} = {}", value.number()),
            value.name().to_owned(),
        );
    }
}

/// The incompatible differences.
fn broken(then: &Promises, today: &Promises) -> Vec<String> {
    let differs = |(name, promise): (&String, &String)| match today.get(name) {
        Some(now) if now == promise => None,
        Some(now) => Some(format!("{name}: {promise} became {now}")),
        None => Some(format!("{name}: {promise} is gone")),
    };
    then.iter().filter_map(differs).collect()
}

fn released() -> Vec<(PathBuf, FileDescriptorSet)> {
    let folders = std::fs::read_dir(root().join("tests/released")).unwrap();
    let files = folders.map(|folder| folder.unwrap().path().join("proto.binpb"));
    let read = |path: PathBuf| {
        let set = FileDescriptorSet::decode(std::fs::read(&path).unwrap().as_slice()).unwrap();
        (path, set)
    };
    files.filter(|path| path.exists()).map(read).collect()
}

fn todays() -> FileDescriptorSet {
    let proto = root().join("proto");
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
    let today = promises(&todays());
    let released = released();
    assert!(!released.is_empty());
    for (path, then) in released {
        let then = promises(&then);
        assert!(then.len() > 300, "{}: {}", path.display(), then.len());
        let broken = broken(&then, &today);
        assert!(broken.is_empty(), "since {}: {broken:#?}", path.display());
    }
}

#[test]
fn a_change_of_each_kind_is_noticed() {
    let set = released().remove(0).1;
    let then = promises(&set);
    let with = |change: fn(&mut DescriptorProto)| {
        let mut set = set.clone();
        let mut messages = set.file.iter_mut().flat_map(|file| &mut file.message_type);
        change(
            messages
                .find(|message| message.name() == "GetAccountRequest")
                .unwrap(),
        );
        broken(&then, &promises(&set)).len()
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
    let mut set = todays();
    set.file.sort_by(|one, other| one.name().cmp(other.name()));
    for file in &mut set.file {
        // Comments are no part of the promise.
        file.source_code_info = None;
    }
    let path = root().join("tests/released").join(name).join("proto.binpb");
    std::fs::write(path, set.encode_to_vec()).unwrap();
}
