//! The storage usage of realms and callers, and their rate limits and quotas.

use std::ops::{Add, Sub};

use serde::{Deserialize, Serialize};

/// The rate limit and storage quota of a realm or a caller. In each field, `0` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Share {
    /// Requests per second on each node.
    pub requests_per_second_max: u32,
    /// The quota for [`Usage::bytes`].
    pub stored_bytes_max: u64,
}

/// Storage usage, or a change in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Accounts that are neither purged nor merged.
    pub accounts: i64,
    /// Accounts with a legal hold.
    pub held_accounts: i64,
    /// The size of the account records.
    pub account_bytes: i64,
    /// The number of item rows that callers have written.
    pub items: i64,
    /// The size of all rows of items.
    pub item_bytes: i64,
}

impl Usage {
    /// The size of accounts and items together.
    pub fn bytes(&self) -> i64 {
        self.account_bytes + self.item_bytes
    }

    fn add_signed(self, other: Usage, sign: i64) -> Usage {
        Usage {
            accounts: self.accounts + sign * other.accounts,
            held_accounts: self.held_accounts + sign * other.held_accounts,
            account_bytes: self.account_bytes + sign * other.account_bytes,
            items: self.items + sign * other.items,
            item_bytes: self.item_bytes + sign * other.item_bytes,
        }
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        self.add_signed(other, 1)
    }
}

impl Sub for Usage {
    type Output = Usage;

    fn sub(self, other: Usage) -> Usage {
        self.add_signed(other, -1)
    }
}

/// Whom storage usage is charged to, within a realm.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum UsageOwner {
    /// The whole realm.
    Realm,
    /// One caller. Only the items that it has written count as its usage.
    Caller(String),
}
