//! Plans as files, which stay the same when the generator changes.
//!
//! A file has one JSON object per line: first the hosts, and then each operation. Lines that begin with `#` are comments.

use super::{APP, Plan, Service, ServiceName};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

impl Plan {
    /// The contents of its file.
    pub fn encode(&self) -> String {
        let lines =
            [serde_json::to_string(self)].into_iter().chain(self.steps.iter().map(serde_json::to_string));
        lines.map(|line| line.expect("a plan has no maps") + "\n").collect()
    }

    /// Reads the contents of a file.
    pub fn decode(text: &str) -> Result<Plan, serde_json::Error> {
        let mut lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let plan: Plan = serde_json::from_str(lines.next().unwrap_or_default())?;
        Ok(Plan { steps: lines.map(serde_json::from_str).collect::<Result<_, _>>()?, ..plan })
    }
}

pub(super) fn service_name<'de, D: Deserializer<'de>>(input: D) -> Result<ServiceName, D::Error> {
    let name = String::deserialize(input)?;
    let known = [Service::Web.name(), APP].into_iter().find(|known| *known == name);
    known.ok_or_else(|| D::Error::custom(format!("no reader can follow the service {name:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;

    #[test]
    fn drawn_plans_survive_encoding() {
        for number in 0..50 {
            let plan = Plan::draw(Seed::new(number.to_string()));
            let read = Plan::decode(&format!("# A comment\n{}", plan.encode())).unwrap();
            assert_eq!(format!("{read:?}"), format!("{plan:?}"));
        }
    }
}
