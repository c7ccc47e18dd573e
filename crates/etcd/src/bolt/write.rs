//! Writes a bbolt database, page by page.
//!
//! Each tree is written from the leaves up, so only one page per level is in memory. But the first
//! pages of the file must already name the root page of each tree. So each tree is built twice: the
//! first pass only computes the page ids, and discards the pages.

use std::collections::VecDeque;
use std::mem;

use bytes::{BufMut as _, Bytes};

use super::{
    BUCKET_FLAG, ELEMENT_HEADER_BYTES, MAGIC, PAGE_BYTES, PAGE_HEADER_BYTES, PAGE_KIND_BRANCH,
    PAGE_KIND_FREELIST, PAGE_KIND_LEAF, PAGE_KIND_META, Pair, meta_checksum,
};

/// The id of the page with the list of free pages.
const FREELIST_PAGE_ID: u64 = 2;
/// The id of the page that lists the buckets.
const ROOT_PAGE_ID: u64 = 3;

/// An iterator over the pages of a new database file, in order. A page with a long value includes
/// its overflow pages.
#[derive(Debug)]
pub struct Database<I> {
    /// The first pages of the file that have not been returned yet: the two meta pages, the list of
    /// free pages, and the list of buckets.
    leading_pages: VecDeque<Vec<u8>>,
    /// The writers of the large buckets whose pages follow.
    trees: VecDeque<TreeWriter<I>>,
    /// The total number of pages in the file.
    page_count: u64,
}

impl<I: Iterator<Item = Pair> + Clone> Database<I> {
    /// Creates a database with these buckets. The buckets in `small` are stored inline, and must
    /// fit into one page together. Those in `large` can have any number of pairs. The pairs of each
    /// bucket must be sorted by key.
    ///
    /// # Panics
    /// If the buckets in `small` do not fit into one page.
    pub fn new(small: Vec<(&'static str, Vec<Pair>)>, large: Vec<(&'static str, I)>) -> Self {
        let mut next = ROOT_PAGE_ID + 1;
        let mut buckets = Vec::new();
        for (name, pairs) in small {
            let elements = pairs.into_iter().map(Element::of_pair).collect::<Vec<_>>();
            buckets.push(Element::bucket(name, 0, &unpadded_page(0, &elements)));
        }
        let mut trees = VecDeque::new();
        for (name, pairs) in large {
            let mut tree = TreeWriter::new(pairs.clone(), next);
            while tree.next().is_some() {}
            match tree.root_page_id {
                Some(root) => {
                    buckets.push(Element::bucket(name, root, &[]));
                    trees.push_back(TreeWriter::new(pairs, next));
                    next = tree.next_page_id;
                }
                None => buckets.push(Element::bucket(name, 0, &unpadded_page(0, &[]))),
            }
        }
        buckets.sort_by(|one, other| one.key.cmp(&other.key));
        let root = encode_padded_page(ROOT_PAGE_ID, &buckets);
        assert_eq!(root.len(), PAGE_BYTES, "small buckets fit into a page");
        let free = pad_to_page_size(page_header(FREELIST_PAGE_ID, PAGE_KIND_FREELIST, 0, 0));
        // The second meta page gets the lower transaction id, so the first one is the valid one.
        let first =
            VecDeque::from([encode_meta_page(2, next), encode_meta_page(1, next), free, root]);
        Self { leading_pages: first, trees, page_count: next }
    }

    /// Returns the length of the file in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.page_count * to_u64(PAGE_BYTES)
    }
}

impl<I: Iterator<Item = Pair>> Iterator for Database<I> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if let Some(page) = self.leading_pages.pop_front() {
            return Some(page);
        }
        loop {
            let page = self.trees.front_mut()?.next();
            if page.is_some() {
                return page;
            }
            self.trees.pop_front();
        }
    }
}

/// Writes the pages of a bucket.
#[derive(Debug)]
struct TreeWriter<I> {
    /// The bucket's key-value pairs that have not been added to the tree yet.
    pairs: I,
    /// For each level, starting at the leaves, the elements that are not written to a page yet.
    pending_elements_by_level: Vec<Vec<Element>>,
    /// Complete pages that the iterator has not returned yet.
    completed_pages: VecDeque<Vec<u8>>,
    next_page_id: u64,
    /// The id of the root page, once the tree is finished. An empty tree has none.
    root_page_id: Option<u64>,
}

impl<I: Iterator<Item = Pair>> TreeWriter<I> {
    fn new(pairs: I, next_page: u64) -> Self {
        Self {
            pairs,
            pending_elements_by_level: Vec::new(),
            completed_pages: VecDeque::new(),
            next_page_id: next_page,
            root_page_id: None,
        }
    }

    /// Adds an element to a level of the tree. When a page is full, it is not written at once. It
    /// waits until enough further elements have arrived to give the next page its minimum number of
    /// elements.
    fn add_element(&mut self, level: usize, element: Element) {
        if self.pending_elements_by_level.len() == level {
            self.pending_elements_by_level.push(Vec::new());
        }
        let Some(open) = self.pending_elements_by_level.get_mut(level) else { return };
        open.push(element);
        let least = elements_per_page_min(level);
        let before = open.len().saturating_sub(least);
        if before >= least
            && open.get(..=before).is_some_and(|one_more| !fits_in_one_page(one_more))
        {
            let rest = open.split_off(before);
            let full = mem::replace(open, rest);
            self.write_page(level, &full);
        }
    }

    /// Writes a page, and adds it to the level above.
    fn write_page(&mut self, level: usize, elements: &[Element]) {
        let Some(first) = elements.first() else { return };
        let id = self.next_page_id;
        let page = encode_padded_page(id, elements);
        self.next_page_id += to_u64(page.len() / PAGE_BYTES);
        self.completed_pages.push_back(page);
        self.add_element(
            level + 1,
            Element { key: first.key.clone(), content: ElementContent::Page(id) },
        );
    }

    /// Writes the remaining elements of all levels. The root is the page that ends up as the only
    /// element of the top level.
    fn finish(&mut self) {
        let mut level = 0;
        while let Some(left) = self.pending_elements_by_level.get_mut(level).map(mem::take) {
            match left[..] {
                [Element { content: ElementContent::Page(root), .. }]
                    if level + 1 == self.pending_elements_by_level.len() =>
                {
                    self.root_page_id = Some(root);
                }
                _ if !fits_in_one_page(&left) && left.len() >= 2 * elements_per_page_min(level) => {
                    let (full, rest) = left.split_at(left.len() - elements_per_page_min(level));
                    self.write_page(level, full);
                    self.write_page(level, rest);
                }
                _ => self.write_page(level, &left),
            }
            level += 1;
        }
        self.pending_elements_by_level.clear();
    }
}

impl<I: Iterator<Item = Pair>> Iterator for TreeWriter<I> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        while self.completed_pages.is_empty() {
            match self.pairs.next() {
                Some(pair) => self.add_element(0, Element::of_pair(pair)),
                None if self.pending_elements_by_level.is_empty() => return None,
                None => self.finish(),
            }
        }
        self.completed_pages.pop_front()
    }
}

/// An entry of a page: a key with a value, a bucket or a child page.
#[derive(Debug)]
struct Element {
    key: Bytes,
    /// The value, bucket or child page that `key` maps to.
    content: ElementContent,
}

/// What the key of a page's element maps to.
#[derive(Debug)]
enum ElementContent {
    Value(Bytes),
    /// A bucket: the id of its root page, followed by its only page if it is stored inline.
    Bucket(Vec<u8>),
    /// The id of a child page whose first key is the element's key.
    Page(u64),
}

impl Element {
    fn of_pair((key, value): Pair) -> Self {
        Self { key, content: ElementContent::Value(value) }
    }

    /// Creates the element that lists the bucket `name`, with its `root` page id or its inline
    /// `page`.
    fn bucket(name: &'static str, root: u64, page: &[u8]) -> Self {
        // The root id is followed by the bucket's sequence counter, which stays 0.
        let bucket = [&root.to_le_bytes(), &[0; 8][..], page].concat();
        Self { key: Bytes::from_static(name.as_bytes()), content: ElementContent::Bucket(bucket) }
    }

    fn value(&self) -> &[u8] {
        match &self.content {
            ElementContent::Value(value) => value,
            ElementContent::Bucket(bucket) => bucket,
            ElementContent::Page(_) => &[],
        }
    }

    /// Returns the space that the element takes in a page, including its header.
    fn encoded_len(&self) -> usize {
        ELEMENT_HEADER_BYTES + self.key.len() + self.value().len()
    }
}

/// Returns the minimum number of elements in a page of this level. bbolt panics when it modifies a
/// page that is the only child of its branch.
const fn elements_per_page_min(level: usize) -> usize {
    if level == 0 { 1 } else { 2 }
}

/// Returns whether these elements fit into one page.
fn fits_in_one_page(elements: &[Element]) -> bool {
    PAGE_HEADER_BYTES + elements.iter().map(Element::encoded_len).sum::<usize>() <= PAGE_BYTES
}

/// Encodes a page of a tree, padded to a multiple of the page size.
fn encode_padded_page(id: u64, elements: &[Element]) -> Vec<u8> {
    pad_to_page_size(unpadded_page(id, elements))
}

/// Encodes a page without padding, as an inline bucket stores it.
fn unpadded_page(id: u64, elements: &[Element]) -> Vec<u8> {
    let is_branch =
        elements.iter().any(|element| matches!(element.content, ElementContent::Page(_)));
    let bytes = PAGE_HEADER_BYTES + elements.iter().map(Element::encoded_len).sum::<usize>();
    let overflow_pages = to_u32(bytes.div_ceil(PAGE_BYTES) - 1);
    let count = u16::try_from(elements.len()).expect("a page has at most a few hundred elements");
    let mut page = page_header(
        id,
        if is_branch { PAGE_KIND_BRANCH } else { PAGE_KIND_LEAF },
        count,
        overflow_pages,
    );
    // The offset of each key is relative to the header of its own element.
    let mut at = ELEMENT_HEADER_BYTES * elements.len();
    for element in elements {
        let key = to_u32(element.key.len());
        let value = to_u32(element.value().len());
        match element.content {
            ElementContent::Page(child) => {
                page.put_u32_le(to_u32(at));
                page.put_u32_le(key);
                page.put_u64_le(child);
            }
            ElementContent::Value(_) | ElementContent::Bucket(_) => {
                let is_bucket = matches!(element.content, ElementContent::Bucket(_));
                page.put_u32_le(if is_bucket { BUCKET_FLAG } else { 0 });
                page.put_u32_le(to_u32(at));
                page.put_u32_le(key);
                page.put_u32_le(value);
            }
        }
        at = at + element.encoded_len() - 2 * ELEMENT_HEADER_BYTES;
    }
    for element in elements {
        page.extend_from_slice(&element.key);
        page.extend_from_slice(element.value());
    }
    page
}

fn page_header(id: u64, kind: u16, count: u16, overflow_pages: u32) -> Vec<u8> {
    let mut head = Vec::with_capacity(PAGE_BYTES);
    head.put_u64_le(id);
    head.put_u16_le(kind);
    head.put_u16_le(count);
    head.put_u32_le(overflow_pages);
    head
}

/// Encodes a meta page with the transaction id `txid`, for a file of `pages` pages. The meta page
/// with the higher id is the valid one.
fn encode_meta_page(txid: u64, pages: u64) -> Vec<u8> {
    /// The version of bbolt's file format.
    const FILE_FORMAT_VERSION: u32 = 2;
    let mut page = page_header(txid % 2, PAGE_KIND_META, 0, 0);
    page.put_u32_le(MAGIC);
    page.put_u32_le(FILE_FORMAT_VERSION);
    page.put_u32_le(to_u32(PAGE_BYTES));
    page.put_u32_le(0);
    for field in [ROOT_PAGE_ID, 0, FREELIST_PAGE_ID, pages, txid] {
        page.put_u64_le(field);
    }
    let meta_checksum = meta_checksum(page.split_at(PAGE_HEADER_BYTES).1);
    page.put_u64_le(meta_checksum);
    pad_to_page_size(page)
}

fn pad_to_page_size(mut page: Vec<u8>) -> Vec<u8> {
    page.resize(page.len().next_multiple_of(PAGE_BYTES), 0);
    page
}

fn to_u32(length: usize) -> u32 {
    u32::try_from(length).expect("a key with its value is far below 4 GiB")
}

fn to_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
