//! Checks the examples in the documentation: `holdfast` accepts the commands, the configurations
//! are valid, and the accounts can be imported. `cargo xtask test tour` also runs the commands.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use holdfast_formats::json::ServerFields;
use holdfast_formats::read::one_account;
use shlex::Shlex;

use crate::Cli;
use crate::serve::settings;

/// README.md, CHANGELOG.md and the pages in `docs/`, with their text.
fn doc_pages() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut waiting = vec![
        root.join("README.md"),
        root.join("CHANGELOG.md"),
        root.join("docs"),
    ];
    let mut pages = Vec::new();
    while let Some(path) = waiting.pop() {
        if path.is_dir() {
            waiting.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let text = fs::read_to_string(&path).unwrap();
            pages.push((path, text));
        }
    }
    pages
}

/// The code blocks of a page in one language.
fn code_blocks<'p>(page: &'p str, language: &'static str) -> impl Iterator<Item = &'p str> {
    let all = page.split("\n```").skip(1).step_by(2);
    all.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

/// The commands of a shell script that run `holdfast`, as words.
fn holdfast_commands(script: &str) -> Vec<Vec<String>> {
    let script = script.replace("\\\n", " ").replace(';', " ; ");
    let script = script.replace("$TIME", "2026-01-31T14:32:10Z");
    let script = script.replace("$OLD", "5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11");
    let words: Vec<String> = script
        .lines()
        .flat_map(|line| Shlex::new(line).chain([";".to_owned()]))
        .collect();
    words
        .split(|word| [";", "&", "&&", "|", "||"].contains(&word.as_str()))
        .map(|command| {
            let arguments = command.iter().take_while(|word| *word != "<" && *word != ">");
            arguments.cloned().collect::<Vec<String>>()
        })
        .filter(|command| command.first().is_some_and(|program| program == "holdfast"))
        .collect()
}

/// Whether a command was refused only because something is missing at its end.
fn is_incomplete_command(error: &clap::Error) -> bool {
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        | ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand => true,
        // An option without its value.
        ErrorKind::InvalidValue => {
            matches!(error.get(ContextKind::InvalidValue), Some(ContextValue::String(value)) if value.is_empty())
        }
        _ => false,
    }
}

#[test]
fn every_command_in_a_code_block_is_accepted() {
    let mut accepted = 0;
    for (path, page) in doc_pages() {
        for command in code_blocks(&page, "sh").flat_map(holdfast_commands) {
            let shown = command.join(" ");
            match Cli::try_parse_from(command) {
                Err(error) if error.kind() != ErrorKind::DisplayHelp => {
                    panic!("{}: {shown}: {error}", path.display())
                }
                _ => accepted += 1,
            }
        }
    }
    assert!(accepted > 30, "only {accepted} commands were found");
}

/// Prose often names only the beginning of a command, as in `holdfast import --from`.
#[test]
fn every_command_in_a_sentence_exists() {
    let mut found = 0;
    for (path, page) in doc_pages() {
        let prose = page.split("\n```").step_by(2);
        let code = prose.flat_map(|text| text.split('`').skip(1).step_by(2));
        for command in code.flat_map(holdfast_commands) {
            let shown = command.join(" ");
            if let Err(error) = Cli::try_parse_from(command) {
                assert!(
                    is_incomplete_command(&error),
                    "{}: {shown}: {error}",
                    path.display()
                );
            }
            found += 1;
        }
    }
    assert!(found > 30, "only {found} commands were found");
}

#[test]
fn every_configuration_is_valid() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    let mut valid = 0;
    for (path, page) in doc_pages() {
        for block in code_blocks(&page, "toml") {
            let source = config::File::from_str(block, config::FileFormat::Toml);
            let parsed = config::Config::builder().add_source(source).build();
            assert!(parsed.is_ok(), "{}: {parsed:?}", path.display());
            // A block without `[node]` is only a part of a configuration, or an example for
            // `Cargo.toml`.
            if block.contains("[node]") {
                fs::write(&file, block).unwrap();
                if let Err(failure) = settings::read_node_config(&file) {
                    panic!("{}: {}", path.display(), failure.message);
                }
                valid += 1;
            }
        }
    }
    assert!(valid > 1, "only {valid} configurations were found");
}

#[test]
fn the_accounts_on_the_page_about_imports_can_be_imported() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("accounts");
    let mut pages = doc_pages().into_iter();
    let (_, page) = pages
        .find(|(path, _)| path.ends_with("docs/import-export.md"))
        .unwrap();
    let accounts: Vec<&str> = code_blocks(&page, "json")
        .chain(code_blocks(&page, "csv"))
        .collect();
    assert_eq!(accounts.len(), 2);
    for account in accounts {
        fs::write(&file, account).unwrap();
        let account = one_account(&file).unwrap();
        account.into_account(ServerFields::State).unwrap();
    }
}

#[test]
fn a_script_is_split_into_its_commands() {
    let script =
        "holdfast account get \"a b\" \\\n  --stale 5s   # ann's\nchown holdfast x; holdfast export - > a &";
    assert_eq!(
        holdfast_commands(script),
        [
            vec!["holdfast", "account", "get", "a b", "--stale", "5s"],
            vec!["holdfast", "export", "-"]
        ]
    );
}
