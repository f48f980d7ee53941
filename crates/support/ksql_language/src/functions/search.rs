//! Substring search in linear time (Knuth-Morris-Pratt), including overlapping occurrences.

/// Returns the start of each occurrence of `wanted`, in order. An empty `wanted` occurs before each item.
pub(super) fn occurrences<T: PartialEq>(
    items: impl Iterator<Item = T>,
    wanted: &[T],
) -> impl Iterator<Item = usize> {
    // For each prefix, the length of its longest proper suffix that is a prefix too.
    let mut borders = vec![0_u32; wanted.len()];
    let advance = |borders: &[u32], mut matched: usize, item: &T| {
        while matched > 0 && wanted.get(matched) != Some(item) {
            matched = borders[matched - 1] as usize;
        }
        matched + usize::from(wanted.get(matched) == Some(item))
    };
    for end in 1..wanted.len() {
        borders[end] = advance(&borders, borders[end - 1] as usize, &wanted[end]) as u32;
    }

    let mut matched = 0;
    items.enumerate().filter_map(move |(index, item)| {
        matched = advance(&borders, matched, &item);
        (matched == wanted.len()).then(|| index - matched.saturating_sub(1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_short_texts_agree_with_a_comparison_at_each_position() {
        let words = |length_max| {
            let word = |length, bits: u32| (0..length).map(|bit| bits >> bit & 1).collect::<Vec<u32>>();
            (0..=length_max).flat_map(move |length: u32| (0..1 << length).map(move |bits| word(length, bits)))
        };
        for (text, wanted) in words(8).flat_map(|text| words(5).map(move |wanted| (text.clone(), wanted))) {
            let expected = (0..text.len()).filter(|start| text[*start..].starts_with(&wanted));
            assert!(occurrences(text.iter().copied(), &wanted).eq(expected), "{wanted:?} in {text:?}");
        }
    }
}
