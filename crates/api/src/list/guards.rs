//! Derives the guards of a write with an idempotency key: whose key it is, and which lines of a
//! file the write contains.

use hyper::header::{HeaderMap, HeaderName};
use paxosd_core::types::{FileLines, IdempotencyKey, KeyOwner, WriteGuards};
use paxosd_http::access::hash;
use paxosd_http::{Caller, Problem};

use super::write::idempotency_key_text;

/// The header that says which lines of a file the values of a request are, as `FIRST-LAST`.
pub(crate) const LINES_HEADER: HeaderName = HeaderName::from_static("paxos-lines");

/// Returns the guards for a write of `caller` that has an idempotency key.
pub(super) fn guards_of(caller: &Caller, lines: Option<FileLines>) -> WriteGuards {
    let identity = match caller {
        Caller::Anybody => hash(&[0]),
        Caller::Node => hash(&[1]),
        Caller::Named(name) => hash(&[&[2], name.as_bytes()].concat()),
    };
    let start = identity.first_chunk().expect("a SHA-256 hash has 32 bytes");
    WriteGuards { owner: KeyOwner::of_hash(u64::from_le_bytes(*start)), after: None, lines }
}

/// Returns the lines of a file that a request with `value_count` values contains, if its headers
/// say so. Its idempotency key is then `KEY/FIRST`, where `KEY` is the key of the file.
///
/// # Errors
/// 400 if the header is malformed, or does not fit the key or the values.
pub(super) fn file_lines_of(
    headers: &HeaderMap,
    value_count: usize,
) -> Result<Option<FileLines>, Problem> {
    let Some(header) = headers.get(LINES_HEADER) else { return Ok(None) };
    let range = header.to_str().ok().and_then(|text| text.split_once('-'));
    let range = range.and_then(|(first, last)| first.parse::<u64>().ok().zip(last.parse().ok()));
    let Some((first, last)) = range.filter(|(first, last)| (1..=*last).contains(first)) else {
        return Err(bad_lines("write the first and the last line number, as in 1001-2000"));
    };
    if u64::try_from(value_count).is_ok_and(|count| count > last - first + 1) {
        return Err(bad_lines("the request has more values than lines"));
    }
    let key = idempotency_key_text(headers)?;
    let suffix = format!("/{first}");
    let Some(file) = key.as_deref().and_then(|key| key.strip_suffix(suffix.as_bytes())) else {
        return Err(bad_lines(&format!(
            "the request needs an Idempotency-Key that ends in {suffix}"
        )));
    };
    Ok(Some(FileLines { file: IdempotencyKey::of(file), first, last }))
}

/// Refuses line numbers in the headers of a stream, which counts its lines itself.
pub(super) fn reject_file_lines(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(LINES_HEADER) {
        return Err(bad_lines("the lines of a stream are always counted from 1"));
    }
    Ok(())
}

fn bad_lines(detail: &str) -> Problem {
    Problem::bad_request("Bad Paxos-Lines").detail(detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_is_another_known_owner() {
        let named = |name: &str| Caller::Named(name.into());
        let callers = [Caller::Anybody, Caller::Node, named(""), named("ann"), named("bob")];
        let mut owners = callers.map(|caller| guards_of(&caller, None).owner).to_vec();
        owners.push(KeyOwner::UNKNOWN);
        owners.sort();
        owners.dedup();
        assert_eq!(owners.len(), 6);
    }

    #[test]
    fn line_numbers_must_fit_the_key_and_the_values() {
        let read = |key: &str, lines: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("idempotency-key", key.parse().unwrap());
            headers.insert(LINES_HEADER, lines.parse().unwrap());
            file_lines_of(&headers, 2).map_err(|problem| problem.status().as_u16())
        };
        let file = IdempotencyKey::of(b"a/b");
        assert_eq!(read("a/b/7", "7-9"), Ok(Some(FileLines { file, first: 7, last: 9 })));
        for (key, lines) in
            [("a/7", "7"), ("a/7", "7-7"), ("a/7", "7-6"), ("a/0", "0-9"), ("a/17", "7-9")]
        {
            assert_eq!(read(key, lines), Err(400), "{key} {lines}");
        }
    }
}
