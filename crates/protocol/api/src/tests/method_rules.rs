//! Checks the options of the methods: wrong ones fail the build, and those that exist are safe.

use std::path::Path;

use holdfast_types::Role::{self, Application, Login, Pipeline, Reader, Support};

use super::generator;
use crate::API_DESCRIPTOR_POOL;
use crate::methods::{ALL, Audit, BATCH, Callers, Effect, Method, Permit, Route};

fn method(verb: &str) -> &'static Method {
    let found = ALL.iter().find(|method| method.service_and_verb().1 == verb);
    found.unwrap_or_else(|| panic!("there is no method {verb}"))
}

/// Operators have given out roles by this table. Changing it locks programs out, or lets them see
/// more than was meant. A new method needs no entry.
#[rustfmt::skip]
const RELEASED_ROLES: [(Callers, Audit, &str); 13] = [
    (Callers::All, Audit::Refusals, "GetCaller ListNodes"),
    (Callers::With(&[Reader, Support, Pipeline, Application, Login]), Audit::Refusals,
        "GetAccount BatchGetAccounts LookupAccount BatchLookupAccounts SearchAccounts ListAccountChanges \
         CheckIdentifier GetStatus GetOverview GetRealm"),
    (Callers::With(&[Reader, Pipeline, Application, Login]), Audit::Refusals, "ListAccounts"),
    (Callers::With(&[Pipeline]), Audit::Exports, "ExportAccounts WatchAccounts"),
    (Callers::With(&[Support, Application, Login]), Audit::Refusals,
        "UpdateAccount ChangeIdentifiers DeleteAccount UndeleteAccount AddRestriction RemoveRestriction \
         MergeAccounts UndoMerge ReleaseIdentifier CreateVerificationCode RedeemVerificationCode"),
    (Callers::With(&[Application, Login]), Audit::Refusals, "CreateAccount BatchChangeAccounts ImportAccounts"),
    (Callers::With(&[Support, Login]), Audit::Refusals, "ListCredentials RevokeCredential"),
    (Callers::With(&[Login]), Audit::Refusals, "GetLoginRecord RecordLogin CompleteLogin AddCredential ReplaceCredential"),
    (Callers::With(&[]), Audit::ActsOnAccounts, "PlaceLegalHold GetHeldAccount LiftLegalHold PurgeAccount"),
    (Callers::With(&[]), Audit::Refusals, "GetAccess ListAuditRecords"),
    (Callers::With(&[]), Audit::Acts, "UpdateRealm UpdateAccess RevokeCertificate"),
    (Callers::With(&[]), Audit::Acts,
        "AddLearner PromoteMember RemoveMember ReplaceMember SetMemberAddresses TransferLeadership Drain \
         FinalizeUpgrade TriggerSnapshot SetLogLevel RecordBackup ReleaseState"),
    (Callers::With(&[]), Audit::Exports, "ExportState"),
];

#[test]
fn methods_keep_their_roles_and_their_audit() {
    for (callers, audit, verbs) in RELEASED_ROLES {
        for method in verbs.split(' ').map(method) {
            assert_eq!(
                (method.callers, method.audit),
                (callers, audit),
                "{}",
                method.name
            );
        }
    }
}

#[test]
fn operators_may_call_everything_and_others_what_names_them() {
    let admitted = |verb| {
        Role::ALL
            .into_iter()
            .filter(move |role| method(verb).callers.include(*role))
    };
    assert!(admitted("GetCaller").eq(Role::ALL));
    assert!(admitted("GetLoginRecord").eq([Login, Role::Operator]));
    assert!(admitted("ExportState").eq([Role::Operator]));
}

#[test]
fn readers_and_pipelines_change_no_data() {
    // Each call in a batch needs the roles of its own method.
    for method in ALL.iter().filter(|method| method.name != BATCH.name) {
        let may = |role| method.callers.include(role);
        for role in [Reader, Pipeline] {
            let is_own_position = role == Pipeline && method.name.ends_with("/AcknowledgeChanges");
            assert!(
                method.effect == Effect::Read || is_own_position || !may(role),
                "{role:?}: {}",
                method.name
            );
        }
        // A login service may do all that an application may do.
        assert!(may(Login) || !may(Application), "{}", method.name);
    }
}

#[test]
fn every_change_on_the_admin_port_is_in_the_audit_log() {
    for method in ALL.iter().filter(|method| !method.is_on_client_port()) {
        let (_, verb) = method.service_and_verb();
        let reads = ["Get", "List"].iter().any(|reading| verb.starts_with(reading));
        assert_eq!(method.audit != Audit::Refusals, !reads, "{}", method.name);
    }
}

#[test]
fn all_that_only_operators_may_do_with_accounts_is_in_the_audit_log() {
    for method in ALL.iter().filter(|method| method.is_on_client_port()) {
        let is_for_operators = method.callers == Callers::With(&[]);
        assert!(
            !is_for_operators || method.audit != Audit::Refusals,
            "{}",
            method.name
        );
    }
}

#[test]
fn every_write_and_every_read_is_forwarded() {
    for method in ALL {
        let fits = match method.permit {
            Permit::Write => method.route == Route::Leader && method.effect != Effect::Read,
            // These methods report how the called node sees the caller and the other nodes.
            Permit::Read if ["GetCaller", "ListNodes"].contains(&method.service_and_verb().1) => {
                method.route == Route::AnyNode
            }
            Permit::Read => method.route == Route::CurrentNode && method.effect == Effect::Read,
            Permit::Stream | Permit::Watch => matches!(method.route, Route::AnyNode | Route::ChosenNode),
            Permit::Memory => method.name == BATCH.name,
            // Otherwise applications could fill a queue without limit.
            Permit::None | Permit::Unspecified => !method.is_on_client_port(),
        };
        assert!(fits, "{method:?}");
        let runs_long = matches!(method.permit, Permit::Stream | Permit::Watch | Permit::Memory);
        assert_eq!(method.is_stream, runs_long, "{method:?}");
    }
}

#[test]
fn the_options_fit_the_requests() {
    for (number, method) in ALL.iter().enumerate() {
        assert_eq!(method.number, number);
        let (_, verb) = method.service_and_verb();
        let request = API_DESCRIPTOR_POOL
            .get_message_by_name(&format!("holdfast.v1.{verb}Request"))
            .unwrap();
        // Each change of a batch has its own id.
        let has_id = request.get_field_by_name("request_id").is_some()
            || matches!(verb, "BatchChangeAccounts" | "BatchTransact");
        assert_eq!(method.has_request_id(), has_id, "{verb}");
        if method.audit == Audit::ActsOnAccounts {
            assert_eq!(request.get_field(1).unwrap().name(), "name", "{verb}");
        }
    }
}

#[test]
fn every_request_about_accounts_names_its_realm() {
    use crate::methods::Rpc;
    use crate::v1;
    for method in ALL.iter().filter(|method| method.is_on_client_port()) {
        let (_, verb) = method.service_and_verb();
        let request = API_DESCRIPTOR_POOL
            .get_message_by_name(&format!("holdfast.v1.{verb}Request"))
            .unwrap();
        let names = ["parent", "name", "account"].map(|field| request.get_field_by_name(field).is_some());
        // An import names its realm in its first message, and a batch in each call. The list of
        // nodes has no accounts.
        let needs_none = matches!(verb, "ImportAccounts" | "Batch" | "ListNodes");
        assert!(names.contains(&true) || needs_none, "{verb}");
    }
    let realm = |parent: &str, name: &str| {
        let request = v1::GetLoginRecordRequest {
            parent: parent.into(),
            name: name.into(),
            ..Default::default()
        };
        request.realm().map(|realm| realm.to_string())
    };
    assert_eq!(realm("realms/shop", "").as_deref(), Some("shop"));
    assert_eq!(
        realm("realms/shop", "realms/shop/accounts/a").as_deref(),
        Some("shop")
    );
    assert_eq!(realm("realms/shop", "realms/bank/accounts/a"), None);
    assert_eq!(realm("shop", "realms/shop/accounts/a"), None);
}

#[test]
fn a_method_with_missing_or_wrong_options_fails_the_build() {
    const PORT: &str = "option (service_rules) = { port: PORT_CLIENT };";
    const RULES: &str = "option (method_rules) = { effect: EFFECT_READ route: ROUTE_ANY_NODE permit: PERMIT_READ \
                         deadline_s: 5 deadline_s_max: 60 roles: ['login'] audit: AUDIT_ACTS };";
    let folder = tempfile::tempdir().unwrap();
    let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto");
    let build = |from: &str, to: &str| {
        let file = format!(
            "syntax = 'proto3'; package holdfast.v1; import 'holdfast/v1/method_rules.proto';
            enum Role {{ ROLE_UNSPECIFIED = 0; ROLE_LOGIN = 1; ROLE_OPERATOR = 2; }} message Empty {{}}
            service NewService {{ {PORT} rpc Ping(Empty) returns (Empty) {{ {RULES} }} }}"
        );
        std::fs::write(folder.path().join("new.proto"), file.replace(from, to)).unwrap();
        let mut compiler = protox::Compiler::new([folder.path(), &proto]).unwrap();
        generator::generate(&compiler.open_file("new.proto").unwrap().descriptor_pool())
    };
    assert!(build("", "").unwrap().contains("With(&[Role::Login])"));
    for (from, to, why) in [
        (RULES, "", "the option `(method_rules)` is missing"),
        (PORT, "", "the option `(service_rules)` is missing"),
        ("effect: EFFECT_READ", "", "`effect` is missing"),
        (
            "EFFECT_READ",
            "EFFECT_IDEMPOTENT batchable: true",
            "cannot be `batchable`",
        ),
        ("route: ROUTE_ANY_NODE", "", "`route` is missing"),
        ("PERMIT_READ", "PERMIT_UNSPECIFIED", "`permit` is missing"),
        ("deadline_s: 5", "", "`deadline_s` is missing"),
        ("deadline_s: 5", "deadline_s: 61", "is above `deadline_s_max`"),
        ("audit: AUDIT_ACTS", "", "`audit` is missing"),
        ("roles: ['login']", "", "`roles` is missing"),
        ("'login'", "'logn'", "cannot have \"logn\""),
        ("'login'", "'login', '*'", "cannot have \"*\""),
        ("'login'", "'operator', 'login'", "cannot have \"operator\""),
    ] {
        let error = build(from, to).unwrap_err();
        assert!(
            error.starts_with("holdfast.v1.NewService.Ping: ") && error.contains(why),
            "{error}"
        );
    }
}
