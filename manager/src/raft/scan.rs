//! Reads a range of the store page by page, so that a long one needs little memory.

use crate::store::{KeyRange, Record, Store, StoreError, Tree};

/// Reads records in key order, and at most `page_records` at once.
pub(super) fn scan(
    store: &Store,
    tree: Tree,
    keys: KeyRange,
    page_records: usize,
) -> impl Iterator<Item = Result<Record, StoreError>> {
    let mut rest = Some(keys);

    let pages = std::iter::from_fn(move || {
        let keys = rest.take()?;
        let page = store.disk().scan(tree, &keys, page_records);
        if let Ok(records) = &page
            && records.len() == page_records
            && let Some(last) = records.last()
        {
            // The next page starts at the smallest key after the last one.
            let from = [last.key.as_slice(), &[0]].concat();
            rest = Some(KeyRange { from, to: keys.to });
        }
        Some(page)
    });

    pages.flat_map(|page| match page {
        Ok(records) => records.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    })
}
