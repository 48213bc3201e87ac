//! Sums of values: plain ones to count in under a lock, or on the side.

/// How many values there were, their sum, the smallest and the largest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    pub count: u64,
    pub sum: u64,
    /// `u64::MAX` without any.
    min: u64,
    max: u64,
}

impl Default for Summary {
    fn default() -> Self {
        Self::NONE
    }
}

impl Summary {
    pub const NONE: Self = Self {
        count: 0,
        sum: 0,
        min: u64::MAX,
        max: 0,
    };

    pub(crate) fn of(count: u64, sum: u64, min: u64, max: u64) -> Self {
        Self {
            count,
            sum,
            min,
            max,
        }
    }

    pub fn record(&mut self, value: u64) {
        self.count += 1;
        self.sum += value;
        self.min = self.min.min(value);
        self.max = self.max.max(value);
    }

    /// Both together.
    pub fn with(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            sum: self.sum + other.sum,
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        }
    }

    /// 0 without any.
    pub fn min(&self) -> u64 {
        match self.count {
            0 => 0,
            _ => self.min,
        }
    }

    pub fn max(&self) -> u64 {
        self.max
    }

    /// 0 without any.
    pub(crate) fn mean(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        self.sum as f64 / self.count as f64
    }
}
