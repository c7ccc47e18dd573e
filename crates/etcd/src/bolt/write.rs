//! Writes a database, page by page.
//!
//! Each tree is written from the leaves up, so only one page of each level is in memory. But the
//! first pages of the file tell where the roots are. So the trees are made twice, and the pages of
//! the first time are dropped.

use std::collections::VecDeque;
use std::mem;

use bytes::{BufMut as _, Bytes};

use super::{
    BRANCH, BUCKET, ELEMENT_HEAD, FREE, LEAF, MAGIC, META, PAGE, PAGE_HEAD, Pair, checksum,
};

/// The page with the list of free pages, and the one with the buckets.
const FREE_PAGE: u64 = 2;
const ROOT_PAGE: u64 = 3;

/// The pages of a database, in order. A page with a long value is longer.
#[derive(Debug)]
pub struct Database<I> {
    first: VecDeque<Vec<u8>>,
    trees: VecDeque<Tree<I>>,
    pages: u64,
}

impl<I: Iterator<Item = Pair> + Clone> Database<I> {
    /// A database with these buckets. Those in `small` fit into a page together, and those in
    /// `large` have any number of pairs. All pairs are in the order of their keys.
    ///
    /// # Panics
    /// When those in `small` do not fit.
    pub fn new(small: Vec<(&'static str, Vec<Pair>)>, large: Vec<(&'static str, I)>) -> Self {
        let mut next = ROOT_PAGE + 1;
        let mut buckets = Vec::new();
        for (name, pairs) in small {
            let elements = pairs.into_iter().map(Element::of_pair).collect::<Vec<_>>();
            buckets.push(Element::bucket(name, 0, &content(0, &elements)));
        }
        let mut trees = VecDeque::new();
        for (name, pairs) in large {
            let mut tree = Tree::new(pairs.clone(), next);
            while tree.next().is_some() {}
            match tree.root {
                Some(root) => {
                    buckets.push(Element::bucket(name, root, &[]));
                    trees.push_back(Tree::new(pairs, next));
                    next = tree.next_page;
                }
                None => buckets.push(Element::bucket(name, 0, &content(0, &[]))),
            }
        }
        buckets.sort_by(|one, other| one.key.cmp(&other.key));
        let root = page(ROOT_PAGE, &buckets);
        assert_eq!(root.len(), PAGE, "small buckets fit into a page");
        let free = padded(page_head(FREE_PAGE, FREE, 0, 0));
        // The second one is older, so it does not count.
        let first = VecDeque::from([meta(2, next), meta(1, next), free, root]);
        Self { first, trees, pages: next }
    }

    /// The length of the file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pages * long(PAGE)
    }
}

impl<I: Iterator<Item = Pair>> Iterator for Database<I> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if let Some(page) = self.first.pop_front() {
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
struct Tree<I> {
    pairs: I,
    /// The elements of each level that are not written yet, the leaf first.
    open: Vec<Vec<Element>>,
    /// Pages that are complete.
    written: VecDeque<Vec<u8>>,
    next_page: u64,
    /// The id of the highest page, in the end. An empty tree has none.
    root: Option<u64>,
}

impl<I: Iterator<Item = Pair>> Tree<I> {
    fn new(pairs: I, next_page: u64) -> Self {
        Self { pairs, open: Vec::new(), written: VecDeque::new(), next_page, root: None }
    }

    /// Adds an element to a level. A full page is written as soon as enough elements are left for
    /// the next one.
    fn add(&mut self, level: usize, element: Element) {
        if self.open.len() == level {
            self.open.push(Vec::new());
        }
        let Some(open) = self.open.get_mut(level) else { return };
        open.push(element);
        let least = elements_min(level);
        let before = open.len().saturating_sub(least);
        if before >= least && open.get(..=before).is_some_and(|one_more| !fits(one_more)) {
            let rest = open.split_off(before);
            let full = mem::replace(open, rest);
            self.write(level, &full);
        }
    }

    /// Writes a page, and adds it to the level above.
    fn write(&mut self, level: usize, elements: &[Element]) {
        let Some(first) = elements.first() else { return };
        let id = self.next_page;
        let page = page(id, elements);
        self.next_page += long(page.len() / PAGE);
        self.written.push_back(page);
        self.add(level + 1, Element { key: first.key.clone(), content: Content::Page(id) });
    }

    /// Writes what is left. The highest page is the only one that the level above knows.
    fn finish(&mut self) {
        let mut level = 0;
        while let Some(left) = self.open.get_mut(level).map(mem::take) {
            match left[..] {
                [Element { content: Content::Page(root), .. }] if level + 1 == self.open.len() => {
                    self.root = Some(root);
                }
                _ if !fits(&left) && left.len() >= 2 * elements_min(level) => {
                    let (full, rest) = left.split_at(left.len() - elements_min(level));
                    self.write(level, full);
                    self.write(level, rest);
                }
                _ => self.write(level, &left),
            }
            level += 1;
        }
        self.open.clear();
    }
}

impl<I: Iterator<Item = Pair>> Iterator for Tree<I> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        while self.written.is_empty() {
            match self.pairs.next() {
                Some(pair) => self.add(0, Element::of_pair(pair)),
                None if self.open.is_empty() => return None,
                None => self.finish(),
            }
        }
        self.written.pop_front()
    }
}

/// A part of a page: a key and what belongs to it.
#[derive(Debug)]
struct Element {
    key: Bytes,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Value(Bytes),
    /// A bucket: the id of its root, and the page itself if it is small.
    Bucket(Vec<u8>),
    /// A page of the level below, which begins with the key.
    Page(u64),
}

impl Element {
    fn of_pair((key, value): Pair) -> Self {
        Self { key, content: Content::Value(value) }
    }

    fn bucket(name: &'static str, root: u64, page: &[u8]) -> Self {
        // Behind the root is a number that programs can use.
        let bucket = [&root.to_le_bytes(), &[0; 8][..], page].concat();
        Self { key: Bytes::from_static(name.as_bytes()), content: Content::Bucket(bucket) }
    }

    fn value(&self) -> &[u8] {
        match &self.content {
            Content::Value(value) => value,
            Content::Bucket(bucket) => bucket,
            Content::Page(_) => &[],
        }
    }

    fn bytes(&self) -> usize {
        ELEMENT_HEAD + self.key.len() + self.value().len()
    }
}

/// The fewest elements that a page of this level has. bbolt panics when it changes a page whose
/// branch has no other child.
const fn elements_min(level: usize) -> usize {
    if level == 0 { 1 } else { 2 }
}

/// Whether these elements fit into one page.
fn fits(elements: &[Element]) -> bool {
    PAGE_HEAD + elements.iter().map(Element::bytes).sum::<usize>() <= PAGE
}

/// A page of a tree, as it is in the file.
fn page(id: u64, elements: &[Element]) -> Vec<u8> {
    padded(content(id, elements))
}

/// The same without the unused space at its end.
fn content(id: u64, elements: &[Element]) -> Vec<u8> {
    let is_branch = elements.iter().any(|it| matches!(it.content, Content::Page(_)));
    let bytes = PAGE_HEAD + elements.iter().map(Element::bytes).sum::<usize>();
    let further = short(bytes.div_ceil(PAGE) - 1);
    let count = u16::try_from(elements.len()).expect("a page has at most a few hundred elements");
    let mut page = page_head(id, if is_branch { BRANCH } else { LEAF }, count, further);
    // Counted from the head of the element.
    let mut at = ELEMENT_HEAD * elements.len();
    for element in elements {
        let (key, value) = (short(element.key.len()), short(element.value().len()));
        match element.content {
            Content::Page(child) => {
                page.put_u32_le(short(at));
                page.put_u32_le(key);
                page.put_u64_le(child);
            }
            Content::Value(_) | Content::Bucket(_) => {
                let is_bucket = matches!(element.content, Content::Bucket(_));
                page.put_u32_le(if is_bucket { BUCKET } else { 0 });
                page.put_u32_le(short(at));
                page.put_u32_le(key);
                page.put_u32_le(value);
            }
        }
        at = at + element.bytes() - 2 * ELEMENT_HEAD;
    }
    for element in elements {
        page.extend_from_slice(&element.key);
        page.extend_from_slice(element.value());
    }
    page
}

fn page_head(id: u64, kind: u16, count: u16, further: u32) -> Vec<u8> {
    let mut head = Vec::with_capacity(PAGE);
    head.put_u64_le(id);
    head.put_u16_le(kind);
    head.put_u16_le(count);
    head.put_u32_le(further);
    head
}

/// A page that describes the database. The one with the higher number counts.
fn meta(number: u64, pages: u64) -> Vec<u8> {
    const VERSION: u32 = 2;
    let mut page = page_head(number % 2, META, 0, 0);
    page.put_u32_le(MAGIC);
    page.put_u32_le(VERSION);
    page.put_u32_le(short(PAGE));
    page.put_u32_le(0);
    for it in [ROOT_PAGE, 0, FREE_PAGE, pages, number] {
        page.put_u64_le(it);
    }
    let checksum = checksum(page.split_at(PAGE_HEAD).1);
    page.put_u64_le(checksum);
    padded(page)
}

fn padded(mut page: Vec<u8>) -> Vec<u8> {
    page.resize(page.len().next_multiple_of(PAGE), 0);
    page
}

fn short(length: usize) -> u32 {
    u32::try_from(length).expect("a key with its value is far below 4 GiB")
}

fn long(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
