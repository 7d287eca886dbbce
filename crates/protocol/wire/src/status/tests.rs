use holdfast_accounts::{ChangeIdentifiers, IdentifierChange, IdentifierRef, NewAccount, Update};
use holdfast_types::{IdentifierKind, Millis, Secret};
use prost::Message as _;

use super::*;

/// All reasons. Their numbers have gaps, so each number is tried.
fn all_reasons() -> impl Iterator<Item = Reason> {
    (1..1_000).filter_map(|number| Reason::try_from(number).ok())
}

#[test]
fn every_reason_has_a_code_and_comes_back() {
    assert!(all_reasons().count() > 30);
    for reason in all_reasons() {
        let problem = Problem::new(reason, "why");
        let status = problem.to_status();
        assert_ne!(status.code(), Code::Ok);
        assert_eq!(
            status.code() == Code::Internal,
            reason == Reason::Internal,
            "{reason:?}"
        );
        let view = ErrorView::of(&status).unwrap();
        assert_eq!(view.known_reason(), reason);
        assert_eq!(view.outcome, OutcomeView::NotApplied);
        assert_eq!(view.retry_after, problem.retry_after);
    }
}

#[test]
fn the_reference_names_the_code_of_every_reason() {
    let reference = include_str!("../../../../../proto/holdfast/v1/errors.proto");
    for reason in all_reasons() {
        let (before, _) = reference
            .split_once(&format!("  {} = ", reason.as_str_name()))
            .unwrap();
        let comment_start = before.rfind(";\n").unwrap();
        let comment = &before[comment_start..];
        let code = code_name(Problem::new(reason, "").code());
        assert!(
            comment.contains(&format!("// {code}:")),
            "{reason:?} is documented as {comment}"
        );
    }
}

/// `errors.proto` lists the reasons which prove that no call with the request id took effect.
/// Authors of clients rely on that list.
#[test]
fn the_reference_lists_the_reasons_that_settle_a_request_id() {
    let reference = include_str!("../../../../../proto/holdfast/v1/errors.proto");
    let (_, from) = reference
        .split_once("reasons decide the outcome of a request id:")
        .unwrap();
    let (list, _) = from.split_once('.').unwrap();
    let mut listed: Vec<&str> = list
        .split(|c: char| !(c.is_ascii_uppercase() || c == '_'))
        .filter(|word| word.len() > 1)
        .collect();
    listed.sort_unstable();
    let mut settling: Vec<&str> = all_reasons()
        .filter(|reason| reason_is_final_for_request_id(*reason))
        .map(reason_name)
        .collect();
    settling.sort_unstable();
    assert_eq!(listed, settling);
}

#[test]
fn an_earlier_call_is_not_denied() {
    for reason in all_reasons() {
        let problem = Problem::new(reason, "why").covering_earlier_attempts();
        let status = problem.to_status();
        let view = ErrorView::of(&status).unwrap();
        let outcome = if reason_is_final_for_request_id(reason) {
            OutcomeView::NotApplied
        } else {
            OutcomeView::Unknown
        };
        assert_eq!(view.outcome, outcome, "{reason:?}");
        assert!(!view.this_call_may_have_applied(), "{reason:?}");
        assert_eq!(Problem::from_grpc_status(&status), Some(problem));
    }
    let unknown = Problem::outcome_unknown().covering_earlier_attempts().to_status();
    assert!(ErrorView::of(&unknown).unwrap().this_call_may_have_applied());
    let expired = Problem::rejected(&Rejection::RequestIdExpired { oldest: Millis(12) });
    assert_eq!(expired.outcome, OutcomeView::Unknown);
    assert!(expired.message.contains("clock"), "{}", expired.message);
}

#[test]
fn libraries_are_told_to_wait_only_where_waiting_is_what_helps() {
    let pushback = |reason| {
        let status = Problem::new(reason, "why").to_status();
        let value = status.metadata().get(PUSHBACK_TRAILER)?;
        Some(value.to_str().unwrap().to_owned())
    };
    assert_eq!(pushback(Reason::Overloaded).as_deref(), Some("250"));
    assert_eq!(pushback(Reason::DiskFull).as_deref(), Some("30000"));
    for reason in [Reason::NoLeader, Reason::NodeNotServing, Reason::InvalidField] {
        assert_eq!(pushback(reason), None, "{reason:?}");
    }
}

#[test]
fn one_error_info_and_what_belongs_beside_it() {
    let status = Problem::rejected(&Rejection::Invalid(vec![
        FieldViolation::new("name", "is required"),
        FieldViolation::new("account.identifiers[2].value", "is not an email address"),
    ]))
    .to_status();
    let details = status.get_error_details_vec();
    let infos = details
        .iter()
        .filter(|detail| matches!(detail, tonic_types::ErrorDetail::ErrorInfo(_)));
    assert_eq!(infos.count(), 1);
    assert_eq!(status.code(), Code::InvalidArgument);
    let view = ErrorView::of(&status).unwrap();
    assert_eq!(view.violations[1].field, "account.identifiers[2].value");
    assert_eq!(view.retry_after, None);
    assert!(view.metadata.is_empty());
}

#[test]
fn unavailable_identifiers_say_neither_whose_nor_why() {
    let refusal = Refusal::IdentifierUnavailable {
        kind: IdentifierKind::Email,
        index: 3,
    };
    let status = Problem::refused(&refusal, &Operation::Create(NewAccount::default())).to_status();
    assert_eq!(status.code(), Code::AlreadyExists);
    let view = ErrorView::of(&status).unwrap();
    assert_eq!(view.known_reason(), Reason::IdentifierUnavailable);
    let facts: Vec<_> = view
        .metadata
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    assert_eq!(facts, ["index=3", "kind=EMAIL"]);
    assert_eq!(status.message(), "identifier 3 (EMAIL) is not available");
}

#[test]
fn a_missing_identifier_is_named_by_its_kind() {
    let phone = IdentifierRef {
        kind: IdentifierKind::Phone,
        issuer: String::new(),
        value: "+41446681800".into(),
    };
    let change = Operation::ChangeIdentifiers(ChangeIdentifiers {
        changes: vec![IdentifierChange::Remove(phone)],
        ..ChangeIdentifiers::default()
    });
    let status = Problem::refused(&Refusal::IdentifierNotFound { index: 0 }, &change).to_status();
    assert_eq!(status.message(), "the account does not have identifier 0 (PHONE)");
    let view = ErrorView::of(&status).unwrap();
    assert_eq!(view.metadata["kind"], "PHONE");
    assert_eq!(view.metadata["index"], "0");
}

#[test]
fn a_code_for_a_removed_identifier_is_explained() {
    let redeem = Operation::Identifier(IdentifierOperation::RedeemCode(holdfast_accounts::Redemption {
        code: Secret("hunter2".into()),
        purpose: holdfast_types::CodePurpose::Verify,
        password: None,
    }));
    let problem = Problem::refused(&Refusal::IdentifierNotFound { index: 0 }, &redeem);
    assert!(problem.message.contains("any more"), "{}", problem.message);
    let status = problem.to_status();
    let view = ErrorView::of(&status).unwrap();
    assert_eq!(view.known_reason(), Reason::IdentifierNotFound);
    assert!(!view.metadata.contains_key("index"));
}

#[test]
fn refusals_and_rejections_carry_their_facts() {
    let create = Operation::Create(NewAccount::default());
    let view = |problem: Problem| {
        let status = problem.to_status();
        (status.code(), ErrorView::of(&status).unwrap())
    };

    let (code, stale) = view(Problem::rejected(&Rejection::EtagMismatch {
        current: "7".into(),
    }));
    assert_eq!(
        (code, stale.metadata["current_etag"].as_str()),
        (Code::Aborted, "7")
    );

    let state = Refusal::StateForbids {
        state: AccountState::PendingDeletion,
    };
    let (code, state) = view(Problem::refused(&state, &create));
    assert_eq!(
        (code, state.metadata["state"].as_str()),
        (Code::FailedPrecondition, "PENDING_DELETION")
    );

    let (code, missing) = view(Problem::refused(&Refusal::AccountNotFound, &create));
    let (same_code, purged) = view(Problem::refused(&Refusal::AccountPurged, &create));
    assert_eq!((code, same_code), (Code::NotFound, Code::NotFound));
    assert_ne!(missing.reason, purged.reason);

    let (code, expired) = view(Problem::rejected(&Rejection::RequestIdExpired {
        oldest: Millis(12),
    }));
    assert_eq!(
        (code, expired.metadata["oldest_birth_ms"].as_str()),
        (Code::InvalidArgument, "12")
    );
    assert_eq!(expired.violations[0].field, "request_id");

    let unknown = Problem::outcome_unknown();
    let (code, unknown) = view(unknown);
    assert_eq!((code, unknown.outcome), (Code::Unavailable, OutcomeView::Unknown));
    assert!(unknown.retry_after.is_some());
}

#[test]
fn an_undelete_that_comes_too_late_says_so() {
    let refusal = Refusal::StateForbids {
        state: AccountState::PendingDeletion,
    };
    let message = |operation| Problem::refused(&refusal, &operation).message;
    let late = message(Operation::Undelete { etag: None });
    assert!(late.contains("is over"), "{late}");
    let deleted_again = message(Operation::Delete { etag: None });
    assert!(deleted_again.contains("PENDING_DELETION"), "{deleted_again}");
}

#[test]
fn limits_blame_the_field_that_exceeds_them() {
    let limit = |what: &str| Refusal::LimitExceeded {
        what: what.into(),
        limit: 1,
        actual: 2,
    };
    let field = |what, operation| {
        Problem::refused(&limit(what), &operation).violations[0]
            .field
            .clone()
    };
    let changes = Operation::ChangeIdentifiers(ChangeIdentifiers::default());
    assert_eq!(
        field("labels", Operation::Create(NewAccount::default())),
        "account.labels"
    );
    assert_eq!(
        field("record_bytes", Operation::Create(NewAccount::default())),
        "account"
    );
    assert_eq!(
        field("attributes", Operation::Update(Update::default())),
        "set_attributes"
    );
    let said = Problem::refused(&limit("identifiers"), &changes).message;
    assert_eq!(
        said,
        "changes: at most 1 identifiers allowed, but this request would result in 2"
    );
    assert_eq!(field("identifiers", changes), "changes");
}

#[test]
fn details_fit_into_a_trailer() {
    let violations = (0..5_000)
        .map(|at| FieldViolation::new(format!("names[{at}]"), "is not a name"))
        .collect();
    let status = Problem::invalid(violations).to_status();
    assert!(status.details().len() < 6_000, "{}", status.details().len());
    assert!(status.message().contains("4999 more"));
    assert!(!ErrorView::of(&status).unwrap().violations.is_empty());
    let long = Problem::new(Reason::Internal, "é".repeat(10_000)).to_status();
    assert!(long.message().len() < 600);
}

/// A client refuses a result that is larger than a message may be, and the import would fail at the
/// same item each time.
#[test]
fn the_result_of_an_import_item_with_many_violations_is_small() {
    let violations = vec![FieldViolation::new("account.labels", "a key is wrong"); 5_000];
    let problem = Problem::rejected(&Rejection::Invalid(violations));
    let result = crate::convert::import::rejected(7, &problem);
    assert!(!result.violations.is_empty());
    assert!(result.encoded_len() < 8 * 1024, "{}", result.encoded_len());
    assert!(result.message.contains("4999 more"), "{}", result.message);
}

#[test]
fn statuses_of_others_are_not_ours() {
    assert_eq!(ErrorView::of(&Status::unavailable("connection refused")), None);
    let foreign = ErrorDetails::with_error_info("NO_LEADER", "example.org", HashMap::new());
    assert_eq!(
        ErrorView::of(&Status::with_error_details(Code::Unavailable, "", foreign)),
        None
    );
    let newer = ErrorDetails::with_error_info("FROM_THE_FUTURE", DOMAIN, HashMap::new());
    let view = ErrorView::of(&Status::with_error_details(Code::Unavailable, "", newer)).unwrap();
    assert_eq!(
        (view.known_reason(), view.outcome),
        (Reason::Unspecified, OutcomeView::Unknown)
    );
}
