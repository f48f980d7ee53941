//! Reads from expressions how a lower bound on one time limits another. Times are microseconds since the epoch.

use serde::{Deserialize, Serialize};

use super::expression::Term;
use super::{Expression, Type, Unit, interval_parts};
use crate::time_windows::{HOP, SHIFT, TUMBLE, floor};
use crate::times::DAY_MICROS;

/// A function of a time whose result never falls when the time rises. The names of the variants are part of the format
/// of plans.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Adjustment {
    Shift(i64),
    /// Rounds down to `origin` plus a multiple of `step`.
    Floor {
        step: i64,
        origin: i64,
    },
}

/// Which rows of its input an operator will never need again. No later change has a time below the bound, or affects such a row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Expiry {
    /// The column, which is a timestamp. A row with a null in it never expires.
    pub column: usize,
    /// The bound is the least result of applying one of these lists to the watermark.
    pub(super) adjustments: Vec<Vec<Adjustment>>,
}

impl Expiry {
    /// Returns the least time that has not expired at a watermark.
    pub fn bound(&self, watermark: i64) -> i64 {
        let adjusted = |adjustments: &Vec<Adjustment>| {
            adjustments.iter().try_fold(watermark, |time, adjustment| match *adjustment {
                Adjustment::Shift(micros) => time.checked_add(micros),
                Adjustment::Floor { step, origin } => floor(time, step, origin),
            })
        };
        self.adjustments.iter().map(adjusted).min().flatten().unwrap_or(i64::MIN)
    }
}

/// What has rounded a time. The later variants are the surer signs that the time is an event time.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rounding {
    #[default]
    None,
    /// By `date_trunc` or `date_bin`.
    Function,
    /// By TUMBLE or HOP.
    Window,
}

/// A time, as a function of the time `base`. For the array of HOP, the function gives the least element.
pub(super) struct Derivation {
    pub(super) base: Expression,
    /// The adjustments, in the order in which they apply.
    pub(super) adjustments: Vec<Adjustment>,
    pub(super) rounding: Rounding,
}

/// Returns the microseconds of a literal interval without months.
fn length(interval: &Expression) -> Option<i64> {
    let (Type::Interval, value) = interval.as_literal()? else { return None };
    let [0, days, micros] = interval_parts(&value)? else { return None };
    days.checked_mul(DAY_MICROS)?.checked_add(micros)
}

fn truncation(unit: &Expression) -> Option<Adjustment> {
    let (step, origin) = match &*unit.as_literal()?.1.as_str()?.to_lowercase() {
        "second" => (1_000_000, 0),
        "minute" => (60_000_000, 0),
        "hour" => (3_600_000_000, 0),
        "day" => (DAY_MICROS, 0),
        // The fifth day of 1970 was a Monday.
        "week" => (7 * DAY_MICROS, 4 * DAY_MICROS),
        _ => return None,
    };
    Some(Adjustment::Floor { step, origin })
}

fn rounded_to(step: &Expression, origin: i64) -> Option<Adjustment> {
    Some(Adjustment::Floor { step: length(step).filter(|step| *step > 0)?, origin })
}

/// Reads the outermost term of a time as adjustments of its operand.
fn derive_once(time: &Expression) -> Option<Derivation> {
    use Adjustment::Shift;
    let (term, operands) = time.split();
    let name = match term {
        Term::Binary(name) | Term::Function(name) => name,
        Term::Cast(Type::Timestamp(Unit::Micros | Unit::Nanos, _)) => "cast",
        _ => return None,
    };

    let (base, adjustments, rounding) = match (name, &operands[..]) {
        ("cast", [time]) => (time, Vec::new(), Rounding::None),
        ("+" | SHIFT, [time, step]) if let Some(micros) = length(step) => {
            (time, vec![Shift(micros)], Rounding::None)
        }
        ("+", [step, time]) => (time, vec![Shift(length(step)?)], Rounding::None),
        ("-", [time, step]) => (time, vec![Shift(length(step)?.checked_neg()?)], Rounding::None),
        ("date_trunc", [unit, time]) => (time, vec![truncation(unit)?], Rounding::Function),
        ("date_bin", [step, time]) => (time, vec![rounded_to(step, 0)?], Rounding::Function),
        ("date_bin", [step, time, origin]) => {
            (time, vec![rounded_to(step, origin.as_literal()?.1.as_i64()?)?], Rounding::Function)
        }
        (TUMBLE, [time, size, offset]) => (time, vec![rounded_to(size, length(offset)?)?], Rounding::Window),
        (HOP, [time, slide, size, offset]) => {
            // The earliest window of a time starts one slide after the last start that is at least `size` before that
            // time.
            let first = [Shift(-length(size)?), rounded_to(slide, length(offset)?)?, Shift(length(slide)?)];
            (time, first.into(), Rounding::Window)
        }
        _ => return None,
    };
    Some(Derivation { base: base.clone(), adjustments, rounding })
}

/// Reads a time over rows of the types `input` as adjustments of a base. The derivation stops at an operand that is no
/// timestamp in UTC.
pub(super) fn derive(time: &Expression, input: &[Type]) -> Derivation {
    let is_timestamp = |operand: &Expression| match operand.result_type(input) {
        Ok(Type::Timestamp(_, zone)) => zone.is_none_or(|zone| zone == crate::types::UTC),
        _ => false,
    };

    let mut whole = Derivation { base: time.clone(), adjustments: Vec::new(), rounding: Rounding::None };
    while let Some(inner) = derive_once(&whole.base) {
        let is_window = inner.rounding == Rounding::Window;
        // TUMBLE and HOP also accept a date, which they convert to a timestamp themselves.
        let base = match is_timestamp(&inner.base) {
            true => inner.base,
            false if is_window => inner.base.cast_to(Type::Timestamp(Unit::Micros, None)),
            false => break,
        };
        whole = Derivation {
            base,
            adjustments: [inner.adjustments, whole.adjustments].concat(),
            rounding: inner.rounding.max(whole.rounding),
        };
    }
    whole
}

/// A condition that holds only if `greater >= lesser + distance`.
pub(super) struct Comparison {
    pub(super) greater: Expression,
    pub(super) lesser: Expression,
    pub(super) distance: i64,
}

/// Splits a time into one that is not shifted, and the shift.
fn unshifted(time: &Expression, input: &[Type]) -> (Expression, i64) {
    let derivation = derive(time, input);
    let shift = derivation.adjustments.iter().try_fold(0_i64, |sum, adjustment| match adjustment {
        Adjustment::Shift(micros) => sum.checked_add(*micros),
        Adjustment::Floor { .. } => None,
    });
    shift.map_or_else(|| (time.clone(), 0), |shift| (derivation.base, shift))
}

/// Returns what the parts of a condition that AND joins say about the order of values.
pub(super) fn comparisons(condition: &Expression, input: &[Type]) -> Vec<Comparison> {
    let (term, operands) = condition.split();
    let ordered = match (term, &operands[..]) {
        (Term::Binary(name), [a, b]) => match &**name {
            "and" => return operands.iter().flat_map(|operand| comparisons(operand, input)).collect(),
            ">" | ">=" => vec![(a, b)],
            "<" | "<=" => vec![(b, a)],
            "=" => vec![(a, b), (b, a)],
            _ => Vec::new(),
        },
        (Term::Between, [value, low, high]) => vec![(value, low), (high, value)],
        _ => Vec::new(),
    };

    let comparison = |(greater, lesser)| {
        let (greater, added) = unshifted(greater, input);
        let (lesser, distance) = unshifted(lesser, input);
        Some(Comparison { greater, lesser, distance: distance.checked_sub(added)? })
    };
    ordered.into_iter().filter_map(comparison).collect()
}
