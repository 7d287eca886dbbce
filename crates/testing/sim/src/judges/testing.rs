//! Helpers for writing the small histories in the judges' tests.

use holdfast_types::SplitMix64;
use proptest::test_runner::Config as ProptestConfig;

use crate::history::*;

/// A configuration with this many cases. It writes no failure files, because a failing case prints
/// its seed.
pub(crate) fn proptest_cases(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// An existing, active account.
pub(crate) fn view(account: &str, revision: u64, fingerprint: &str, identifiers: &[&str]) -> AccountView {
    AccountView {
        account: account.into(),
        revision,
        fingerprint: fingerprint.into(),
        identifiers: strings(identifiers),
        state: State::Active,
        update_time_ms: 0,
        purge_time_ms: None,
        restricted: false,
        held: false,
    }
}

pub(crate) fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

pub(crate) fn create(account: &str, fingerprint: &str, identifiers: &[&str]) -> Input {
    Input::Create {
        account: account.into(),
        fingerprint: fingerprint.into(),
        identifiers: strings(identifiers),
    }
}

pub(crate) fn update(account: &str, fingerprint: &str) -> Input {
    Input::Update {
        account: account.into(),
        if_etag: None,
        fingerprint: fingerprint.into(),
    }
}

pub(crate) fn change(account: &str, add: &[&str], remove: &[&str]) -> Input {
    Input::ChangeIdentifiers {
        account: account.into(),
        if_etag: None,
        add: strings(add),
        remove: strings(remove),
    }
}

pub(crate) fn delete(account: &str) -> Input {
    Input::Delete {
        account: account.into(),
        if_etag: None,
    }
}

pub(crate) fn lifecycle_input(account: &str, change: LifecycleChange) -> Input {
    Input::Lifecycle {
        account: account.into(),
        change,
        if_etag: None,
    }
}

pub(crate) fn get(account: &str) -> Input {
    Input::Get {
        account: account.into(),
        consistency: Consistency::Linearizable,
    }
}

pub(crate) fn get_with(account: &str, consistency: Consistency) -> Input {
    Input::Get {
        account: account.into(),
        consistency,
    }
}

pub(crate) fn lookup(identifier: &str) -> Input {
    Input::Lookup {
        identifier: identifier.into(),
        consistency: Consistency::Linearizable,
    }
}

pub(crate) fn batch(accounts: &[&str]) -> Input {
    Input::BatchGet {
        accounts: strings(accounts),
        consistency: Consistency::Linearizable,
    }
}

/// The answer to a mutation.
pub(crate) fn changed(view: AccountView) -> Output {
    Output::Changed {
        revision: view.revision,
        account: view,
    }
}

pub(crate) fn batch_output(accounts: Vec<AccountView>) -> Output {
    Output::Batch {
        accounts,
        not_found: Vec::new(),
        unread: Vec::new(),
    }
}

impl History {
    /// Adds a call by client 1 between two times. A mutation gets its own request id.
    pub(crate) fn call(&mut self, times: (u64, u64), input: Input, outcome: Outcome) -> &mut Operation {
        let id = self.operations.len() as u64 + 1;
        let operation = Operation {
            id,
            client: 1,
            invoked: times.0,
            returned: Some(times.1),
            request_id: input.changed_account().map(|_| format!("r{id}")),
            input,
            outcome,
        };
        self.operations.push(operation);
        self.operations.last_mut().expect("just pushed")
    }

    /// Adds a successful call.
    pub(crate) fn ok(&mut self, times: (u64, u64), input: Input, output: Output) -> &mut Operation {
        let position = None;
        self.call(times, input, Outcome::Ok { output, position })
    }

    /// Adds a successful call whose answer has a token.
    pub(crate) fn ok_with_position(
        &mut self,
        times: (u64, u64),
        position: u64,
        input: Input,
        output: Output,
    ) -> &mut Operation {
        let position = Some(position);
        self.call(times, input, Outcome::Ok { output, position })
    }

    /// Adds a call that had no effect.
    pub(crate) fn refused(&mut self, times: (u64, u64), input: Input, reason: Reason) -> &mut Operation {
        self.call(times, input, Outcome::DefinitelyNot(reason))
    }

    /// Adds a call with an unknown outcome.
    pub(crate) fn unknown(&mut self, times: (u64, u64), input: Input) -> &mut Operation {
        self.call(times, input, Outcome::Unknown)
    }
}

/// Random choices that depend only on a seed.
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// A number below `limit`.
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }
}
