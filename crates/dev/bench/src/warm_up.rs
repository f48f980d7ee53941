//! Decides when a broker is warm. A JVM keeps getting faster for many passes, so a fixed count would flatter
//! the broker that it is compared with.

/// The warm-up of a load ends after this many passes, with a warning if they still disagree.
const PASSES_MAX: usize = 20;
const AGREEING_PASSES: usize = 3;
const TOLERANCE: f64 = 1.1;

/// The cost of each warm-up pass of one load on one broker.
#[derive(Default)]
pub(crate) struct WarmUp(Vec<f64>);

impl WarmUp {
    /// Records a pass. A lower cost is better.
    pub(crate) fn add(&mut self, broker: &str, cost: f64) {
        self.0.push(cost);
        if self.0.len() == PASSES_MAX && !self.is_steady() {
            eprintln!(
                "{broker}: NOT STEADY after {PASSES_MAX} warm-up passes; check the spread of its figures"
            );
        }
    }

    pub(crate) fn passes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_steady() || self.0.len() >= PASSES_MAX
    }

    /// Returns whether the last three costs agree within 10 %, and do not fall from each to the next.
    fn is_steady(&self) -> bool {
        let Some(last) = self.0.last_chunk::<AGREEING_PASSES>() else { return false };
        let is_improving = last.is_sorted_by(|earlier, later| earlier > later);
        !is_improving && last.iter().all(|one| last.iter().all(|other| *one <= TOLERANCE * other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warm_up_ends_when_three_passes_agree_and_have_stopped_improving() {
        let is_over = |costs: &[f64]| WarmUp(costs.to_vec()).is_over();
        assert!(!is_over(&[9.0, 9.0]));
        assert!(!is_over(&[9.0, 8.0, 9.0]));
        assert!(!is_over(&[9.0, 8.7, 8.4]));
        assert!(is_over(&[20.0, 8.0, 7.9, 8.5]));
        assert!(is_over(&[1.0, 2.0].repeat(PASSES_MAX / 2)));
    }
}
