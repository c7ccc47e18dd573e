//! Reads a bbolt database, page by page. The file may be damaged, so every offset and length is
//! checked.

use std::collections::BTreeSet;
use std::io::{self, Read, Seek, SeekFrom};

use bytes::{Buf as _, Bytes};

use super::{
    BUCKET_FLAG, ELEMENT_HEADER_BYTES, MAGIC, PAGE_BYTES, PAGE_HEADER_BYTES, PAGE_KIND_BRANCH,
    PAGE_KIND_LEAF, PAGE_KIND_META, Pair, meta_checksum,
};

/// The maximum depth of a tree. Real trees are far shallower, so a deeper one is damaged.
const TREE_DEPTH_MAX: usize = 64;

/// The size limit of a page with its overflow pages. etcd's own limit for values is far lower.
const PAGE_BYTES_MAX: usize = 1 << 30;

/// The most memory that is allocated for a page before it is read. A damaged page may claim to be
/// far longer than the file.
const PREALLOCATED_BYTES_MAX: usize = 4 << 20;

/// Why a database cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BoltError {
    /// The file cannot be read.
    #[error("cannot read it: {0}")]
    Io(#[from] io::Error),
    /// The file is not a bbolt database.
    #[error("it is no database of etcd")]
    Foreign,
    /// The file's structure is invalid.
    #[error("it is damaged at byte {at}")]
    Damaged {
        /// The byte offset of the damaged page.
        at: u64,
    },
}

/// Reads the buckets of a bbolt database file.
#[derive(Debug)]
pub struct Reader<R> {
    file: R,
    /// The file's page size, in bytes.
    page_bytes: usize,
    /// The root page of the tree that lists the buckets.
    root_page_id: u64,
    /// How many pages are in use.
    page_count: u64,
    /// The id of the transaction that has written the meta page in use.
    txid: u64,
}

/// The fields of a meta page.
struct MetaPage {
    /// The file's page size, in bytes.
    page_bytes: usize,
    /// The id of the root page of the tree that lists the buckets.
    root_page_id: u64,
    /// How many pages are in use.
    page_count: u64,
    /// The transaction id. The meta page with the higher id is the valid one.
    txid: u64,
}

impl<R: Read + Seek> Reader<R> {
    /// Opens the database in `file`, by reading its meta pages.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a bbolt database.
    pub fn open(mut file: R) -> Result<Self, BoltError> {
        let first = read_meta_page_at(&mut file, 0)?;
        let page_bytes = first.as_ref().map_or(PAGE_BYTES, |meta| meta.page_bytes);
        let second = read_meta_page_at(&mut file, page_bytes)?;
        let newest = first.into_iter().chain(second).max_by_key(|meta| meta.txid);
        let MetaPage { page_bytes, root_page_id, page_count, txid } =
            newest.ok_or(BoltError::Foreign)?;
        Ok(Self { file, page_bytes, root_page_id, page_count, txid })
    }

    /// Returns the id of the last transaction that was committed when the file was opened.
    pub(crate) const fn txid(&self) -> u64 {
        self.txid
    }

    /// Returns the minimum length of the file, in bytes, according to its meta page.
    pub fn bytes(&self) -> u64 {
        self.page_count.saturating_mul(u64::try_from(self.page_bytes).unwrap_or(u64::MAX))
    }

    /// Returns whether there is a bucket with this name.
    ///
    /// # Errors
    /// When the file cannot be read, or is damaged.
    pub fn has_bucket(&mut self, name: &str) -> Result<bool, BoltError> {
        Ok(!self.bucket(name)?.path_from_root.is_empty())
    }

    /// Returns an iterator over the pairs of a bucket. A bucket that does not exist counts as
    /// empty.
    ///
    /// # Errors
    /// When the file cannot be read, or is damaged.
    pub fn bucket(&mut self, name: &str) -> Result<Pairs<'_, R>, BoltError> {
        let root = self.read_page(self.root_page_id)?;
        let mut buckets = Pairs {
            database: self,
            visited_page_ids: BTreeSet::new(),
            path_from_root: vec![(root, 0)],
        };
        while let Some((flags, key, value)) = buckets.next_leaf_element()? {
            if flags == BUCKET_FLAG && key == name.as_bytes() {
                return self.open_bucket(value);
            }
        }
        Ok(Pairs { database: self, visited_page_ids: BTreeSet::new(), path_from_root: Vec::new() })
    }

    /// Like [`Self::bucket`], but begins with the first key above `after`.
    pub(crate) fn bucket_after(
        &mut self,
        name: &str,
        after: &[u8],
    ) -> Result<Pairs<'_, R>, BoltError> {
        let mut pairs = self.bucket(name)?;
        pairs.skip_while_key(|key| key <= after)?;
        Ok(pairs)
    }

    /// Returns the highest key of a bucket. Reads only one page on each level of the tree.
    pub(crate) fn last_key(&mut self, name: &str) -> Result<Option<Bytes>, BoltError> {
        self.bucket(name)?.skip_while_key(|_| true)
    }

    /// Opens a bucket from its entry in the tree that lists the buckets. A root page id of 0 in
    /// that entry means that the bucket's only page follows inline.
    fn open_bucket(&mut self, mut bucket: Bytes) -> Result<Pairs<'_, R>, BoltError> {
        let damaged = |_| BoltError::Damaged { at: 0 };
        let root = bucket.try_get_u64_le().map_err(damaged)?;
        bucket.try_get_u64_le().map_err(damaged)?;
        let page = if root == 0 {
            BoltPage { file_offset: 0, bytes: bucket }
        } else {
            self.read_page(root)?
        };
        Ok(Pairs {
            database: self,
            visited_page_ids: BTreeSet::new(),
            path_from_root: vec![(page, 0)],
        })
    }

    fn read_page(&mut self, id: u64) -> Result<BoltPage, BoltError> {
        let length = u64::try_from(self.page_bytes).unwrap_or(u64::MAX);
        let at = id.checked_mul(length).ok_or(BoltError::Damaged { at: 0 })?;
        let damaged = || BoltError::Damaged { at };
        let first = read_at(&mut self.file, at, self.page_bytes)?;
        let mut head = first.get(..PAGE_HEADER_BYTES).ok_or_else(damaged)?;
        let has_expected_id = head.get_u64_le() == id;
        head.advance(4);
        let pages = usize::try_from(head.get_u32_le()).ok().and_then(|it| it.checked_add(1));
        let bytes = pages.and_then(|pages| pages.checked_mul(self.page_bytes));
        let bytes = bytes.filter(|bytes| has_expected_id && *bytes <= PAGE_BYTES_MAX);
        let bytes = bytes.ok_or_else(damaged)?;
        let page = if bytes == first.len() { first } else { read_at(&mut self.file, at, bytes)? };
        if page.len() < bytes {
            return Err(damaged());
        }
        Ok(BoltPage { file_offset: at, bytes: page.into() })
    }
}

/// Reads `length` bytes at the offset `at`, or fewer if the file ends earlier.
fn read_at(file: &mut (impl Read + Seek), at: u64, length: usize) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(at))?;
    let mut bytes = Vec::with_capacity(length.min(PREALLOCATED_BYTES_MAX));
    file.take(u64::try_from(length).unwrap_or(u64::MAX)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads the meta page at the offset `at`. Returns `None` if it is missing or invalid.
fn read_meta_page_at(file: &mut (impl Read + Seek), at: usize) -> io::Result<Option<MetaPage>> {
    /// The length of the part of a meta page that its checksum covers.
    const CHECKSUMMED_META_BYTES: usize = 56;
    let page = read_at(
        file,
        u64::try_from(at).unwrap_or(u64::MAX),
        PAGE_HEADER_BYTES + CHECKSUMMED_META_BYTES + 8,
    )?;
    let Some((mut head, mut meta)) = page.split_at_checked(PAGE_HEADER_BYTES) else {
        return Ok(None);
    };
    let Some((described, mut sum)) = meta.split_at_checked(CHECKSUMMED_META_BYTES) else {
        return Ok(None);
    };
    head.advance(8);
    if head.get_u16_le() != PAGE_KIND_META
        || sum.try_get_u64_le().ok() != Some(meta_checksum(described))
        || meta.get_u32_le() != MAGIC
    {
        return Ok(None);
    }
    meta.advance(4);
    let page_bytes = usize::try_from(meta.get_u32_le()).unwrap_or(0);
    meta.advance(4);
    let root_page_id = meta.get_u64_le();
    meta.advance(16);
    let page_count = meta.get_u64_le();
    let txid = meta.get_u64_le();
    let is_possible = (1024..=PAGE_BYTES_MAX).contains(&page_bytes);
    Ok(is_possible.then_some(MetaPage { page_bytes, root_page_id, page_count, txid }))
}

/// A page in memory, and its byte offset in the file.
#[derive(Debug)]
struct BoltPage {
    file_offset: u64,
    bytes: Bytes,
}

/// The flags, key and value of an element. In a branch, the value is the id of a page.
type RawElement = (u32, Bytes, Bytes);

impl BoltPage {
    /// Returns whether the page is a branch, and its element with the index `number`. `None` if the
    /// page has fewer elements.
    fn element(&self, number: usize) -> Result<Option<(bool, RawElement)>, BoltError> {
        let damaged = || BoltError::Damaged { at: self.file_offset };
        let mut head = self.bytes.get(8..12).ok_or_else(damaged)?;
        let kind = head.get_u16_le();
        let count = head.get_u16_le();
        if kind != PAGE_KIND_BRANCH && kind != PAGE_KIND_LEAF {
            return Err(damaged());
        }
        if number >= usize::from(count) {
            return Ok(None);
        }
        let begin = PAGE_HEADER_BYTES + ELEMENT_HEADER_BYTES * number;
        let mut element =
            self.bytes.get(begin..begin + ELEMENT_HEADER_BYTES).ok_or_else(damaged)?;
        let mut next = || usize::try_from(element.get_u32_le()).unwrap_or(usize::MAX);
        let part = |at: usize, length: usize| {
            let from = begin.checked_add(at)?;
            let to = from.checked_add(length).filter(|to| *to <= self.bytes.len())?;
            Some(self.bytes.slice(from..to))
        };
        let (flags, key, value) = if kind == PAGE_KIND_BRANCH {
            let offset = next();
            let key_len = next();
            (0, part(offset, key_len), part(8, 8))
        } else {
            let flags = next();
            let offset = next();
            let key_len = next();
            let value_len = next();
            (flags, part(offset, key_len), part(offset.saturating_add(key_len), value_len))
        };
        let flags = u32::try_from(flags).unwrap_or(u32::MAX);
        let element = (flags, key.ok_or_else(damaged)?, value.ok_or_else(damaged)?);
        Ok(Some((kind == PAGE_KIND_BRANCH, element)))
    }
}

/// An iterator over the key-value pairs of a bucket, in the order of their keys.
#[derive(Debug)]
pub struct Pairs<'a, R> {
    /// The database from which the bucket's pages are read.
    database: &'a mut Reader<R>,
    /// The path from the root to the current page: each page with the index of its next element.
    path_from_root: Vec<(BoltPage, usize)>,
    /// The ids of the pages visited so far. A page that appears twice means that the tree is
    /// damaged.
    visited_page_ids: BTreeSet<u64>,
}

impl<R: Read + Seek> Pairs<'_, R> {
    /// Returns the next leaf element of the tree, or `None` at its end.
    fn next_leaf_element(&mut self) -> Result<Option<RawElement>, BoltError> {
        loop {
            let Some((page, next)) = self.path_from_root.last_mut() else { return Ok(None) };
            let Some((is_branch, element)) = page.element(*next)? else {
                self.path_from_root.pop();
                continue;
            };
            *next += 1;
            if !is_branch {
                return Ok(Some(element));
            }
            let at = page.file_offset;
            self.enter_child(at, element)?;
        }
    }

    /// Moves a new iterator past the first keys, for which `is_skipped` holds, without reading the
    /// leaves that have only such keys. Returns the last key that was skipped.
    fn skip_while_key(
        &mut self,
        is_skipped: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Bytes>, BoltError> {
        while let Some((page, next)) = self.path_from_root.last_mut() {
            let mut last = None;
            while let Some(found) = page.element(*next)?.filter(|(_, (_, key, _))| is_skipped(key))
            {
                last = Some(found);
                *next += 1;
            }
            let at = page.file_offset;
            match last {
                Some((true, element)) => self.enter_child(at, element)?,
                Some((false, (_, key, _))) => return Ok(Some(key)),
                None => break,
            }
        }
        Ok(None)
    }

    /// Continues with the page that `element` names. The element belongs to the branch page at the
    /// offset `at`.
    fn enter_child(&mut self, at: u64, element: RawElement) -> Result<(), BoltError> {
        let (_, _, mut child) = element;
        let child = child.get_u64_le();
        if self.path_from_root.len() == TREE_DEPTH_MAX || !self.visited_page_ids.insert(child) {
            return Err(BoltError::Damaged { at });
        }
        let child = self.database.read_page(child)?;
        self.path_from_root.push((child, 0));
        Ok(())
    }
}

impl<R: Read + Seek> Iterator for Pairs<'_, R> {
    type Item = Result<Pair, BoltError>;

    fn next(&mut self) -> Option<Self::Item> {
        let element = self.next_leaf_element().transpose()?;
        if element.is_err() {
            // Stop iterating, because nothing after a damaged page can be trusted.
            self.path_from_root.clear();
        }
        Some(element.map(|(_, key, value)| (key, value)))
    }
}
