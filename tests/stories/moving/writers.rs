//! An application's services, which write throughout the move.
//!
//! In step `n`, the user `1000 + n` signs up, and the user `n` changes the password, is banned or
//! leaves. So for a thousand steps, no later write hides a lost one.

use std::collections::BTreeMap;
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

/// How an application keeps its users. In its SQL, `{id}` and `{hash}` are a user's, and `{n}` is
/// the user's number.
pub(super) struct Schema {
    pub(super) id: fn(i64) -> String,
    /// A user's first, second or third hash.
    pub(super) hash: fn(i64, u8) -> String,
    /// Whether each user has the name `user{n}`.
    pub(super) has_usernames: bool,
    pub(super) sign_up: &'static str,
    pub(super) set_password: &'static str,
    pub(super) ban: &'static str,
    pub(super) leave: &'static str,
    /// Other changes.
    pub(super) stir: &'static str,
    /// The ID, email and hash of each user, and whether the user is banned.
    pub(super) users: &'static str,
}

pub(super) const SHOP: Schema = Schema {
    id: |user| user.to_string(),
    hash: |user, version| format!("$pbkdf2-sha256$i=1000$c2FsdA${user:031}{version}"),
    has_usernames: false,
    sign_up: "INSERT INTO users (id, email) VALUES ({id}, 'new{n}@example.org')",
    set_password: "UPDATE users SET password_hash = '{hash}' WHERE id = {id}",
    ban: "UPDATE users SET banned = true WHERE id = {id}",
    leave: "DELETE FROM users WHERE id = {id}",
    stir: STIR,
    users: "SELECT id::text, email, password_hash, banned FROM users",
};

#[derive(Clone, Copy, PartialEq)]
enum Write {
    SignUp,
    FirstPassword,
    Password,
    Ban,
    Leave,
}

/// What happens to an old user.
fn change_of(user: i64) -> Write {
    match user % 7 {
        0 => Write::Leave,
        3 => Write::Ban,
        _ => Write::Password,
    }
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
    task: JoinHandle<Rows>,
}

impl Writers {
    pub(super) fn start(site: &Site, schema: &'static Schema) -> Self {
        let (steps, must_stop) = (Arc::<AtomicI64>::default(), Arc::<AtomicBool>::default());
        let (address, client) = (site.postgres.address, site.cluster.client());
        let (done, stop) = (steps.clone(), must_stop.clone());
        let task = tokio::spawn(async move {
            let mut db = connect(address).await;
            let (first, mut uses_holdfast) = (rows(&db, schema).await, false);
            for step in (1..).take_while(|_| !stop.load(SeqCst)) {
                for (write, user) in [
                    (Write::SignUp, FIRST_USERS + step),
                    (Write::FirstPassword, FIRST_USERS + step),
                    (change_of(step), step),
                ] {
                    // A service keeps to one side until that refuses.
                    while !match uses_holdfast {
                        true => is_taken(Box::pin(to_holdfast(&client, schema, write, user)).await),
                        false => to_source(&mut db, address, schema, write, user).await,
                    } {
                        uses_holdfast = !uses_holdfast;
                        pause().await;
                    }
                }
                if !uses_holdfast && let Err(error) = db.batch_execute(schema.stir).await {
                    let state = error.code().map(|state| state.code());
                    assert!(matches!(state, Some("HF001" | "40P01")), "{error:?}");
                }
                done.store(step, SeqCst);
                pause().await;
            }
            first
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

    pub(super) async fn stop(self) -> Written {
        self.must_stop.store(true, SeqCst);
        Written {
            first: self.task.await.unwrap(),
            steps: self.steps.load(SeqCst),
        }
    }
}

/// The users before the first step, and the number of steps.
pub(super) struct Written {
    first: Rows,
    steps: i64,
}

/// By ID: the email, the hash, and whether the user is banned.
type Rows = BTreeMap<String, (String, String, bool)>;

async fn rows(db: &tokio_postgres::Client, schema: &Schema) -> Rows {
    let rows = db.query(schema.users, &[]).await.unwrap().into_iter();
    rows.map(|row| (row.get(0), (row.get(1), row.get(2), row.get(3))))
        .collect()
}

/// Returns whether the source has taken the write.
async fn to_source(
    db: &mut tokio_postgres::Client,
    address: SocketAddr,
    schema: &Schema,
    write: Write,
    user: i64,
) -> bool {
    if db.is_closed() {
        *db = connect(address).await;
    }
    let (sql, version) = match write {
        Write::SignUp => (schema.sign_up, 0),
        Write::FirstPassword => (schema.set_password, 1),
        Write::Password => (schema.set_password, 2),
        Write::Ban => (schema.ban, 0),
        Write::Leave => (schema.leave, 0),
    };
    let sql = sql
        .replace("{id}", &(schema.id)(user))
        .replace("{n}", &user.to_string());
    let sql = sql.replace("{hash}", &(schema.hash)(user, version));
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

async fn to_holdfast(client: &Client, schema: &Schema, write: Write, user: i64) -> Result<(), ClientError> {
    let (name, call) = (
        api::account_name(&(schema.id)(user)),
        CallOptions::deadline(LEADER_LIMIT),
    );
    match write {
        Write::SignUp => {
            let mut request = api::create(&(schema.id)(user), &format!("new{user}@example.org"), "");
            let name = api::identifier(v1::IdentifierKind::Username, &format!("user{user}"));
            let identifiers = &mut request.account.as_mut().unwrap().identifiers;
            identifiers.extend(schema.has_usernames.then_some(name));
            client.create_account(request, &call).await.map(drop)
        }
        Write::Ban => {
            let request = v1::AddRestrictionRequest {
                name,
                code: "banned".to_owned(),
                ..Default::default()
            };
            client.add_restriction(request, &call).await.map(drop)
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
                credential: Some(password((schema.hash)(user, 1))),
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
                credential: Some(password((schema.hash)(user, 2))),
                ..Default::default()
            };
            client.replace_credential(request, &call).await.map(drop)
        }
    }
}

fn password(hash: String) -> v1::Credential {
    let hash = v1::PasswordHash { hash };
    v1::Credential {
        value: Some(v1::credential::Value::PasswordHash(hash)),
        ..Default::default()
    }
}

/// Both sides have exactly the users, passwords and bans that the steps have left.
pub(super) async fn assert_all_written(site: &Site, schema: &Schema, written: Written) {
    let (db, client) = (connect(site.postgres.address).await, site.cluster.client());
    let (mut rows, call) = (rows(&db, schema).await, CallOptions::deadline(LEADER_LIMIT));
    for user in 1..=FIRST_USERS + written.steps {
        let (id, change) = (
            (schema.id)(user),
            (user <= written.steps).then(|| change_of(user)),
        );
        let state = match client.get_account(api::get(&id), &call).await {
            Ok(found) => found.account.unwrap().state(),
            Err(error) if error.reason == "ACCOUNT_NOT_FOUND" => v1::AccountState::PendingDeletion,
            Err(error) => panic!("{error:?}"),
        };
        if change == Some(Write::Leave) {
            assert_eq!(state, v1::AccountState::PendingDeletion, "user {user}");
            continue;
        }
        let first = written.first.get(&id);
        let hash = match change {
            Some(Write::Password) => (schema.hash)(user, 2),
            _ => first.map_or_else(|| (schema.hash)(user, 1), |first| first.1.clone()),
        };
        let is_banned = change == Some(Write::Ban) || first.is_some_and(|first| first.2);
        let row = rows.remove(&id).unwrap();
        assert_eq!((&row.1, row.2), (&hash, is_banned), "user {user}");
        assert_eq!(state == v1::AccountState::Suspended, is_banned, "user {user}");
        // The login record of a banned user has no credentials.
        if !is_banned {
            assert_eq!(api::password_hashes(&client, &row.0).await, [hash], "user {user}");
        }
    }
    assert_eq!(rows, Rows::new());
}
