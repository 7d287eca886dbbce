//! The shop's services, which write throughout the move.
//!
//! In step `n`, the user `1000 + n` signs up, and the user `n` changes the password or leaves. So
//! for a thousand steps, no later write hides a lost one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};

use holdfast_client::{CallOptions, Client, ClientError, v1};
use holdfast_tests::cluster::LEADER_LIMIT;
use holdfast_tests::{api, eventually, pause};
use tokio::task::JoinHandle;
use tokio_postgres::NoTls;

use super::site::Site;

const FIRST_USERS: i64 = 1_000;

/// Swaps two addresses, and changes the other tables. Only `verify` judges these changes.
const STIR: &str = "DO $$ DECLARE one users; other users; BEGIN
    SELECT * INTO one FROM users WHERE id % 7 <> 0 AND id < 50 ORDER BY random() LIMIT 1;
    SELECT * INTO other FROM users WHERE id % 7 <> 0 AND id BETWEEN 950 AND 1000 ORDER BY random() LIMIT 1;
    UPDATE users SET email = NULL WHERE id = one.id;
    UPDATE users SET email = one.email, email_verified = NOT email_verified WHERE id = other.id;
    UPDATE users SET email = other.email, plan = md5(random()::text) WHERE id = one.id;
    DELETE FROM factors WHERE user_id = other.id;
    UPDATE factors SET user_id = other.id WHERE user_id = one.id;
    INSERT INTO factors VALUES (one.id, sha224(random()::text::bytea));
    UPDATE consents SET granted = NOT granted, decided_at = now() WHERE user_id = one.id;
END $$";

#[derive(Clone, Copy)]
enum Write {
    SignUp,
    FirstPassword,
    Password,
    Leave,
}

fn hash(user: i64, version: u8) -> String {
    format!("$pbkdf2-sha256$i=1000$c2FsdA${user:031}{version}")
}

pub(super) async fn connect(address: SocketAddr) -> tokio_postgres::Client {
    let url = format!("postgres://postgres@{address}/postgres?target_session_attrs=read-write");
    loop {
        if let Ok((client, connection)) = tokio_postgres::connect(&url, NoTls).await {
            tokio::spawn(connection);
            return client;
        }
        pause().await;
    }
}

pub(super) struct Writers {
    steps: Arc<AtomicI64>,
    must_stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Writers {
    pub(super) fn start(site: &Site) -> Self {
        let (steps, must_stop) = (Arc::<AtomicI64>::default(), Arc::<AtomicBool>::default());
        let (address, client) = (site.postgres.address, site.cluster.client());
        let (done, stop) = (steps.clone(), must_stop.clone());
        let task = tokio::spawn(async move {
            let mut db = connect(address).await;
            let mut uses_holdfast = false;
            for step in (1..).take_while(|_| !stop.load(SeqCst)) {
                let change = if step % 7 == 0 {
                    Write::Leave
                } else {
                    Write::Password
                };
                for (write, user) in [
                    (Write::SignUp, FIRST_USERS + step),
                    (Write::FirstPassword, FIRST_USERS + step),
                    (change, step),
                ] {
                    // A service keeps to one side until that refuses.
                    while !match uses_holdfast {
                        true => is_taken(Box::pin(to_holdfast(&client, write, user)).await),
                        false => to_source(&mut db, address, write, user).await,
                    } {
                        uses_holdfast = !uses_holdfast;
                        pause().await;
                    }
                }
                if !uses_holdfast && let Err(error) = db.batch_execute(STIR).await {
                    let state = error.code().map(|state| state.code());
                    assert!(matches!(state, Some("HF001" | "40P01")), "{error:?}");
                }
                done.store(step, SeqCst);
                pause().await;
            }
        });
        Writers {
            steps,
            must_stop,
            task,
        }
    }

    /// Waits until each kind of write was acknowledged again.
    pub(super) async fn go_on(&self) {
        let goal = self.steps.load(SeqCst) + 8;
        eventually("the writers go on", async || {
            assert!(!self.task.is_finished(), "a writer has failed");
            self.steps.load(SeqCst) >= goal
        })
        .await;
    }

    /// Returns the number of steps.
    pub(super) async fn stop(self) -> i64 {
        self.must_stop.store(true, SeqCst);
        self.task.await.unwrap();
        self.steps.load(SeqCst)
    }
}

/// Returns whether the source has taken the write.
async fn to_source(db: &mut tokio_postgres::Client, address: SocketAddr, write: Write, user: i64) -> bool {
    if db.is_closed() {
        *db = connect(address).await;
    }
    let (first, second) = (hash(user, 1), hash(user, 2));
    let sql = match write {
        Write::SignUp => {
            format!("INSERT INTO users (id, email) VALUES ({user}, 'new{user}@example.org')")
        }
        Write::FirstPassword => format!("UPDATE users SET password_hash = '{first}' WHERE id = {user}"),
        Write::Password => format!("UPDATE users SET password_hash = '{second}' WHERE id = {user}"),
        Write::Leave => format!("DELETE FROM users WHERE id = {user}"),
    };
    match db.execute(&sql, &[]).await {
        // A row that is still to be put back meets no fence. If it is lost, the writers get stuck.
        Ok(rows) => rows == 1,
        Err(error)
            if error
                .code()
                .is_some_and(|state| ["HF001", "40P01"].contains(&state.code())) =>
        {
            false
        }
        Err(error) => panic!("{sql}: {error:?}"),
    }
}

fn is_taken(written: Result<(), ClientError>) -> bool {
    written
        .inspect_err(|error| assert_eq!(error.reason, "REALM_MIRRORED", "{error:?}"))
        .is_ok()
}

async fn to_holdfast(client: &Client, write: Write, user: i64) -> Result<(), ClientError> {
    let (name, call) = (
        api::account_name(&user.to_string()),
        CallOptions::deadline(LEADER_LIMIT),
    );
    match write {
        Write::SignUp => {
            let request = api::create(&user.to_string(), &format!("new{user}@example.org"), "");
            client.create_account(request, &call).await.map(drop)
        }
        Write::Leave => {
            let request = v1::DeleteAccountRequest {
                name,
                ..Default::default()
            };
            client.delete_account(request, &call).await.map(drop)
        }
        Write::FirstPassword => {
            let request = v1::AddCredentialRequest {
                name,
                credential: Some(password(user, 1)),
                ..Default::default()
            };
            client.add_credential(request, &call).await.map(drop)
        }
        Write::Password => {
            let request = v1::ListCredentialsRequest {
                name: name.clone(),
                ..Default::default()
            };
            let mut all = client
                .list_credentials(request, &call)
                .await?
                .credentials
                .into_iter();
            let old = all
                .find(|one| matches!(one.value, Some(v1::credential::Value::PasswordHash(_))))
                .unwrap();
            let request = v1::ReplaceCredentialRequest {
                name,
                credential_id: old.credential_id,
                etag: old.etag,
                credential: Some(password(user, 2)),
                ..Default::default()
            };
            client.replace_credential(request, &call).await.map(drop)
        }
    }
}

fn password(user: i64, version: u8) -> v1::Credential {
    let hash = v1::PasswordHash {
        hash: hash(user, version),
    };
    v1::Credential {
        value: Some(v1::credential::Value::PasswordHash(hash)),
        ..Default::default()
    }
}

/// Both sides have exactly the users and passwords that these steps have left.
pub(super) async fn assert_all_written(site: &Site, steps: i64) {
    let (db, client) = (connect(site.postgres.address).await, site.cluster.client());
    let sql = "SELECT id, email, password_hash, '$pbkdf2-sha256$i=1000$c2FsdA$' || md5(id::text) FROM users ORDER BY id";
    let mut rows = db.query(sql, &[]).await.unwrap().into_iter();
    for user in 1..=FIRST_USERS + steps {
        if user <= steps && user % 7 == 0 {
            let found = client
                .get_account(api::get(&user.to_string()), &CallOptions::deadline(LEADER_LIMIT))
                .await;
            match found {
                Ok(found) => assert_eq!(found.account.unwrap().state(), v1::AccountState::PendingDeletion),
                Err(error) => assert_eq!(error.reason, "ACCOUNT_NOT_FOUND"),
            }
            continue;
        }
        let row = rows.next().unwrap();
        let expected = match user {
            _ if user <= steps => hash(user, 2),
            ..=FIRST_USERS => row.get(3),
            _ => hash(user, 1),
        };
        assert_eq!((row.get(0), row.get(2)), (user, expected.as_str()));
        assert_eq!(
            api::password_hashes(&client, row.get(1)).await,
            [expected],
            "user {user}"
        );
    }
    assert!(rows.next().is_none());
}
