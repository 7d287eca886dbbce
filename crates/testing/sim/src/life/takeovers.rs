//! The stories of `workload::takeovers` beside restores. No restore to a point after a takeover was
//! handled lets the intruder back in, and a session that a restore keeps still notices a reuse.

use tokio::time::Instant;

use super::{JudgeResult, LongLifeContext};
use crate::judges::Violation;
use crate::one_run::RECOVERY_TIMEOUT;
use crate::privacy::REALM;
use crate::workload::dice::Dice;
use crate::workload::takeovers::{Stop, Story, Teller};

impl LongLifeContext<'_> {
    /// Tells the stories, and keeps what the intruder has got for later.
    pub(super) async fn let_intruder_in(&self) -> JudgeResult {
        if self.configuration.workload.takeovers {
            let mut teller = self.teller();
            judged(Box::pin(teller.attack_second_factor()).await)?;
            let victim = judged(Box::pin(teller.take_over_and_secure()).await)?;
            let stolen = judged(Box::pin(teller.steal_token()).await)?;
            self.loot.borrow_mut().push((victim, stolen));
        }
        Ok(())
    }

    pub(super) async fn check_intruder_after_restore(&self) -> JudgeResult {
        let loot = self.loot.borrow().clone();
        for (victim, stolen) in loot {
            let mut teller = self.teller();
            judged(Box::pin(teller.try_everything(&victim)).await)?;
            judged(Box::pin(teller.reuse_token(stolen)).await)?;
        }
        Ok(())
    }

    fn teller(&self) -> Teller {
        Teller {
            client: self.cluster.operators_client(),
            options: self.call_options(),
            realm: REALM,
            dice: Dice::new(self.random_below(usize::MAX) as u64, 0),
            until: Instant::now() + RECOVERY_TIMEOUT,
        }
    }
}

/// The cluster is healthy during these stories, so each must reach its end.
fn judged<T>(story: Story<T>) -> JudgeResult<T> {
    story.map_err(|stop| match stop {
        Stop::Violation(what) => Violation::new("intruder", what),
        Stop::Undecided(why) => Violation::new("liveness", why),
    })
}
