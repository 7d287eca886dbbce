//! A job and its customers trade credits, seats and addresses at random. Whatever an undo takes
//! back, the credits keep their sum, and each seat and address has one owner. A market that only
//! the job has touched is as before. `HOLDFAST_UNDO_SEED` chooses other histories.

use holdfast_client::Client;
use holdfast_tests::api;
use holdfast_types::SplitMix64;

use super::kinds::stage_with;
use super::moves::{addresses, seats};
use super::transfers::{add, balances, transact, transfer};
use super::{Stage, call, conflicts};

const MARKETS: usize = 16;
const TRADERS: usize = 4;

/// What one market has: the balances, and who has the seat and the address of each trader.
#[derive(Debug, Clone, PartialEq)]
struct Market {
    balances: Vec<i64>,
    seats: Vec<usize>,
    addresses: Vec<usize>,
}

/// Fails unless the sum is right, and each thing has one owner.
async fn look(stage: &Stage, client: &Client, ids: &[&str]) -> Market {
    let only = |owners: Vec<usize>, what: &str| match owners[..] {
        [owner] => owner,
        _ => panic!("{what} has the owners {owners:?}"),
    };
    let (held, mut market) = (
        addresses(stage, ids).await,
        Market {
            balances: balances(client, ids).await,
            seats: Vec::new(),
            addresses: Vec::new(),
        },
    );
    assert_eq!(
        market.balances.iter().sum::<i64>(),
        100 * TRADERS as i64,
        "{ids:?}"
    );
    for key in ids {
        let has = |at: &usize| {
            held[*at]
                .split(' ')
                .any(|one| one.trim_end_matches(['*', '!']) == *key)
        };
        market
            .addresses
            .push(only((0..TRADERS).filter(has).collect(), key));
        let name = |id: &str| format!("{}/collections/seats/items/{key}", api::account_name(id));
        let names: Vec<_> = ids.iter().map(|id| name(id)).collect();
        let read = call!(client, batch_get_items, { "parent": api::REALM, "names": names }).unwrap();
        let has = |at: &usize| read.items.iter().any(|item| item.name == names[*at]);
        market.seats.push(only((0..TRADERS).filter(has).collect(), key));
    }
    market
}

async fn trade(stage: &Stage, client: &Client, ids: &[&str], actor: &str, random: &mut SplitMix64) {
    let now = look(stage, client, ids).await;
    let (thing, kind) = (random.below(TRADERS as u64) as usize, random.below(5));
    let from = if kind == 4 {
        now.addresses[thing]
    } else {
        now.seats[thing]
    };
    let (seller, buyer) = (
        ids[from],
        ids[(from + 1 + random.below(TRADERS as u64 - 1) as usize) % TRADERS],
    );
    let mut hand_over = [
        seats(seller, Some(ids[thing]), None),
        seats(buyer, None, Some(ids[thing])),
    ];
    // A balance that comes back to an earlier value by chance counts as repaired.
    let payment = transfer(buyer, seller, 1 + random.below(1_000_000) as i64);
    match kind {
        0 | 1 => transact(client, actor, &payment).await,
        2 => transact(client, actor, &hand_over).await,
        3 => {
            for (part, paid) in hand_over.iter_mut().zip(payment.iter().rev()) {
                part["writes"]
                    .as_array_mut()
                    .unwrap()
                    .push(paid["writes"][0].clone());
            }
            transact(client, actor, &hand_over).await;
        }
        _ => drop(
            stage
                .ok(&format!(
                    "account identifiers {buyer} --move email={}@example.com {seller} --actor {actor}",
                    ids[thing]
                ))
                .await,
        ),
    }
}

#[tokio::test]
async fn sums_and_owners_are_kept() {
    let seed = std::env::var("HOLDFAST_UNDO_SEED").map_or(1, |seed| seed.parse().unwrap());
    let ids: Vec<_> = (0..MARKETS * TRADERS)
        .map(|number| format!("t{number}"))
        .collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let mut stage = stage_with(&ids).await;
    let rules = "collection set credit --feed true\ncollection set seats --feed true --unique-keys true --secret false";
    stage.script("", rules).await;
    let (client, mut random) = (stage.cluster.client(), SplitMix64::new(seed));
    for id in &ids {
        transact(&client, "bank", &[add(id, "credit/balance", 100)]).await;
        transact(&client, "bank", &[seats(id, None, Some(id))]).await;
    }
    stage.back_up().await;
    let before = look(&stage, &client, &ids[..TRADERS]).await;
    let has_customers = |market: usize| market % 2 == 1;
    for (market, ids) in ids.chunks(TRADERS).enumerate() {
        for _ in 0..8 {
            let actor = if has_customers(market) && random.below(4) == 0 {
                "customer"
            } else {
                "job"
            };
            trade(&stage, &client, ids, actor, &mut random).await;
        }
    }

    let undo = "UNDO --by-actor job ROOT --apply";
    let left = conflicts(&stage.ends(7, undo).await.stdout);
    let mut repaired = 0;
    for (market, ids) in ids.chunks(TRADERS).enumerate() {
        let after = look(&stage, &client, ids).await;
        let mut listed = left.iter().filter(|one| ids.contains(&one[0].as_str()));
        // An address that the job has moved on again would for a while be with a stranger.
        let is_excused = has_customers(market) || listed.any(|one| one[2] == "NOT_ATOMIC");
        assert!(
            after == before || is_excused,
            "seed {seed}, {ids:?}: {after:?}, {left:?}"
        );
        repaired += usize::from(after == before);
    }
    assert!(repaired >= MARKETS / 4, "seed {seed}: {left:?}");
    assert_eq!(stage.ends(7, undo).await.json_with_code(7)["fields"], 0);
}
