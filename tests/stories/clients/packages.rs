//! Installs the packages of `cargo xtask package` outside the checkout, as a user does. Each must
//! run the first example of its README against `holdfast test-node`.
//!
//! The projects in Python and TypeScript have the oldest dependencies that the packages allow.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use holdfast_tests::cli;
use holdfast_tests::cluster::binary;
use serde_json::Value;

use super::driver::Library;
use super::toolkit::{Recipe, files, root, run};

/// Installs all libraries in `home`. Returns them, and why this machine lacks the others.
pub(super) fn install(home: &Path) -> (Vec<Library>, Vec<String>) {
    let mut package = cli::xtask();
    package
        .args(["package", "--only", "libraries", "--out"])
        .arg(home);
    let said = run(&mut package).unwrap();
    let missing: Vec<String> = (said.lines().filter(|line| line.starts_with("No package")))
        .map(str::to_owned)
        .collect();
    let mut libraries = vec![Library {
        name: "rust",
        program: None,
    }];
    let languages: [(&str, Install); 3] = [("python", python), ("typescript", typescript), ("java", java)];
    for (language, install) in languages {
        if !missing
            .iter()
            .any(|why| why.contains(&format!("clients/{language} ")))
        {
            let project = home.join(language);
            fs::create_dir(&project).unwrap();
            let (example, drivers) = install(&home.join("libraries"), &project);
            run_against_a_test_node(&example, &project);
            libraries.extend(drivers);
        }
    }
    (libraries, missing)
}

/// Takes a package from the first directory, and makes a project in the second. Returns the
/// README's example, and the drivers.
type Install = fn(&Path, &Path) -> (Recipe, Vec<Library>);

fn library(name: &'static str, driver: Recipe) -> Library {
    Library {
        name,
        program: Some(driver),
    }
}

/// Writes the first code block with this tag in a library's README to `file`.
fn first_example(language: &str, tag: &str, file: PathBuf) -> PathBuf {
    let page = fs::read_to_string(root().join("clients").join(language).join("README.md")).unwrap();
    let (_, rest) = page.split_once(&format!("\n```{tag}\n")).unwrap();
    fs::write(&file, rest.split_once("\n```").unwrap().0).unwrap();
    file
}

fn python(packages: &Path, project: &Path) -> (Recipe, Vec<Library>) {
    run(Command::new("python3").args(["-m", "venv"]).arg(project)).unwrap();
    let python = Recipe::new(project.join("bin/python"));
    let pip = python
        .clone()
        .args(["-m", "pip", "install", "--quiet", "--no-compile"]);
    let sources = root().join("clients/python");
    let manifest = fs::read_to_string(sources.join("pyproject.toml")).unwrap();
    let needed = manifest
        .lines()
        .find_map(|line| line.strip_prefix("dependencies = "));
    let oldest: Vec<String> = serde_json::from_str(&needed.unwrap().replace(">=", "==")).unwrap();
    pip.args(files(packages, "whl"))
        .args(oldest)
        .arg("build")
        .run()
        .unwrap();
    // This makes a source package, and then a wheel from nothing else.
    let build = python.clone().args(["-m", "build", "--outdir"]);
    build.arg(project.join("dist")).arg(&sources).run().unwrap();
    let example = first_example("python", "python", project.join("example.py"));
    let driver = python.clone().arg(sources.join("tests/driver.py"));
    let drivers = vec![
        library("python", driver.clone()),
        library("asyncio", driver.arg("asyncio")),
    ];
    (python.arg(example), drivers)
}

fn typescript(packages: &Path, project: &Path) -> (Recipe, Vec<Library>) {
    let sources = root().join("clients/typescript");
    fs::write(project.join("package.json"), r#"{"type": "module"}"#).unwrap();
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--no-audit"])
        .current_dir(project);
    let manifest: Value = serde_json::from_slice(&fs::read(sources.join("package.json")).unwrap()).unwrap();
    for (name, range) in manifest["dependencies"].as_object().unwrap() {
        let oldest = range.as_str().unwrap().trim_start_matches('^');
        npm.arg(format!("{name}@{oldest}"));
    }
    run(npm.args(files(packages, "tgz"))).unwrap();
    // The compiler finds the types of the library in the installed package.
    let mut tsc = Command::new(sources.join("node_modules/.bin/tsc"));
    tsc.args(["--strict", "--module", "nodenext", "--types", "node"])
        .current_dir(project);
    run(tsc.arg(first_example("typescript", "ts", project.join("example.ts")))).unwrap();
    fs::copy(sources.join("test/driver.js"), project.join("driver.js")).unwrap();
    let node = |file: &str| Recipe::new("node").arg(project.join(file));
    (node("example.js"), vec![library("typescript", node("driver.js"))])
}

fn java(packages: &Path, project: &Path) -> (Recipe, Vec<Library>) {
    let driver = root().join("clients/java/driver/target");
    let is = |jar: &Path, name: &str| jar.file_name().unwrap().to_str().unwrap().starts_with(name);
    // Maven has put the libraries that the client needs beside the driver.
    let mut jars = files(&driver.join("dependency"), "jar");
    jars.retain(|jar| !is(jar, "holdfast-"));
    let ours = files(packages, "jar").into_iter();
    jars.extend(ours.filter(|jar| is(jar, "holdfast-client-") || is(jar, "holdfast-protocol-")));
    // The second stage of just-in-time compilation does not pay off in so short a time.
    let java = Recipe::new("java").args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    let example = java.clone().env("CLASSPATH", std::env::join_paths(jars).unwrap());
    let source = first_example("java", "java", project.join("Example.java"));
    let driver = java.arg("-jar").arg(driver.join("driver.jar"));
    (example.arg(source), vec![library("java", driver)])
}

/// The example must create Ada's account and print its id. The node must leave nothing behind.
fn run_against_a_test_node(example: &Recipe, project: &Path) {
    let mut node = Command::new(binary());
    node.arg("test-node").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut node = node.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(node.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    let ready: Value = serde_json::from_str(&line).unwrap();
    let [endpoint, admin, data] =
        ["endpoint", "admin_endpoint", "data_dir"].map(|key| ready[key].as_str().unwrap());

    let mut example = example.command();
    example
        .env("HOLDFAST_ENDPOINTS", endpoint)
        .env("HOLDFAST_TIMEOUT", "60s");
    let printed = run(example.current_dir(project)).unwrap();
    let mut lookup = holdfast_local::client_command(&binary(), &[endpoint.to_owned()], &[admin.to_owned()]);
    lookup.args([
        "account",
        "lookup",
        "email",
        "ada@example.com",
        "--output",
        "json",
    ]);
    let found = run(&mut lookup).unwrap();
    let id = printed.split_whitespace().find(|word| word.len() == 36);
    assert!(id.is_some_and(|id| found.contains(id)), "{printed}\n{found}");

    // `wait` closes the node's input.
    assert!(Path::new(data).exists() && node.wait().unwrap().success());
    assert!(!Path::new(data).exists());
}
