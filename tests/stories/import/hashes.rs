//! Hashes that real libraries have made go through an import, and the sample module checks what the
//! node returns.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use holdfast_tests::cluster::Cluster;
use holdfast_tests::{api, cli, skip};
use serde_json::{Map, Value, json};

use crate::clients::{python_with, run};

const PACKAGES: [&str; 6] = [
    "argon2-cffi",
    "bcrypt",
    "cryptography",
    "django",
    "passlib",
    "werkzeug",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_imported_hash_can_be_checked() {
    let python = match python_with("python-hashes", &PACKAGES) {
        Ok(python) => python,
        Err(why) => return skip("every_imported_hash_can_be_checked", &why),
    };
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let script = |step: &str| {
        let mut command = Command::new(&python);
        command
            .arg("-B")
            .arg(tests.join("stories/import/hashes.py"))
            .arg(step);
        command.env("PYTHONPATH", tests.join("../examples/login_service"));
        command
    };
    let directory = tempfile::tempdir().unwrap();
    let files = run(script("make").arg(directory.path())).unwrap();
    let files: Vec<Map<String, Value>> = serde_json::from_str(&files).unwrap();

    let cluster = Cluster::single().await;
    let client = cluster.client();
    let mut stored = Map::new();
    for file in &files {
        let texts = |name: &str| {
            file[name]
                .as_array()
                .unwrap()
                .iter()
                .map(|text| text.as_str().unwrap())
        };
        let import: Vec<&str> = ["import", "--output", "json"]
            .into_iter()
            .chain(texts("arguments"))
            .collect();
        let done = cli::run(&cluster, &import).await.json();
        assert_eq!(done["changed"], Value::Null, "every form is listed: {done}");
        for email in texts("emails") {
            let hashes = api::password_hashes(&client, email).await;
            assert_eq!(hashes.len(), 1, "{email}");
            stored.insert(email.to_owned(), json!(hashes[0]));
        }
    }
    assert!(stored.len() > 50, "{}", stored.len());

    let path = directory.path().join("stored.json");
    fs::write(&path, Value::from(stored).to_string()).unwrap();
    let wrong = run(script("check").stdin(File::open(path).unwrap())).unwrap();
    assert_eq!(wrong.trim(), "[]");
}
