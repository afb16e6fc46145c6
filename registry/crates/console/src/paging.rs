//! Numbered pages of a list.

use askama::Template;

use crate::query::Query;

const PAGE_ROWS: usize = 50;

#[derive(Template)]
#[template(path = "pager.html")]
pub(crate) struct Pager {
    first: usize,
    last: usize,
    total: usize,
    /// The label, `rel` and URL of each button.
    links: [(&'static str, &'static str, Option<String>); 4],
}

impl askama::filters::HtmlSafe for Pager {}

/// Counts all items and keeps the requested page, or the last one if the list has become shorter.
pub(crate) fn paginate<T>(items: impl Iterator<Item = T>, route: &str, query: &Query) -> (Vec<T>, Pager) {
    let wanted = query.page.max(1);
    let (mut rows, mut total) = (Vec::new(), 0_usize);
    for item in items {
        if total / PAGE_ROWS < wanted {
            if rows.len() == PAGE_ROWS {
                rows.clear();
            }
            rows.push(item);
        }
        total += 1;
    }
    let pages = total.div_ceil(PAGE_ROWS).max(1);
    let page = wanted.min(pages);
    let targets = [
        ("First", "first", 1),
        ("Previous", "prev", page - 1),
        ("Next", "next", page + 1),
        ("Last", "last", pages),
    ];
    let links = targets.map(|(label, rel, target)| {
        let exists = target != page && (1..=pages).contains(&target);
        (label, rel, exists.then(|| query.url_with(route, "page", &target.to_string())))
    });
    let skipped = (page - 1) * PAGE_ROWS;
    let pager = Pager { first: skipped + 1, last: skipped + rows.len(), total, links };
    (rows, pager)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_numbers_are_clamped_and_links_keep_the_filters() {
        let cases = [
            (0, 3, 0..0, None),
            (50, 0, 0..50, None),
            (51, 1, 0..50, Some("/ui/?q=a%26b&page=2")),
            (100, 3, 50..100, None),
            (101, usize::MAX, 100..101, None),
        ];
        for (total, page, expected, next) in cases {
            let (rows, pager) = paginate(0..total, "", &Query { page, q: "a&b".into(), ..Query::default() });
            assert_eq!((pager.first, pager.last, pager.total), (expected.start + 1, expected.end, total));
            assert_eq!(rows, expected.collect::<Vec<_>>());
            assert_eq!(pager.links[2].2.as_deref(), next);
        }
    }
}
