//! The jobs that services have put on a queue: each is done once, by whoever had it last, or
//! it is still there in the end. Only where nobody could tell whether a job was taken may one be missing.

use std::collections::BTreeMap;

use quorate_client::Outcome;

#[derive(Debug, Default)]
pub(super) struct Jobs {
    put: BTreeMap<String, Outcome>,
    /// How often each was taken off the queue by somebody who was told so.
    done: BTreeMap<String, usize>,
    /// How many may have been taken off without anybody knowing.
    unknown: usize,
}

impl Jobs {
    /// A job is put, or about to be: until more is known, nobody knows.
    pub(super) fn put(&mut self, job: &str, outcome: Outcome) {
        self.put.insert(job.to_owned(), outcome);
    }

    pub(super) fn done(&mut self, job: &str) {
        *self.done.entry(job.to_owned()).or_default() += 1;
    }

    /// One may have been taken, or not.
    pub(super) fn maybe_done(&mut self) {
        self.unknown += 1;
    }

    pub(super) fn count(&self) -> usize {
        self.done.values().sum()
    }

    /// All violations, given the jobs that were left.
    pub(super) fn judge(&self, left: &[String]) -> Vec<String> {
        let mut seen = self.done.clone();
        for job in left {
            *seen.entry(job.clone()).or_default() += 1;
        }
        let mut wrong = Vec::new();
        for (job, times) in &seen {
            match self.put.get(job) {
                None => wrong.push(format!("the job {job:?} was never put on the queue")),
                Some(Outcome::NotApplied) => {
                    wrong.push(format!("the job {job} was refused, and was on the queue"));
                }
                Some(_) if *times > 1 => {
                    wrong.push(format!("the job {job} was there {times} times"));
                }
                Some(_) => {}
            }
        }
        let put = self.put.iter();
        let put = put.filter(|(_, outcome)| **outcome == Outcome::Applied);
        let missing: Vec<&String> = put
            .map(|(job, _)| job)
            .filter(|job| !seen.contains_key(*job))
            .collect();
        if missing.len() > self.unknown {
            wrong.push(format!(
                "jobs that were put are gone, and nobody has done them: {missing:?}; of {} nobody knows",
                self.unknown
            ));
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs(outcome: Outcome) -> Jobs {
        let mut jobs = Jobs::default();
        jobs.put("a", Outcome::Unknown);
        jobs.put("a", outcome);
        jobs
    }

    #[test]
    fn a_job_is_done_or_left_and_only_once() {
        let left = ["a".to_owned()];
        let mut jobs = jobs(Outcome::Applied);
        assert_eq!(jobs.judge(&[]).len(), 1, "it is gone");
        assert_eq!(jobs.judge(&left), [""; 0]);
        jobs.done("a");
        assert_eq!(jobs.judge(&[]), [""; 0]);
        assert_eq!(jobs.judge(&left).len(), 1, "it is there again");
        jobs.done("a");
        assert_eq!(jobs.judge(&[]).len(), 1, "it was done twice");
    }

    #[test]
    fn of_what_nobody_knows_anything_may_have_become_but_not_twice() {
        let left = ["a".to_owned()];
        let mut jobs = jobs(Outcome::Unknown);
        assert_eq!(jobs.judge(&[]), [""; 0]);
        assert_eq!(jobs.judge(&left), [""; 0]);
        assert_eq!(jobs.judge(&[left.clone(), left].concat()).len(), 1);
        jobs.put("b", Outcome::Applied);
        jobs.maybe_done();
        assert_eq!(jobs.judge(&[]), [""; 0]);
        jobs.put("c", Outcome::Applied);
        assert_eq!(jobs.judge(&[]).len(), 1, "one of two is gone for certain");
    }

    #[test]
    fn a_job_that_was_refused_or_never_put_is_not_there() {
        assert_eq!(jobs(Outcome::NotApplied).judge(&["a".to_owned()]).len(), 1);
        assert_eq!(jobs(Outcome::NotApplied).judge(&[]), [""; 0]);
        assert_eq!(
            jobs(Outcome::Applied)
                .judge(&["a".to_owned(), "b".to_owned()])
                .len(),
            1
        );
    }
}
