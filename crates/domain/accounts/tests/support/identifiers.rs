//! The commands about single identifiers. A verification code has the name of the request that
//! created it.
//!
//! ```text
//! check email=ann@example.com | release ann email=ann@example.com reason=ticket-7
//! create-code ann email=ann@example.com ttl=1h method=link request=mail | redeem-code ann mail
//! create-code ann email=new@example.com ttl=1h for=new-identifier replaces=email=ann@example.com
//! redeem-code ann mail for=set-password password=second
//! ```

use holdfast_accounts::*;
use holdfast_types::*;

use super::credentials::option_value;
use super::{ScriptRunner, parse_duration, parse_reference};

impl ScriptRunner {
    pub(super) fn identifier_operation(
        &self,
        command: &str,
        account: &AccountId,
        content: &[&str],
        request: Option<RequestId>,
    ) -> Option<Operation> {
        let purpose = match option_value(content, "for") {
            None => CodePurpose::Verify,
            Some("log-in") => CodePurpose::LogIn,
            Some("set-password") => CodePurpose::SetPassword,
            Some("new-identifier") => CodePurpose::NewIdentifier,
            Some("return") => CodePurpose::Return,
            Some(other) => panic!("no purpose: {other}"),
        };
        let operation = match command {
            "release" => IdentifierOperation::Release(parse_reference(content[0])),
            "create-code" => IdentifierOperation::CreateCode(NewVerificationCode {
                seed: Secret(request?),
                identifier: parse_reference(content[0]),
                method: option_value(content, "method").unwrap_or("link").into(),
                lifetime_ms: parse_duration(option_value(content, "ttl").unwrap()),
                purpose,
                replaced: option_value(content, "replaces").map(parse_reference),
            }),
            "redeem-code" => IdentifierOperation::RedeemCode(Redemption {
                code: self.code(account, content[0]),
                purpose,
                password: option_value(content, "password")
                    .zip(request)
                    .map(|(password, request)| {
                        (
                            CredentialId::of_request(request),
                            Secret(testing::fake_password_hash(password)),
                        )
                    }),
            }),
            _ => return None,
        };
        Some(Operation::Identifier(operation))
    }

    /// The code that this request created. Any other word is a code itself.
    fn code(&self, account: &AccountId, request: &str) -> Secret<String> {
        match self.requests.get(request) {
            Some(id) => verification_code(&self.realm, &Caller::new("web"), account, &Secret(*id)),
            None => Secret(request.into()),
        }
    }

    pub(super) fn check_availability(&self, word: &str) -> Vec<String> {
        let typed = parse_reference(word);
        let named = normalize::canonicalize_for_lookup(&typed, &self.realm.config).unwrap();
        let found = availability(&self.view, &typed, &named, &self.realm, self.view.log_clock());
        vec![match found.unwrap() {
            Availability::Free => "free".into(),
            Availability::Taken { owner, verified } => {
                format!("taken by {owner}{}", if verified { ", verified" } else { "" })
            }
            Availability::Quarantined { owner, until } => {
                format!("quarantined until {} (was {owner}'s)", self.format_time(until))
            }
        }]
    }
}
