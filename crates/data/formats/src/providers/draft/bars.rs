//! The restrictions of a user. One ban may be in two columns: its flag or beginning, and its end.

use serde_json::Value;

use super::Draft;
use crate::json::RestrictionJson;
use crate::providers::bar::{self, Bar, Effect};
use crate::providers::left_out::RESTRICTED;
use crate::providers::suspect::{self, Doubt, Suspicion};

/// What one field says about a restriction.
pub(super) struct Sign {
    field: String,
    code: String,
    /// Whether the time is the restriction's end. Otherwise it is its beginning.
    is_end: bool,
    /// `None`: it never ends, or its beginning is not known.
    time: Option<String>,
}

impl Draft {
    /// Adds a value that says whether the user may log in. Without a mapping file, it also stays as
    /// an attribute.
    pub(super) fn bar(&mut self, bar: &Bar, name: &str, text: &str) -> Result<(), String> {
        match (bar.effect(text)?, bar) {
            (Effect::None, Bar::ActiveUntil) if bar::is_set(text) == Ok(true) => {
                let what = "it became an attribute; Holdfast does not restrict the account at this time";
                self.rest.note(name, what);
            }
            (Effect::None, Bar::Until(code)) if bar::is_set(text) == Ok(true) => {
                self.sign(name, code, true, bar::latest(text));
            }
            (Effect::None, _) => {}
            (Effect::Restrict(code, end), Bar::Until(_)) => self.sign(name, &code, true, end),
            (Effect::Restrict(code, _), _) => self.sign(name, &code, false, bar::latest(text)),
            (Effect::Deleted, _) => self.deleted()?,
            (Effect::Unknown, _) if self.mapping.is_confirmed => {
                return Err(format!(
                    "`{text}` is no known status; name those that allow a login with active:VALUE,VALUE"
                ));
            }
            (Effect::Unknown, _) => self.suspects.push((name.to_owned(), Suspicion::Bar)),
        }
        if (!self.mapping.is_confirmed || *bar == Bar::ActiveUntil) && !suspect::is_secret(name) {
            self.attribute(name, Value::from(text));
        }
        Ok(())
    }

    /// Records that the user was deleted. Only a mirror can follow that.
    pub(in crate::providers) fn deleted(&mut self) -> Result<(), String> {
        if !self.mapping.mirrors {
            return Err("this user was deleted, so it is not imported".to_owned());
        }
        "DELETED".clone_into(&mut self.account.state);
        Ok(())
    }

    fn sign(&mut self, field: &str, code: &str, is_end: bool, time: Option<String>) {
        let (field, code) = (field.to_owned(), code.to_owned());
        self.signs.push(Sign {
            field,
            code,
            is_end,
            time,
        });
    }

    /// Restricts the account, because `field` says that the user must not log in.
    pub(in crate::providers) fn restrict(&mut self, field: &str, code: &str) {
        self.sign(field, code, false, None);
    }

    /// Turns the signs so far into restrictions.
    pub(super) fn finish_bars(&mut self) {
        let signs = std::mem::take(&mut self.signs);
        for sign in &signs {
            let end = match sign.is_end {
                true => sign.time.clone(),
                false => self.end_of(sign, &signs),
            };
            let is_over = end.as_deref().is_some_and(bar::has_passed);
            if !is_over {
                self.rest.note(&sign.field, RESTRICTED);
            } else if !sign.is_end {
                self.rest.note(&sign.field, "the restriction is over");
            }
            // The item of a view must not depend on the clock.
            if !is_over || self.mapping.is_view {
                self.restrict_until(&sign.code, end);
            }
        }
    }

    /// The end that `banned_until` gives a flag such as `banned`. A lock is different: many
    /// programs have a flag that an operator sets, and an unrelated end of a lock after failed
    /// logins.
    fn end_of(&mut self, flag: &Sign, signs: &[Sign]) -> Option<String> {
        let ends = signs
            .iter()
            .filter(|one| one.is_end && one.code == flag.code && one.code != "locked");
        let last = ends.max_by_key(|one| (one.time.is_none(), &one.time))?;
        let end = last.time.clone()?;
        match &flag.time {
            // The end is left from an earlier ban.
            Some(begin) if *begin > end => None,
            None if bar::has_passed(&end) && self.mapping.given(&last.field).is_none() => {
                let what = format!("has passed, but `{}` still bars the login", flag.field);
                let guess = Bar::Until(flag.code.clone()).name();
                self.rest.doubts.push(Doubt::of_guess(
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
            // The later end wins, and no end is later than any.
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
