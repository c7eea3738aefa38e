//! Plans as files, which stay the same when the generator changes.
//!
//! A file has one JSON object per line: first the hosts, and then each operation. Lines that begin with `#` are comments.

use super::{APP, Plan, Service, ServiceName, Step};
use serde::de::{DeserializeOwned, Error};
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
        let mut lines =
            text.lines().enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let mut plan: Plan = parse(lines.next().unwrap_or_default())?;
        for line in lines {
            let step: Step = parse(line)?;
            if step.host.index() >= plan.roles.len() {
                let (number, host) = (step.number, step.host.index());
                return Err(Error::custom(format!(
                    "operation {number} is on host {host}, which the plan lacks"
                )));
            }
            plan.steps.push(step);
        }
        Ok(plan)
    }
}

/// The line gets as many empty ones before it as it has in the file, so that an error names the right one.
fn parse<T: DeserializeOwned>((index, line): (usize, &str)) -> Result<T, serde_json::Error> {
    serde_json::from_str(&("\n".repeat(index) + line))
}

pub(super) fn service_name<'de, D: Deserializer<'de>>(input: D) -> Result<ServiceName, D::Error> {
    let name = String::deserialize(input)?;
    let known = [Service::Web.name(), APP].into_iter().find(|known| *known == name);
    known.ok_or_else(|| D::Error::custom(format!("no reader can follow the service {name:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::HostId;
    use crate::seed::Seed;

    #[test]
    fn damaged_plan_is_refused_with_its_place() {
        let plan = Plan::draw(Seed::new("1"));
        let (text, next_line) = (plan.encode(), plan.steps.len() + 2);
        let error = |added: &str| Plan::decode(&format!("{text}{added}")).unwrap_err();
        assert_eq!(error("{").line(), next_line);

        let stray = Step { number: 99, host: HostId(50), ..plan.steps[0] };
        let message = error(&serde_json::to_string(&stray).unwrap()).to_string();
        assert_eq!(message, "operation 99 is on host 50, which the plan lacks");
    }

    #[test]
    fn drawn_plans_survive_encoding() {
        for number in 0..50 {
            let plan = Plan::draw(Seed::new(number.to_string()));
            let read = Plan::decode(&format!("# A comment\n{}", plan.encode())).unwrap();
            assert_eq!(format!("{read:?}"), format!("{plan:?}"));
        }
    }
}
