//! Searching, sorting and paging of lists, controlled by the query string: `?q=orders&sort=-size&page=2`.

use std::cmp::Ordering;
use std::convert::Infallible;

use axum::extract::FromRequestParts;
use http::request::Parts;
use serde::Serialize;

const PAGE_ROWS: usize = 50;

/// The value by which a column sorts a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SortKey<'a> {
    Number(i128),
    Text(&'a str),
    /// Sorts last in both directions.
    Unknown,
}

impl<'a> From<&'a str> for SortKey<'a> {
    fn from(text: &'a str) -> Self {
        SortKey::Text(text)
    }
}

impl<'a, T: Into<SortKey<'a>>> From<Option<T>> for SortKey<'a> {
    fn from(value: Option<T>) -> Self {
        value.map_or(SortKey::Unknown, Into::into)
    }
}

macro_rules! numeric_sort_keys {
    ($($type:ty),+) => {$(
        impl From<$type> for SortKey<'_> {
            fn from(number: $type) -> Self {
                SortKey::Number(number as i128)
            }
        }
    )+};
}

numeric_sort_keys!(bool, i32, i64, u32, u64, usize);

/// A sortable column: its name in the query string, and its value in a row.
pub(crate) type Column<T> = (&'static str, for<'a> fn(&'a T) -> SortKey<'a>);

/// The query string of a page with a list. Invalid values are treated as absent.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListQuery {
    parameters: Vec<(String, String)>,
}

impl<S: Sync> FromRequestParts<S> for ListQuery {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(ListQuery::parse(parts.uri.query().unwrap_or_default()))
    }
}

/// One page of a list, for the macros `search`, `th` and `pager`.
#[derive(Debug, Serialize)]
pub(crate) struct Listing<T> {
    pub rows: Vec<T>,
    /// The number of rows before the search.
    total: usize,
    matching: usize,
    /// The position of the page's first row, from 1.
    first: usize,
    page: usize,
    pages: usize,
    q: String,
    sort: &'static str,
    descending: bool,
    /// The parameters that belong to the page rather than the list, except `done`, which confirms an action once.
    other_parameters: Vec<(String, String)>,
    /// The start of a link that keeps those parameters and the search. It ends in `?` or `&`.
    link: String,
}

impl ListQuery {
    pub(crate) fn parse(query: &str) -> ListQuery {
        let parameters = form_urlencoded::parse(query.as_bytes());
        ListQuery {
            parameters: parameters.into_owned().collect(),
        }
    }

    /// The value of any parameter.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.parameters.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The requested page of the rows whose `searched` text contains every word of the search, ignoring case.
    ///
    /// The first column is the default order, which is descending if its name starts with `-`. Equal rows keep their
    /// order.
    pub(crate) fn list<T>(
        &self,
        mut rows: Vec<T>,
        searched: impl Fn(&T) -> String,
        columns: &[Column<T>],
    ) -> Listing<T> {
        let total = rows.len();
        let q = self.get("q").unwrap_or_default().trim();
        if !q.is_empty() {
            let words = q.to_lowercase();
            rows.retain(|row| {
                let text = searched(row).to_lowercase();
                words.split_whitespace().all(|word| text.contains(word))
            });
        }

        let bare = |name: &'static str| name.trim_start_matches('-');
        let requested = self.get("sort").and_then(|sort| {
            let name = sort.trim_start_matches('-');
            let column = columns.iter().find(|column| bare(column.0) == name)?;
            Some((column, sort.starts_with('-')))
        });
        let default = columns.first().map(|c| (c, c.0.starts_with('-')));
        let order = requested.or(default);
        if let Some(((_, key), descending)) = order {
            rows.sort_by(|a, b| compare(key(a), key(b), descending));
        }

        let matching = rows.len();
        let pages = matching.div_ceil(PAGE_ROWS).max(1);
        let page = self.get("page").and_then(|page| page.parse().ok());
        let page = page.unwrap_or(1_usize).clamp(1, pages);
        let skipped = (page - 1) * PAGE_ROWS;

        let mut other_parameters = self.parameters.clone();
        other_parameters
            .retain(|(name, _)| !matches!(name.as_str(), "q" | "sort" | "page" | "done"));
        let kept = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(&other_parameters)
            .extend_pairs((!q.is_empty()).then_some(("q", q)))
            .finish();
        Listing {
            rows: rows.into_iter().skip(skipped).take(PAGE_ROWS).collect(),
            total,
            matching,
            first: skipped + 1,
            page,
            pages,
            q: q.to_owned(),
            sort: order.map_or("", |(column, _)| bare(column.0)),
            descending: order.is_some_and(|(_, descending)| descending),
            other_parameters,
            link: format!("?{kept}{}", if kept.is_empty() { "" } else { "&" }),
        }
    }
}

fn compare(a: SortKey<'_>, b: SortKey<'_>, descending: bool) -> Ordering {
    match descending && a != SortKey::Unknown && b != SortKey::Unknown {
        true => b.cmp(&a),
        false => a.cmp(&b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (String, Option<u64>);

    fn list(query: &str, rows: Vec<Row>) -> Listing<Row> {
        let columns: &[Column<Row>] = &[
            ("name", |row| row.0.as_str().into()),
            ("size", |row| row.1.into()),
        ];
        ListQuery::parse(query).list(rows, |row| row.0.clone(), columns)
    }

    fn names(query: &str) -> Vec<String> {
        let rows = [("b-eu", None), ("c-EU", Some(10)), ("a-us", Some(9))];
        let rows = rows.map(|(name, size)| (name.to_owned(), size)).to_vec();
        list(query, rows).rows.into_iter().map(|r| r.0).collect()
    }

    #[test]
    fn unknown_values_sort_last_in_both_directions() {
        assert_eq!(names("sort=size"), ["a-us", "c-EU", "b-eu"]);
        assert_eq!(names("sort=-size"), ["c-EU", "a-us", "b-eu"]);
        assert_eq!(names("sort=-nothing"), ["a-us", "b-eu", "c-EU"]);
    }

    #[test]
    fn a_search_needs_every_word_in_any_case() {
        assert_eq!(names("q=Eu"), ["b-eu", "c-EU"]);
        assert_eq!(names("q=eu+c"), ["c-EU"]);
    }

    #[test]
    fn a_page_out_of_range_is_the_nearest_one() {
        let rows = || (0..120).map(|n| (format!("{n:03}"), None)).collect();
        for (query, first, length) in [("page=0", 1, 50), ("page=x", 1, 50), ("page=9", 101, 20)] {
            let listing = list(query, rows());
            assert_eq!((listing.first, listing.rows.len()), (first, length));
        }
        assert_eq!(list("page=2", Vec::new()).page, 1);
    }

    #[test]
    fn links_keep_the_search_and_other_parameters() {
        let listing = list("id=a%26b&page=2&sort=size&q=x+y", Vec::new());
        assert_eq!(listing.link, "?id=a%26b&q=x+y&");
        assert_eq!(list("", Vec::new()).link, "?");
    }
}
