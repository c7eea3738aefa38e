//! The small cluster in which tests run operations of their own choice.

use super::plan::{FIRST_STEP, Operation, Plan, Role, Scope, Service, Step};
use crate::network::HostId;
use crate::seed::Seed;
use villein_core::time::Duration;

pub use super::plan::{RENEWING, REPORTING};

pub const PROXY: u32 = 0;
/// A web server with a check of its host, one with a tags file, and one with listeners.
pub const CHECKED: u32 = 1;
pub const TAGGED: u32 = 2;
pub const LISTENER: u32 = 3;

pub const WEB: Scope = Scope::Service(Service::Web);

pub const fn host(index: u32) -> HostId {
    HostId(index)
}

pub const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A load balancer and four web servers, with operations at so many milliseconds.
pub fn plan(steps: &[(u64, u32, Operation)]) -> Plan {
    let web = Role { services: vec![Service::Web], has_apis: true, ..Role::default() };
    let roles = vec![
        Role { is_proxy: true, has_apis: true, ..Role::default() },
        Role { has_check: true, ..web.clone() },
        Role { has_tags_file: true, ..web.clone() },
        Role { has_listeners: true, ..web.clone() },
        Role { has_listeners: true, ..web },
    ];
    let step = |(&(millis, host, operation), number)| Step {
        number,
        at: FIRST_STEP + Duration::from_millis(millis),
        host: HostId(host),
        operation,
    };
    let has_instances = steps.iter().any(|(.., operation)| operation.kind().needs_instances());
    let steps = steps.iter().zip(1..).map(step).collect();
    Plan { has_instances, steps, ..Plan::new(Seed::new("by hand"), roles) }
}
