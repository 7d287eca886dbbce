//! The commands about credentials and logins. A credential has the name of the request that added
//! it.
//!
//! ```text
//! add-credential ann password=first request=pw | add-credential ann passkey=KEY count=3 name=Phone
//! add-credential ann codes=10 | add-credential ann codes=2+1 (the first one twice)
//! add-credential ann codes=2 set=b (other codes than without it)
//! add-credential ann totp=SECRET | add-credential ann hash=TEXT (without a valid hash around it)
//! replace-credential ann pw password=second etag=1 | revoke-credential ann pw
//! replace-credential ann pw password=stronger same=yes etag=1 (a rehash)
//! record ann failure password time=-1h | record ann success passkey passkey=phone:4
//! record ann success recovery_code code=codes:0 etag=1 | record ann success password with=pw:0
//! record ann success totp step=app:0 (the step at the start of the script) | owner KEY
//! record ann success passkey passkey=phone:4 first=yes (after a first factor)
//! credentials ann | logins ann | typed ann@example.com
//! import create ann email=ann@example.com password=first codes=10
//! ```
//! An imported credential has the name of the import's request.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_accounts::*;
use holdfast_types::*;

use super::{START, ScriptRunner, new_account, parse_duration};

impl ScriptRunner {
    pub(super) fn credential_operation(
        &self,
        command: &str,
        content: &[&str],
        etag: Option<String>,
        request: Option<RequestId>,
    ) -> Option<Operation> {
        Some(match command {
            "add-credential" => Operation::AddCredential {
                id: CredentialId::of_request(request?),
                new: NewCredential {
                    display_name: option_value(content, "name").unwrap_or_default().into(),
                    value: parse_credential(content).unwrap(),
                },
                etag: None,
                kept_session: None,
                ends_sessions: false,
            },
            "replace-credential" => Operation::ReplaceCredential(ReplaceCredential {
                id: self.credential_id(content[0]),
                etag,
                display_name: option_value(content, "name").unwrap_or_default().into(),
                value: parse_credential(&content[1..]),
                kept_session: None,
                same_password: option_value(content, "same") == Some("yes"),
            }),
            "revoke-credential" => Operation::RevokeCredential {
                id: self.credential_id(content[0]),
                etag: None,
                kept_session: None,
            },
            "record" => Operation::RecordLogin(self.login_to_record(content, etag)),
            _ => return None,
        })
    }

    fn credential_id(&self, request: &str) -> CredentialId {
        CredentialId::of_request(self.requests[request])
    }

    fn login_to_record(&self, words: &[&str], etag: Option<String>) -> Login {
        let uses: [(&str, &dyn Fn(u32) -> ConsumedLoginProof); 4] = [
            ("passkey", &|sign_count| ConsumedLoginProof::Passkey {
                sign_count,
                backup_state: None,
                user_verified: false,
            }),
            ("code", &|index| ConsumedLoginProof::RecoveryCode { index }),
            ("step", &|ahead| ConsumedLoginProof::Totp {
                time_step: START.0 / 30_000 + u64::from(ahead),
            }),
            ("with", &|_| ConsumedLoginProof::Password),
        ];
        let used = uses.iter().find_map(|(kind, what)| {
            let (credential, number) = option_value(words, kind)?.split_once(':').unwrap();
            Some(UsedCredential {
                id: self.credential_id(credential),
                etag: etag.clone(),
                what: what(number.parse().unwrap()),
            })
        });
        let time = option_value(words, "time").map(|time| match time.split_at(1) {
            ("-", ago) => self.wall.minus(parse_duration(ago)),
            (_, ahead) => self.wall.plus(parse_duration(ahead)),
        });
        Login {
            succeeded: words[0] == "success",
            method: words[1].into(),
            time,
            is_past: words.contains(&"past"),
            used,
            first_factor: match option_value(words, "first") {
                Some(_) => FirstFactor::Verified,
                None => FirstFactor::Unknown,
            },
            ..Login::default()
        }
    }

    pub(super) fn credentials(&self, id: &str) -> Vec<String> {
        match self
            .view
            .get::<kind::Credentials>(&AccountId::new(id).unwrap())
            .unwrap()
        {
            Some(row) => row
                .value
                .iter()
                .map(|one| self.describe_credential(one))
                .collect(),
            None => vec!["none".into()],
        }
    }

    fn describe_credential(&self, credential: &Credential) -> String {
        // The last byte counts the credentials of one import.
        let added = |request: &RequestId| request.as_bytes()[..15] == credential.id.as_bytes()[..15];
        let (name, _) = self.requests.iter().find(|(_, request)| added(request)).unwrap();
        let value = match &credential.value {
            CredentialValue::PasswordHash(hash) => {
                let form = fake_password_hash("|");
                let (start, end) = form.split_once('|').unwrap();
                let name = hash.0.strip_prefix(start).unwrap().strip_suffix(end).unwrap();
                format!("password {name}")
            }
            CredentialValue::Passkey(passkey) => {
                let raw_id = String::from_utf8_lossy(&passkey.raw_id);
                format!("passkey {raw_id}, counter {}", passkey.sign_count)
            }
            CredentialValue::Totp(_) => "authenticator app".into(),
            CredentialValue::RecoveryCodes(codes) => {
                let used = codes.iter().filter(|code| code.use_time.is_some()).count();
                format!("{} recovery codes, {used} used", codes.len())
            }
        };
        let known_as = match credential.display_name.as_str() {
            "" => String::new(),
            name => format!(" ({name})"),
        };
        format!("{name} revision {}: {value}{known_as}", credential.revision)
    }

    pub(super) fn logins(&self, id: &str) -> Vec<String> {
        let row = self
            .view
            .get::<kind::Activity>(&AccountId::new(id).unwrap())
            .unwrap();
        let activity = row.map(|row| row.value).unwrap_or_default();
        let last = |attempt: Option<LoginAttempt>| match attempt {
            Some(attempt) => format!("{} at {}", attempt.method, self.format_time(attempt.time)),
            None => "never".into(),
        };
        vec![
            format!("success: {}", last(activity.last_success)),
            format!(
                "failure: {}, {} since the success",
                last(activity.last_failure),
                activity.failures
            ),
        ]
    }

    /// Looks up the account that has a passkey.
    pub(super) fn passkey_owner(&self, key: &str) -> Vec<String> {
        let found = look_up_passkey(&self.view, key.as_bytes()).unwrap();
        vec![found.map_or("not found".into(), |account| format!("found {}", account.id))]
    }

    /// Looks up what a person typed into a login field.
    pub(super) fn describe_login_lookup(&self, value: &str) -> Vec<String> {
        let name = LoginName {
            kind: None,
            issuer: String::new(),
            value: value.into(),
        };
        match look_up_login(&self.view, &name, &self.realm).unwrap() {
            LookupResult::Found(account, matched) => {
                vec![format!("found {} by {}", account.id, matched.canonical.text)]
            }
            LookupResult::Nothing => vec!["not found".into()],
            other => panic!("claims and accounts agree: {other:?}"),
        }
    }
}

/// The account of an import. Words such as `password=first` are its credentials.
pub(super) fn imported_account(content: &[&str], request: Option<RequestId>) -> NewAccount {
    let (credentials, rest): (Vec<&str>, Vec<&str>) = content
        .iter()
        .copied()
        .partition(|word| parse_credential(&[*word]).is_some());
    let imported = |(at, word): (usize, &&str)| {
        let mut id = *request.unwrap().as_bytes();
        id[15] = id[15].wrapping_add(at as u8);
        ImportedCredential {
            id: CredentialId::from_bytes(id),
            new: NewCredential {
                display_name: String::new(),
                value: parse_credential(&[*word]).unwrap(),
            },
        }
    };
    NewAccount {
        credentials: credentials.iter().enumerate().map(imported).collect(),
        ..new_account(&rest)
    }
}

/// The value in `name=value`.
pub(super) fn option_value<'w>(words: &[&'w str], name: &str) -> Option<&'w str> {
    words
        .iter()
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn parse_credential(words: &[&str]) -> Option<CredentialValue> {
    let invented = option_value(words, "password").map(fake_password_hash);
    if let Some(hash) = invented.or_else(|| option_value(words, "hash").map(str::to_owned)) {
        return Some(CredentialValue::PasswordHash(Secret(hash)));
    }
    if let Some(key) = option_value(words, "passkey") {
        let count = option_value(words, "count").map_or(0, |count| count.parse().unwrap());
        return Some(CredentialValue::Passkey(Passkey {
            raw_id: key.into(),
            public_key: vec![0xa5],
            sign_count: count,
            transports: vec!["internal".into()],
            details: Box::default(),
        }));
    }
    if let Some(secret) = option_value(words, "totp") {
        return Some(CredentialValue::Totp(Totp {
            secret: Secret(secret.into()),
            algorithm: TotpAlgorithm::Sha1,
            digits: 6,
            period_seconds: option_value(words, "period").map_or(30, |period| period.parse().unwrap()),
            used_until_s: 0,
        }));
    }
    let lists = option_value(words, "codes")?.split('+');
    let codes = lists.flat_map(|count| 0..count.parse::<u32>().unwrap());
    let code = |number: u32| RecoveryCode {
        hash: Secret(fake_password_hash(&format!(
            "{}{number}",
            option_value(words, "set").unwrap_or_default()
        ))),
        use_time: None,
    };
    Some(CredentialValue::RecoveryCodes(codes.map(code).collect()))
}
