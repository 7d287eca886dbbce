//! Authorization depends on a change's effects, not its method, and each change records who made
//! it.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::access_service_client::AccessServiceClient;
use holdfast_wire::v1::account_service_client::AccountServiceClient;
use holdfast_wire::v1::change_service_client::ChangeServiceClient;
use holdfast_wire::v1::credential_service_client::CredentialServiceClient;
use holdfast_wire::v1::identifier_service_client::IdentifierServiceClient;
use holdfast_wire::v1::lifecycle_service_client::LifecycleServiceClient;
use serde_json::json;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::common::imports::import_all;
use crate::common::json::Api;
use crate::common::secured::{Authority, PEER_NAME, TlsCluster};
use crate::common::{account_name, create, eventually, password_code_request, reason, request_id};

/// Three nodes with the accounts `ann` and `bob`. Each role has a caller that is named after it.
struct RoleCluster {
    authority: Authority,
    secured: TlsCluster,
}

fn context_with_reason(reason: &str) -> Option<v1::RequestContext> {
    Some(v1::RequestContext {
        actor: "operator".into(),
        reason: reason.into(),
        ..v1::RequestContext::default()
    })
}

/// The role that the caller lacks.
fn missing_role<T: std::fmt::Debug>(answer: Result<T, Status>) -> String {
    let status = answer.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
    ErrorView::of(&status).unwrap().metadata["missing_role"].clone()
}

impl RoleCluster {
    async fn new() -> Self {
        let authority = Authority::new();
        let secured = TlsCluster::started(&authority, &authority.sign(&[PEER_NAME, "localhost"])).await;
        let world = RoleCluster { authority, secured };
        for id in ["ann", "bob"] {
            let request = v1::CreateAccountRequest {
                account_id: id.into(),
                ..create(&format!("{id}@example.com"))
            };
            let accounts = AccountServiceClient::new(world.channel_of("operator"));
            eventually("the cluster serves", async || {
                accounts.clone().create_account(request.clone()).await.is_ok()
            })
            .await;
        }
        let admin = world.secured.cluster.configs[&1].listen_admin();
        let operator = world.authority.sign(&["operator"]);
        let mut access = AccessServiceClient::new(world.authority.channel(admin, Some(&operator)));
        let found = access.get_access(v1::GetAccessRequest::default()).await;
        let roles = [
            v1::Role::Operator,
            v1::Role::Support,
            v1::Role::Application,
            v1::Role::Login,
        ];
        let rules = roles.map(|role| v1::AccessRule {
            caller: role.as_str_name().trim_start_matches("ROLE_").to_lowercase(),
            roles: vec![role.into()],
        });
        let request = v1::UpdateAccessRequest {
            rules: rules.into(),
            etag: found.unwrap().into_inner().access.unwrap().etag,
            ..v1::UpdateAccessRequest::default()
        };
        access.update_access(request).await.unwrap();
        world
    }

    /// A connection of this caller to a follower, which forwards its changes.
    fn channel_of(&self, caller: &str) -> Channel {
        let cluster = &self.secured.cluster;
        let node = if cluster.leader() == Some(1) { 2 } else { 1 };
        let identity = self.authority.sign(&[caller]);
        self.authority
            .channel(cluster.configs[&node].listen_client(), Some(&identity))
    }

    fn lifecycle(&self, caller: &str) -> LifecycleServiceClient<Channel> {
        LifecycleServiceClient::new(self.channel_of(caller))
    }

    /// Merges `bob` into `ann`.
    async fn merge(&self, caller: &str) -> Result<(), Status> {
        let request = v1::MergeAccountsRequest {
            name: account_name("ann"),
            merged_account: account_name("bob"),
            request_id: request_id(),
            context: context_with_reason("Bob Lee called"),
            read_mask: None,
            keep_survivor_values: false,
        };
        self.lifecycle(caller).merge_accounts(request).await.map(drop)
    }

    async fn place_hold_on_ann(&self) {
        let request = v1::PlaceLegalHoldRequest {
            name: account_name("ann"),
            case_reference: "1".into(),
            request_id: request_id(),
            context: None,
            read_mask: None,
        };
        self.lifecycle("operator")
            .place_legal_hold(request)
            .await
            .unwrap();
    }

    async fn purge(&self, id: &str) -> Result<(), Status> {
        let request = v1::PurgeAccountRequest {
            name: account_name(id),
            request_id: request_id(),
            context: context_with_reason("request 17"),
            ..v1::PurgeAccountRequest::default()
        };
        self.lifecycle("operator").purge_account(request).await.map(drop)
    }

    /// Imports one account as the caller `application`.
    async fn import(&self, options: v1::ImportOptions, id: &str, account: v1::Account) -> Result<(), Status> {
        let item = v1::ImportItem {
            index: 1,
            account_id: id.into(),
            account: Some(account),
            credentials: Vec::new(),
            ..Default::default()
        };
        import_all(
            AccountServiceClient::new(self.channel_of("application")),
            options,
            vec![item],
        )
        .await
    }

    async fn last_change(&self, id: &str) -> v1::AccountChange {
        let request = v1::ListAccountChangesRequest {
            name: account_name(id),
            ..v1::ListAccountChangesRequest::default()
        };
        let history = ChangeServiceClient::new(self.channel_of("support"))
            .list_account_changes(request)
            .await;
        history.unwrap().into_inner().changes.remove(0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_login_service_opens_a_way_into_an_account() {
    let world = RoleCluster::new().await;
    let password = v1::credential::Value::PasswordHash(v1::PasswordHash {
        hash: fake_password_hash("known"),
    });
    let add = v1::AddCredentialRequest {
        name: account_name("bob"),
        credential: Some(v1::Credential {
            value: Some(password),
            ..v1::Credential::default()
        }),
        request_id: request_id(),
        context: None,
        account_etag: String::new(),
        kept_session: None,
        end_sessions: false,
    };
    CredentialServiceClient::new(world.channel_of("login"))
        .add_credential(add)
        .await
        .unwrap();
    for caller in ["support", "application"] {
        assert_eq!(missing_role(world.merge(caller).await), "login");
        let created = IdentifierServiceClient::new(world.channel_of(caller))
            .create_verification_code(password_code_request(&account_name("ann")))
            .await;
        assert_eq!(missing_role(created), "login");
    }
    assert_eq!(world.last_change("ann").await.revision, 1, "nothing has changed");
    world.merge("login").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operator_makes_a_hold() {
    let world = RoleCluster::new().await;
    let held = v1::Account {
        state: v1::AccountState::Active.into(),
        legal_holds: vec![v1::LegalHold {
            case_reference: "any".into(),
            actor: "legal".into(),
            create_time: Some(prost_types::Timestamp::default()),
        }],
        ..v1::Account::default()
    };
    let restore = v1::ImportOptions {
        restore: true,
        mode: v1::ImportMode::Create.into(),
        ..v1::ImportOptions::default()
    };
    assert_eq!(
        missing_role(world.import(restore, "carrier", held).await),
        "operator"
    );
    world.place_hold_on_ann().await;
    world.merge("support").await.unwrap();
    let undo = v1::UndoMergeRequest {
        name: account_name("bob"),
        request_id: request_id(),
        context: None,
        read_mask: None,
    };
    assert_eq!(
        missing_role(world.lifecycle("support").undo_merge(undo).await),
        "operator"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_keeps_the_values_for_operators() {
    let world = RoleCluster::new().await;
    world.place_hold_on_ann().await;
    let upsert = v1::ImportOptions {
        mode: v1::ImportMode::Upsert.into(),
        ..v1::ImportOptions::default()
    };
    world.import(upsert, "ann", v1::Account::default()).await.unwrap();
    assert_eq!(
        world.last_change("ann").await.fields,
        ["display_name", "identifiers"]
    );
    let held = |case: &str| v1::GetHeldAccountRequest {
        name: account_name("ann"),
        case_reference: case.into(),
        ..v1::GetHeldAccountRequest::default()
    };
    let kept = world.lifecycle("operator").get_held_account(held("1")).await;
    assert_eq!(
        kept.unwrap().into_inner().account.unwrap().identifiers[0].value,
        "ann@example.com"
    );
    assert_eq!(
        missing_role(world.lifecycle("support").get_held_account(held("1")).await),
        "operator"
    );
    let other = world.lifecycle("operator").get_held_account(held("2")).await;
    assert_eq!(reason(&other.unwrap_err()), "LEGAL_HOLD_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_has_the_caller_and_loses_the_reason_with_the_survivor() {
    let world = RoleCluster::new().await;
    world.merge("support").await.unwrap();
    let merged = world.last_change("bob").await;
    assert_eq!(
        merged.caller, "support",
        "the actor is only what the caller claims"
    );
    assert_eq!(merged.context.unwrap().reason, "Bob Lee called");
    let refused = world.purge("bob").await.unwrap_err();
    assert!(refused.message().contains("purge that account"), "{refused:?}");
    world.purge("ann").await.unwrap();
    assert_eq!(world.last_change("bob").await.context.unwrap().reason, "");
}

#[tokio::test(start_paused = true)]
async fn a_proof_for_one_mailbox_does_not_verify_another() {
    use serde_json::json;
    let cluster = crate::common::Cluster::started(1).await;
    let api = crate::common::json::Api::of(&cluster, 1);
    let email =
        |value: &str| json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": format!("{value}@example.com") });
    let mut own = email("jeß");
    own["verification"] = json!({ "state": "VERIFICATION_STATE_VERIFIED", "method": "link" });
    let new = json!({ "parent": "realms/default", "account": { "identifiers": [own] } });
    let name = api.ok("CreateAccount", new).await["account"]["name"].take();
    let code = api
        .ok(
            "CreateVerificationCode",
            json!({ "name": name, "identifier": email("jeß"), "method": "link" }),
        )
        .await["code"]
        .take();
    for (spelling, state) in [("Jeß", "VERIFIED"), ("jess", "UNVERIFIED")] {
        let replace = json!({ "oldIdentifier": email("jeß"), "newIdentifier": email(spelling) });
        let changed = api
            .ok(
                "ChangeIdentifiers",
                json!({ "name": name, "changes": [{ "replace": replace }] }),
            )
            .await;
        assert_eq!(
            changed["account"]["identifiers"][0]["verification"]["state"],
            format!("VERIFICATION_STATE_{state}")
        );
    }
    assert_eq!(
        api.fails("RedeemVerificationCode", json!({ "name": name, "code": code }))
            .await,
        "VERIFICATION_CODE_EXPIRED"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_ends_sessions_but_swaps_no_key_for_its_own() {
    let world = RoleCluster::new().await;
    let admin = world.secured.cluster.configs[&1].listen_admin();
    let [operator, login, application] = ["operator", "login", "application"].map(|caller| Api {
        client: world.channel_of(caller),
        admin: world
            .authority
            .channel(admin, Some(&world.authority.sign(&[caller]))),
    });
    let sessions = json!({ "web": { "sessions": true, "defaultTtl": "600s" } });
    operator.set_rule("realms/default", "collections", sessions).await;
    let (ann, item) = (account_name("ann"), |key| {
        format!("{}/collections/web/items/{key}", account_name("ann"))
    });
    let stamp = login.ok("GetLoginRecord", json!({ "name": ann })).await["sessionStamp"].take();
    let put = json!({ "name": item("a"), "json": "1", "sessionStamp": stamp });
    let writes = json!([{ "collection": "web", "key": "a", "take": true }, { "collection": "web", "key": "b", "json": "1" }]);
    for (verb, request) in [
        ("PutItem", put),
        ("Transact", json!({ "name": ann, "writes": writes })),
    ] {
        assert_eq!(application.fails(verb, request.clone()).await, "ROLE_MISSING");
        login.ok(verb, request).await;
    }
    let update = json!({ "name": item("b"), "json": "2", "ttl": "60s" });
    assert_eq!(
        application.fails("UpdateItem", update.clone()).await,
        "ROLE_MISSING"
    );

    // The right to write still does not let it choose a key.
    let roles = ["ROLE_APPLICATION", "ROLE_LOGIN"];
    let sessions = json!({ "web": { "sessions": true, "defaultTtl": "600s", "writeRoles": roles } });
    operator.set_rule("realms/default", "collections", sessions).await;
    let writes = json!([{ "collection": "web", "key": "b", "take": true }, { "collection": "web", "key": "c", "json": "1" }]);
    let put = json!({ "name": item("c"), "json": "1", "sessionStamp": stamp });
    for (verb, request) in [
        ("PutItem", put),
        ("Transact", json!({ "name": ann, "writes": writes })),
    ] {
        assert_eq!(application.fails(verb, request).await, "ROLE_MISSING");
    }
    application.ok("UpdateItem", update).await;
    application.ok("DeleteItem", json!({ "name": item("b") })).await;
    application.ok("EndSessions", json!({ "name": ann })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_only_reads_sessions_can_slide_them_and_nothing_else() {
    let world = RoleCluster::new().await;
    let admin = world.secured.cluster.configs[&1].listen_admin();
    let [operator, login, application, support] =
        ["operator", "login", "application", "support"].map(|caller| Api {
            client: world.channel_of(caller),
            admin: world
                .authority
                .channel(admin, Some(&world.authority.sign(&[caller]))),
        });
    let (realm, ann) = ("realms/default", account_name("ann"));
    let web = json!({ "sessions": true, "defaultTtl": "600s", "writeRoles": ["ROLE_LOGIN"] });
    operator
        .set_rule(realm, "collections", json!({ "web": web }))
        .await;
    let (parent, stamp) = (
        format!("{ann}/collections/web"),
        login.ok("GetLoginRecord", json!({ "name": ann })).await["sessionStamp"].take(),
    );
    let item = format!("{parent}/items/a");
    login
        .ok(
            "PutItem",
            json!({ "name": item, "json": "1", "sessionStamp": stamp }),
        )
        .await;
    let check = application
        .ok(
            "LookupItem",
            json!({ "parent": realm, "collection": "web", "key": "a" }),
        )
        .await;
    let slide = json!({ "name": item, "etag": check["item"]["etag"], "checkTime": check["checkTime"] });
    application.ok("SlideSession", slide.clone()).await;
    let rules = json!({ "parent": realm, "collection": "web" });
    assert_eq!(
        application.ok("GetCollection", rules.clone()).await["collection"]["sessions"],
        true
    );
    for (caller, verb, request) in [
        (&application, "UpdateItem", json!({ "name": item, "json": "2" })),
        (
            &application,
            "RotateSession",
            json!({ "name": item, "newKey": "b" }),
        ),
        (
            &application,
            "EndSession",
            json!({ "parent": parent, "sessionId": check["item"]["session"]["id"] }),
        ),
        (&support, "SlideSession", slide),
        (&support, "GetCollection", rules),
    ] {
        assert_eq!(caller.fails(verb, request).await, "ROLE_MISSING", "{verb}");
    }
    for (has_values, value) in [(false, json!(null)), (true, json!("1"))] {
        let request = json!({ "name": ann, "includeSessionValues": has_values });
        let export = operator
            .stream("PrivacyService/ExportPersonalData", &[request], 10)
            .await
            .unwrap();
        let item = &export.last().unwrap()["items"][0];
        assert_eq!(
            (&item["name"], &item["json"]),
            (&json!(format!("{parent}/items/")), &value)
        );
    }
}
