mod history;
mod layouts;
