//! Authorization and the audit log, on in-process nodes whose callers have certificates.

mod batches;
mod certificates;
mod evidence;
mod tokens;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_node::Config;
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use holdfast_wire::v1::Role::{Application, Login, Operator, Pipeline, Reader, Support};
use holdfast_wire::v1::access_service_client::AccessServiceClient;
use holdfast_wire::v1::account_service_client::AccountServiceClient;
use holdfast_wire::v1::change_service_client::ChangeServiceClient;
use holdfast_wire::v1::cluster_service_client::ClusterServiceClient;
use holdfast_wire::v1::credential_service_client::CredentialServiceClient;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::common::secured::{Authority, PEER_NAME, TlsCluster};
use crate::common::{create, eventually, import, import_one, reason, request_id};

/// The names of the callers. Each has a certificate with its name below `.example`.
const CALLERS: [&str; 7] = ["ops", "shop", "door", "lake", "desk", "crm", "stranger"];

/// Three nodes with one account, and callers with certificates.
struct AccessCluster {
    authority: Authority,
    secured: TlsCluster,
    identities: BTreeMap<&'static str, (String, String)>,
    /// The name of the account.
    account: String,
}

impl AccessCluster {
    async fn new() -> Self {
        AccessCluster::with_config(|_| {}).await
    }

    async fn with_config(change: impl Fn(&mut Config)) -> Self {
        let authority = Authority::new();
        let node = authority.sign(&[PEER_NAME, "localhost"]);
        let identity = |caller| (caller, authority.sign(&[&format!("{caller}.example")]));
        let mut world = AccessCluster {
            secured: TlsCluster::started_with(&authority, &node, change).await,
            identities: CALLERS.map(identity).into(),
            authority,
            account: String::new(),
        };
        let request = create("ann@example.com");
        eventually("the cluster serves", || async {
            let created = world.accounts(1, "shop").create_account(request.clone()).await;
            created.is_ok()
        })
        .await;
        let created = world.accounts(1, "shop").create_account(request).await;
        world.account = created.unwrap().into_inner().account.unwrap().name;
        world
    }

    fn client_port(&self, node: u64, caller: &str) -> Channel {
        let address = self.secured.cluster.configs[&node].listen_client();
        self.authority.channel(address, Some(&self.identities[caller]))
    }

    fn admin_port(&self, node: u64, caller: &str) -> Channel {
        let address = self.secured.cluster.configs[&node].listen_admin();
        self.authority.channel(address, Some(&self.identities[caller]))
    }

    fn accounts(&self, node: u64, caller: &str) -> AccountServiceClient<Channel> {
        AccountServiceClient::new(self.client_port(node, caller))
    }

    fn access(&self, node: u64, caller: &str) -> AccessServiceClient<Channel> {
        AccessServiceClient::new(self.admin_port(node, caller))
    }

    async fn get(&self, node: u64, caller: &str) -> Result<Response<v1::GetAccountResponse>, Status> {
        let request = v1::GetAccountRequest {
            name: self.account.clone(),
            ..v1::GetAccountRequest::default()
        };
        self.accounts(node, caller).get_account(request).await
    }

    /// Reads the credentials of the account, as for a login.
    async fn log_in(&self, node: u64, caller: &str) -> Result<(), Status> {
        let request = v1::GetLoginRecordRequest {
            parent: "realms/default".into(),
            identifier: "ann@example.com".into(),
            credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
            ..v1::GetLoginRecordRequest::default()
        };
        let mut credentials = CredentialServiceClient::new(self.client_port(node, caller));
        credentials.get_login_record(request).await.map(drop)
    }

    /// Sets the roles of callers.
    async fn set_roles(&self, caller: &str, rules: &[(&str, &[v1::Role])]) -> Result<v1::Access, Status> {
        let found = self
            .access(1, caller)
            .get_access(v1::GetAccessRequest::default())
            .await?;
        let rules = rules.iter().map(|(caller, roles)| v1::AccessRule {
            caller: format!("{caller}.example"),
            roles: roles.iter().map(|role| (*role).into()).collect(),
        });
        let request = v1::UpdateAccessRequest {
            rules: rules.collect(),
            etag: found.into_inner().access.unwrap().etag,
            context: context_with_reason("as agreed"),
            ..v1::UpdateAccessRequest::default()
        };
        let updated = self.access(2, caller).update_access(request).await?;
        Ok(updated.into_inner().access.unwrap())
    }

    /// A cluster with the usual access rules. The caller `stranger` has no role.
    async fn with_rules() -> Self {
        AccessCluster::with_rules_and_config(|_| {}).await
    }

    /// Like `with_rules`, after `change` has edited each node's settings.
    async fn with_rules_and_config(change: fn(&mut Config)) -> Self {
        let world = AccessCluster::with_config(change).await;
        let rules: [(&str, &[v1::Role]); 6] = [
            ("desk", &[Support]),
            ("crm", &[Reader]),
            ("ops", &[Operator]),
            ("shop", &[Application]),
            ("door", &[Login]),
            ("lake", &[Pipeline]),
        ];
        world.set_roles("ops", &rules).await.unwrap();
        world
    }

    /// The whole audit log, one record per page.
    async fn audit_log(&self) -> Vec<v1::AuditRecord> {
        let mut request = v1::ListAuditRecordsRequest {
            page_size: 1,
            ..v1::ListAuditRecordsRequest::default()
        };
        let mut records = Vec::new();
        loop {
            let page = self.access(3, "ops").list_audit_records(request.clone()).await;
            let page = page.unwrap().into_inner();
            records.extend(page.records);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return records;
            }
        }
    }
}

fn context_with_reason(reason: &str) -> Option<v1::RequestContext> {
    Some(v1::RequestContext {
        actor: "ann".into(),
        reason: reason.into(),
        ..v1::RequestContext::default()
    })
}

/// The role that a refused caller lacks.
fn missing_role(refusal: &Status) -> String {
    let view = ErrorView::of(refusal).unwrap();
    assert_eq!(
        (refusal.code(), view.reason.as_str(), view.retry_after),
        (Code::PermissionDenied, "ROLE_MISSING", None)
    );
    view.metadata["missing_role"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_decide_from_the_first_rule_on() {
    let world = AccessCluster::new().await;
    let request = v1::GetCallerRequest::default();
    let caller = world.access(2, "shop").get_caller(request.clone()).await;
    let caller = caller.unwrap().into_inner();
    assert_eq!(
        (caller.name.as_str(), caller.certified, caller.enforced),
        ("shop.example", true, false)
    );
    world.log_in(1, "stranger").await.unwrap();
    let log = v1::ListAuditRecordsRequest::default();
    let log = world.access(2, "shop").list_audit_records(log).await;
    // A new cluster stores the audit log at once: no earlier release has to read it.
    assert!(log.unwrap().into_inner().stores_records);

    let rules: [(&str, &[v1::Role]); 2] = [("ops", &[Operator]), ("shop", &[Application])];
    // The first rule must make its caller an operator. So a mistyped name locks out no operator.
    let refusal = world.set_roles("shop", &rules).await.unwrap_err();
    assert_eq!(
        (refusal.code(), reason(&refusal).as_str()),
        (Code::FailedPrecondition, "OPERATOR_NEEDED")
    );
    world.set_roles("ops", &rules).await.unwrap();
    // All nodes know the rules at once.
    for node in 1..=3 {
        world.get(node, "shop").await.unwrap();
        let refusal = world.get(node, "stranger").await.unwrap_err();
        assert_eq!(missing_role(&refusal), "reader");
        let refusal = world.log_in(node, "shop").await.unwrap_err();
        assert_eq!(missing_role(&refusal), "login");
        let write = create("bob@example.com");
        let refusal = world.accounts(node, "stranger").create_account(write).await;
        assert_eq!(missing_role(&refusal.unwrap_err()), "application");
        let drain = v1::DrainRequest::default();
        let mut cluster = ClusterServiceClient::new(world.admin_port(node, "shop"));
        let refusal = cluster.drain(drain).await.unwrap_err();
        assert_eq!(missing_role(&refusal), "operator");
        let caller = world.access(node, "stranger").get_caller(request.clone()).await;
        let caller = caller.unwrap().into_inner();
        assert!(caller.enforced && caller.roles.is_empty());
    }
    // A new role applies immediately, also on nodes that have just refused the caller.
    world.set_roles("ops", &[("stranger", &[Reader])]).await.unwrap();
    for node in 1..=3 {
        world.get(node, "stranger").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_cannot_lock_out_the_last_one() {
    let world = AccessCluster::with_rules().await;
    for without in [&[][..], &[Reader]] {
        let refusal = world.set_roles("ops", &[("ops", without)]).await.unwrap_err();
        assert_eq!(reason(&refusal), "OPERATOR_NEEDED");
    }
    // Another operator can remove the role.
    world.set_roles("ops", &[("door", &[Operator])]).await.unwrap();
    world.set_roles("door", &[("ops", &[])]).await.unwrap();
    let refusal = world.set_roles("ops", &[("ops", &[Operator])]).await.unwrap_err();
    assert_eq!(missing_role(&refusal), "operator");

    let stale = v1::UpdateAccessRequest {
        remove_all: true,
        etag: "1".into(),
        ..v1::UpdateAccessRequest::default()
    };
    let refusal = world.access(1, "door").update_access(stale.clone()).await;
    let refusal = refusal.unwrap_err();
    assert_eq!(reason(&refusal), "ETAG_MISMATCH");
    let etag = ErrorView::of(&refusal).unwrap().metadata["current_etag"].clone();
    let remove = v1::UpdateAccessRequest { etag, ..stale };
    world.access(1, "door").update_access(remove).await.unwrap();
    world.get(3, "stranger").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_caller_loses_the_role() {
    let world = AccessCluster::with_rules().await;
    let mut changes = ChangeServiceClient::new(world.client_port(2, "lake"));
    let request = v1::WatchAccountsRequest {
        parent: "realms/default".into(),
        ..v1::WatchAccountsRequest::default()
    };
    let mut stream = changes.watch_accounts(request).await.unwrap().into_inner();
    assert!(stream.message().await.unwrap().is_some());
    world.set_roles("ops", &[("lake", &[Reader])]).await.unwrap();
    let ended = async {
        loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("the stream has ended without an error"),
                Err(status) => return status,
            }
        }
    };
    let ended = tokio::time::timeout(Duration::from_secs(10), ended)
        .await
        .unwrap();
    assert_eq!(missing_role(&ended), "pipeline");
}

/// The credentials of an account with a password.
fn password_credentials() -> Vec<v1::Credential> {
    let hash = fake_password_hash("password");
    vec![v1::Credential {
        value: Some(v1::credential::Value::PasswordHash(v1::PasswordHash { hash })),
        ..v1::Credential::default()
    }]
}

/// An application may import accounts, but not their passwords.
#[tokio::test(flavor = "multi_thread")]
async fn an_import_needs_the_role_for_credentials_only_if_it_has_some() {
    let world = AccessCluster::with_rules().await;
    let import = |node, caller, credentials| {
        let item = v1::ImportItem {
            index: 1,
            account: Some(v1::Account::default()),
            credentials,
            ..v1::ImportItem::default()
        };
        let accounts = world.accounts(node, caller);
        import_one(accounts, request_id(), v1::ImportMode::Create, item)
    };
    for node in 1..=3 {
        for (caller, credentials) in [("shop", Vec::new()), ("door", password_credentials())] {
            let imported = import(node, caller, credentials).await.unwrap();
            assert_eq!(imported.action(), v1::ImportAction::Created, "{imported:?}");
        }
        let refusal = import(node, "shop", password_credentials()).await.unwrap_err();
        assert_eq!(missing_role(&refusal), "login");
    }
    eventually("the refusals are in the audit log", || async {
        let records = world.audit_log().await;
        let mut refusals = records.iter().filter(|one| one.kind() == v1::AuditKind::Refusal);
        refusals.any(|refusal| refusal.method.ends_with("/ImportAccounts"))
    })
    .await;
}

/// The import can be resumed once its caller has the role. Until then, no later item of the same
/// account may take effect.
#[tokio::test(flavor = "multi_thread")]
async fn no_item_overtakes_one_whose_credentials_were_refused() {
    let world = AccessCluster::with_rules().await;
    let item = |index, credentials| v1::ImportItem {
        index,
        account_id: "cleo".into(),
        account: Some(v1::Account::default()),
        credentials,
        ..Default::default()
    };
    let items = vec![item(1, password_credentials()), item(2, Vec::new())];
    let accounts = world.accounts(2, "shop");
    let refusal = import(accounts, request_id(), v1::ImportMode::Upsert, items).await;
    assert_eq!(missing_role(&refusal.unwrap_err()), "login");
    let request = v1::GetAccountRequest {
        name: "realms/default/accounts/cleo".into(),
        ..v1::GetAccountRequest::default()
    };
    let unknown = world.accounts(2, "shop").get_account(request).await;
    assert_eq!(reason(&unknown.unwrap_err()), "ACCOUNT_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_has_who_did_what_and_why() {
    let world = AccessCluster::with_rules().await;
    let flush = v1::TriggerSnapshotRequest {
        context: context_with_reason("before the upgrade"),
    };
    let mut cluster = ClusterServiceClient::new(world.admin_port(3, "ops"));
    cluster.trigger_snapshot(flush).await.unwrap();
    let export = v1::ExportAccountsRequest {
        parent: "realms/default".into(),
        context: context_with_reason("monthly report"),
        ..v1::ExportAccountsRequest::default()
    };
    world.accounts(2, "lake").export_accounts(export).await.unwrap();
    world.log_in(1, "door").await.unwrap();
    for _ in 0..20 {
        world.get(2, "stranger").await.unwrap_err();
    }

    eventually("all calls are in the audit log", || async {
        let records = world.audit_log().await;
        let refusals = records
            .iter()
            .filter(|record| record.kind() == v1::AuditKind::Refusal);
        refusals.map(|refusal| refusal.count).sum::<u32>() >= 20
            && records.iter().any(|record| !record.account.is_empty())
    })
    .await;
    let records = world.audit_log().await;
    let of = |kind: v1::AuditKind, method: &str| {
        let mut found = records.iter().filter(|record| record.kind() == kind);
        let found = found.find(|record| record.method.ends_with(method));
        found.unwrap_or_else(|| panic!("{method} is missing in {records:?}"))
    };
    let why = |record: &v1::AuditRecord| {
        let context = record.context.clone().unwrap();
        (record.caller.clone(), context.actor, context.reason)
    };
    let said = |caller: &str, actor: &str, reason: &str| {
        let [caller, actor, reason] = [caller, actor, reason].map(str::to_owned);
        (caller, actor, reason)
    };

    let rules = of(v1::AuditKind::Act, "/UpdateAccess");
    assert_eq!(why(rules), said("ops.example", "ann", "as agreed"));
    assert!(rules.request.contains("shop.example"), "{rules:?}");
    assert!(rules.caller_address.starts_with("127."), "{rules:?}");
    let flush = of(v1::AuditKind::Act, "/TriggerSnapshot");
    assert_eq!(why(flush), said("ops.example", "ann", "before the upgrade"));
    assert_eq!((flush.node_id, flush.error.as_str()), (3, ""));
    let export = of(v1::AuditKind::Export, "/ExportAccounts");
    assert_eq!(why(export), said("lake.example", "ann", "monthly report"));
    let login = of(v1::AuditKind::CredentialRead, "/GetLoginRecord");
    assert_eq!(why(login), said("door.example", "", ""));
    assert_eq!((login.account.as_str(), login.count), (world.account.as_str(), 1));
    let refusal = of(v1::AuditKind::Refusal, "/GetAccount");
    assert_eq!(
        (refusal.caller.as_str(), refusal.error.as_str()),
        ("stranger.example", "ROLE_MISSING")
    );

    let of_account = v1::ListAuditRecordsRequest {
        account: world.account.clone(),
        ..v1::ListAuditRecordsRequest::default()
    };
    let found = world.access(1, "ops").list_audit_records(of_account).await;
    assert_eq!(found.unwrap().into_inner().records, std::slice::from_ref(login));
}
