//! The restrictions of a user. One ban may span two columns: a flag or start time, and an end time.

use serde_json::Value;

use super::AccountDraft;
use crate::json::RestrictionJson;
use crate::providers::left_out::RESTRICTED_REMARK;
use crate::providers::login_block::{self, LoginBlock, LoginEffect};
use crate::providers::suspect::{self, AmbiguousField, SuspectedContent};

/// What one field says about a restriction.
pub(super) struct RestrictionField {
    field: String,
    code: String,
    /// Whether `time` is the restriction's end. Otherwise it is its start.
    is_end: bool,
    /// `None`: the restriction never ends, or its start is not known.
    time: Option<String>,
}

impl AccountDraft {
    /// Applies the value of a column that says whether the user may log in. Without a mapping file,
    /// the value is also kept as an attribute.
    pub(super) fn add_login_block(&mut self, bar: &LoginBlock, name: &str, text: &str) -> Result<(), String> {
        match (bar.effect(text)?, bar) {
            (LoginEffect::None, LoginBlock::ActiveUntil) if login_block::parse_flag(text) == Ok(true) => {
                let what = "it became an attribute; Holdfast does not restrict the account at this time";
                self.rest.note(name, what);
            }
            (LoginEffect::None, LoginBlock::Until(code)) if login_block::parse_flag(text) == Ok(true) => {
                self.add_restriction_field(
                    name,
                    code,
                    true,
                    login_block::parse_time_assuming_westmost_zone(text),
                );
            }
            (LoginEffect::None, _) => {}
            (LoginEffect::Restrict(code, end), LoginBlock::Until(_)) => {
                self.add_restriction_field(name, &code, true, end)
            }
            (LoginEffect::Restrict(code, _), _) => self.add_restriction_field(
                name,
                &code,
                false,
                login_block::parse_time_assuming_westmost_zone(text),
            ),
            (LoginEffect::Deleted, _) => self.mark_deleted()?,
            (LoginEffect::Unknown, _) if self.mapping.is_confirmed => {
                return Err(format!(
                    "`{text}` is no known status; name those that allow a login with active:VALUE,VALUE"
                ));
            }
            (LoginEffect::Unknown, _) => self
                .suspects
                .push((name.to_owned(), SuspectedContent::LoginBlock)),
        }
        if (!self.mapping.is_confirmed || *bar == LoginBlock::ActiveUntil) && !suspect::is_secret(name) {
            self.add_attribute(name, Value::from(text));
        }
        Ok(())
    }

    /// Records that the user was deleted. Fails unless the import mirrors its source.
    pub(in crate::providers) fn mark_deleted(&mut self) -> Result<(), String> {
        if !self.mapping.mirrors {
            return Err("this user was deleted, so it is not imported".to_owned());
        }
        "DELETED".clone_into(&mut self.account.state);
        Ok(())
    }

    fn add_restriction_field(&mut self, field: &str, code: &str, is_end: bool, time: Option<String>) {
        let (field, code) = (field.to_owned(), code.to_owned());
        self.restriction_fields.push(RestrictionField {
            field,
            code,
            is_end,
            time,
        });
    }

    /// Restricts the account, because `field` says that the user must not log in.
    pub(in crate::providers) fn restrict(&mut self, field: &str, code: &str) {
        self.add_restriction_field(field, code, false, None);
    }

    /// Turns the restriction fields collected so far into restrictions.
    pub(super) fn finish_restrictions(&mut self) {
        let restriction_fields = std::mem::take(&mut self.restriction_fields);
        for sign in &restriction_fields {
            let end = match sign.is_end {
                true => sign.time.clone(),
                false => self.end_time_for_ban_flag(sign, &restriction_fields),
            };
            let is_over = end.as_deref().is_some_and(login_block::has_passed);
            if !is_over {
                self.rest.note(&sign.field, RESTRICTED_REMARK);
            } else if !sign.is_end {
                self.rest.note(&sign.field, "the restriction is over");
            }
            // Rows of a database view keep their expired restrictions, so that converting a row
            // gives the same result at any time.
            if !is_over || self.mapping.is_view {
                self.restrict_until(&sign.code, end);
            }
        }
    }

    /// The end time of a ban whose flag and end are in separate columns, such as `banned` and
    /// `banned_until`. Locks are excluded: many programs have a lock flag that an operator sets,
    /// and an unrelated lockout time after failed logins.
    fn end_time_for_ban_flag(
        &mut self,
        flag: &RestrictionField,
        restriction_fields: &[RestrictionField],
    ) -> Option<String> {
        let ends = restriction_fields
            .iter()
            .filter(|one| one.is_end && one.code == flag.code && one.code != "locked");
        let last = ends.max_by_key(|one| (one.time.is_none(), &one.time))?;
        let end = last.time.clone()?;
        match &flag.time {
            // The end time precedes the time at which the ban flag was set, so it belongs to an
            // earlier ban.
            Some(begin) if *begin > end => None,
            None if login_block::has_passed(&end) && self.mapping.assigned_meaning(&last.field).is_none() => {
                let what = format!("has passed, but `{}` still bars the login", flag.field);
                let guess = LoginBlock::Until(flag.code.clone()).name();
                self.rest.ambiguous_fields.push(AmbiguousField::from_guess(
                    &last.field,
                    &what,
                    &guess,
                    "if such a ban is over",
                ));
                None
            }
            _ => Some(end),
        }
    }

    fn restrict_until(&mut self, code: &str, end: Option<String>) {
        let restrictions = &mut self.account.restrictions;
        match restrictions.iter_mut().find(|known| known.code == code) {
            // The later expiry wins, and a permanent restriction wins over any expiry.
            Some(known) => {
                let ends = known.expire_time.take().zip(end);
                known.expire_time = ends.map(|(one, other)| one.max(other));
            }
            None => restrictions.push(RestrictionJson {
                expire_time: end,
                ..RestrictionJson::new(code)
            }),
        }
    }
}
