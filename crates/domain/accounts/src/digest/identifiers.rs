//! The parts of a digest that cover released identifiers and verification codes.

use holdfast_types::CodePurpose;

use super::DigestInput;
use crate::{IdentifierOperation, NewVerificationCode, Redemption};

impl DigestInput {
    pub(super) fn put_identifier_operation(&mut self, operation: &IdentifierOperation) {
        match operation {
            IdentifierOperation::Release(identifier) => {
                self.put_tag(1);
                self.put_identifier_ref(identifier);
            }
            IdentifierOperation::CreateCode(new) => {
                self.put_tag(2);
                self.put_new_verification_code(new);
            }
            IdentifierOperation::RedeemCode(Redemption {
                code,
                purpose,
                password,
            }) => {
                self.put_tag(3);
                self.put_text(&code.0);
                self.put_extension_fields(*purpose != CodePurpose::Verify || password.is_some(), |hash| {
                    hash.put_code_purpose(*purpose);
                    // The password's id is derived from the request id, which the digest leaves
                    // out.
                    hash.put_option(password.as_ref(), |hash, (_, password)| {
                        hash.put_text(&password.0)
                    });
                });
            }
        }
    }

    fn put_new_verification_code(&mut self, new: &NewVerificationCode) {
        let NewVerificationCode {
            // The seed is the caller's request id, which the digest leaves out.
            seed: _,
            identifier,
            method,
            lifetime_ms,
            purpose,
            replaced,
        } = new;
        self.put_identifier_ref(identifier);
        self.put_text(method);
        self.put_number(*lifetime_ms);
        self.put_extension_fields(*purpose != CodePurpose::Verify || replaced.is_some(), |hash| {
            hash.put_code_purpose(*purpose);
            hash.put_option(replaced.as_ref(), Self::put_identifier_ref);
        });
    }

    fn put_code_purpose(&mut self, purpose: CodePurpose) {
        self.put_tag(match purpose {
            CodePurpose::Verify => 1,
            CodePurpose::LogIn => 2,
            CodePurpose::SetPassword => 3,
            CodePurpose::NewIdentifier => 4,
            CodePurpose::Return => 5,
        });
    }
}

#[cfg(test)]
pub(super) mod tests {
    use holdfast_types::{AccountId, CredentialId, IdentifierKind, Millis, RequestId, Secret};

    use super::*;
    use crate::{ChangeIdentifiers, IdentifierChange, IdentifierRef, Operation};

    /// Sample operations that differ in one field each, and so must have different digests.
    pub(in crate::digest) fn distinct_operations() -> Vec<Operation> {
        let email = |value: &str| IdentifierRef {
            kind: IdentifierKind::Email,
            issuer: String::new(),
            value: value.into(),
        };
        let moved = |from: &str, value| {
            let change = IdentifierChange::Move {
                from: AccountId::new(from).unwrap(),
                identifier: email(value),
            };
            Operation::ChangeIdentifiers(ChangeIdentifiers {
                etag: None,
                kept_session: None,
                changes: vec![change],
            })
        };
        let create = |value, method: &str, lifetime_ms, purpose| {
            IdentifierOperation::CreateCode(NewVerificationCode {
                seed: Secret(RequestId::from_parts(Millis(1), [0; 10])),
                identifier: email(value),
                method: method.into(),
                lifetime_ms,
                purpose,
                replaced: None,
            })
        };
        let redeem = |code: &str, purpose, password: Option<&str>| {
            IdentifierOperation::RedeemCode(Redemption {
                code: Secret(code.into()),
                purpose,
                password: password.map(|hash| (CredentialId::from_bytes([1; 16]), Secret(hash.into()))),
            })
        };
        let (verify, set) = (CodePurpose::Verify, CodePurpose::SetPassword);
        let on_identifiers = [
            IdentifierOperation::Release(email("a@example.com")),
            IdentifierOperation::Release(email("b@example.com")),
            create("a@example.com", "link", 1, verify),
            create("b@example.com", "link", 1, verify),
            create("a@example.com", "code", 1, verify),
            create("a@example.com", "link", 2, verify),
            create("a@example.com", "link", 2, set),
            redeem("1", verify, None),
            redeem("2", verify, None),
            redeem("2", set, Some("a")),
            redeem("2", set, Some("b")),
        ];
        let moves = [
            moved("bob", "a@example.com"),
            moved("cid", "a@example.com"),
            moved("bob", "b@example.com"),
        ];
        let others = on_identifiers.into_iter().map(Operation::Identifier);
        moves.into_iter().chain(others).collect()
    }
}
