//! The requirements on [kept views](holdfast_storage::kept).

use std::ops::Bound::{Excluded, Included, Unbounded};

use holdfast_types::Family;

use super::Subject;
use super::requirements::{get, pairs, put, rows, scan, write};
use holdfast_storage::engine::{Batch, Direction, EngineError};

/// A kept view (a named snapshot that is stored on disk) has the same rows after later writes, a
/// restart and a crash.
pub async fn a_kept_view_outlives_the_process<S: Subject>(mut subject: S) {
    let expected = pairs(&[("a", "1"), ("b", "1"), ("c", "1")]);
    let engine = subject.engine();
    for key in ["a", "b", "c"] {
        write(&*engine, put(key, "1"));
    }
    let view = engine.kept_views().keep("monday").await.expect("it is kept");
    let mut batch = Batch::default();
    batch.delete_range(Family::Account, "a", "z");
    write(&*engine, batch);
    engine.flush().await.expect("a healthy engine flushes");
    assert_eq!(rows(&*view, Family::Account), expected);
    drop((view, engine));

    subject.reopen().await;
    for _ in 0..2 {
        let engine = subject.engine();
        let view = engine.kept_views().open("monday").await;
        let view = view.expect("it opens").expect("it is still kept");
        assert_eq!(rows(&*view, Family::Account), expected);
        assert_eq!(get(&*view, "b").as_deref(), Some(&b"1"[..]));
        let part = |from, to, direction| scan(&*view, Family::Account, from, to, direction);
        assert_eq!(part(Excluded(b"a"), Unbounded, Direction::Forward), expected[1..]);
        let backward = part(Unbounded, Included(b"b"), Direction::Backward);
        assert_eq!(backward, pairs(&[("b", "1"), ("a", "1")]));
        assert_eq!(part(Excluded(b"b"), Excluded(b"b"), Direction::Forward), []);
        assert_eq!(rows(&*engine.view(), Family::Account), []);
        drop((view, engine));
        subject.crash().await;
    }
}

/// Once a kept view is replaced or released, it can no longer be read. The engine keeps working.
pub async fn a_released_view_is_gone<S: Subject>(mut subject: S) {
    let engine = subject.engine();
    let kept = engine.kept_views();
    write(&*engine, put("a", "1"));
    let first = kept.keep("monday").await.expect("it is kept");
    write(&*engine, put("a", "2"));
    let second = kept.keep("monday").await.expect("it is kept");
    let read = first.get(Family::Account, b"a");
    assert!(matches!(read, Err(EngineError::NotKept { .. })), "{read:?}");
    assert_eq!(rows(&*second, Family::Account), pairs(&[("a", "2")]));

    for _ in 0..2 {
        kept.release("monday").await.expect("it is released");
    }
    let read = second
        .scan(Family::Account, Unbounded, Unbounded, Direction::Forward)
        .next();
    assert!(matches!(read, Some(Err(EngineError::NotKept { .. }))), "{read:?}");
    for name in ["", "..", "../db", "a/b"] {
        assert!(kept.keep(name).await.is_err(), "{name}");
        assert!(kept.open(name).await.is_err(), "{name}");
        assert!(kept.release(name).await.is_err(), "{name}");
    }
    engine.sync().await.expect("the engine has not stopped");
    drop((first, second, engine));
    subject.reopen().await;
    let found = subject.engine().kept_views().open("monday").await;
    assert!(found.expect("a missing view is no failure").is_none());
}
