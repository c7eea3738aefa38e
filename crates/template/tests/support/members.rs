//! Renders a template for a cluster of any size.

use villein_template::{Fault, Template, Value, context};

/// The steps that the agent allows.
pub(crate) const STEPS: u64 = 5_000_000;

pub(crate) fn fill(text: &str, members: usize, steps: u64) -> Result<String, Fault> {
    let member = |at: usize| {
        let tags = context! { role => format!("role{}", at % 10), port => "80" };
        context! { name => format!("web{at}.example.internal"), addr => format!("10.0.{}.{}", at / 250, at % 250), tags }
    };
    let values = context! { members => (0..members).map(member).collect::<Value>() };
    Ok(Template::compile(text)?.fill(&values, steps)?.text)
}
