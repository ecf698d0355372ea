//! Formats lists and counts for use in sentences.

use std::fmt::Display;

/// The maximum number of items that [`list`] shows.
pub const MAX_LISTED: usize = 6;

/// Formats a list such as `n0, n1 and n2`. A long list is truncated.
pub fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.len() <= MAX_LISTED {
        return whole_list(&items);
    }
    let (shown, omitted) = items.split_at(MAX_LISTED - 1);
    format!("{} and {} more", shown.join(", "), omitted.len())
}

/// Formats a list such as `n0, n1 and n2`, however long it is. The empty list is `none`.
pub fn whole_list(items: &[String]) -> String {
    match items {
        [] => "none".to_owned(),
        [only] => only.clone(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}

/// Formats a count and a noun that has a regular plural, such as `1 message` or `2 messages`.
pub fn counted<N: Display + Copy + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let ending = singular_or_plural(count, "", "s");
    format!("{count} {noun}{ending}")
}

/// Chooses the words that agree with a count, such as `was` or `were`.
pub fn singular_or_plural<'a, N: Copy + PartialEq + From<u8>>(count: N, singular: &'a str, plural: &'a str) -> &'a str {
    if count == N::from(1) { singular } else { plural }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_truncated() {
        assert_eq!(list(["a", "b", "c"]), "a, b and c");
        assert_eq!(list(1..=9), "1, 2, 3, 4, 5 and 4 more");
        assert_eq!([list(1..=6), list([7])], ["1, 2, 3, 4, 5 and 6", "7"]);
    }

    #[test]
    fn only_a_count_of_one_takes_the_singular() {
        assert_eq!([0, 1, 2].map(|count| counted(count, "read")), ["0 reads", "1 read", "2 reads"]);
    }
}
