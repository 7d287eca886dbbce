//! The public methods: their names, their time limits, the permits they need, and their metrics.
//! [`declared`] has the roles that their callers need.
//!
//! The published `service_config.json` has the same deadlines for clients. The defaults here apply
//! if a client sends none.

use std::sync::OnceLock;
use std::time::Duration;

use holdfast_wire::status::code_name;
use metrics::{Counter, Gauge, Histogram};
use tonic::Code;

use crate::base::admission::Work;
use crate::base::declared::{self, Declared};
use crate::base::metric_definitions::{RPC_DURATION_SECONDS, RPC_IN_FLIGHT, RPC_REQUESTS_TOTAL};

/// A public method.
#[derive(Debug)]
pub(crate) struct Method {
    /// Full path without the leading slash.
    pub(crate) name: &'static str,
    /// How long a call without a deadline may take.
    pub(crate) default: Duration,
    /// How long any call may take.
    pub(crate) most: Duration,
    /// The kind of permit it needs. `None`: no permit, so that operators can always look and act.
    pub(crate) work: Option<Work>,
    /// Its place in [`ALL`].
    pub(crate) number: usize,
    series: OnceLock<Series>,
}

/// The metrics of a method.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) in_flight: Gauge,
    pub(crate) duration: Histogram,
    /// Its successful calls.
    pub(crate) ok: Counter,
}

impl Method {
    /// Whether its calls have a request id, which makes them safe to repeat.
    pub(crate) fn has_request_id(&self) -> bool {
        self.is_on_client_port() && self.work == Some(Work::Write)
    }

    /// Whether its calls return data of this node. That is not so for imports, but they do not pass
    /// through `Service::call`, which asks this.
    pub(crate) fn reads(&self) -> bool {
        matches!(self.work, Some(Work::Read | Work::Stream | Work::Watch))
    }

    /// Whether it is served on the client port, like all methods about accounts.
    pub(crate) fn is_on_client_port(&self) -> bool {
        let services = [
            ".AccountService/",
            ".ChangeService/",
            ".CredentialService/",
            ".IdentifierService/",
            ".LifecycleService/",
        ];
        services.iter().any(|service| self.name.contains(*service))
    }

    /// Whether its calls should be answered soon. A stream lasts as long as its caller wants, and a
    /// change of members as long as the data takes.
    pub(crate) fn is_quick(&self) -> bool {
        matches!(self.work, Some(Work::Read | Work::Write))
    }

    /// Its metrics. They are looked up only once, because a lookup costs as much as reading an
    /// account.
    pub(crate) fn series(&self) -> &Series {
        self.series.get_or_init(|| Series {
            in_flight: metrics::gauge!(RPC_IN_FLIGHT, "method" => self.name),
            duration: metrics::histogram!(RPC_DURATION_SECONDS, "method" => self.name),
            ok: self.requests(Code::Ok),
        })
    }

    /// The counter of its calls that ended with this code.
    pub(crate) fn requests(&self, code: Code) -> Counter {
        metrics::counter!(RPC_REQUESTS_TOTAL, "method" => self.name, "code" => code_name(code))
    }
}

const fn method(
    number: usize,
    name: &'static str,
    default_s: u64,
    most_s: u64,
    work: Option<Work>,
) -> Method {
    Method {
        name,
        default: Duration::from_secs(default_s),
        most: Duration::from_secs(most_s),
        work,
        number,
        series: OnceLock::new(),
    }
}

macro_rules! methods {
    ($($ident:ident = $name:literal, $default_s:literal, $most_s:literal, $work:expr;)*) => {
        #[allow(
            non_camel_case_types,
            clippy::upper_case_acronyms,
            reason = "the variants have the names of the methods, and count them"
        )]
        enum Number {
            $($ident),*
        }

        $(
            #[doc = $name]
            pub(crate) static $ident: Method =
                method(Number::$ident as usize, $name, $default_s, $most_s, $work);
        )*

        /// All public methods.
        pub(crate) static ALL: &[&Method] = &[$(&$ident),*];

        /// All public methods by name, with what is declared about them. A method that does not
        /// compile here has no entry in `access/declared.rs`, which says who may call it.
        pub(crate) static DECLARED: &[(&str, Declared)] = &[$(($name, declared::$ident)),*];
    };
}

methods! {
    CREATE_ACCOUNT = "holdfast.v1.AccountService/CreateAccount", 10, 60, Some(Work::Write);
    UPDATE_ACCOUNT = "holdfast.v1.AccountService/UpdateAccount", 10, 60, Some(Work::Write);
    CHANGE_IDENTIFIERS = "holdfast.v1.AccountService/ChangeIdentifiers", 10, 60, Some(Work::Write);
    DELETE_ACCOUNT = "holdfast.v1.AccountService/DeleteAccount", 10, 60, Some(Work::Write);
    UNDELETE_ACCOUNT = "holdfast.v1.AccountService/UndeleteAccount", 10, 60, Some(Work::Write);
    BATCH_CHANGE_ACCOUNTS = "holdfast.v1.AccountService/BatchChangeAccounts", 10, 60, Some(Work::Write);
    GET_ACCOUNT = "holdfast.v1.AccountService/GetAccount", 5, 60, Some(Work::Read);
    BATCH_GET_ACCOUNTS = "holdfast.v1.AccountService/BatchGetAccounts", 5, 60, Some(Work::Read);
    LOOKUP_ACCOUNT = "holdfast.v1.AccountService/LookupAccount", 5, 60, Some(Work::Read);
    BATCH_LOOKUP_ACCOUNTS = "holdfast.v1.AccountService/BatchLookupAccounts", 5, 60, Some(Work::Read);
    LIST_ACCOUNTS = "holdfast.v1.AccountService/ListAccounts", 15, 60, Some(Work::Read);
    SEARCH_ACCOUNTS = "holdfast.v1.AccountService/SearchAccounts", 15, 60, Some(Work::Read);
    // The caller decides when a stream ends.
    IMPORT_ACCOUNTS = "holdfast.v1.AccountService/ImportAccounts", 604_800, 604_800, Some(Work::Stream);
    EXPORT_ACCOUNTS = "holdfast.v1.AccountService/ExportAccounts", 86_400, 86_400, Some(Work::Stream);
    WATCH_ACCOUNTS = "holdfast.v1.ChangeService/WatchAccounts", 604_800, 604_800, Some(Work::Watch);
    LIST_ACCOUNT_CHANGES = "holdfast.v1.ChangeService/ListAccountChanges", 15, 60, Some(Work::Read);
    ADD_CREDENTIAL = "holdfast.v1.CredentialService/AddCredential", 10, 60, Some(Work::Write);
    REPLACE_CREDENTIAL = "holdfast.v1.CredentialService/ReplaceCredential", 10, 60, Some(Work::Write);
    REVOKE_CREDENTIAL = "holdfast.v1.CredentialService/RevokeCredential", 10, 60, Some(Work::Write);
    LIST_CREDENTIALS = "holdfast.v1.CredentialService/ListCredentials", 5, 60, Some(Work::Read);
    GET_LOGIN_RECORD = "holdfast.v1.CredentialService/GetLoginRecord", 5, 60, Some(Work::Read);
    RECORD_LOGIN = "holdfast.v1.CredentialService/RecordLogin", 10, 60, Some(Work::Write);
    GET_HELD_ACCOUNT = "holdfast.v1.LifecycleService/GetHeldAccount", 5, 60, Some(Work::Read);
    CHECK_IDENTIFIER = "holdfast.v1.IdentifierService/CheckIdentifier", 5, 60, Some(Work::Read);
    RELEASE_IDENTIFIER = "holdfast.v1.IdentifierService/ReleaseIdentifier", 10, 60, Some(Work::Write);
    CREATE_VERIFICATION_CODE = "holdfast.v1.IdentifierService/CreateVerificationCode", 10, 60, Some(Work::Write);
    REDEEM_VERIFICATION_CODE = "holdfast.v1.IdentifierService/RedeemVerificationCode", 10, 60, Some(Work::Write);
    ADD_RESTRICTION = "holdfast.v1.LifecycleService/AddRestriction", 10, 60, Some(Work::Write);
    REMOVE_RESTRICTION = "holdfast.v1.LifecycleService/RemoveRestriction", 10, 60, Some(Work::Write);
    PLACE_LEGAL_HOLD = "holdfast.v1.LifecycleService/PlaceLegalHold", 10, 60, Some(Work::Write);
    LIFT_LEGAL_HOLD = "holdfast.v1.LifecycleService/LiftLegalHold", 10, 60, Some(Work::Write);
    PURGE_ACCOUNT = "holdfast.v1.LifecycleService/PurgeAccount", 10, 60, Some(Work::Write);
    MERGE_ACCOUNTS = "holdfast.v1.LifecycleService/MergeAccounts", 10, 60, Some(Work::Write);
    UNDO_MERGE = "holdfast.v1.LifecycleService/UndoMerge", 10, 60, Some(Work::Write);
    GET_REALM = "holdfast.v1.RealmService/GetRealm", 5, 60, Some(Work::Read);
    UPDATE_REALM = "holdfast.v1.RealmService/UpdateRealm", 10, 60, Some(Work::Write);
    GET_STATUS = "holdfast.v1.ClusterService/GetStatus", 5, 60, None;
    GET_OVERVIEW = "holdfast.v1.ClusterService/GetOverview", 5, 60, None;
    SET_LOG_LEVEL = "holdfast.v1.ClusterService/SetLogLevel", 10, 60, None;
    RECORD_BACKUP = "holdfast.v1.ClusterService/RecordBackup", 10, 60, None;
    ADD_LEARNER = "holdfast.v1.ClusterService/AddLearner", 30, 600, None;
    PROMOTE_MEMBER = "holdfast.v1.ClusterService/PromoteMember", 30, 600, None;
    REMOVE_MEMBER = "holdfast.v1.ClusterService/RemoveMember", 30, 600, None;
    REPLACE_MEMBER = "holdfast.v1.ClusterService/ReplaceMember", 600, 3_600, None;
    SET_MEMBER_ADDRESSES = "holdfast.v1.ClusterService/SetMemberAddresses", 30, 600, None;
    TRANSFER_LEADERSHIP = "holdfast.v1.ClusterService/TransferLeadership", 15, 60, None;
    DRAIN = "holdfast.v1.ClusterService/Drain", 30, 600, None;
    FINALIZE_UPGRADE = "holdfast.v1.ClusterService/FinalizeUpgrade", 30, 60, None;
    TRIGGER_SNAPSHOT = "holdfast.v1.ClusterService/TriggerSnapshot", 60, 600, None;
    EXPORT_STATE = "holdfast.v1.ClusterService/ExportState", 86_400, 86_400, Some(Work::Stream);
    GET_CALLER = "holdfast.v1.AccessService/GetCaller", 5, 60, Some(Work::Read);
    GET_ACCESS = "holdfast.v1.AccessService/GetAccess", 5, 60, Some(Work::Read);
    UPDATE_ACCESS = "holdfast.v1.AccessService/UpdateAccess", 10, 60, Some(Work::Write);
    REVOKE_CERTIFICATE = "holdfast.v1.AccessService/RevokeCertificate", 10, 60, Some(Work::Write);
    LIST_AUDIT_RECORDS = "holdfast.v1.AccessService/ListAuditRecords", 15, 60, Some(Work::Read);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    #[test]
    fn every_method_of_the_api_is_listed_here() {
        let api = FileDescriptorSet::decode(holdfast_wire::FILE_DESCRIPTOR_SET).unwrap();
        let mut expected = BTreeSet::new();
        for file in &api.file {
            for service in &file.service {
                let service_name = format!("{}.{}", file.package(), service.name());
                for method in &service.method {
                    expected.insert(format!("{service_name}/{}", method.name()));
                }
            }
        }
        let listed: BTreeSet<String> = super::ALL.iter().map(|method| method.name.to_owned()).collect();
        assert_eq!(listed, expected);
    }
}
