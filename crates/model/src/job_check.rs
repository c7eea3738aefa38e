//! The interval at which a host checks a scheduled job, as it travels among the details of its report.
//!
//! Releases before 0.9 neither send nor show this title. The name is the label of the instance, and the text is the interval in
//! milliseconds. Invariant: no other code reads or writes that form.

use super::status_items::title;
use crate::limits::PROBLEM_TEXT;
use villein_core::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobCheck {
    pub label: String,
    pub every: Duration,
}

impl JobCheck {
    pub fn encode(self) -> (String, String, String) {
        (title::JOB_CHECKS.to_owned(), self.label, self.every.as_millis().to_string())
    }

    /// `None` for any other detail, and for one that this release does not understand or would not store.
    pub fn decode((list, label, every): &(String, String, String)) -> Option<JobCheck> {
        if list != title::JOB_CHECKS || label.len() > PROBLEM_TEXT {
            return None;
        }
        Some(JobCheck { label: label.clone(), every: Duration::from_millis(every.parse().ok()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn detail(list: &str, name: &str, text: &str) -> (String, String, String) {
        (list.to_owned(), name.to_owned(), text.to_owned())
    }

    #[test]
    fn interval_travels_in_milliseconds() {
        let check = JobCheck { label: "backup".to_owned(), every: Duration::from_mins(1) };
        assert_eq!(check.encode(), detail("Job checks", "backup", "60000"));
    }

    #[test]
    fn other_details_are_no_intervals() {
        let long = "x".repeat(PROBLEM_TEXT + 1);
        for other in
            [detail("Checks", "a", "1"), detail("Job checks", "a", "1m"), detail("Job checks", &long, "1")]
        {
            assert_eq!(JobCheck::decode(&other), None, "{other:?}");
        }
    }

    proptest! {
        #[test]
        fn check_round_trips(label in ".{0,9}", millis: u64) {
            let check = JobCheck { label, every: Duration::from_millis(millis) };
            prop_assert_eq!(JobCheck::decode(&check.clone().encode()), Some(check));
        }
    }
}
