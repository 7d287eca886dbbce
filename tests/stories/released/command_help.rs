//! Lists everything that the `holdfast` command line accepts, by parsing its help.

use std::collections::BTreeSet;
use std::process::Command;

use holdfast_tests::cluster::binary;

/// One entry for every command, flag, positional argument, environment variable and possible value,
/// such as `account list --state`, `account get <ACCOUNT>`, `--output $HOLDFAST_OUTPUT` and `import
/// --mode =skip`.
pub(super) fn accepted_arguments() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    visit(&mut Vec::new(), &mut found);
    found
}

fn visit(command: &mut Vec<String>, found: &mut BTreeSet<String>) {
    let help = Command::new(binary())
        .args(command.iter())
        .arg("--help")
        .output()
        .unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let (mut section, mut of) = ("", String::new());
    for line in help.lines() {
        let text = line.trim_start();
        let first = text.split_whitespace().next().unwrap_or_default();
        if !line.starts_with(' ') && line.ends_with(':') {
            section = line;
        } else if section == "Commands:" {
            // Commands are indented by two spaces. Lines with more indentation continue a
            // description.
            if line.len() - text.len() == 2 && first != "help" {
                command.push(first.to_owned());
                found.insert(command.join(" "));
                visit(command, found);
                command.pop();
            }
        } else if let Some(flag) = text
            .split([' ', ',', '=', '['])
            .find(|word| word.starts_with("--"))
            && text.starts_with('-')
            && first != "-"
        {
            of = [command.join(" "), flag.to_owned()].join(" ").trim().to_owned();
            found.insert(of.clone());
        } else if section == "Arguments:" && text.starts_with(['<', '[']) && !text.contains(": ") {
            of = format!("{} {first}", command.join(" "));
            found.insert(of.clone());
            // An argument that has become optional still takes what the required one took.
            found.insert(of.replace('[', "<").replace(']', ">"));
        } else if let Some(alias) = text.strip_prefix("[alias: ") {
            found.insert(format!("{} {}", command.join(" "), alias.trim_end_matches(']')));
        } else if let Some(variable) = text.strip_prefix("[env: ") {
            let name = variable.split('=').next().unwrap_or_default();
            found.insert(format!("{of} ${name}"));
        } else if let Some(value) = text.strip_prefix("- ") {
            let name = value.split([':', ' ']).next().unwrap_or_default();
            found.insert(format!("{of} ={name}"));
        } else if let Some(values) = text.strip_prefix("[possible values: ") {
            for value in values.trim_end_matches(']').split(", ") {
                found.insert(format!("{of} ={value}"));
            }
        }
    }
}
