mod contention;
mod history;
mod layouts;
