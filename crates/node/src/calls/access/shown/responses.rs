//! Where each response has accounts.

use holdfast_wire::v1;
use holdfast_wire::v1::search_accounts_request::Query;

use super::Reach;

/// A request whose response `R` may show accounts.
pub(crate) trait Shows<R> {
    /// How it chooses its accounts.
    fn reach(&self) -> Reach;

    /// The names of the accounts that the response shows something of.
    fn shown<'a>(&'a self, response: &'a R) -> Vec<&'a str>;
}

macro_rules! shows {
    ($reach:expr, $shown:expr; $($request:ident => $response:ident,)+) => {
        $(
            impl Shows<v1::$response> for v1::$request {
                fn reach(&self) -> Reach {
                    let reach: fn(&Self) -> Reach = $reach;
                    reach(self)
                }

                fn shown<'a>(&'a self, response: &'a v1::$response) -> Vec<&'a str> {
                    let shown: fn(&'a Self, &'a v1::$response) -> Vec<&'a str> = $shown;
                    shown(self, response)
                }
            }
        )+
    };
}

fn names<'a>(accounts: impl IntoIterator<Item = &'a v1::Account>) -> Vec<&'a str> {
    accounts
        .into_iter()
        .map(|account| account.name.as_str())
        .collect()
}

/// A search without a condition is a list.
fn reach_of_search(search: &v1::SearchAccountsRequest) -> Reach {
    match &search.query {
        None => Reach::All,
        Some(Query::Time(range)) if range.start_time.is_none() && range.end_time.is_none() => Reach::All,
        Some(_) => Reach::Found,
    }
}

shows! {
    |_| Reach::All, |_, response| names(&response.accounts);
    ListAccountsRequest => ListAccountsResponse,
}

shows! {
    reach_of_search, |_, response| names(&response.accounts);
    SearchAccountsRequest => SearchAccountsResponse,
}

shows! {
    |_| Reach::Batch, |_, response| names(&response.accounts);
    BatchGetAccountsRequest => BatchGetAccountsResponse,
}

shows! {
    |_| Reach::Batch, |_, response| names(response.results.iter().flat_map(|result| &result.account));
    BatchLookupAccountsRequest => BatchLookupAccountsResponse,
}

shows! {
    |_| Reach::Named, |_, response| names(response.results.iter().flat_map(|result| &result.account));
    BatchChangeAccountsRequest => BatchChangeAccountsResponse,
}

shows! {
    |_| Reach::Named, |_, response| names(&response.account);
    CreateAccountRequest => CreateAccountResponse,
    GetAccountRequest => GetAccountResponse,
    GetHeldAccountRequest => GetHeldAccountResponse,
    LookupAccountRequest => LookupAccountResponse,
    UpdateAccountRequest => UpdateAccountResponse,
    ChangeIdentifiersRequest => ChangeIdentifiersResponse,
    DeleteAccountRequest => DeleteAccountResponse,
    UndeleteAccountRequest => UndeleteAccountResponse,
    RedeemVerificationCodeRequest => RedeemVerificationCodeResponse,
    AddRestrictionRequest => AddRestrictionResponse,
    RemoveRestrictionRequest => RemoveRestrictionResponse,
    PlaceLegalHoldRequest => PlaceLegalHoldResponse,
    LiftLegalHoldRequest => LiftLegalHoldResponse,
    PurgeAccountRequest => PurgeAccountResponse,
    MergeAccountsRequest => MergeAccountsResponse,
    UndoMergeRequest => UndoMergeResponse,
}

shows! {
    |_| Reach::Named, |request, _| vec![request.name.as_str()];
    ListAccountChangesRequest => ListAccountChangesResponse,
    ListCredentialsRequest => ListCredentialsResponse,
}

shows! {
    |_| Reach::Named, |_, response| Some(response.name.as_str()).into_iter().filter(|name| !name.is_empty()).collect();
    CheckIdentifierRequest => CheckIdentifierResponse,
}

shows! {
    |_| Reach::Nothing, |_, _| Vec::new();
    AddCredentialRequest => AddCredentialResponse,
    ReplaceCredentialRequest => ReplaceCredentialResponse,
    RevokeCredentialRequest => RevokeCredentialResponse,
    RecordLoginRequest => RecordLoginResponse,
    ReleaseIdentifierRequest => ReleaseIdentifierResponse,
    CreateVerificationCodeRequest => CreateVerificationCodeResponse,
    GetRealmRequest => GetRealmResponse,
    UpdateRealmRequest => UpdateRealmResponse,
    RecordBackupRequest => RecordBackupResponse,
    AddLearnerRequest => AddLearnerResponse,
    PromoteMemberRequest => PromoteMemberResponse,
    RemoveMemberRequest => RemoveMemberResponse,
    ReplaceMemberRequest => ReplaceMemberResponse,
    SetMemberAddressesRequest => SetMemberAddressesResponse,
    TransferLeadershipRequest => TransferLeadershipResponse,
    FinalizeUpgradeRequest => FinalizeUpgradeResponse,
    GetAccessRequest => GetAccessResponse,
    UpdateAccessRequest => UpdateAccessResponse,
    RevokeCertificateRequest => RevokeCertificateResponse,
    ListAuditRecordsRequest => ListAuditRecordsResponse,
}
