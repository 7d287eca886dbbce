//! Extracts the disclosed accounts from each type of response.

use holdfast_node_shard::legal_holds::HoldRedactor;
use holdfast_wire::convert::items::{account_of, lists_all_accounts};
use holdfast_wire::v1;
use holdfast_wire::v1::search_accounts_request::Query;

use super::AccountSelection;
use crate::forwardable::Forwardable;

/// A request whose response may disclose accounts.
pub trait DisclosesAccounts: Forwardable {
    /// How the request selects its accounts.
    fn selection(&self) -> AccountSelection;

    /// The names of the accounts of which the response discloses any data.
    fn disclosed_accounts<'a>(&'a self, response: &'a Self::Response) -> Vec<&'a str>;

    /// Redacts the details of legal holds that the caller may not see.
    fn redact(response: &mut Self::Response, redactor: HoldRedactor<'_>);
}

macro_rules! discloses {
    ($selection:expr, $disclosed_accounts:expr; $($request:ident,)+) => {
        discloses! { $selection, $disclosed_accounts, |_, _| (); $($request,)+ }
    };
    ($selection:expr, $disclosed_accounts:expr, $redact:expr; $($request:ident,)+) => {
        $(
            impl DisclosesAccounts for v1::$request {
                fn selection(&self) -> AccountSelection {
                    let selection: fn(&Self) -> AccountSelection = $selection;
                    selection(self)
                }

                fn disclosed_accounts<'a>(&'a self, response: &'a Self::Response) -> Vec<&'a str> {
                    let disclosed_accounts: fn(&'a Self, &'a Self::Response) -> Vec<&'a str> = $disclosed_accounts;
                    disclosed_accounts(self, response)
                }

                fn redact(response: &mut Self::Response, redactor: HoldRedactor<'_>) {
                    let redact: fn(&mut Self::Response, HoldRedactor<'_>) = $redact;
                    redact(response, redactor);
                }
            }
        )+
    };
}

fn account_names<'a>(accounts: impl IntoIterator<Item = &'a v1::Account>) -> Vec<&'a str> {
    accounts
        .into_iter()
        .map(|account| account.name.as_str())
        .collect()
}

/// The accounts that own these items, without consecutive duplicates.
fn item_owners(items: &[v1::Item]) -> Vec<&str> {
    let mut accounts: Vec<&str> = items.iter().map(|item| account_of(&item.name)).collect();
    accounts.dedup();
    accounts
}

/// The names of the accounts that a transaction addresses.
fn accounts_of_transaction(request: &v1::TransactRequest) -> Vec<&str> {
    let names = request.parts.iter().map(|part| &part.name).chain([&request.name]);
    names
        .map(String::as_str)
        .filter(|name| !name.is_empty())
        .collect()
}

/// How a search selects its accounts. A search without a condition counts as a list.
fn selection_of_search(search: &v1::SearchAccountsRequest) -> AccountSelection {
    match &search.query {
        None => AccountSelection::All,
        Some(Query::Time(range)) if range.start_time.is_none() && range.end_time.is_none() => {
            AccountSelection::All
        }
        Some(_) => AccountSelection::Found,
    }
}

discloses! {
    |_| AccountSelection::All, |_, response| account_names(&response.accounts),
    |response, redactor| redactor.redact(&mut response.accounts);
    ListAccountsRequest,
}

discloses! {
    selection_of_search, |_, response| account_names(&response.accounts),
    |response, redactor| redactor.redact(&mut response.accounts);
    SearchAccountsRequest,
}

discloses! {
    |_| AccountSelection::Batch, |_, response| account_names(&response.accounts),
    |response, redactor| redactor.redact(&mut response.accounts);
    BatchGetAccountsRequest,
}

discloses! {
    |_| AccountSelection::Batch, |_, response| account_names(response.results.iter().flat_map(|result| &result.account)),
    |response, redactor| redactor.redact(response.results.iter_mut().flat_map(|result| &mut result.account));
    BatchLookupAccountsRequest,
}

discloses! {
    |_| AccountSelection::Named, |_, response| account_names(response.results.iter().flat_map(|result| &result.account)),
    |response, redactor| redactor.redact(response.results.iter_mut().flat_map(|result| &mut result.account));
    BatchChangeAccountsRequest,
}

discloses! {
    |_| AccountSelection::Named, |_, response| account_names(&response.account),
    |response, redactor| redactor.redact(&mut response.account);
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
    SecureAccountRequest,
    MergeAccountsRequest,
    UndoMergeRequest,
}

discloses! {
    |_| AccountSelection::Named, |request, _| vec![request.name.as_str()],
    |response, redactor| response.changes.iter_mut().for_each(|change| redactor.redact_change(change));
    ListAccountChangesRequest,
}

discloses! {
    |_| AccountSelection::Named, |request, _| vec![request.name.as_str()];
    ListCredentialsRequest,
    BeginLoginRequest,
    ListConsentsRequest,
}

discloses! {
    |_| AccountSelection::Batch, |_, response| response.keys.iter().map(|key| key.name.as_str()).collect();
    BatchGetPurposeKeysRequest,
}

discloses! {
    |_| AccountSelection::All, |_, response| response.effects.iter().map(|effect| effect.name.as_str()).collect();
    ListRetentionEffectsRequest,
}

discloses! {
    |_| AccountSelection::Named, |_, response| Some(response.name.as_str()).into_iter().filter(|name| !name.is_empty()).collect();
    CheckIdentifierRequest,
}

discloses! {
    |list| if lists_all_accounts(&list.parent) { AccountSelection::All } else { AccountSelection::Named }, |_, response| item_owners(&response.items);
    ListItemsRequest,
}

discloses! {
    |_| AccountSelection::Batch, |_, response| item_owners(&response.items);
    BatchGetItemsRequest,
}

discloses! {
    |_| AccountSelection::Named, |request, response| vec![if response.account.is_empty() { account_of(&request.name) } else { &response.account }];
    IncrementItemRequest,
}

discloses! {
    |_| AccountSelection::Named, |_, response| item_owners(response.item.as_slice());
    GetItemRequest,
    TakeItemRequest,
}

discloses! {
    |_| AccountSelection::Named, |_, response| item_owners(response.item.as_slice()),
    |response, redactor| redactor.redact(&mut response.account);
    LookupItemRequest,
    RotateSessionRequest,
}

discloses! {
    |_| AccountSelection::Named, |request, _| accounts_of_transaction(request),
    |response, redactor| redactor.redact(&mut response.account);
    TransactRequest,
}

discloses! {
    |_| AccountSelection::Named, |request, response| {
        // Failed transactions are skipped, because their account names may be invalid, arbitrary
        // text.
        let done = request.transactions.iter().zip(&response.results).filter(|(_, result)| result.error.is_none());
        done.flat_map(|(one, _)| accounts_of_transaction(one)).collect()
    },
    |response, redactor| {
        let done = response.results.iter_mut().flat_map(|result| &mut result.response);
        redactor.redact(done.flat_map(|one| &mut one.account));
    };
    BatchTransactRequest,
}

discloses! {
    |_| AccountSelection::Nothing, |_, _| Vec::new();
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
