//! The user tables of widespread programs.
//!
//! Each entry has only what the names of the columns do not already say ([`guess`](super::guess)).
//! To add a program, add an entry.

use super::names::normalize;

/// A program whose table of users is known.
#[derive(Debug, PartialEq, Eq)]
pub struct SourceProgram {
    /// The program's name after `--from`.
    pub name: &'static str,
    /// What the user must export from the program, as shown in `--help`.
    pub about: &'static str,
    /// Sets of columns that only this program's table has.
    marks: &'static [&'static [&'static str]],
    /// Pairs of a `--map` field and the program's column for it.
    columns: &'static [(&'static str, &'static str)],
    /// The program's password hash settings, as `--hash` would give them.
    pub(super) hash: &'static [(&'static str, &'static str)],
    /// Whether the program's phone numbers have a country code, but no `+`.
    pub(super) omits_plus: bool,
}

const PROGRAM_DEFAULTS: SourceProgram = SourceProgram {
    name: "",
    about: "",
    marks: &[],
    columns: &[],
    hash: &[],
    omits_plus: false,
};

/// All known programs.
pub static PROGRAMS: [SourceProgram; 7] = [
    SourceProgram {
        name: "aspnet",
        about: "ASP.NET Identity: the table AspNetUsers",
        marks: &[&["NormalizedUserName"], &["SecurityStamp", "LockoutEnabled"]],
        columns: &[
            ("ignore", "NormalizedUserName"),
            ("ignore", "NormalizedEmail"),
            ("ignore", "ConcurrencyStamp"),
            // `LockoutEnabled` says that the account can be locked, not that it is.
            ("attributes.lockout_enabled", "LockoutEnabled"),
        ],
        ..PROGRAM_DEFAULTS
    },
    SourceProgram {
        name: "clerk",
        about: "Clerk: the dashboard's export of users",
        marks: &[&["primary_email_address", "verified_email_addresses"]],
        columns: &[
            ("verified_emails", "verified_email_addresses"),
            ("emails", "unverified_email_addresses"),
            ("verified_phones", "verified_phone_numbers"),
            ("phones", "unverified_phone_numbers"),
        ],
        ..PROGRAM_DEFAULTS
    },
    SourceProgram {
        name: "devise",
        about: "Devise (Rails): the table users",
        marks: &[&["encrypted_password", "reset_password_token"]],
        columns: &[
            // The time step of the last TOTP code that was used.
            ("ignore", "consumed_timestep"),
        ],
        ..PROGRAM_DEFAULTS
    },
    SourceProgram {
        name: "django",
        about: "Django: the table auth_user",
        marks: &[&["is_superuser", "date_joined"]],
        columns: &[("create_time", "date_joined")],
        // Django's first releases stored bare MD5 digests, and later ones still check them.
        hash: &[("algorithm", "md5")],
        ..PROGRAM_DEFAULTS
    },
    SourceProgram {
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
            // `activated` is only a timestamp. The status column already says whether the user may
            // log in.
            ("attributes.activated", "activated"),
        ],
        ..PROGRAM_DEFAULTS
    },
    SourceProgram {
        name: "supabase",
        about: "Supabase: the table auth.users",
        marks: &[&["aud", "encrypted_password"], &["raw_user_meta_data"]],
        columns: &[
            // The time at which the address or the phone number was confirmed.
            ("attributes.confirmed_at", "confirmed_at"),
            ("ignore", "email_change_confirm_status"),
        ],
        omits_plus: true,
        ..PROGRAM_DEFAULTS
    },
    SourceProgram {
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
        ..PROGRAM_DEFAULTS
    },
];

impl SourceProgram {
    /// The program whose table has these columns.
    pub(super) fn detect(names: &[String]) -> Option<&'static SourceProgram> {
        PROGRAMS.iter().find(|program| program.matches_columns(names))
    }

    /// Whether the columns show that this program wrote the table.
    pub(super) fn matches_columns(&self, names: &[String]) -> bool {
        let names: Vec<String> = names.iter().map(|name| normalize(name)).collect();
        let has_all = |marks: &&[&str]| marks.iter().all(|mark| names.contains(&normalize(mark)));
        self.marks.iter().any(has_all)
    }

    /// The field of `--map` that this program's column maps to.
    pub(super) fn field_for_column(&self, name: &str) -> Option<&'static str> {
        let name = normalize(name);
        let found = self.columns.iter().find(|(_, column)| normalize(column) == name);
        found.map(|(field, _)| *field)
    }
}

#[cfg(test)]
mod tests {
    use super::super::meaning::FieldMeaning;
    use super::super::password::HashParts;
    use super::*;

    #[test]
    fn every_program_names_fields_and_settings_that_exist() {
        for program in &PROGRAMS {
            for (field, _) in program.columns {
                assert!(FieldMeaning::parse(field).is_ok(), "{}: {field}", program.name);
            }
            for (setting, value) in program.hash {
                assert_eq!(HashParts::default().set_by_name(setting, value), Ok(()));
            }
        }
    }
}
