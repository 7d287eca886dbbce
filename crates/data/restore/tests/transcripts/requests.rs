//! The commands that change an account. Each accepts `by=ACTOR`.
//!
//! ```text
//! create ann | create ann email=ann@example.com
//! add-email ann b@example.com | remove-email ann b@example.com | move-email bob b@example.com ann
//! restrict ann fraud | restrict ann fraud for=3d | unrestrict ann fraud
//! add ann password=first | add ann passkey=phone | add ann totp=app | add ann codes=sheet
//! replace ann first password=second | rehash ann first password=stronger | revoke ann first
//! use-code ann sheet
//! delete ann | undelete ann | purge ann | hold ann CASE | lift ann CASE
//! merge ann bob (ann takes over bob) | unmerge bob
//! end-grace ann | end-merge bob     (Holdfast sends these when they are due)
//! ```
//!
//! A credential is named by a secret that it has or has had. Of two with that secret, the name
//! means the newer one.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_accounts::{
    ChangeIdentifiers, ConsumedLoginProof, IdentifierChange, IdentifierRef, Lifecycle, Login, NewAccount,
    NewCredential, NewIdentifier, NewRestriction, Operation, ReplaceCredential, Request, RestrictionEnd,
    UsedCredential, View as _,
};
use holdfast_storage::schema::bootstrap;
use holdfast_types::{
    AccountId, Actor, Caller, CredentialId, CredentialValue, IdentifierKind, Passkey, RecoveryCode,
    RequestId, Secret, Totp, TotpAlgorithm,
};

use crate::script::{Script, option, parse_duration};

impl Script {
    pub(crate) fn request(&mut self, words: &[&str]) -> Request {
        let [command, account, rest @ ..] = words else {
            panic!("{words:?} names no account");
        };
        // Each command has its own second, so the time makes the ID unique.
        let (account, id) = (
            AccountId::new(*account).unwrap(),
            RequestId::from_parts(self.now, [0; 10]),
        );
        let operation = lifecycle_operation(command, rest)
            .or_else(|| identifier_operation(command, rest))
            .or_else(|| self.credential_operation(command, rest, id));
        Request {
            realm: bootstrap::DEFAULT,
            caller: Caller::new("web"),
            actor: Actor {
                actor: option(rest, "by").unwrap_or_default().into(),
                reason: "asked".into(),
                ..Actor::default()
            },
            request_id: operation.is_some().then_some(id),
            operation: operation.unwrap_or_else(|| self.due_operation(command, &account)),
            account,
        }
    }

    fn due_operation(&self, command: &str, account: &AccountId) -> Operation {
        let stored = self.cluster().rows().account(account).unwrap().unwrap().value;
        match command {
            "end-grace" => Operation::Purge {
                deadline: stored.deletion.unwrap().purge_time,
            },
            "end-merge" => Operation::Lifecycle(Lifecycle::EndMerge {
                deadline: stored.merge.unwrap().undo_time.unwrap(),
            }),
            _ => panic!("unknown command {command}"),
        }
    }

    fn credential_operation(
        &mut self,
        command: &str,
        words: &[&str],
        request: RequestId,
    ) -> Option<Operation> {
        Some(match command {
            "add" => {
                let id = CredentialId::of_request(request);
                Operation::AddCredential {
                    id,
                    new: NewCredential {
                        display_name: String::new(),
                        value: self.new_secret(words[0], id),
                    },
                    etag: None,
                    kept_session: None,
                    ends_sessions: false,
                }
            }
            "replace" | "rehash" => {
                let id = self.credential_id(words[0]);
                Operation::ReplaceCredential(ReplaceCredential {
                    id,
                    etag: None,
                    display_name: String::new(),
                    value: Some(self.new_secret(words[1], id)),
                    kept_session: None,
                    same_password: command == "rehash",
                })
            }
            "revoke" => Operation::RevokeCredential {
                id: self.credential_id(words[0]),
                etag: None,
                kept_session: None,
            },
            "use-code" => Operation::RecordLogin(Login {
                succeeded: true,
                method: "recovery_code".into(),
                used: Some(UsedCredential {
                    id: self.credential_id(words[0]),
                    etag: None,
                    what: ConsumedLoginProof::RecoveryCode { index: 0 },
                }),
                ..Login::default()
            }),
            _ => return None,
        })
    }

    fn credential_id(&self, secret: &str) -> CredentialId {
        self.secrets.iter().rfind(|(name, _)| name == secret).unwrap().1
    }

    /// Parses `KIND=SECRET`, and remembers that the credential `id` has this secret.
    fn new_secret(&mut self, word: &str, id: CredentialId) -> CredentialValue {
        let (kind, secret) = word.split_once('=').unwrap();
        self.secrets.push((secret.into(), id));
        match kind {
            "password" => CredentialValue::PasswordHash(Secret(fake_password_hash(secret))),
            "passkey" => CredentialValue::Passkey(Passkey {
                raw_id: secret.into(),
                public_key: vec![0xa5],
                sign_count: 0,
                transports: Vec::new(),
                details: Box::default(),
            }),
            "totp" => CredentialValue::Totp(Totp {
                secret: Secret(format!("{secret:20}").into()),
                algorithm: TotpAlgorithm::Sha1,
                digits: 6,
                period_seconds: 30,
                used_until_s: 0,
            }),
            "codes" => {
                let code = |number| RecoveryCode {
                    hash: Secret(fake_password_hash(&format!("{secret}{number}"))),
                    use_time: None,
                };
                CredentialValue::RecoveryCodes(vec![code(0), code(1)])
            }
            _ => panic!("unknown kind {kind}"),
        }
    }
}

fn lifecycle_operation(command: &str, words: &[&str]) -> Option<Operation> {
    Some(Operation::Lifecycle(match command {
        "delete" => return Some(Operation::Delete { etag: None }),
        "undelete" => return Some(Operation::Undelete { etag: None }),
        "purge" => Lifecycle::PurgeNow { etag: None },
        "restrict" => Lifecycle::AddRestriction(NewRestriction {
            code: words[0].into(),
            end: option(words, "for").map(|time| RestrictionEnd::After(parse_duration(time))),
            case_reference: String::new(),
            etag: None,
            shorten: true,
            clear_case: false,
        }),
        "unrestrict" => Lifecycle::RemoveRestriction {
            code: words[0].into(),
            etag: None,
        },
        "hold" => Lifecycle::PlaceLegalHold {
            case_reference: words[0].into(),
        },
        "lift" => Lifecycle::LiftLegalHold {
            case_reference: words[0].into(),
        },
        "merge" => Lifecycle::MergeAccount {
            merged: AccountId::new(words[0]).unwrap(),
            key_seed: None,
            keep_survivor_values: true,
            shared_items: None,
        },
        "unmerge" => Lifecycle::UndoMerge,
        _ => return None,
    }))
}

fn identifier_operation(command: &str, words: &[&str]) -> Option<Operation> {
    let change = match command {
        "create" => {
            return Some(Operation::Create(NewAccount {
                identifiers: Vec::from_iter(option(words, "email").map(new_email)),
                ..NewAccount::default()
            }));
        }
        "add-email" => IdentifierChange::Add(new_email(words[0])),
        "remove-email" => IdentifierChange::Remove(email(words[0])),
        "move-email" => IdentifierChange::Move {
            from: AccountId::new(words[1]).unwrap(),
            identifier: email(words[0]),
        },
        _ => return None,
    };
    Some(Operation::ChangeIdentifiers(ChangeIdentifiers {
        etag: None,
        kept_session: None,
        changes: vec![change],
    }))
}

fn email(address: &str) -> IdentifierRef {
    IdentifierRef {
        kind: IdentifierKind::Email,
        issuer: String::new(),
        value: address.into(),
    }
}

fn new_email(address: &str) -> NewIdentifier {
    NewIdentifier {
        kind: IdentifierKind::Email,
        issuer: String::new(),
        value: address.into(),
        primary: None,
        login_enabled: None,
        verification: None,
        canonical: None,
    }
}
