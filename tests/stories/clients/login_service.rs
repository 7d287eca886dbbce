//! The login service of `examples/login_service`. People use all of it while the leader is killed.
//! Those who come from another service keep their passwords.

use std::fs;
use std::process::Child;

use holdfast_tests::cluster::Cluster;
use holdfast_tests::{api, cli, eventually, skip};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::toolkit::{self, Recipe};
use super::{Crowd, addresses, kill_the_leader};

/// How many people use the service at the same time. Each login takes a processor a few tenths of a
/// second, because it hashes a password.
const PEOPLE: usize = 3;

/// The hash of `correct horse` with the salt and the iterations in Keycloak's export.
const KEYCLOAKS_HASH: &str = "8O4oPwCIo3eVcR8NxDHiyeamHoXBzL5iT9iGJj+ZOyU=";

/// The hash of `correct horse` in Auth0's export of password hashes.
const AUTH0_HASHES: &str = r#"{"_id":{"$oid":"64b7f0c2a9d1e30012ab34cd"},"email":"Mia.Berg@example.org","passwordHash":"$2b$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2"}"#;

/// The process of the service.
struct Service {
    process: Child,
    /// `host:port`.
    address: String,
}

impl Service {
    /// Declares the collections as the manual says, and starts the first process.
    async fn start(recipe: &Recipe, cluster: &Cluster) -> Self {
        let manual = include_str!("../../../docs/logins.md").lines();
        for command in manual.filter(|line| line.starts_with("holdfast collection set")) {
            let declared = cli::run(cluster, &command.split(' ').skip(1).collect::<Vec<_>>()).await;
            assert_eq!(declared.code, Some(0), "{}", declared.stderr);
        }
        Self::start_at(recipe, cluster, 7500).await
    }

    /// Starts a process, and waits until it accepts connections.
    async fn start_at(recipe: &Recipe, cluster: &Cluster, port: u16) -> Self {
        let address = format!("{}:{port}", cluster.address);
        let mut command = recipe.command();
        command
            .arg(format!("http://{address}"))
            .arg(format!("http://{}:7500", cluster.address))
            .env("HOLDFAST_ENDPOINTS", addresses(cluster));
        let service = Self {
            process: command.spawn().unwrap(),
            address,
        };
        eventually("the login service starts", async || {
            TcpStream::connect(&service.address).await.is_ok()
        })
        .await;
        service
    }

    /// Calls the service, and returns its answer, also if that is an error.
    async fn post(&self, name: &str, fields: &Value) -> Value {
        let body = fields.to_string();
        let request = format!(
            "POST /{name} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (_, answer) = response.split_once("\r\n\r\n").unwrap();
        serde_json::from_str(answer).unwrap()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_use_the_login_service_while_the_leader_is_killed() {
    const TEST: &str = "people_use_the_login_service_while_the_leader_is_killed";
    let (service, people) = match toolkit::login_service() {
        Ok(recipes) => recipes,
        Err(why) => return skip(TEST, &why),
    };
    let mut cluster = Cluster::start().await;
    let rules = [
        "realm",
        "update",
        "--login-failures-max",
        "3",
        "--login-lockout",
        "1h",
        "--add-search-index",
        "display_name",
    ];
    let changed = cli::run(&cluster, &rules).await;
    assert_eq!(changed.code, Some(0), "{}", changed.stderr);

    // The calls of one person go to both processes, which share nothing but the cluster.
    let first = Service::start(&service, &cluster).await;
    let second = Service::start_at(&service, &cluster, 7501).await;
    let both = format!("http://{},http://{}", first.address, second.address);
    let crowd = Crowd::start(&people, &both, PEOPLE);
    for _ in 0..2 {
        kill_the_leader(&mut cluster).await;
    }
    // A person for whom something goes wrong ends the process with an error.
    let counted = crowd.stop();
    println!("{counted}");
    assert!(counted["rounds"].as_u64() >= Some(2 * PEOPLE as u64), "{counted}");
}

/// Old links, people who return, imported hashes, second factors and passkeys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_login_service_lets_in_owners_and_nobody_else() {
    const TEST: &str = "the_login_service_lets_in_owners_and_nobody_else";
    let (service, cases) = match (toolkit::login_service(), toolkit::login_cases()) {
        (Ok((service, _)), Ok(cases)) => (service, cases),
        (Err(why), _) | (_, Err(why)) => return skip(TEST, &why),
    };
    let cluster = Cluster::single().await;
    let service = Service::start(&service, &cluster).await;
    let mut command = cases.command();
    command
        .arg(format!("http://{}", service.address))
        .env("HOLDFAST_ENDPOINTS", addresses(&cluster));
    let status = command.status().unwrap();
    assert!(status.success(), "a case has failed; see the output above");
}

/// Each export is imported with one command, and Auth0's password hashes with another. Cognito
/// exports no passwords, so its users choose new ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_from_other_services_log_in() {
    const TEST: &str = "people_from_other_services_log_in";
    let service = match toolkit::login_service() {
        Ok((service, _)) => service,
        Err(why) => return skip(TEST, &why),
    };
    let cluster = Cluster::single().await;
    let realm = include_str!("../import/exports/keycloak-realm.json")
        .replace("c3RhbmQtaW4gZm9yIGEgaGFzaA==", KEYCLOAKS_HASH);
    for (from, mode, export) in [
        ("auth0", "create", include_str!("../import/exports/auth0.ndjson")),
        ("auth0", "patch", AUTH0_HASHES),
        (
            "cognito",
            "create",
            include_str!("../import/exports/cognito.json"),
        ),
        (
            "firebase",
            "create",
            include_str!("../import/exports/firebase.json"),
        ),
        ("keycloak", "create", realm.as_str()),
    ] {
        let file = cluster.path().join(format!("{from}-{mode}.json"));
        fs::write(&file, export).unwrap();
        let import = ["import", "--from", from, "--mode", mode, file.to_str().unwrap()];
        let imported = cli::run(&cluster, &import).await;
        assert_eq!(imported.code, Some(0), "{from}: {}", imported.stderr);
    }

    let service = Service::start(&service, &cluster).await;
    let mia = json!({ "email": "mia.berg@example.org", "password": "correct horse" });
    let id = "realms/default/accounts/auth0|64b7f0c2a9d1e30012ab34cd";
    assert_eq!(service.post("log_in", &mia).await["account"], id);
    let tom = json!({ "email": "tom.k@example.org", "password": "correct horse" });
    let id = "realms/default/accounts/0b9f7a52-3c1d-4e8e-9f60-7d2c5b8a1e34";
    assert_eq!(service.post("log_in", &tom).await["account"], id);
    let hashes = api::password_hashes(&cluster.client(), "tom.k@example.org").await;
    assert!(hashes[0].starts_with("$scrypt$"), "the old hash was not replaced");
    assert_eq!(service.post("log_in", &tom).await["account"], id);

    let email = "yuki@example.org";
    let sent = service.post("sign_up", &json!({ "email": email })).await;
    let choice = json!({ "code": sent["code"], "password": "battery staple" });
    let stored = service.post("set_password", &choice).await;
    let yuki = json!({ "email": email, "password": "battery staple" });
    let id = "realms/default/accounts/5f0c8f1e-7f6e-4a53-9a43-0b8f6d1c2e11";
    assert_eq!(stored["account"], id, "{stored}");
    assert_eq!(service.post("log_in", &yuki).await["account"], id);
}
