//! Certificates that are created, or that a command cannot use.

use super::*;

#[test]
fn a_file_without_a_certificate_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str, content: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let notes = path("notes.txt", "buy milk\n");
    let ca = path(
        "ca.pem",
        "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n",
    );
    for (options, words) in [
        (vec!["--tls-ca", &notes], "no certificate"),
        (
            vec!["--tls-ca", &ca, "--tls-cert", &notes, "--tls-key", &ca],
            "no certificate",
        ),
        (
            vec!["--tls-ca", &ca, "--tls-cert", &ca, "--tls-key", &notes],
            "no private key",
        ),
    ] {
        let output = holdfast(&[&["account", "get", "a"][..], &options].concat());
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 2, "{said}");
        assert!(said.contains("notes.txt") && said.contains(words), "{said}");
    }
}

#[test]
fn options_of_tls_need_each_other_wherever_they_stand() {
    for (line, words) in [
        (
            "--tls-server-name n account get a --tls-ca absent.pem",
            "absent.pem",
        ),
        ("--tls-server-name n account get a", "need --tls-ca"),
        ("account get a --tls-cert c --tls-key k", "need --tls-ca"),
        ("account get a --tls-ca a --tls-key k", "need each other"),
    ] {
        let output = holdfast(&[&line.split(' ').collect::<Vec<_>>()[..], &DEAD_ENDPOINTS].concat());
        let said = text(&output.stderr);
        assert!(exit_code(&output) != 0 && said.contains(words), "{line}: {said}");
    }
}

#[test]
fn the_key_of_another_certificate_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    for create in [&["create-ca"][..], &["create-client", "shop"]] {
        let directory = ["--dir", directory.path().to_str().unwrap()];
        let created = holdfast(&[&["cert"][..], create, &directory].concat());
        assert_eq!(exit_code(&created), 0, "{}", text(&created.stderr));
    }
    let (ca, cert) = (path("ca.pem"), path("shop.pem"));
    let get = |key: &str| {
        let key = path(key);
        let tls = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
        let get = ["account", "get", "a", "--timeout", "200ms"];
        holdfast(&[&get[..], &tls, &DEAD_ENDPOINTS].concat())
    };
    let wrong = get("ca.key");
    let said = text(&wrong.stderr);
    assert_eq!(exit_code(&wrong), 2, "{said}");
    assert!(
        said.contains("ca.key is the key of another certificate"),
        "{said}"
    );
    let right = get("shop.key");
    assert_eq!(exit_code(&right), 5, "{}", text(&right.stderr));
}

#[test]
fn certificates_are_created_once_and_only_from_sound_input() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().to_str().unwrap();
    let cert = |args: &[&str]| holdfast(&[&["cert"][..], args, &["--dir", dir]].concat());
    let fails = |args: &[&str], exit: i32, words: &str| {
        let output = cert(args);
        let message = text(&output.stderr);
        assert_eq!(exit_code(&output), exit, "{args:?}: {message}");
        assert!(message.contains(words), "{args:?}: {message}");
    };
    fails(&["create-node", "hf1.internal"], 2, "holdfast cert create-ca");
    fails(&["create-ca", "--valid", "soon"], 2, "soon");

    let created = cert(&["create-ca", "--valid", "400d"]);
    assert_eq!(exit_code(&created), 0, "{}", text(&created.stderr));
    assert!(text(&created.stdout).contains("\nca = \"/"));
    fails(&["create-ca"], 4, "ca.pem exists");

    let bad: [(&[&str], &str); 7] = [
        (&["create-node"], "HOST"),
        (&["create-node", "hf1:7100"], "leave out ports"),
        (&["create-node", "hf1", "--valid", "0d"], "more than 0"),
        (&["create-node", "hf1", "--valid", "500d"], "outlive"),
        (&["create-client", "node.holdfast.internal"], "only nodes"),
        (&["create-client", "the shop"], "form of a host name"),
        (
            &["create-client", "shop", "--ca-key", "no/such.key"],
            "no/such.key",
        ),
    ];
    for (args, words) in bad {
        fails(args, 2, words);
    }

    let created = cert(&["create-node", "hf1", "10.0.0.11"]);
    assert_eq!(exit_code(&created), 0, "{}", text(&created.stderr));
    let section = text(&created.stdout);
    for line in [
        "[tls]",
        "cert = \"",
        "key = \"",
        "ca = \"",
        "require_client_cert = true",
    ] {
        assert!(section.contains(line), "{section}");
    }
    let created = cert(&["create-client", "shop", "--output", "json"]);
    assert!(
        text(&created.stdout).contains("shop.key"),
        "{}",
        text(&created.stderr)
    );
    fails(&["create-client", "shop"], 4, "shop.pem exists");
    // The key of another certificate.
    let key = directory.path().join("shop.key");
    let other_key = ["create-client", "crm", "--ca-key", key.to_str().unwrap()];
    fails(&other_key, 2, "no certificate for the key");
    // A certificate that is not a CA.
    let shop = directory.path().join("shop.pem");
    let no_authority = [&other_key[..], &["--ca", shop.to_str().unwrap()]].concat();
    fails(&no_authority, 2, "not the certificate of a CA");

    for file in std::fs::read_dir(directory.path()).unwrap() {
        let mode = file.unwrap().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
