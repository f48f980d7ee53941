//! Divides work among the tasks of a connector.

use connect::{Config, Properties};

/// Gives each task the configuration with its `task.index` and the `task.count`.
pub(crate) fn numbered_tasks(config: &Config, count: usize) -> Vec<Properties> {
    let share = |index: usize| {
        [("task.index".to_owned(), index.to_string()), ("task.count".to_owned(), count.to_string())]
    };
    (0..count).map(|index| config.originals().clone().into_iter().chain(share(index)).collect()).collect()
}

/// Whether the task number `index`, out of `count` tasks, is responsible for a name.
pub(crate) fn is_task_of(name: &str, (index, count): (u32, u32)) -> bool {
    let mut hash = flate2::Crc::new();
    hash.update(name.as_bytes());
    hash.sum() % count == index
}
