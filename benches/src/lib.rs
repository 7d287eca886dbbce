//! Shared by the benchmarks: a realm, requests, and a leader's work without a network or a disk.
//!
//! `cargo xtask bench parts` runs them. `write_path` measures the CPU time of a write by part:
//! normalizing, evaluating, encoding, decoding and applying. `engine` measures the storage engine
//! on a real directory. `consensus` measures Raft on a single node with a real directory: appending
//! and applying entries, and passing read barriers. `benches/scenarios` measures whole clusters,
//! including the network.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_accounts::{
    Context, Evaluation, NewAccount, NewIdentifier, Operation, Request, Versioned, evaluate,
};
use holdfast_machine::{Body, Command, ExpectedRowState, Mutation, Reply, State, apply};
use holdfast_storage::engine::{Batch, Engine};
use holdfast_storage::overlay::StagedWrites;
use holdfast_storage::{command, schema};
use holdfast_storage_testing::faulty::{FaultyDisk, FaultyEngine};
use holdfast_types::{
    AccountId, Actor, Caller, ClaimKey, IdentifierKind, Millis, Realm, RealmConfig, RealmId, RealmNumber,
    RequestId, ShardEpoch, ShardId, Stamp,
};

/// The time at which all requests are made.
pub const NOW: Millis = Millis(1_790_000_000_000);

/// One shard on the in-memory engine, with the default realm's rules.
pub struct Shard {
    engine: FaultyEngine,
    realm: Arc<Versioned<Realm>>,
    state: State,
    index: u64,
}

impl Default for Shard {
    fn default() -> Self {
        let realm = Realm {
            id: RealmId::default_realm(),
            number: RealmNumber(1),
            slot_key: [7; 32],
            claim_keys: vec![ClaimKey { id: 1, key: [9; 32] }],
            config: RealmConfig::default(),
            revision: 1,
            oldest_normalizer: NORMALIZER_VERSION,
            deletion: None,
            session_seed: [0; 16],
            code_generation: 0,
        };
        let engine = FaultyDisk::new(1).open().expect("a new disk opens");
        let mut shard = Shard {
            engine,
            realm: Arc::new(Versioned {
                value: realm.clone(),
                stamp: Stamp(0),
            }),
            state: State::new(ShardId(0)),
            index: 0,
        };
        shard.apply(&[encoded(schema::realm::mutation(&realm, ExpectedRowState::Absent))]);
        let stored = schema::realm::read(&*shard.engine.view(), realm.number).expect("memory does not fail");
        shard.realm = Arc::new(stored.expect("it was just applied"));
        shard
    }
}

impl Shard {
    /// The realm.
    pub fn realm(&self) -> &Realm {
        &self.realm.value
    }

    /// Evaluates a request against the applied state and encodes the command to propose.
    pub fn propose(&self, request: &Request) -> Bytes {
        let rows = schema::RowView::new(Arc::from(self.engine.view()), self.realm.clone());
        let rows = rows.for_write_evaluation(&self.state, 0);
        let context = Context {
            realm: self.realm(),
            now: NOW,
            log_clock: self.state.stamp.millis(),
            doubt: Default::default(),
        };
        let plan = match evaluate(&rows, &context, request) {
            Ok(Evaluation::Propose(plan)) => plan,
            other => panic!("the request is new and valid, but evaluation returned {other:?}"),
        };
        encoded(schema::encode_plan(&rows, &plan).expect("memory does not fail"))
    }

    /// Decodes and applies commands as one batch, as a replica does.
    pub fn apply(&mut self, commands: &[Bytes]) {
        let mut batch = Batch::default();
        {
            let view = self.engine.view();
            let mut staged = StagedWrites::new(&*view);
            for bytes in commands {
                self.index += 1;
                let command = command::decode(bytes).expect("it was encoded here");
                let reply =
                    apply(&mut self.state, &mut staged, self.index, &command).expect("memory does not fail");
                assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
            }
            staged.drain(&mut batch);
        }
        self.engine.write(batch).expect("memory does not fail");
    }
}

fn encoded(mutation: Mutation) -> Bytes {
    command::encode(&Command {
        era: holdfast_types::Era::FIRST,
        epoch: ShardEpoch(1),
        wall: NOW,
        body: Body::Mutate(mutation),
    })
}

/// A request to create an account with two identifiers. Each `number` gives a different account.
pub fn create(number: u64) -> Request {
    let mut entropy = [0; 10];
    entropy[2..].copy_from_slice(&number.to_be_bytes());
    let identifier = |kind, value: String| NewIdentifier {
        kind,
        issuer: String::new(),
        value,
        primary: None,
        login_enabled: None,
        verification: None,
        canonical: None,
    };
    Request {
        realm: RealmNumber(1),
        caller: Caller::new("bench"),
        actor: Actor::default(),
        request_id: Some(RequestId::from_parts(NOW, entropy)),
        account: AccountId::new(format!("account-{number}")).expect("well formed"),
        operation: Operation::Create(NewAccount {
            display_name: format!("Listener {number}"),
            identifiers: vec![
                identifier(IdentifierKind::Email, format!("Listener.{number}@Example.com")),
                identifier(
                    IdentifierKind::Username,
                    format!("listener_{}_x", letters(number)),
                ),
            ],
            ..NewAccount::default()
        }),
    }
}

/// Writes a number in letters, so that the username does not look like a phone number.
fn letters(mut number: u64) -> String {
    let mut text = String::new();
    loop {
        text.push(char::from(b'a' + (number % 26) as u8));
        number /= 26;
        if number == 0 {
            return text;
        }
    }
}
