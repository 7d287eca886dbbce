//! The user tables of widespread programs.
//!
//! Each entry has only what the names of the columns do not already say ([`guess`](super::guess)).
//! To add a program, add an entry.

use super::names::plain;

/// A program whose table of users is known.
#[derive(Debug, PartialEq, Eq)]
pub struct Program {
    /// Its name after `--from`.
    pub name: &'static str,
    /// What to export, for `--help`.
    pub about: &'static str,
    /// Sets of columns that only its table has.
    marks: &'static [&'static [&'static str]],
    /// Fields of `--map`, with their columns.
    columns: &'static [(&'static str, &'static str)],
    /// Settings of `--hash`.
    pub(super) hash: &'static [(&'static str, &'static str)],
    /// Whether its phone numbers have a country code, but no `+`.
    pub(super) omits_plus: bool,
}

const USUAL: Program = Program {
    name: "",
    about: "",
    marks: &[],
    columns: &[],
    hash: &[],
    omits_plus: false,
};

/// All known programs.
pub static PROGRAMS: [Program; 7] = [
    Program {
        name: "aspnet",
        about: "ASP.NET Identity: the table AspNetUsers",
        marks: &[&["NormalizedUserName"], &["SecurityStamp", "LockoutEnabled"]],
        columns: &[
            ("ignore", "NormalizedUserName"),
            ("ignore", "NormalizedEmail"),
            ("ignore", "ConcurrencyStamp"),
            // It says that the account can be locked, not that it is.
            ("attributes.lockout_enabled", "LockoutEnabled"),
        ],
        ..USUAL
    },
    Program {
        name: "clerk",
        about: "Clerk: the dashboard's export of users",
        marks: &[&["primary_email_address", "verified_email_addresses"]],
        columns: &[
            ("verified_emails", "verified_email_addresses"),
            ("emails", "unverified_email_addresses"),
            ("verified_phones", "verified_phone_numbers"),
            ("phones", "unverified_phone_numbers"),
        ],
        ..USUAL
    },
    Program {
        name: "devise",
        about: "Devise (Rails): the table users",
        marks: &[&["encrypted_password", "reset_password_token"]],
        columns: &[
            // The last code that was used.
            ("ignore", "consumed_timestep"),
        ],
        ..USUAL
    },
    Program {
        name: "django",
        about: "Django: the table auth_user",
        marks: &[&["is_superuser", "date_joined"]],
        columns: &[("create_time", "date_joined")],
        // Its first releases stored bare digests, and later ones still check them.
        hash: &[("algorithm", "md5")],
        ..USUAL
    },
    Program {
        name: "okta",
        about: "Okta: a table of users",
        marks: &[&["login", "secondEmail"], &["profile.login"], &["user.login"]],
        columns: &[
            ("username", "profile.login"),
            ("username", "user.login"),
            ("account_id", "user.id"),
            ("status", "user.status"),
            ("email", "profile.email"),
            ("email", "user.email"),
            ("phone", "profile.mobilePhone"),
            ("phone", "user.mobilePhone"),
            ("attributes.given_name", "profile.firstName"),
            ("attributes.given_name", "user.firstName"),
            ("attributes.family_name", "profile.lastName"),
            ("attributes.family_name", "user.lastName"),
            // A time, which users who were never activated lack. Their status says so, too.
            ("attributes.activated", "activated"),
        ],
        ..USUAL
    },
    Program {
        name: "supabase",
        about: "Supabase: the table auth.users",
        marks: &[&["aud", "encrypted_password"], &["raw_user_meta_data"]],
        columns: &[
            // The time at which the address or the phone number was confirmed.
            ("attributes.confirmed_at", "confirmed_at"),
            ("ignore", "email_change_confirm_status"),
        ],
        omits_plus: true,
        ..USUAL
    },
    Program {
        name: "wordpress",
        about: "WordPress: the table wp_users",
        marks: &[
            &["user_login", "user_nicename"],
            &["user_pass", "user_registered"],
        ],
        columns: &[
            ("create_time", "user_registered"),
            ("active:0,", "user_status"),
            ("restrictions.spam", "spam"),
        ],
        // Administrators set passwords with MySQL's MD5().
        hash: &[("algorithm", "md5")],
        ..USUAL
    },
];

impl Program {
    /// The program whose table has these columns.
    pub(super) fn of(names: &[String]) -> Option<&'static Program> {
        PROGRAMS.iter().find(|program| program.wrote(names))
    }

    /// Whether the columns show that this program wrote the table.
    pub(super) fn wrote(&self, names: &[String]) -> bool {
        let names: Vec<String> = names.iter().map(|name| plain(name)).collect();
        let has_all = |marks: &&[&str]| marks.iter().all(|mark| names.contains(&plain(mark)));
        self.marks.iter().any(has_all)
    }

    /// The field of `--map` for a column.
    pub(super) fn field(&self, name: &str) -> Option<&'static str> {
        let name = plain(name);
        let found = self.columns.iter().find(|(_, column)| plain(column) == name);
        found.map(|(field, _)| *field)
    }
}

#[cfg(test)]
mod tests {
    use super::super::meaning::Meaning;
    use super::super::password::Parts;
    use super::*;

    #[test]
    fn every_program_names_fields_and_settings_that_exist() {
        for program in &PROGRAMS {
            for (field, _) in program.columns {
                assert!(Meaning::named(field).is_ok(), "{}: {field}", program.name);
            }
            for (setting, value) in program.hash {
                assert_eq!(Parts::default().say(setting, value), Ok(()));
            }
        }
    }
}
