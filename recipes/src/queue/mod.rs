//! Queues: first in first out, by priority, and by time.

pub(crate) mod delay_queue;
pub(crate) mod fifo_queue;
pub(crate) mod item_name;
pub(crate) mod items;
mod listing;
pub(crate) mod priority_queue;
