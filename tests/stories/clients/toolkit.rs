//! Prepares packages, generated code and commands to run the examples of `examples`.
//!
//! Nothing is installed on the system. Packages come from the languages' registries. They are
//! downloaded once, to a folder beside the binary under test. The code generated from `proto/` is
//! in a temporary folder of the test. If a tool is missing on this machine, the error says so, and
//! the test prints it as the reason for a skip.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_tests::cluster::binary;
use rustix::fs::{FlockOperation, flock};
use tempfile::TempDir;

/// Packages of the Python examples. The examples import the first five. The next two are an
/// authenticator for tests: later releases of it need an older `cryptography` than `webauthn` does.
/// The others are linters and the types that they need.
const PYTHON_PACKAGES: [&str; 12] = [
    "bcrypt",
    "cryptography",
    "grpcio-tools",
    "pyotp==2.12.5",
    "webauthn==3.1.0",
    "fido2==0.9.3",
    "soft-webauthn==0.1.3",
    "mypy",
    "mypy-protobuf",
    "ruff",
    "types-grpcio",
    "types-protobuf",
];

/// The commands of the Python example that uses gRPC without a library.
pub(super) struct Toolkit {
    /// Creates one account. Arguments: `HOST:PORT,... EMAIL`.
    pub(super) example: Recipe,
    /// Creates accounts from many workers. Arguments: `HOST:PORT,... WORKERS`. See `tests/crowd`.
    pub(super) crowd: Recipe,
    /// The usual linters, applied to all examples in Python.
    pub(super) linters: Vec<Recipe>,
    _generated: TempDir,
}

/// A command that can run more than once. It runs in the workspace's root.
#[derive(Clone)]
pub(super) struct Recipe {
    program: PathBuf,
    arguments: Vec<OsString>,
    variables: Vec<(&'static str, OsString)>,
}

impl Recipe {
    pub(super) fn new(program: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            arguments: Vec::new(),
            variables: Vec::new(),
        }
    }

    pub(super) fn arg(mut self, argument: impl AsRef<OsStr>) -> Self {
        self.arguments.push(argument.as_ref().to_owned());
        self
    }

    pub(super) fn args<A: AsRef<OsStr>>(mut self, arguments: impl IntoIterator<Item = A>) -> Self {
        let more = arguments.into_iter().map(|argument| argument.as_ref().to_owned());
        self.arguments.extend(more);
        self
    }

    pub(super) fn env(mut self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        self.variables.push((name, value.as_ref().to_owned()));
        self
    }

    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(&self.arguments)
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            .current_dir(root());
        command
    }

    /// Runs the command and returns its standard output. An error has the last lines of its output.
    pub(super) fn run(&self) -> Result<String, String> {
        run(&mut self.command())
    }
}

/// The command of the Rust example.
pub(super) fn rust_example() -> Recipe {
    Recipe::new(env!("CARGO_BIN_EXE_sign_up"))
}

/// The command of the Go example.
pub(super) fn go_example() -> Result<Recipe, String> {
    let go = Recipe::new("go").args(["-C", "clients/go"]);
    go.clone().args(["list", "-m"]).run()?;
    Ok(go.args(["run", "./example"]))
}

/// The workspace's root.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Runs `command` and returns its standard output. An error has the last lines of its output.
pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|why| format!("{command:?}: {why}"))?;
    let out = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        return Ok(out.into_owned());
    }
    let output = format!("{out}{}", String::from_utf8_lossy(&output.stderr));
    let lines: Vec<&str> = output.lines().collect();
    let last = lines[lines.len().saturating_sub(8)..].join("\n");
    Err(format!("{}: {last}", command.get_program().display()))
}

/// A folder of packages, which `install` fills the first time, and again if another list is
/// `wanted`. A file lock makes concurrent tests wait for each other.
fn packages(
    name: &str,
    wanted: &str,
    install: impl FnOnce(&Path) -> Result<(), String>,
) -> Result<PathBuf, String> {
    let all = binary().parent().unwrap().join("client-packages");
    fs::create_dir_all(&all).map_err(|why| why.to_string())?;
    let lock = File::create(all.join(format!("{name}.lock"))).map_err(|why| why.to_string())?;
    flock(&lock, FlockOperation::LockExclusive).map_err(|why| why.to_string())?;
    let (folder, complete) = (all.join(name), all.join(format!("{name}.complete")));
    if fs::read_to_string(&complete).ok().as_deref() != Some(wanted) {
        let _ = fs::remove_file(&complete);
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder).map_err(|why| why.to_string())?;
        install(&folder)?;
        fs::write(complete, wanted).map_err(|why| why.to_string())?;
    }
    Ok(folder)
}

/// The `.proto` files of the public API and their imports, relative to `proto`.
fn protocols() -> Vec<PathBuf> {
    let proto = root().join("proto");
    let folders = ["google", "holdfast/v1"].map(|folder| files(&proto.join(folder), "proto"));
    let named = folders.into_iter().flatten();
    named
        .map(|file| file.strip_prefix(&proto).unwrap().to_owned())
        .collect()
}

/// A Python interpreter with the packages of the examples.
pub(crate) fn python() -> Result<PathBuf, String> {
    python_with("python", &PYTHON_PACKAGES)
}

/// A Python interpreter with the packages `wanted`, in the folder `name`.
pub(crate) fn python_with(name: &str, wanted: &[&str]) -> Result<PathBuf, String> {
    let folder = packages(name, &wanted.join(" "), |folder| {
        run(Command::new("python3").args(["-m", "venv"]).arg(folder))?;
        let mut pip = Command::new(folder.join("bin/python"));
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
        run(pip.arg("--no-compile").args(wanted)).map(drop)
    })?;
    Ok(folder.join("bin/python"))
}

/// Generates the Python modules in `out`.
pub(crate) fn generate_python(python: &Path, out: &Path, flags: &[&str]) {
    let mut protoc = Command::new(python);
    protoc
        .args(["-m", "grpc_tools.protoc", "--proto_path"])
        .arg(root().join("proto"));
    for flag in flags {
        protoc.arg(format!("{flag}={}", out.display()));
    }
    // protoc looks for its plugins in `PATH`, and they are beside the interpreter.
    protoc.env("PATH", python.parent().unwrap());
    run(protoc.args(protocols())).unwrap();
}

/// The login service of `examples/login_service`, and the people who use it. The first argument of
/// both is the service's address, `http://HOST:PORT`. See `tests/crowd/people.py`.
pub(super) fn login_service() -> Result<(Recipe, Recipe), String> {
    // Python would use a proxy if one is configured, and a proxy cannot reach this machine's
    // loopback addresses.
    let python = Recipe::new(python()?).env("NO_PROXY", "*");
    let service = root().join("examples/login_service/login_service.py");
    let people = root().join("tests/crowd/people.py");
    Ok((python.clone().arg(service), python.arg(people)))
}

/// Checks single cases of the login service, whose address is the first argument. It also calls the
/// nodes in `HOLDFAST_ENDPOINTS`. See `tests/crowd/login_cases.py`.
pub(super) fn login_cases() -> Result<Recipe, String> {
    Ok(Recipe::new(python()?)
        .env("NO_PROXY", "*")
        .env("PYTHONPATH", root().join("examples/login_service"))
        .arg(root().join("tests/crowd/login_cases.py")))
}

impl Toolkit {
    pub(super) fn python() -> Result<Self, String> {
        let python = python()?;
        let generated = tempfile::tempdir().unwrap();
        let flags = [
            "--python_out",
            "--grpc_python_out",
            "--mypy_out",
            "--mypy_grpc_out",
        ];
        generate_python(&python, generated.path(), &flags);
        let (example, service) = (
            root().join("examples/plain_grpc"),
            root().join("examples/login_service"),
        );
        let modules = std::env::join_paths([generated.path(), &example]).unwrap();
        let tool = Recipe::new(&python).env("PYTHONPATH", &modules);
        let crowds = root().join("tests/crowd");
        let crowd = crowds.join("crowd.py");
        let typed = std::env::join_paths([generated.path(), &example, &service, &crowds]).unwrap();
        let cache = generated.path().join("cache");
        let ruff = || tool.clone().env("RUFF_NO_CACHE", "true").args(["-m", "ruff"]);
        Ok(Self {
            linters: vec![
                ruff()
                    .args(["check", "--target-version", "py315"])
                    .args([&example, &service, &crowds]),
                ruff()
                    .args(["format", "--check", "--target-version", "py315"])
                    .args([&example, &service, &crowds]),
                tool.clone()
                    .env("MYPYPATH", &typed)
                    .args([
                        "-m",
                        "mypy",
                        "--strict",
                        "--explicit-package-bases",
                        "--cache-dir",
                    ])
                    .arg(cache)
                    .args([example.join("sign_up.py"), service.join("login_service.py")])
                    .args(["crowd.py", "login_cases.py", "people.py"].map(|name| crowds.join(name))),
            ],
            example: tool.clone().arg(example.join("sign_up.py")),
            crowd: tool.arg(crowd),
            _generated: generated,
        })
    }
}

/// All files below `folder` with this extension.
pub(super) fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|its| its == extension) {
            found.push(path);
        }
    }
    found
}
