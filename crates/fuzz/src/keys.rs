//! Fuzzes requests to the keys, their answers, and snapshots of the keys. A store must apply or
//! refuse every request that can be read, and a snapshot of it must give the same store.

use bytes::{Buf, Bytes};
use paxosd::kv::{Request, RequestResult, Store};

/// Reads `bytes` as a request, an answer and a store, and then as a list of requests, each after
/// its length.
///
/// # Panics
/// When what was read has a second encoding, or a snapshot loses something.
pub fn run(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok((request, signature)) = Request::decode_signed(bytes.clone()) {
        assert_eq!(request.to_signed_bytes(&signature), bytes, "a request has one encoding");
    }
    if let Ok(answer) = RequestResult::decode(bytes.clone()) {
        assert_eq!(answer.to_bytes(), bytes, "an answer has one encoding");
    }
    let store = Store::decode(bytes.clone()).ok();
    for mut store in store.into_iter().chain([Store::default()]) {
        apply_all(&mut store, bytes.clone());
        let restored = Store::decode(store.to_bytes());
        assert_eq!(restored.as_ref(), Ok(&store), "a snapshot is the whole store");
    }
}

fn apply_all(store: &mut Store, mut bytes: Bytes) {
    while let Ok(length) = bytes.try_get_u16_le() {
        let length = usize::from(length).min(bytes.len());
        let Ok(request) = Request::decode(bytes.split_to(length)) else { continue };
        let before = store.revision();
        let answer = store.apply(&request);
        assert!(store.revision() >= before, "revisions never fall");
        assert!(store.compacted() <= store.revision(), "the newest revision can be read");
        assert!(answer.is_ok() || store.revision() == before, "what was refused changed nothing");
    }
}
