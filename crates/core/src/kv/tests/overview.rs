//! Tests of the overviews: folders, leases and locks.

use super::*;

#[test]
fn each_folder_comes_once_between_the_keys_and_a_page_continues_after_it() {
    let keys = ["a", "a/", "a/b", "a/b/1", "a/b/2/x", "a/b0", "a/c/1", "b/1"];
    let store = store(&keys.map(|key| (key, "")));
    let children = |prefix: &'static str, after: &str, at: Option<u64>| {
        let children = store.children(prefix.into(), after.as_bytes(), at.map(revision))?;
        let names = children.map(|child| match child {
            Child::Key(entry) => text(entry.key().as_bytes()),
            Child::Folder(folder) => format!("[{}]", text(&folder)),
        });
        Ok(names.collect::<Vec<_>>().join(" "))
    };
    for (prefix, after, at, expected) in [
        ("", "", None, "a [a/] [b/]"),
        ("a/", "", None, "a/ a/b [a/b/] a/b0 [a/c/]"),
        ("a/b", "", None, "a/b [a/b/] a/b0"),
        ("a/", "a/b", None, "[a/b/] a/b0 [a/c/]"),
        ("a/", "a/b/", None, "a/b0 [a/c/]"),
        ("b/", "a", None, "b/1"),
        ("a/", "z", None, ""),
        ("a/", "", Some(5), "a/ a/b [a/b/]"),
    ] {
        assert_eq!(children(prefix, after, at), Ok(expected.to_owned()), "{prefix} {after}");
    }
    assert_eq!(children("", "", Some(99)), Err(Refusal::FutureRevision));
}

#[test]
fn a_prefix_shows_only_its_own_keys_of_a_lease_and_no_lease_without_them() {
    let mut store = leased(&[("a/1", 1), ("b/1", 1), ("b/2", 2)]);
    store.apply(&Request::Grant(Grant { lease: id(3), ttl: 9 })).unwrap();
    let summaries = |prefix: &str, after| {
        let all = store.lease_summaries(prefix.as_bytes(), LeaseId::new(after));
        all.map(|it| (it.id.get(), it.left, it.key_count)).collect::<Vec<_>>()
    };
    assert_eq!(summaries("", 0), [(1, 60, 2), (2, 60, 1), (3, 9, 0)]);
    assert_eq!(summaries("a/", 0), [(1, 60, 1)]);
    assert_eq!(summaries("b/", 1), [(2, 60, 1)]);
    assert_eq!(store.lease_summaries(b"b/", None).next().unwrap().keys, [Key::new(b"b/1")]);
}

#[test]
fn the_oldest_key_holds_a_lock_and_other_keys_with_a_lease_are_no_locks() {
    let keys = [("x/1f", 31), ("x/2", 2), ("a/job/-3", -3), ("x/y/1", 1), ("x/3", 1), ("1", 1)];
    let store = leased(&keys);
    let locks = |prefix: &str, after: &str, limit| {
        let locks = store.locks(prefix.as_bytes(), after.as_bytes(), limit);
        let shown = locks.iter().map(|lock| {
            let queue: Vec<_> = lock.queue.iter().map(|it| text(it.key().as_bytes())).collect();
            format!("{}: {}", text(lock.name), queue.join(" "))
        });
        shown.collect::<Vec<_>>()
    };
    assert_eq!(locks("", "", 9), ["a/job: a/job/-3", "x: x/1f x/2", "x/y: x/y/1"]);
    assert_eq!(locks("", "a/job", 1), ["x: x/1f x/2"]);
    assert_eq!(locks("a/", "", 9), ["a/job: a/job/-3"]);
    assert_eq!((locks("x/", "", 9).len(), locks("x/2", "", 9).len()), (2, 0));
}

#[test]
fn long_queues_and_large_leases_are_counted_but_not_listed() {
    let queue = (1..=20).rev().map(|lease| (format!("x/{lease:x}"), lease));
    let keys: Vec<_> = queue.chain((0..20).map(|it| (format!("key{it}"), 1))).collect();
    let store = leased(&keys);
    let lock = store.locks(b"", b"", 1).remove(0);
    assert_eq!((lock.queue_length, lock.queue.len()), (20, 11));
    assert_eq!(lock.queue[0].key().as_bytes(), b"x/14");
    let lease = store.lease_summaries(b"", None).next().unwrap();
    assert_eq!((lease.key_count, lease.keys.len()), (21, 10));
}

/// A store with these keys, each with its lease of a minute.
fn leased(keys: &[(impl AsRef<str>, i64)]) -> Store {
    let mut store = Store::default();
    for (key, lease) in keys {
        if store.lease(id(*lease)).is_none() {
            store.apply(&Request::Grant(Grant { lease: id(*lease), ttl: 60 })).unwrap();
        }
        let put = Put { lease: Attach::To(id(*lease)), ..Put::new(key.as_ref().to_owned(), "") };
        write(&mut store, vec![Op::Put(put)]);
    }
    store
}

fn id(number: i64) -> LeaseId {
    LeaseId::new(number).unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}
