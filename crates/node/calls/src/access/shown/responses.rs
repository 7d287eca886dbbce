//! Where each response has accounts.

use holdfast_node_shard::holds::Sight;
use holdfast_wire::convert::items::{account_of, lists_all_accounts};
use holdfast_wire::v1;
use holdfast_wire::v1::search_accounts_request::Query;

use super::Reach;
use crate::forwardable::Forwardable;

/// A request whose response may show accounts.
pub trait Shows: Forwardable {
    /// How it chooses its accounts.
    fn reach(&self) -> Reach;

    /// The names of the accounts that the response shows something of.
    fn shown<'a>(&'a self, response: &'a Self::Response) -> Vec<&'a str>;

    /// Removes what the caller may not see of legal holds.
    fn limit(response: &mut Self::Response, sight: Sight<'_>);
}

macro_rules! shows {
    ($reach:expr, $shown:expr; $($request:ident,)+) => {
        shows! { $reach, $shown, |_, _| (); $($request,)+ }
    };
    ($reach:expr, $shown:expr, $limit:expr; $($request:ident,)+) => {
        $(
            impl Shows for v1::$request {
                fn reach(&self) -> Reach {
                    let reach: fn(&Self) -> Reach = $reach;
                    reach(self)
                }

                fn shown<'a>(&'a self, response: &'a Self::Response) -> Vec<&'a str> {
                    let shown: fn(&'a Self, &'a Self::Response) -> Vec<&'a str> = $shown;
                    shown(self, response)
                }

                fn limit(response: &mut Self::Response, sight: Sight<'_>) {
                    let limit: fn(&mut Self::Response, Sight<'_>) = $limit;
                    limit(response, sight);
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

/// The accounts of these items, each once if its items follow each other.
fn owners(items: &[v1::Item]) -> Vec<&str> {
    let mut accounts: Vec<&str> = items.iter().map(|item| account_of(&item.name)).collect();
    accounts.dedup();
    accounts
}

/// The accounts of a transaction.
fn parties(request: &v1::TransactRequest) -> Vec<&str> {
    let names = request.parts.iter().map(|part| &part.name).chain([&request.name]);
    names
        .map(String::as_str)
        .filter(|name| !name.is_empty())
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
    |_| Reach::All, |_, response| names(&response.accounts),
    |response, sight| sight.limit(&mut response.accounts);
    ListAccountsRequest,
}

shows! {
    reach_of_search, |_, response| names(&response.accounts),
    |response, sight| sight.limit(&mut response.accounts);
    SearchAccountsRequest,
}

shows! {
    |_| Reach::Batch, |_, response| names(&response.accounts),
    |response, sight| sight.limit(&mut response.accounts);
    BatchGetAccountsRequest,
}

shows! {
    |_| Reach::Batch, |_, response| names(response.results.iter().flat_map(|result| &result.account)),
    |response, sight| sight.limit(response.results.iter_mut().flat_map(|result| &mut result.account));
    BatchLookupAccountsRequest,
}

shows! {
    |_| Reach::Named, |_, response| names(response.results.iter().flat_map(|result| &result.account)),
    |response, sight| sight.limit(response.results.iter_mut().flat_map(|result| &mut result.account));
    BatchChangeAccountsRequest,
}

shows! {
    |_| Reach::Named, |_, response| names(&response.account),
    |response, sight| sight.limit(&mut response.account);
    CreateAccountRequest,
    GetAccountRequest,
    GetHeldAccountRequest,
    LookupAccountRequest,
    UpdateAccountRequest,
    ChangeIdentifiersRequest,
    DeleteAccountRequest,
    UndeleteAccountRequest,
    RedeemVerificationCodeRequest,
    AddRestrictionRequest,
    RemoveRestrictionRequest,
    PlaceLegalHoldRequest,
    LiftLegalHoldRequest,
    PurgeAccountRequest,
    MergeAccountsRequest,
    UndoMergeRequest,
}

shows! {
    |_| Reach::Named, |request, _| vec![request.name.as_str()],
    |response, sight| response.changes.iter_mut().for_each(|change| sight.limit_change(change));
    ListAccountChangesRequest,
}

shows! {
    |_| Reach::Named, |request, _| vec![request.name.as_str()];
    ListCredentialsRequest,
    ListConsentsRequest,
}

shows! {
    |_| Reach::Batch, |_, response| response.keys.iter().map(|key| key.name.as_str()).collect();
    BatchGetPurposeKeysRequest,
}

shows! {
    |_| Reach::All, |_, response| response.effects.iter().map(|effect| effect.name.as_str()).collect();
    ListRetentionEffectsRequest,
}

shows! {
    |_| Reach::Named, |_, response| Some(response.name.as_str()).into_iter().filter(|name| !name.is_empty()).collect();
    CheckIdentifierRequest,
}

shows! {
    |list| if lists_all_accounts(&list.parent) { Reach::All } else { Reach::Named }, |_, response| owners(&response.items);
    ListItemsRequest,
}

shows! {
    |_| Reach::Batch, |_, response| owners(&response.items);
    BatchGetItemsRequest,
}

shows! {
    |_| Reach::Named, |request, response| vec![if response.account.is_empty() { account_of(&request.name) } else { &response.account }];
    IncrementItemRequest,
}

shows! {
    |_| Reach::Named, |_, response| owners(response.item.as_slice());
    GetItemRequest,
    TakeItemRequest,
}

shows! {
    |_| Reach::Named, |_, response| owners(response.item.as_slice()),
    |response, sight| sight.limit(&mut response.account);
    LookupItemRequest,
}

shows! {
    |_| Reach::Named, |request, _| parties(request),
    |response, sight| sight.limit(&mut response.account);
    TransactRequest,
}

shows! {
    |_| Reach::Named, |request, response| {
        // The name of a transaction that has failed may be any text.
        let done = request.transactions.iter().zip(&response.results).filter(|(_, result)| result.error.is_none());
        done.flat_map(|(one, _)| parties(one)).collect()
    },
    |response, sight| {
        let done = response.results.iter_mut().flat_map(|result| &mut result.response);
        sight.limit(done.flat_map(|one| &mut one.account));
    };
    BatchTransactRequest,
}

shows! {
    |_| Reach::Nothing, |_, _| Vec::new();
    AddCredentialRequest,
    ReplaceCredentialRequest,
    RevokeCredentialRequest,
    RecordLoginRequest,
    CompleteLoginRequest,
    ReleaseIdentifierRequest,
    CreateVerificationCodeRequest,
    GetRealmRequest,
    UpdateRealmRequest,
    ListRealmsRequest,
    CreateRealmRequest,
    DeleteRealmRequest,
    UndeleteRealmRequest,
    EndRealmSessionsRequest,
    EndSessionsRequest,
    SetMirrorRequest,
    PutItemRequest,
    UpdateItemRequest,
    SlideSessionRequest,
    RotateSessionRequest,
    EndSessionRequest,
    GetCollectionRequest,
    DeleteItemRequest,
    DeleteCollectionRequest,
    RecordBackupRequest,
    AddLearnerRequest,
    PromoteMemberRequest,
    RemoveMemberRequest,
    ReplaceMemberRequest,
    SetMemberAddressesRequest,
    TransferLeadershipRequest,
    FinalizeUpgradeRequest,
    ConfirmTimeRequest,
    GetAccessRequest,
    UpdateAccessRequest,
    RevokeCertificateRequest,
    StopCallerRequest,
    ListAuditRecordsRequest,
    RecordConsentRequest,
    GetErasureReceiptRequest,
    AcknowledgeChangesRequest,
    ForgetRequest,
    RotateKeysRequest,
    GiveUpSecretsRequest,
    ListConsumersRequest,
    DeleteConsumerRequest,
}
