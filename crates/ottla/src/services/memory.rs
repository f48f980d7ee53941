//! The memory that the services of a node may use together, and how it is divided.
//!
//! Invariant: a service that stays within its share is never ended for the memory of another.

/// The memory that the default limit leaves to the broker, if the machine has at least twice as much.
const BROKER_MIN: u64 = 512 << 20;

/// Returns the default limit of all services of a node that has this much memory.
pub fn default_limit(total: u64) -> u64 {
    total - (total / 4).max(BROKER_MIN.min(total / 2))
}

/// The weight of a service's share, and the bytes that it uses.
pub type Usage = (u64, u64);

/// What one service may use.
#[derive(Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The service's share, or what the others leave if that is more.
    pub bytes: u64,
    /// The services exceed the limit, and this one is the furthest above its share.
    pub must_end: bool,
    /// The bytes that the service uses.
    pub used: u64,
    /// What remains of the limit.
    pub free: u64,
}

/// Returns the allowance of `services[own]`.
pub fn allowance(limit: u64, services: &[Usage], own: usize) -> Allowance {
    let (weights, used) =
        services.iter().fold((0, 0), |(weights, used), (weight, bytes)| (weights + weight, used + bytes));
    let share = |(weight, _): Usage| limit / weights * weight;
    let excess = |usage: Usage| usage.1.saturating_sub(share(usage));

    let own = services[own];
    Allowance {
        bytes: share(own).max(limit.saturating_sub(used - own.1)),
        must_end: used > limit && services.iter().all(|other| excess(*other) <= excess(own)),
        used: own.1,
        free: limit.saturating_sub(used),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_keeps_a_part_of_the_memory() {
        assert_eq!([256, 1024, 8192].map(|total| default_limit(total << 20) >> 20), [128, 512, 6144]);
    }

    #[test]
    fn a_service_borrows_free_memory_and_ends_only_above_its_share() {
        let both = |large, small| [0, 1].map(|own| allowance(100, &[(4, large), (1, small)], own));
        let outcome =
            |large, small| both(large, small).map(|allowance| (allowance.bytes, allowance.must_end));
        assert_eq!(outcome(0, 90), [(80, false), (100, false)]);
        assert_eq!(outcome(70, 40), [(80, false), (30, true)]);
        assert_eq!(outcome(95, 21), [(80, true), (20, false)]);
    }
}
