//! The certificates, the issuer and the roles of a cluster with `tuning.tls`.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_bench::IssuerKey;
use holdfast_client::{TlsOptions, TokenSource};
use serde_json::json;

use super::command;
use crate::cluster::Site;
use crate::steps::job::Token;

const KEY: IssuerKey = IssuerKey(1);
/// A load ends if its first reads fail. Its warm-up must be a second longer than this.
const GOOD_AT_FIRST: Duration = Duration::from_secs(5);
/// What a command needs in the cluster's home.
pub(super) const VARIABLES: [(&str, &str); 3] = [
    ("HOLDFAST_TLS_CA", "ca.pem"),
    ("HOLDFAST_TLS_CERT", "bench.pem"),
    ("HOLDFAST_TLS_KEY", "bench.key"),
];

/// Makes the files once, and returns the settings that name them.
pub(super) fn settings(site: &Site) -> Result<String> {
    let keys = site.home.join("keys.json");
    if !keys.exists() {
        run(site, "cert create-ca")?;
        run(
            site,
            &format!("cert create-node {} --file node", site.layout.host),
        )?;
        run(site, "cert create-client bench")?;
        fs::write(&keys, IssuerKey::set(&[KEY]))?;
    }
    let [cert, key, ca] = ["node.pem", "node.key", "ca.pem"].map(|name| site.home.join(name));
    Ok(format!(
        "\n[tls]\ncert = {cert:?}\nkey = {key:?}\nca = {ca:?}\n\
         [[tls.issuers]]\nname = 'bench'\nissuer = 'bench'\naudience = 'holdfast'\nkeys_file = {keys:?}\n"
    ))
}

pub(super) fn give_roles(site: &Site) -> Result<()> {
    // This waits until the founding is complete.
    run(site, "account list")?;
    run(site, "access set bench=operator token:bench:load=operator *=")
}

fn run(site: &Site, words: &str) -> Result<()> {
    let output = command(site, words).output()?;
    ensure!(
        output.status.success(),
        "{words}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// A client with a token shows no certificate.
pub(super) fn tls(site: &Site, has_token: bool) -> Result<TlsOptions> {
    let read = |name| fs::read_to_string(site.home.join(name));
    Ok(TlsOptions {
        ca_pem: read("ca.pem")?,
        identity_pem: (!has_token).then_some((read("bench.pem")?, read("bench.key")?)),
        server_name: None,
    })
}

/// A token of about 1,100 bytes, like those of Kubernetes.
pub(super) fn token(kind: Token) -> TokenSource {
    let ids: Vec<_> = (0..17).map(|_| uuid::Uuid::now_v7()).collect();
    let claims = json!({ "iss": "bench", "aud": "holdfast", "sub": "load", "exp": u32::MAX, "ids": ids });
    let good = KEY.sign(&claims);
    let forged = IssuerKey(2).sign_with_header(&json!({ "alg": "EdDSA", "kid": "1" }), &claims);
    let began = Instant::now();
    TokenSource::supplier(move || match kind {
        Token::Forged if began.elapsed() > GOOD_AT_FIRST => Ok(forged.clone()),
        _ => Ok(good.clone()),
    })
}
