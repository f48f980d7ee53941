//! Lets [`crate::interruption`] end a search. The limit on backtracking does not bound a search's time, because each
//! of its steps can scan the whole text.

use fancy_regex::Input;

use crate::interruption;

/// A text that announces work whenever the engine looks at it.
pub(super) struct WatchedText<'a>(pub(super) &'a str);

impl Input for WatchedText<'_> {
    type Match<'t>
        = fancy_regex::Match<'t>
    where
        Self: 't;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn as_bytes(&self) -> &[u8] {
        interruption::spend(16 + self.0.len() / 64);
        self.0.as_bytes()
    }

    fn is_char_boundary(&self, index: usize) -> bool {
        self.0.is_char_boundary(index)
    }

    fn is_ascii(&self) -> bool {
        self.0.is_ascii()
    }

    fn prev_codepoint_ix(&self, index: usize) -> usize {
        Input::prev_codepoint_ix(self.0, index)
    }

    fn make_match(&self, start: usize, end: usize) -> Self::Match<'_> {
        Input::make_match(self.0, start, end)
    }

    fn advance_position(&self, index: usize) -> usize {
        Input::advance_position(self.0, index)
    }
}
