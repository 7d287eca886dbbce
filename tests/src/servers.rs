//! Servers that a test can kill, each on a loopback address or on ports of its own.

mod cloud;
mod pgbouncer;
mod standby;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use holdfast_local::postgres;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

pub use self::cloud::{AZURE_ACCOUNT, AZURE_KEY};
use crate::cluster::fresh_address;

/// Time limit for a server to accept connections. After a kill, PostgreSQL waits until the last of
/// its old processes has ended.
const ACCEPT_LIMIT: Duration = Duration::from_secs(60);
/// Outgoing connections never get this port, so it is free when the server starts again.
const PORT: u16 = 7500;
/// The access key of [`Server::s3`], and its secret.
pub const S3_KEY: &str = "made-up";
/// The parts of SeaweedFS, which have consecutive ports.
const S3_PARTS: [&str; 4] = ["s3", "filer", "volume", "master"];
/// Each part has a second port, this much higher.
const GRPC_OFFSET: u16 = 10_000;

/// A running server. It is stopped, and its data deleted, when this is dropped.
pub struct Server {
    /// Where it listens.
    pub address: SocketAddr,
    command: Box<dyn Fn() -> Command + Send + Sync>,
    child: Option<Child>,
    /// The directory of its programs.
    pub programs: PathBuf,
    directory: TempDir,
    /// The signal that stops it without waiting for clients.
    stop: Signal,
    /// Files that it creates outside its directory.
    litter: Vec<PathBuf>,
}

impl Server {
    /// Starts PostgreSQL with the database and superuser `postgres`, without a password. An error
    /// says why this machine cannot run it.
    pub fn postgres() -> Result<Self, String> {
        let initdb = find("initdb").ok_or("PostgreSQL is not installed")?;
        // The other programs are beside the real file, but not always beside a link to it.
        let initdb = fs::canonicalize(initdb).map_err(|why| why.to_string())?;
        let programs = initdb.parent().unwrap().to_owned();
        let directory = directory();
        give_to_postgres(directory.path())?;
        let data = directory.path().join("data");
        copy_empty_database(&programs, &data)?;
        Ok(Self::postgres_in(programs, directory))
    }

    fn postgres_in(programs: PathBuf, directory: TempDir) -> Self {
        let data = directory.path().join("data");
        let (address, own_programs) = (address(), programs.clone());
        let command = move || {
            let mut command = postgres::server(&own_programs, &data, address);
            // Without `fsync`, data survives a killed process, though not a power cut.
            command.args(["-c", "fsync=off"]);
            command
        };
        Self::start_first(address, programs, directory, command)
    }

    /// Starts NATS with JetStream. An error says why this machine cannot run it.
    pub fn nats() -> Result<Self, String> {
        let program = find("nats-server").ok_or("nats-server is not installed")?;
        let directory = directory();
        let (address, data) = (address(), directory.path().join("data"));
        let programs = program.parent().unwrap().to_owned();
        let command = move || {
            let mut command = Command::new(&program);
            command.args(["--addr", &address.ip().to_string(), "--port", &PORT.to_string()]);
            command.arg("--jetstream").arg("--store_dir").arg(&data);
            command
        };
        Ok(Self::start_first(address, programs, directory, command))
    }

    /// Starts SeaweedFS, which has the interface of S3. An error says why this machine cannot run
    /// it.
    pub fn s3() -> Result<Self, String> {
        let program = find("weed").ok_or("SeaweedFS (weed) is not installed")?;
        find("curl").ok_or("curl is not installed")?;
        let directory = directory();
        let data = directory.path().to_owned();
        let credentials = serde_json::json!([{ "accessKey": S3_KEY, "secretKey": S3_KEY }]);
        let users = serde_json::json!({
            "identities": [{ "name": "test", "credentials": credentials, "actions": ["Admin"] }]
        });
        fs::write(data.join("users.json"), users.to_string()).unwrap();
        let first = free_s3_ports();
        let programs = program.parent().unwrap().to_owned();
        let command = move || {
            let mut command = Command::new(&program);
            command
                .current_dir(&data)
                .args(["server", "-dir=.", "-s3", "-s3.config=users.json"]);
            command.args(["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
            command.args([
                "-master.peers=none",
                "-master.volumeSizeLimitMB=64",
                "-volume.max=100",
            ]);
            command.args(["-volume.minFreeSpace=0", "-s3.port.iceberg=0"]);
            command.args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
            command.args(
                (first..)
                    .zip(S3_PARTS)
                    .map(|(port, part)| format!("-{part}.port={port}")),
            );
            command
        };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, first));
        let mut server = Self::start_first(address, programs, directory, command);
        server.stop = Signal::KILL;
        let socket = |(port, part)| format!("/tmp/seaweedfs-{part}-grpc-{port}.sock").into();
        server.litter = (first + GRPC_OFFSET..).zip(S3_PARTS).map(socket).collect();
        Ok(server)
    }

    /// Creates a bucket in SeaweedFS. A locked one has Object Lock, and therefore versions.
    pub fn create_bucket(&self, name: &str, is_locked: bool) {
        let mut command = Command::new("curl");
        command
            .args([
                "--silent",
                "--show-error",
                "--fail",
                "--noproxy",
                "*",
                "--request",
                "PUT",
            ])
            .args(["--retry", "20", "--retry-delay", "1", "--retry-all-errors"])
            .args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user"])
            .arg(format!("{S3_KEY}:{S3_KEY}"))
            .arg(format!("http://{}/{name}", self.address));
        if is_locked {
            command.args(["--header", "x-amz-bucket-object-lock-enabled: true"]);
        }
        finish(&mut command).unwrap();
    }

    fn start_first(
        address: SocketAddr,
        programs: PathBuf,
        directory: TempDir,
        command: impl Fn() -> Command + Send + Sync + 'static,
    ) -> Self {
        let mut server = Self {
            address,
            command: Box::new(command),
            child: None,
            programs,
            directory,
            stop: Signal::INT,
            litter: Vec::new(),
        };
        server.start();
        server
    }

    /// Starts the server and waits until it accepts connections.
    pub fn start(&mut self) {
        let end = Instant::now() + ACCEPT_LIMIT;
        let log = self.directory.path().join("log");
        loop {
            // While processes of a killed PostgreSQL are left, a new one ends at once.
            let has_ended = self
                .child
                .as_mut()
                .is_none_or(|child| child.try_wait().unwrap().is_some());
            if has_ended {
                let output = fs::File::options().create(true).append(true).open(&log).unwrap();
                let mut command = (self.command)();
                command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(output);
                self.child = Some(command.spawn().unwrap());
            }
            std::thread::sleep(Duration::from_millis(100));
            if TcpStream::connect_timeout(&self.address, Duration::from_secs(1)).is_ok() {
                return;
            }
            assert!(
                Instant::now() < end,
                "no connection to {} within {ACCEPT_LIMIT:?}:\n{}",
                self.address,
                fs::read_to_string(&log).unwrap_or_default()
            );
        }
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Makes PostgreSQL offer TLS, and creates the user `app`, who needs it and a password.
    pub fn secure(&self, certificate: &str, key: &str, password: &str) -> Result<(), String> {
        let login = "hostssl all app all scram-sha-256\nhost all postgres all trust\n";
        self.write(&[
            ("server.crt", certificate),
            ("server.key", key),
            ("pg_hba.conf", login),
        ])?;
        let scram = "SET password_encryption = 'scram-sha-256'";
        self.sql(&format!("{scram}; CREATE ROLE app LOGIN PASSWORD '{password}'"))?;
        self.sql("ALTER SYSTEM SET ssl = on")?;
        self.sql("SELECT pg_reload_conf()")?;
        let end = Instant::now() + ACCEPT_LIMIT;
        while self.sql("SHOW ssl")? != ["on"] {
            assert!(Instant::now() < end, "PostgreSQL does not offer TLS");
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Restarts PostgreSQL with these files in its data directory.
    pub fn restart_with(&mut self, files: &[(&str, &str)]) -> Result<(), String> {
        self.stop();
        self.write(files)?;
        self.start();
        Ok(())
    }

    fn write(&self, files: &[(&str, &str)]) -> Result<(), String> {
        for (name, text) in files {
            let path = self.directory.path().join("data").join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            give_to_postgres(&path)?;
        }
        Ok(())
    }

    /// Stops the server without waiting for its clients.
    pub fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = kill_process(Pid::from_child(&child), self.stop);
            let _ = child.wait();
        }
    }

    /// Runs SQL with `psql`. Returns the rows as lines.
    pub fn sql(&self, text: &str) -> Result<Vec<String>, String> {
        let mut command = postgres::sql(&self.programs, self.address, text);
        command.arg("--quiet");
        Ok(finish(&mut command)?.lines().map(str::to_owned).collect())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
        for file in &self.litter {
            let _ = fs::remove_file(file);
        }
    }
}

fn address() -> SocketAddr {
    SocketAddr::from((fresh_address(), PORT))
}

/// The first of the ports for SeaweedFS. An address of its own would not separate it from others,
/// because it names sockets in `/tmp` after its ports. Outgoing connections get higher ones.
fn free_s3_ports() -> u16 {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let count = S3_PARTS.len() as u16;
    let random = || 10_000 + (uuid::Uuid::now_v7().as_u128() % 2_500) as u16 * count;
    let mut firsts = std::iter::repeat_with(random).take(100);
    let all_free =
        |first: &u16| (*first..first + count).all(|port| is_free(port) && is_free(port + GRPC_OFFSET));
    firsts.find(all_free).unwrap()
}

fn directory() -> TempDir {
    tempfile::Builder::new()
        .prefix("holdfast-e2e-server-")
        .tempdir()
        .unwrap()
}

/// The path of a program that is on the `PATH`, or where Debian puts servers.
fn find(program: &str) -> Option<PathBuf> {
    let paths = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&paths)
        .chain([PathBuf::from("/usr/sbin")])
        .chain(postgres::newest_debian_bin_dir())
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Makes `data` a new data directory of PostgreSQL. `initdb` takes several times as long as a copy,
/// so its result is kept beside the test program, for each installation and user.
fn copy_empty_database(programs: &Path, data: &Path) -> Result<(), String> {
    let failed = |why| format!("cannot keep an empty database: {why}");
    let mut hasher = DefaultHasher::new();
    let installed = fs::metadata(programs.join("postgres")).and_then(|program| program.modified());
    let initdb = format!("{:?}", postgres::create(programs, Path::new("")));
    (initdb, installed.map_err(failed)?, geteuid()).hash(&mut hasher);
    let kept = env::current_exe()
        .map_err(failed)?
        .with_file_name(format!("initdb-{:x}", hasher.finish()));
    let copy = |from: &Path, to: &Path| {
        finish(
            Command::new("cp")
                .args(["--archive", "--no-target-directory"])
                .args([from, to]),
        )
    };
    let lock = fs::File::create(kept.with_extension("lock")).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if kept.exists() {
        return copy(&kept, data).map(drop);
    }
    // The server's user may be unable to reach `kept`.
    finish(postgres::create(programs, data).arg("--no-sync"))?;
    let unfinished = kept.with_extension("part");
    copy(data, &unfinished)?;
    fs::rename(unfinished, kept).map_err(failed)
}

fn give_to_postgres(path: &Path) -> Result<(), String> {
    postgres::chown_to_server_user(path)
        .map_err(|why| format!("cannot change the owner of {}: {why}", path.display()))
}

/// Runs a command and returns its standard output.
fn finish(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|why| format!("{command:?}: {why}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("{command:?}: {}", errors.trim()))
}
