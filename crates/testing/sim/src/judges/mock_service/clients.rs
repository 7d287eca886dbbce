//! The clients of the mock service, and their random calls.

use super::{Bug, MockService};
use crate::history::*;
use crate::judges::testing::{Random, get, strings};

/// A random run of the service: what its clients saw, and its rows at the end.
pub(crate) struct Run {
    pub(crate) history: History,
    pub(crate) end: EndState,
}

/// A run of the correct service.
pub(crate) fn random_run(seed: u64, calls: usize) -> Run {
    run_with_bug(None, seed, calls)
}

/// A run with this many calls by five clients, on a few accounts and identifiers. At the end, every
/// account is read.
pub(crate) fn run_with_bug(bug: Option<Bug>, seed: u64, calls: usize) -> Run {
    let mut random = Random::new(seed);
    let mut service = MockService {
        bug,
        ..MockService::default()
    };
    let mut done: Vec<Operation> = Vec::new();
    let mut end = 0;
    for PlannedCall {
        executed,
        lost,
        mut operation,
    } in plan_calls(&mut random, calls, bug.is_none())
    {
        end = end.max(executed).max(operation.returned.unwrap_or(0));
        if lost {
            if random.chance(50) {
                service.execute_call(&operation, executed, &mut random);
            }
        } else {
            maybe_weaken_read_consistency(&mut operation, &done, &mut random);
            operation.outcome = service.execute_call(&operation, executed, &mut random);
        }
        done.push(operation);
    }
    for (at, account) in ACCOUNTS.into_iter().enumerate() {
        let mut operation = Operation {
            id: (calls + at) as u64 + 1,
            client: 0,
            invoked: end + 1,
            returned: Some(end + 3),
            request_id: None,
            input: get(account),
            outcome: Outcome::Unknown,
        };
        operation.outcome = service.execute_call(&operation, end + 2, &mut random);
        end += 4;
        done.push(operation);
    }
    done.sort_by_key(|operation| operation.id);
    Run {
        history: History {
            operations: done,
            ..History::default()
        },
        end: service.end_state(),
    }
}

/// A call, and when it is executed.
struct PlannedCall {
    executed: u64,
    /// The client gets no answer. The service may not get the call either.
    lost: bool,
    operation: Operation,
}

const ACCOUNTS: [&str; 4] = ["a", "b", "c", "d"];

/// Generates random calls, in the order of their execution. Runs with a bug omit the calls of
/// `LifecycleService`, which leaves room for more calls that can reveal the bug.
fn plan_calls(random: &mut Random, calls: usize, with_lifecycle: bool) -> Vec<PlannedCall> {
    let mut clients = [0_u64; 5];
    let mut plan: Vec<PlannedCall> = Vec::new();
    for id in 1..=calls as u64 {
        let client = random.below(clients.len() as u64) as usize;
        let invoked = clients[client] + random.below(20_000_000) + 1;
        let mut executed = invoked + random.below(8_000_000) + 1;
        let returned = executed + random.below(8_000_000) + 1;
        clients[client] = returned;
        let mut input = match with_lifecycle && random.chance(20) {
            true => random_lifecycle_input(random),
            false => random_input(random, id),
        };
        let is_named =
            |input: &Input| input.changed_account().is_some() && !matches!(input, Input::ImportItem { .. });
        let mut request_id = is_named(&input).then(|| format!("r{id}"));
        let changes = input.changed_account().is_some();
        let earlier: Vec<&Operation> = plan
            .iter()
            .map(|planned| &planned.operation)
            .filter(|other| other.input.changed_account().is_some())
            .collect();
        if changes && !earlier.is_empty() && random.chance(15) {
            let other = *random.pick(&earlier);
            request_id.clone_from(&other.request_id);
            input = other.input.clone();
        }
        let lost = changes && random.chance(12);
        // The call may be executed long after the client has given up.
        if lost && random.chance(50) {
            executed += random.below(60_000_000);
        }
        plan.push(PlannedCall {
            executed,
            lost,
            operation: Operation {
                id,
                client: client as u32,
                invoked,
                returned: Some(returned),
                request_id,
                input,
                outcome: Outcome::Unknown,
            },
        });
    }
    plan.sort_by_key(|planned| (planned.executed, planned.operation.id));
    plan
}

/// Makes some reads stale, and some use the token of an earlier answer.
fn maybe_weaken_read_consistency(operation: &mut Operation, done: &[Operation], random: &mut Random) {
    let (Input::Get { consistency, .. } | Input::BatchGet { consistency, .. }) = &mut operation.input else {
        return;
    };
    let tokens: Vec<(u64, u64)> = done
        .iter()
        .filter_map(|other| match other.outcome {
            Outcome::Ok {
                position: Some(position),
                ..
            } if other.returned < Some(operation.invoked) => Some((other.id, position)),
            _ => None,
        })
        .collect();
    *consistency = match random.below(6) {
        0 => Consistency::Stale {
            max_ms: Some(random.below(30)),
        },
        1 => Consistency::Stale { max_ms: None },
        2 if !tokens.is_empty() => {
            let (token_of, position) = *random.pick(&tokens);
            Consistency::AtLeast {
                operation: token_of,
                position,
            }
        }
        _ => return,
    };
}

fn random_lifecycle_input(random: &mut Random) -> Input {
    use LifecycleChange::{Hold, Lift, Purge, Restrict, Unrestrict};
    let changes = [Restrict, Restrict, Unrestrict, Hold, Lift, Lift, Purge];
    Input::Lifecycle {
        account: (*random.pick(&ACCOUNTS)).to_owned(),
        change: *random.pick(&changes),
        if_etag: None,
    }
}

fn random_input(random: &mut Random, id: u64) -> Input {
    let identifiers = ["x", "y", "z"];
    let fingerprint = format!("f{id}");
    let account = (*random.pick(&ACCOUNTS)).to_owned();
    let identifier = (*random.pick(&identifiers)).to_owned();
    let if_etag = random.chance(30).then(|| random.below(6) + 1);
    let consistency = Consistency::Linearizable;
    match random.below(18) {
        0..=2 => Input::Create {
            account,
            fingerprint,
            identifiers: if random.chance(60) {
                vec![identifier]
            } else {
                Vec::new()
            },
        },
        3..=5 => Input::Update {
            account,
            if_etag,
            fingerprint,
        },
        6 | 7 => Input::ChangeIdentifiers {
            account,
            if_etag: None,
            add: vec![identifier],
            remove: Vec::new(),
        },
        8 => Input::ChangeIdentifiers {
            account,
            if_etag,
            add: Vec::new(),
            remove: vec![identifier],
        },
        9 => Input::Delete { account, if_etag },
        10 => Input::Undelete {
            account,
            if_etag: None,
        },
        11 => Input::Lookup {
            identifier,
            consistency,
        },
        12 => Input::BatchGet {
            accounts: strings(&ACCOUNTS),
            consistency,
        },
        13 => Input::Export { consistency },
        14 | 15 => {
            let mode = *random.pick(&[
                ImportMode::Create,
                ImportMode::Upsert,
                ImportMode::Skip,
                ImportMode::Patch,
            ]);
            Input::ImportItem {
                // Each item gets its own import id, because the items of one import must be
                // ordered, and these clients do not wait for each other.
                import: format!("i{id}"),
                index: 1,
                mode,
                account,
                fingerprint,
                identifiers: vec![identifier],
                pending: matches!(mode, ImportMode::Create | ImportMode::Skip) && random.chance(25),
            }
        }
        _ => Input::Get { account, consistency },
    }
}
