//! Access control: the roles of callers, the rules that grant them, and revoked certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::{CALLER_PATTERN_PREFIX, CallerPattern, Millis, RealmId, TOKEN_CALLER_PREFIX, is_reserved_name};

/// What a caller may do. A caller may have several roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Reads accounts.
    Reader,
    /// Helps people with their accounts: finds and changes them, and revokes credentials.
    Support,
    /// Copies accounts to other systems: exports them and follows their changes.
    Pipeline,
    /// Reads and changes accounts.
    Application,
    /// Like an application, and also reads and changes credentials.
    Login,
    /// May do everything.
    Operator,
    /// Grants nothing. It keeps the default rule (`*`) from applying to a caller.
    None,
    /// Combined with other roles: migrates accounts in or out, including their secrets.
    Mover,
}

impl Role {
    /// The roles that grant permissions on their own. `None` and `Mover` do not.
    pub const ALL: [Role; 6] = [
        Role::Reader,
        Role::Support,
        Role::Pipeline,
        Role::Application,
        Role::Login,
        Role::Operator,
    ];

    /// The name, as in commands and errors.
    pub fn name(self) -> &'static str {
        match self {
            Role::Reader => "reader",
            Role::Support => "support",
            Role::Pipeline => "pipeline",
            Role::Application => "application",
            Role::Login => "login",
            Role::Operator => "operator",
            Role::None => "none",
            Role::Mover => "mover",
        }
    }
}

/// The caller name of the default rule, which applies to all callers without a rule of their own.
pub const OTHER_CALLERS: &str = "*";

/// Maximum number of access rules of a cluster. All rules are in one row, which every node keeps in
/// memory.
pub const ACCESS_RULES_MAX: usize = 1_000;

/// Maximum number of revoked certificates. They are in the same row as the rules.
pub const REVOKED_CERTIFICATES_MAX: usize = 10_000;

/// Maximum length of a serial number in a request. RFC 5280 allows 40 digits, but some CAs use
/// more.
const SERIAL_DIGITS_MAX: usize = 128;

/// The serial number of a certificate: pairs of hexadecimal digits in lower case, without leading
/// zero bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SerialNumber(String);

impl SerialNumber {
    /// The serial number with these big-endian bytes.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self::from_digits(&hex::encode(bytes))
    }

    /// Reads hexadecimal digits in either case, with or without colons between them.
    ///
    /// # Errors
    /// What the text must look like.
    pub fn parse(text: &str) -> Result<Self, String> {
        let digits = text.trim().replace(':', "").to_ascii_lowercase();
        let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        if !is_hex || !(1..=SERIAL_DIGITS_MAX).contains(&digits.len()) {
            return Err(format!(
                "must be 1 to {SERIAL_DIGITS_MAX} hexadecimal digits, such as 4f09c2 or 4F:09:C2"
            ));
        }
        Ok(Self::from_digits(&digits))
    }

    fn from_digits(digits: &str) -> Self {
        let digits = digits.trim_start_matches('0');
        let width = digits.len().max(1).next_multiple_of(2);
        SerialNumber(format!("{digits:0>width$}"))
    }

    /// The hexadecimal digits.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SerialNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The roles that callers have in individual realms, by caller and realm.
pub type RealmRoles = BTreeMap<String, BTreeMap<RealmId, BTreeSet<Role>>>;

/// The roles of callers. Without a rule, every caller may do everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessRules {
    /// Starts at `1` and grows by one with each change. `0`: no rule was ever set.
    pub revision: u64,
    /// The roles by the caller's name.
    pub roles: BTreeMap<String, BTreeSet<Role>>,
    /// The additional roles that callers have in individual realms. Empty if `roles` is empty.
    pub realm_roles: RealmRoles,
    /// The revoked certificates with their revocation times. They are refused even if there are no
    /// access rules.
    pub revoked: BTreeMap<SerialNumber, Millis>,
    /// The callers whose writes are refused, with the time at which each was stopped. This applies
    /// even if there are no access rules.
    pub stopped: BTreeMap<String, Millis>,
}

/// A change of the access rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessChange {
    /// Replaces these rules: for all realms, and for individual realms. A rule without roles is
    /// removed.
    Set(BTreeMap<String, BTreeSet<Role>>, RealmRoles),
    /// Removes all rules. Revoked certificates stay revoked, and callers whose writes are refused
    /// stay blocked.
    RemoveAll,
}

/// Why a change of the access rules is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessRefusal {
    /// The caller itself would not be an operator afterwards.
    CallerNoOperator,
    /// All operators would be identified by tokens, so losing the token issuer would lock all of
    /// them out.
    NoOperatorWithCertificate,
    /// There would be more than [`ACCESS_RULES_MAX`] rules.
    TooMany {
        /// The number of rules.
        actual: usize,
    },
}

impl AccessRules {
    /// Whether a caller may make a call that requires one of these roles. `realm`: the realm that
    /// the call is about, if any. An operator may make any call.
    pub fn allow(&self, caller: &str, realm: Option<&RealmId>, any_of: &[Role]) -> bool {
        let is_enough = |role: Role| role == Role::Operator || any_of.contains(&role);
        (self.roles.is_empty() && !caller.starts_with(TOKEN_CALLER_PREFIX))
            || self.granted_roles(caller, realm).any(is_enough)
    }

    /// The roles of a caller, in this realm or in all. Empty if there are no rules.
    pub fn roles_of(&self, caller: &str, realm: Option<&RealmId>) -> Vec<Role> {
        let roles: BTreeSet<Role> = self.granted_roles(caller, realm).collect();
        roles.into_iter().collect()
    }

    /// The realms in which a caller has realm-specific roles, with these roles.
    pub fn realm_roles_of(&self, caller: &str) -> impl Iterator<Item = (&RealmId, &BTreeSet<Role>)> {
        self.realm_roles
            .get(self.rule_name_for(caller))
            .into_iter()
            .flatten()
    }

    fn granted_roles(&self, caller: &str, realm: Option<&RealmId>) -> impl Iterator<Item = Role> {
        let name = self.rule_name_for(caller);
        let there = realm.and_then(|realm| self.realm_roles.get(name)?.get(realm));
        let roles = self.roles.get(name).into_iter().chain(there).flatten();
        // An earlier release treated a pattern as a plain caller name, so a stored pattern may have
        // any role.
        let is_pattern = name.starts_with(CALLER_PATTERN_PREFIX);
        roles.copied().filter(move |role| match role {
            Role::None => false,
            Role::Operator | Role::Mover => !is_pattern,
            _ => true,
        })
    }

    /// The name of the rule that applies to a caller: its own name, else the longest matching
    /// pattern, else the default rule. Among patterns of equal length, one with the role `none`
    /// wins.
    fn rule_name_for<'a>(&'a self, caller: &'a str) -> &'a str {
        if self.has_rule(caller) {
            return caller;
        }
        let matches = |name: &&str| {
            CallerPattern::parse(&name[CALLER_PATTERN_PREFIX.len()..])
                .is_ok_and(|pattern| pattern.matches(caller))
        };
        let refuses = |name: &str| {
            self.roles
                .get(name)
                .is_some_and(|roles| roles.contains(&Role::None))
        };
        // A DNS name with a trailing dot is the same host, so it must not evade a `none` rule.
        if let Some(host) = caller.strip_suffix('.').filter(|host| !host.contains(':'))
            && let name = self.rule_name_for(host)
            && name != OTHER_CALLERS
            && refuses(name)
        {
            return name;
        }
        match self
            .patterns()
            .filter(matches)
            .max_by_key(|name| (name.len(), refuses(name), *name))
        {
            Some(pattern) => pattern,
            // The default rule does not apply to callers that authenticate with a token, because an
            // issuer may give tokens to anyone.
            None if caller.starts_with(TOKEN_CALLER_PREFIX) => caller,
            None => OTHER_CALLERS,
        }
    }

    /// The names of the rules that are patterns. A name may occur twice.
    pub fn patterns(&self) -> impl Iterator<Item = &str> {
        fn rule_names<T>(rules: &BTreeMap<String, T>) -> impl Iterator<Item = &str> {
            let later = rules.range::<str, _>((Bound::Included(CALLER_PATTERN_PREFIX), Bound::Unbounded));
            later
                .map(|(name, _)| name.as_str())
                .take_while(|name| name.starts_with(CALLER_PATTERN_PREFIX))
        }
        rule_names(&self.roles).chain(rule_names(&self.realm_roles))
    }

    fn has_rule(&self, caller: &str) -> bool {
        self.roles.contains_key(caller) || self.realm_roles.contains_key(caller)
    }

    /// Gives the role `none` to each of these callers that has no rule left. Otherwise a caller
    /// that loses its last realm role would fall back to a pattern's or the default rule's roles.
    fn deny_callers_without_rule<'a>(&mut self, callers: impl Iterator<Item = &'a String>) {
        for caller in callers {
            let has_wider_rule = self.has_rule(OTHER_CALLERS) || self.patterns().next().is_some();
            if has_wider_rule && !self.has_rule(caller) {
                self.roles.insert(caller.clone(), BTreeSet::from([Role::None]));
            }
        }
    }

    /// The rules after a change by `caller`.
    ///
    /// The caller must still be an operator afterwards. This call proves that its name and
    /// certificate work. So there is always an operator who can correct the rules, even if every
    /// other name in them is mistyped.
    ///
    /// # Errors
    /// If the caller would not be an operator, or there would be too many rules.
    pub fn changed(&self, change: &AccessChange, caller: &str) -> Result<AccessRules, AccessRefusal> {
        let (mut roles, mut realm_roles) = match change {
            AccessChange::Set(..) => (self.roles.clone(), self.realm_roles.clone()),
            AccessChange::RemoveAll => Default::default(),
        };
        if let AccessChange::Set(new, in_realms) = change {
            roles.extend(new.clone());
            roles.retain(|_, roles| !roles.is_empty());
            // Giving a caller the role `none` also removes its realm-specific roles, except those
            // that this same change grants.
            realm_roles.retain(|name, _| new.get(name).is_none_or(|roles| !roles.contains(&Role::None)));
            for (name, new) in in_realms {
                let realms = realm_roles.entry(name.clone()).or_default();
                realms.extend(new.clone());
                realms.retain(|_, roles| !roles.is_empty());
            }
            realm_roles.retain(|_, realms| !realms.is_empty());
            if !roles
                .get(caller)
                .is_some_and(|roles| roles.contains(&Role::Operator))
            {
                return Err(AccessRefusal::CallerNoOperator);
            }
        }
        let is_certified_operator = |(name, roles): (&String, &BTreeSet<Role>)| {
            !is_reserved_name(name) && roles.contains(&Role::Operator)
        };
        if caller.starts_with(TOKEN_CALLER_PREFIX) && !roles.iter().any(is_certified_operator) {
            return Err(AccessRefusal::NoOperatorWithCertificate);
        }
        let mut after = AccessRules {
            revision: self.revision + 1,
            roles,
            realm_roles,
            revoked: self.revoked.clone(),
            stopped: self.stopped.clone(),
        };
        if let AccessChange::Set(new, _) = change {
            after.deny_callers_without_rule(self.realm_roles.keys().filter(|name| !new.contains_key(*name)));
        }
        let actual = after.roles.len() + after.realm_roles.values().map(BTreeMap::len).sum::<usize>();
        if actual > ACCESS_RULES_MAX {
            return Err(AccessRefusal::TooMany { actual });
        }
        Ok(after)
    }

    /// The access rules without the roles in this realm. `None`: no caller has a role there.
    pub fn without_realm(&self, realm: &RealmId) -> Option<AccessRules> {
        let mut after = self.clone();
        after.realm_roles.retain(|_, realms| {
            realms.remove(realm);
            !realms.is_empty()
        });
        after.deny_callers_without_rule(self.realm_roles.keys());
        after.revision += 1;
        (after.realm_roles != self.realm_roles).then_some(after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_rules(rules: &[(&str, &[Role])]) -> AccessChange {
        let rules = rules
            .iter()
            .map(|(caller, roles)| ((*caller).to_owned(), roles.iter().copied().collect()));
        AccessChange::Set(rules.collect(), RealmRoles::new())
    }

    #[test]
    fn everything_is_allowed_until_the_first_rule() {
        let none = AccessRules::default();
        assert!(none.allow("shop", None, &[]) && none.roles_of("shop", None).is_empty());
        let first = set_rules(&[
            ("ops", &[Role::Operator]),
            ("shop", &[Role::Reader, Role::Support]),
        ]);
        let rules = none.changed(&first, "ops").unwrap();
        assert_eq!(rules.revision, 1);
        assert!(rules.allow("ops", None, &[]), "an operator may do everything");
        assert!(rules.allow("shop", None, &[Role::Login, Role::Support]));
        assert!(!rules.allow("shop", None, &[Role::Login]) && !rules.allow("shop", None, &[]));
        assert!(!rules.allow("stranger", None, &[Role::Reader]));
        assert_eq!(rules.roles_of("shop", None), [Role::Reader, Role::Support]);

        let others = set_rules(&[(OTHER_CALLERS, &[Role::Reader]), ("shop", &[Role::Support])]);
        let rules = rules.changed(&others, "ops").unwrap();
        assert!(rules.allow("stranger", None, &[Role::Reader]));
        assert!(
            !rules.allow("shop", None, &[Role::Reader]),
            "its own rule replaces that for others"
        );
    }

    #[test]
    fn an_operator_cannot_remove_the_last_operator() {
        let none = AccessRules::default();
        let refused = Err(AccessRefusal::CallerNoOperator);
        // A mistyped name would lock the first operator out.
        assert_eq!(
            none.changed(&set_rules(&[("oops", &[Role::Operator])]), "ops"),
            refused
        );
        let both = set_rules(&[("ops", &[Role::Operator]), ("ann", &[Role::Operator])]);
        let rules = none.changed(&both, "ops").unwrap();
        assert_eq!(
            rules.changed(&set_rules(&[("ops", &[Role::Reader])]), "ops"),
            refused
        );
        assert_eq!(rules.changed(&set_rules(&[("ops", &[])]), "ops"), refused);
        let one = rules.changed(&set_rules(&[("ann", &[])]), "ops").unwrap();
        assert_eq!(one.roles.len(), 1);
        let open = one.changed(&AccessChange::RemoveAll, "ops").unwrap();
        assert!(open.allow("anyone", None, &[]) && open.revision == 3);
    }

    #[test]
    fn losing_the_last_role_in_a_realm_adds_no_right() {
        let shop = RealmId::new("shop").unwrap();
        let in_shop = |roles: &[Role]| {
            let realms = BTreeMap::from([(shop.clone(), roles.iter().copied().collect())]);
            AccessChange::Set(BTreeMap::new(), RealmRoles::from([("guest".to_owned(), realms)]))
        };
        let first = set_rules(&[("ops", &[Role::Operator]), (OTHER_CALLERS, &[Role::Pipeline])]);
        let rules = AccessRules::default().changed(&first, "ops").unwrap();
        let rules = rules.changed(&in_shop(&[Role::Reader]), "ops").unwrap();
        for after in [
            rules.without_realm(&shop).unwrap(),
            rules.changed(&in_shop(&[]), "ops").unwrap(),
        ] {
            let later = after.changed(&first, "ops").unwrap();
            assert_eq!(later.roles_of("guest", Some(&shop)), []);
            let removed = later.changed(&set_rules(&[("guest", &[])]), "ops").unwrap();
            assert_eq!(removed.roles_of("guest", None), [Role::Pipeline]);
        }
    }

    #[test]
    fn the_number_of_rules_is_limited() {
        let many = (0..ACCESS_RULES_MAX).map(|number| (format!("a{number}"), BTreeSet::from([Role::Reader])));
        let mut many: BTreeMap<_, _> = many.collect();
        many.insert("ops".to_owned(), BTreeSet::from([Role::Operator]));
        let refused = AccessRules::default().changed(&AccessChange::Set(many, RealmRoles::new()), "ops");
        let actual = ACCESS_RULES_MAX + 1;
        assert_eq!(refused, Err(AccessRefusal::TooMany { actual }));
    }

    #[test]
    fn a_serial_number_has_one_spelling() {
        let expected = SerialNumber::from_bytes(&[0, 0x0f, 0xa0]);
        assert_eq!(expected.as_str(), "0fa0");
        for typed in ["0fa0", "FA0", "00:0F:A0", " 0FA0\n"] {
            assert_eq!(SerialNumber::parse(typed).as_ref(), Ok(&expected), "{typed}");
        }
        assert_eq!(SerialNumber::from_bytes(&[0]).as_str(), "00");
        for wrong in ["", ":", "ops.pem", "0x0f", &"1".repeat(129)] {
            assert!(SerialNumber::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn removing_all_rules_keeps_certificates_revoked() {
        let rules = AccessRules {
            revoked: BTreeMap::from([(SerialNumber::from_bytes(&[7]), Millis(5))]),
            ..AccessRules::default()
        };
        let open = rules.changed(&AccessChange::RemoveAll, "ops").unwrap();
        assert_eq!(open.revoked, rules.revoked);
    }

    #[test]
    fn the_own_rule_counts_then_the_longest_pattern_then_the_rule_for_others() {
        let roles = [
            ("*", Role::Reader),
            ("*.nodes.svc", Role::Operator),
            ("a.shop.svc", Role::Login),
            ("match:*.svc", Role::Application),
            ("match:*.shop.svc", Role::None),
            ("match:web.shop.*", Role::Login),
            ("match:token:k8s:shop:*", Role::Pipeline),
        ];
        let rules = AccessRules {
            roles: roles
                .map(|(name, role)| (name.to_owned(), BTreeSet::from([role])))
                .into(),
            ..AccessRules::default()
        };
        for (caller, role) in [
            ("a.shop.svc", Some(Role::Login)),
            ("b.shop.svc", None),
            ("b.shop.svc.", None),
            ("web.shop.svc", None),
            ("b.nodes.svc", Some(Role::Application)),
            ("b.example", Some(Role::Reader)),
            ("unverified:b.svc", Some(Role::Reader)),
            ("token:k8s:shop:cart", Some(Role::Pipeline)),
            ("token:k8s:b.svc", None),
        ] {
            assert_eq!(rules.roles_of(caller, None), Vec::from_iter(role), "{caller}");
        }
        assert!(!AccessRules::default().allow("token:k8s:shop:cart", None, &[]));
        for wrong in ["shop", "*.*.svc", "token:*", "token:k8s*"] {
            assert!(CallerPattern::parse(wrong).is_err(), "{wrong}");
        }
    }
}
