//! Caches realms, because every call needs one. A row is read once per view, and decoded again only
//! if it has changed.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use holdfast_accounts::Versioned;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_types::{Realm, RealmId, RealmNumber};
use parking_lot::Mutex;

/// The realms that this node has read.
#[derive(Default)]
pub struct RealmCache {
    read: Mutex<BTreeMap<RealmNumber, CachedRealm>>,
    /// The last known number of each realm name. After a purge, a new realm can reuse the name.
    numbers: Mutex<BTreeMap<RealmId, RealmNumber>>,
    /// The index of all realm names, with the highest realm number at the time it was built.
    all: Mutex<Option<(RealmNumber, BTreeMap<RealmId, RealmNumber>)>>,
}

struct CachedRealm {
    realm: Arc<Versioned<Realm>>,
    /// Set once the realm is known to have had an account.
    inhabited: Arc<AtomicBool>,
    /// The view that the realm was read from, which is recognised by its address. While this
    /// reference exists, no other view can have the same address.
    view: Weak<dyn View>,
}

impl RealmCache {
    /// The realm in this view.
    pub fn read(
        &self,
        view: &Arc<dyn View>,
        number: RealmNumber,
    ) -> Result<Option<Arc<Versioned<Realm>>>, EngineError> {
        let known = match self.read.lock().get(&number) {
            Some(last) if std::ptr::addr_eq(last.view.as_ptr(), Arc::as_ptr(view)) => {
                return Ok(Some(last.realm.clone()));
            }
            last => last.map(|last| last.realm.clone()),
        };
        let found = schema::realm::read_if_changed(&**view, number, known.as_ref())?;
        if let (Some(gone), None) = (&known, &found) {
            self.evict(&gone.value);
        }
        if let Some(realm) = &found {
            if known.is_none() {
                self.numbers.lock().insert(realm.value.id.clone(), number);
            }
            let mut known = self.read.lock();
            let inhabited = known.get(&number).map(|last| last.inhabited.clone());
            let last = CachedRealm {
                realm: realm.clone(),
                inhabited: inhabited.unwrap_or_default(),
                view: Arc::downgrade(view),
            };
            known.insert(number, last);
        }
        Ok(found)
    }

    /// The flag that is set once the realm is known to have had an account.
    pub(crate) fn has_had_accounts_flag(&self, number: RealmNumber) -> Arc<AtomicBool> {
        let known = self.read.lock();
        known
            .get(&number)
            .map(|last| last.inhabited.clone())
            .unwrap_or_default()
    }

    /// The number of the realm with this name, if it was read before.
    pub(crate) fn number(&self, name: &RealmId) -> Option<RealmNumber> {
        self.numbers.lock().get(name).copied()
    }

    /// Looks up a name among all realms. The index is rebuilt only after a realm was created, so a
    /// call with an unknown name is cheap. The realm found may have been purged since.
    pub(crate) fn find_number(
        &self,
        view: &Arc<dyn View>,
        name: &RealmId,
    ) -> Result<Option<RealmNumber>, EngineError> {
        let (last, _) = schema::realm::last_number(&**view)?;
        if let Some((_, all)) = self
            .all
            .lock()
            .as_ref()
            .filter(|(then, all)| *then == last && !all.is_empty())
        {
            return Ok(all.get(name).copied());
        }
        // Keeps the cache from growing as realms are created and purged.
        self.evict_purged(view)?;
        let all =
            schema::realm::all(&**view).map(|realm| realm.map(|realm| (realm.value.id, realm.value.number)));
        let all: BTreeMap<RealmId, RealmNumber> = all.collect::<Result<_, _>>()?;
        let found = all.get(name).copied();
        *self.all.lock() = Some((last, all));
        Ok(found)
    }

    /// Evicts a purged realm, with its keys, from the cache.
    fn evict(&self, realm: &Realm) {
        self.read.lock().remove(&realm.number);
        self.numbers.lock().retain(|_, number| *number != realm.number);
    }

    /// Drops all realms that this view no longer has.
    fn evict_purged(&self, view: &Arc<dyn View>) -> Result<(), EngineError> {
        let numbers: Vec<RealmNumber> = self.read.lock().keys().copied().collect();
        numbers
            .into_iter()
            .try_for_each(|number| self.read(view, number).map(drop))
    }
}
