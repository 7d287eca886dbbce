//! Support and the jobs. Both are honest, and send the plainest request for what they mean.

use holdfast_accounts::*;
use holdfast_types::*;

use super::model::Game;
use super::moves::{Address, Ban, DAY_MS, Job, Person, Slot, Support};

impl Game {
    pub(super) fn support(&mut self, slot: Slot, support: Support) -> Option<()> {
        match support {
            Support::Ban(ban) => self.ban(slot, ban, false),
            Support::Shorten(ban) => self.ban(slot, ban, true),
            Support::Lift(code) => self.lift(slot, code),
            Support::SetBans(ban) => self.send_with_ban(slot, ban, Operation::Update(self.only_ban(ban))),
            Support::SetBansInTransaction(ban) => {
                let transaction = Transaction {
                    update: Some(Box::new(self.only_ban(ban))),
                    ..Transaction::default()
                };
                self.send_with_ban(slot, ban, Operation::Transact(transaction))
            }
            Support::OpenForm => {
                self.form = Some(self.store.account(slot)?);
                Some(())
            }
            Support::SaveForm(has_etag) => self.save_form(has_etag),
            Support::EndSessions => {
                self.lifecycle(slot, Lifecycle::EndSessions { kept_session: None })?;
                self.end_access(slot, "the end of the account's sessions", None);
                Some(())
            }
            Support::EndSessionsOfRealm => {
                // The node does this to the realm's row, outside the rules.
                self.store.realm.session_seed[0] += 1;
                self.store.realm.code_generation += 1;
                for slot in Slot::ALL {
                    self.end_access(slot, "the end of the realm's sessions", None);
                }
                Some(())
            }
            Support::HandleTakeover => self.handle_takeover(slot),
            Support::Reopen => {
                self.lift(slot, "takeover")?;
                self.intruder_reads_mail = false;
                Some(())
            }
            Support::Undelete => {
                self.store.account(slot)?.deletion?;
                self.store.send(slot, Operation::Undelete { etag: None })
            }
            Support::Absorb(other) => self.merge(slot, other),
            Support::UndoMerge => self.undo_merge(slot),
            Support::Release(old) => self.store.send(
                slot,
                Operation::Identifier(IdentifierOperation::Release(old.named())),
            ),
            Support::Hold(is_placed) => {
                let case_reference = "case".into();
                match is_placed {
                    true => self.lifecycle(slot, Lifecycle::PlaceLegalHold { case_reference }),
                    false => self.lifecycle(slot, Lifecycle::LiftLegalHold { case_reference }),
                }
            }
            Support::Purge => self.lifecycle(slot, Lifecycle::PurgeNow { etag: None }),
        }
    }

    fn lifecycle(&mut self, slot: Slot, change: Lifecycle) -> Option<()> {
        self.store.send(slot, Operation::Lifecycle(change))
    }

    fn end_of(&self, (_, days): Ban) -> Option<Millis> {
        days.map(|days| self.store.now().plus(days * DAY_MS))
    }

    fn terms(&self, ban: Ban) -> (String, RestrictionTerms) {
        let terms = RestrictionTerms {
            expire_time: self.end_of(ban),
            ..RestrictionTerms::default()
        };
        (ban.0.into(), terms)
    }

    fn only_ban(&self, ban: Ban) -> Update {
        Update {
            restrictions: Some([ban.0.into()].into()),
            restriction_terms: [self.terms(ban)].into(),
            ..Update::default()
        }
    }

    fn ban(&mut self, slot: Slot, ban: Ban, shorten: bool) -> Option<()> {
        let before = self.store.account(slot)?;
        let new = NewRestriction {
            code: ban.0.into(),
            end: self.end_of(ban).map(RestrictionEnd::At),
            shorten,
            ..NewRestriction::default()
        };
        if shorten {
            self.forget_ban(slot, ban.0);
        }
        let sent = self.lifecycle(slot, Lifecycle::AddRestriction(new));
        // The only good reason to refuse a ban is that the account already has a longer one.
        self.note_ban(slot, ban, &before);
        sent
    }

    /// Sends a request that bans the account, besides whatever else it does.
    fn send_with_ban(&mut self, slot: Slot, ban: Ban, operation: Operation) -> Option<()> {
        let before = self.store.account(slot)?;
        self.store.send(slot, operation)?;
        self.note_listed_ban(slot, ban, &before);
        Some(())
    }

    /// In a list of restrictions, one without an end means that an existing one stays as it is.
    fn note_listed_ban(&mut self, slot: Slot, ban: Ban, before: &Account) {
        if ban.1.is_some() || before.restrictions.iter().all(|one| one.code != ban.0) {
            self.note_ban(slot, ban, before);
        }
    }

    fn note_ban(&mut self, slot: Slot, ban: Ban, before: &Account) {
        let end = self.end_of(ban).unwrap_or(Millis(u64::MAX));
        let noted = self.truth(slot).bans.entry(ban.0).or_default();
        *noted = end.max(*noted);
        if before.deletion.is_none() && before.restrictions.iter().all(|one| one.code != ban.0) {
            self.end_access(slot, "a ban", None);
        }
    }

    fn forget_ban(&mut self, slot: Slot, code: &str) {
        for member in self.members(slot) {
            self.truth(member).bans.remove(code);
        }
    }

    fn lift(&mut self, slot: Slot, code: &str) -> Option<()> {
        self.store
            .account(slot)?
            .restrictions
            .iter()
            .find(|one| one.code == code)?;
        self.lifecycle(
            slot,
            Lifecycle::RemoveRestriction {
                code: code.into(),
                etag: None,
            },
        )?;
        self.forget_ban(slot, code);
        Some(())
    }

    fn save_form(&mut self, has_etag: bool) -> Option<()> {
        let shown = self.form.take()?;
        let terms = |one: &Restriction| RestrictionTerms {
            expire_time: one.expire_time,
            case_reference: one.case_reference.clone(),
        };
        let all = || shown.restrictions.iter();
        let update = Update {
            etag: has_etag.then(|| shown.etag()),
            display_name: Some("Mike".into()),
            restrictions: Some(all().map(|one| one.code.clone()).collect()),
            restriction_terms: all().map(|one| (one.code.clone(), terms(one))).collect(),
            ..Update::default()
        };
        self.store.send_to(shown.id, Operation::Update(update))
    }

    fn handle_takeover(&mut self, slot: Slot) -> Option<()> {
        self.store.account(slot)?;
        let now = self.store.now();
        let takeover = Takeover {
            since: self.truth(slot).intrusion.unwrap_or(now),
            owner_identifiers: vec![Address::Home.named()],
            ..Takeover::default()
        };
        self.lifecycle(slot, Lifecycle::Secure(takeover))?;
        self.truth(slot).bans.insert("takeover", Millis(u64::MAX));
        self.end_access(slot, "the handling of a takeover", None);
        self.shut_intruder_out(slot);
        Some(())
    }

    pub(super) fn merge(&mut self, survivor: Slot, other: Slot) -> Option<()> {
        self.store.account(other).filter(|_| survivor != other)?;
        let merge = Lifecycle::MergeAccount {
            merged: other.id(),
            key_seed: None,
            keep_survivor_values: true,
            shared_items: None,
        };
        self.lifecycle(survivor, merge)?;
        self.end_access(other, "a merge", None);
        self.mix_in(survivor, other);
        let truth = self.truth(other);
        (truth.merged_into, truth.wrong_guesses) = (Some(survivor), 0);
        Some(())
    }

    /// Notes that an account has got something from another one, which may be the intruder's.
    pub(super) fn mix_in(&mut self, slot: Slot, other: Slot) {
        let (now, other) = (self.store.now(), self.truth(other).clone());
        let truth = self.truth(slot);
        truth.is_safe &= other.is_safe;
        if other.intrusion.is_some() {
            truth.intrusion.get_or_insert(now);
        }
    }

    fn undo_merge(&mut self, slot: Slot) -> Option<()> {
        let survivor = self.truth(slot).merged_into?;
        self.lifecycle(slot, Lifecycle::UndoMerge)?;
        self.end_access(survivor, "the undo of a merge", None);
        let rest = self.truth(survivor).clone();
        let truth = self.truth(slot);
        (truth.merged_into, truth.is_safe) = (None, truth.is_owners && rest.is_safe);
        truth.intrusion = truth.intrusion.into_iter().chain(rest.intrusion).min();
        Some(())
    }

    pub(super) fn job(&mut self, slot: Slot, job: Job) -> Option<()> {
        let privacy = Operation::Privacy;
        match job {
            Job::Upsert(ban) => self.import(slot, ImportMode::Upsert, ban),
            Job::Patch(ban) => self.import(slot, ImportMode::Patch, Some(ban)),
            Job::Restore => {
                let (account, past) = (self.owners_line(None), RestoredAccountHistory::default());
                let skip_existing = false;
                self.store.send(
                    slot,
                    Operation::Restore {
                        skip_existing,
                        account,
                        past,
                    },
                )?;
                self.shut_intruder_out(slot);
                Some(())
            }
            // The default settings allow a live migration only to compare.
            Job::Compare => {
                let (generation, row) = (None, SourceRow::Absent);
                self.store
                    .send(slot, Operation::Mirror(MirrorRequest { generation, row }))
            }
            Job::ReapplyBan(ban) => {
                let restriction = Restriction {
                    code: ban.0.into(),
                    expire_time: self.end_of(ban),
                    ..Restriction::default()
                };
                let later = ChangesToReapply {
                    restrictions: vec![restriction],
                    ..ChangesToReapply::default()
                };
                self.send_with_ban(slot, ban, privacy(Privacy::Reinstate(later)))
            }
            Job::ReapplyPurge => self.store.send(slot, privacy(Privacy::PurgeAgain)),
            Job::LoseKey => self
                .store
                .send(slot, privacy(Privacy::GiveUp(UndecryptableData::Credentials))),
            Job::Housekeeping => {
                let batch = ItemExpiryBatch {
                    revision: 0,
                    first: None,
                    entries: Vec::new(),
                    has_more: false,
                };
                self.store.send_to(AccountId::realm(), Operation::Expire(batch));
                let all = [
                    Privacy::Retain,
                    Privacy::ExpireAttributes,
                    Privacy::WithdrawAgain([1; 8]),
                ];
                all.into_iter()
                    .try_for_each(|one| self.store.send(slot, privacy(one)))
            }
        }
    }

    /// The owner's line in the file of an import.
    fn owners_line(&mut self, ban: Option<Ban>) -> NewAccount {
        let password = ImportedCredential {
            id: CredentialId::of_request(self.store.fresh_request_id()),
            new: NewCredential {
                display_name: String::new(),
                value: CredentialValue::PasswordHash(self.invent_password(Person::Owner)),
            },
        };
        NewAccount {
            identifiers: vec![Address::Home.unverified()],
            credentials: vec![password],
            restrictions: ban.iter().map(|ban| ban.0.into()).collect(),
            restriction_terms: ban.iter().map(|ban| self.terms(*ban)).collect(),
            ..NewAccount::default()
        }
    }

    fn import(&mut self, slot: Slot, mode: ImportMode, ban: Option<Ban>) -> Option<()> {
        let (account, edit) = (self.owners_line(ban), ExistingAccountEdit::default());
        let before = self.store.account(slot);
        self.store.send(slot, Operation::Import { mode, account, edit })?;
        if before.is_none() {
            self.shut_intruder_out(slot);
        }
        let before = before.or_else(|| Some(self.store.account(slot)?.to_empty_account()))?;
        self.note_listed_ban(slot, ban?, &before);
        Some(())
    }
}
